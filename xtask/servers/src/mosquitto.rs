//! Mosquitto, an MQTT broker.

use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Process, program};

/// A running `mosquitto` that needs no login.
pub struct Mosquitto {
    process: Process,
    _folder: TempDir,
}

impl Mosquitto {
    /// Starts the broker on a local port.
    pub fn start(port: u16) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("mosquitto.conf");
        std::fs::write(
            &config,
            format!("listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\n"),
        )
        .unwrap();
        let mut command = Command::new(program("mosquitto", "mosquitto"));
        Self {
            process: Process::listening(command.arg("-c").arg(config), folder.path(), port),
            _folder: folder,
        }
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        self.process.end(Signal::KILL);
    }
}
