//! A small disk that can be filled up. It is a tmpfs that only one host's process sees, and it disappears with that
//! process.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::sh;

/// The disk is large enough for a host with the records from all failures.
const DISK_LEN: usize = 128 << 20;
const FILLER: &str = "filler";
const MOUNT_LIMIT: Duration = Duration::from_secs(10);

/// A command that mounts a disk on `folder` and executes `program` with the arguments that follow.
pub(super) fn command(program: &Path, folder: &Path) -> Command {
    let mount = format!(r#"mount -t tmpfs -o size={DISK_LEN} tmpfs "$0" && exec "$@""#);
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &mount]);
    command.arg(folder).arg(program);
    command
}

/// Returns the reason if no disk can be mounted on `folder`.
pub(super) fn lacks(folder: &Path) -> Option<String> {
    let mounted = sh::read(MOUNT_LIMIT, &mut command(Path::new("true"), folder));
    let error = mounted.err()?.to_string().replace('\n', " ");
    Some(format!(
        "a small disk needs `unshare` and `mount` as root: {error}"
    ))
}

/// Fills the disk of this folder.
pub(super) fn fill(folder: &Path) -> anyhow::Result<()> {
    let path = folder.join(FILLER);
    let mut file = File::create(&path).with_context(|| format!("failed to make {}", path.display()))?;
    let mut written = 0;
    // Write large pieces first, and fill the remaining space with small pieces.
    for len in [1 << 20, 4 << 10] {
        let piece = vec![0; len];
        while file.write_all(&piece).is_ok() {
            written += len;
            ensure!(written <= DISK_LEN, "{} is not on the small disk", path.display());
        }
    }
    Ok(())
}

/// Makes room on the disk again.
pub(super) fn free(folder: &Path) -> anyhow::Result<()> {
    fs::remove_file(folder.join(FILLER)).context("failed to free the small disk")
}
