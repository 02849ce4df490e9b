//! A small disk that can be filled up. It is a tmpfs in a separate mount namespace, so it disappears when xtask ends.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

/// The disk is large enough for a host with the records from all failures.
const DISK_LEN: usize = 128 << 20;
const FILLER: &str = "filler";

/// A mounted disk. A process keeps its namespace until the input of that process is closed.
pub(super) struct Disk(Child);

impl Disk {
    pub(super) fn mount(folder: &Path) -> anyhow::Result<Self> {
        const NEEDS: &str = "a small disk needs `unshare` and `mount` as root";
        fs::create_dir_all(folder)?;
        let mount = format!(r#"mount -t tmpfs -o size={DISK_LEN} tmpfs "$0" && echo && exec cat"#);
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &mount]).arg(folder);
        let mut disk = Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .context(NEEDS)?,
        );
        let mut output = BufReader::new(disk.0.stdout.take().context(NEEDS)?);
        ensure!(output.read_line(&mut String::new())? > 0, NEEDS);
        Ok(disk)
    }

    /// A command that executes `program` where the disk is mounted.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--mount", "--target", &self.0.id().to_string()])
            .arg(program);
        command
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Waiting closes the input first.
        let _ = self.0.wait();
    }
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
