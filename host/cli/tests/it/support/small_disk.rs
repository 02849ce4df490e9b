//! Runs a host with a small file system that only its process sees.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

use crate::support::Weft;

/// A store that moves to a host needs 32 MiB there.
const SIZE_MIB: usize = 48;

/// Runs `plain` with a small file system on `folder`. Returns the host, and the path under which a test reaches that folder.
pub(crate) fn start(plain: &Command, folder: &Path, data: Arc<TempDir>) -> (Weft, PathBuf) {
    weft_servers::require("namespaces");
    std::fs::create_dir_all(folder).unwrap();
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--mount", "sh", "-c"])
        .arg(format!(
            r#"mount -t tmpfs -o size={SIZE_MIB}m tmpfs "$0" && exec "$@""#
        ))
        .arg(folder);
    command.arg(plain.get_program()).args(plain.get_args());
    command.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.current_dir(plain.get_current_dir().unwrap_or(Path::new(".")));
    let host = Weft::spawn(command, data);
    let reached = format!("/proc/{}/root{}", host.host.process.id(), folder.display());
    (host, reached.into())
}

/// Writes a file that takes all free space.
pub(crate) fn fill(filler: &Path) {
    std::fs::write(filler, vec![0; SIZE_MIB << 20]).unwrap_err();
}
