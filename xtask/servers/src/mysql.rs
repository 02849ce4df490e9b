//! MySQL or MariaDB, with TLS and a number of empty databases.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Certificate, Process, free_port, log_of, program, wait_for};

/// The server comes without a client, so it creates all databases at its start.
const DATABASES: usize = 40;
/// Both servers write this when they accept logins, and MySQL listens earlier.
const READY: &str = "ready for connections";

/// A running server, which requires TLS.
pub struct Mysql {
    process: Option<Process>,
    folder: TempDir,
    port: u16,
    used: AtomicUsize,
    /// The server's certificate, and its authority.
    pub certificate: Certificate,
    /// Whether the server is MariaDB.
    pub is_mariadb: bool,
}

impl Mysql {
    /// The component of the example `mysql`.
    pub fn backend() -> PathBuf {
        program("mysql", "mysql-backend.wasm")
    }

    /// Starts a server with the user `app`.
    ///
    /// # Panics
    /// If the server does not start.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server = program("mysql", "mysqld");
        let version = Command::new(&server).arg("--version").output().unwrap();
        let is_mariadb = String::from_utf8_lossy(&version.stdout).contains("MariaDB");
        initialize(&server, folder.path(), is_mariadb);

        let mut script = "CREATE USER IF NOT EXISTS app IDENTIFIED BY 'the-password' REQUIRE SSL;\nGRANT ALL ON *.* TO app;\n".to_owned();
        (0..DATABASES)
            .for_each(|number| writeln!(script, "CREATE DATABASE IF NOT EXISTS app{number};").unwrap());
        fs::write(folder.path().join("start.sql"), script).unwrap();

        let mut server = Self {
            process: None,
            certificate: Certificate::make(folder.path()),
            folder,
            port: free_port(),
            used: AtomicUsize::new(0),
            is_mariadb,
        };
        server.restart();
        server
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address of a database that no earlier call has returned, with the server's name.
    ///
    /// # Panics
    /// If all databases are used.
    pub fn new_url(&self) -> String {
        let number = self.used.fetch_add(1, Relaxed);
        assert!(number < DATABASES, "the server has only {DATABASES} databases");
        format!("mysql://app:the-password@localhost:{}/app{number}", self.port)
    }

    /// Kills the server.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::KILL);
        }
    }

    /// Starts the server again as a replica would run, which refuses all writes.
    ///
    /// # Panics
    /// If the server does not start.
    pub fn restart_read_only(&mut self) {
        let script = if self.is_mariadb {
            "REVOKE READ_ONLY ADMIN ON *.* FROM app;\nSET GLOBAL read_only = ON;\n"
        } else {
            "SET GLOBAL super_read_only = ON;\n"
        };
        fs::write(self.folder.path().join("start.sql"), script).unwrap();
        self.restart();
    }

    /// Starts the server again, with its data and its port.
    pub fn restart(&mut self) {
        self.stop();
        let folder = self.folder.path();
        let starts = || log_of(folder).matches(READY).count();
        let before = if folder.join("log").exists() { starts() } else { 0 };

        let mut command = Command::new(program("mysql", "mysqld"));
        command.args(common_options(folder));
        command.args([
            "--bind-address=127.0.0.1",
            "--loose-mysqlx=OFF",
            "--skip-log-bin",
            "--skip-name-resolve",
        ]);
        // Without these limits, a recursive query would end early, and a large value could not be stored.
        command.args([
            "--loose-cte-max-recursion-depth=4294967295",
            "--loose-max-recursive-iterations=4294967295",
            "--max-allowed-packet=64M",
        ]);
        command.arg(format!("--port={}", self.port));
        for (option, path) in [
            ("socket", &folder.join("socket")),
            ("init-file", &folder.join("start.sql")),
            ("ssl-cert", &self.certificate.certificate),
            ("ssl-key", &self.certificate.key),
        ] {
            command.arg(format!("--{option}={}", path.display()));
        }

        self.process = Some(Process::listening(&mut command, folder, self.port));
        wait_for("MySQL accepts logins", || starts() > before);
    }
}

fn common_options(folder: &Path) -> Vec<String> {
    let mut options = vec![
        "--no-defaults".to_owned(),
        format!("--datadir={}", folder.join("data").display()),
    ];
    options.extend(
        rustix::process::getuid()
            .is_root()
            .then(|| "--user=root".to_owned()),
    );
    options
}

fn initialize(server: &Path, folder: &Path, is_mariadb: bool) {
    let mut command = Command::new(server);
    if is_mariadb {
        let base = server.ancestors().nth(2).unwrap();
        command = Command::new(base.join("bin/mariadb-install-db"));
        command.args(common_options(folder)).arg("--skip-test-db");
        command.arg(format!("--basedir={}", base.display()));
    } else {
        command.args(common_options(folder)).arg("--initialize-insecure");
    }

    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
