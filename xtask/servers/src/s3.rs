//! `s3s-fs`: a server for S3's protocol, with its data in a folder.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{Process, free_port, program};

/// A running server with one bucket and one access key.
pub struct S3 {
    process: Process,
    folder: TempDir,
    port: u16,
}

/// A second server for the data of an [`S3`], on another port. It is stopped on drop.
pub struct S3At {
    _process: Process,
}

impl S3 {
    /// The name of the bucket.
    pub const BUCKET: &str = "weft";
    /// The id of the access key.
    pub const ID: &str = "the-id";
    /// The secret of the access key.
    pub const KEY: &str = "the-key";

    /// Starts a server on a free port.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("data").join(Self::BUCKET)).unwrap();
        let port = free_port();
        Self {
            process: serve(folder.path(), port, true),
            folder,
            port,
        }
    }

    /// Stops the server without closing its connections.
    pub fn freeze(&self) {
        self.process.freeze();
    }

    /// Continues after [`S3::freeze`].
    pub fn thaw(&self) {
        self.process.signal(rustix::process::Signal::CONT);
    }

    /// Serves the same data on another port.
    pub fn also_at(&self, port: u16) -> S3At {
        S3At {
            _process: serve(self.folder.path(), port, true),
        }
    }

    /// Serves the same data on another port, without authentication.
    pub fn without_key_at(&self, port: u16) -> S3At {
        S3At {
            _process: serve(self.folder.path(), port, false),
        }
    }

    /// `http://127.0.0.1:PORT`. Below the name `s3.localhost`, buckets are virtual hosts.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The folder with the server's data. A bucket is a folder, and a key is a path in it.
    pub fn folder(&self) -> std::path::PathBuf {
        self.folder.path().join("data")
    }
}

fn serve(folder: &Path, port: u16, with_key: bool) -> Process {
    let program = program("s3", "s3s-fs");
    let mut command = Command::new(program);
    command
        .args(["--host", "127.0.0.1", "--port", &port.to_string()])
        .args(
            with_key
                .then_some(["--access-key", S3::ID, "--secret-key", S3::KEY])
                .into_iter()
                .flatten(),
        )
        .args(["--domain", &format!("s3.localhost:{port}")])
        .arg(folder.join("data"));
    Process::listening(&mut command, folder, port)
}
