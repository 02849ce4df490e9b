//! aiosmtpd, a mail server.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Process, python};

/// A running mail server that stores each mail in a file.
pub struct Smtp {
    process: Process,
    folder: TempDir,
}

impl Smtp {
    /// Starts the server on a local port.
    pub fn start(port: u16) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(python("provider"));
        command.args([
            "-m",
            "aiosmtpd",
            "--nosetuid",
            "--listen",
            &format!("127.0.0.1:{port}"),
        ]);
        command
            .args(["--class", "aiosmtpd.handlers.Mailbox"])
            .arg(folder.path().join("mails"));
        Self {
            process: Process::listening(&mut command, folder.path(), port),
            folder,
        }
    }

    /// The mails that have arrived, with their headers, in any order.
    pub fn mails(&self) -> Vec<String> {
        let files = fs::read_dir(self.folder.path().join("mails/new")).unwrap();
        files
            .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
            .collect()
    }
}

impl Drop for Smtp {
    fn drop(&mut self) {
        self.process.end(Signal::KILL);
    }
}
