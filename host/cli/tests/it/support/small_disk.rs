//! Runs a host with a small file system that only its process sees.

use std::fs::File;
use std::os::fd::AsRawFd as _;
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
    let host = Weft::spawn(followed_by(command, plain), data);
    let reached = format!("/proc/{}/root{}", host.host.process.id(), folder.display());
    (host, reached.into())
}

/// Stops a host of [`start`], and runs `plain` on the same file system.
pub(crate) fn restart(host: Weft, plain: &Command) -> Weft {
    let mut command = Command::new("nsenter");
    command.args(["--preserve-credentials", "--wd=/"]);

    // A namespace lasts while its file is open.
    let _namespaces = [("user", "user"), ("mount", "mnt")].map(|(flag, name)| {
        let file = File::open(format!("/proc/{}/ns/{name}", host.host.process.id())).unwrap();
        command.arg(format!(
            "--{flag}=/proc/{}/fd/{}",
            std::process::id(),
            file.as_raw_fd()
        ));
        file
    });
    Weft::spawn(followed_by(command, plain), host.stop())
}

fn followed_by(mut wrapper: Command, plain: &Command) -> Command {
    wrapper.arg(plain.get_program()).args(plain.get_args());
    wrapper.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
    wrapper.current_dir(plain.get_current_dir().unwrap_or(Path::new(".")));
    wrapper
}

/// Writes a file that takes all free space.
pub(crate) fn fill(filler: &Path) {
    std::fs::write(filler, vec![0; SIZE_MIB << 20]).unwrap_err();
}
