//! Runs this machine's `postgres` in a temporary folder.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use super::PostgresError;

/// Postgres refuses to run as root, so root runs it as the user and the group `nobody`.
const NOBODY: u32 = 65_534;
/// Where packages put each version of Postgres: a folder, and the text before the version in the names of its entries.
const PACKAGES: [(&str, &str); 4] = [
    ("/usr/lib/postgresql", ""),
    ("/usr", "pgsql-"),
    ("/opt/homebrew/opt", "postgresql@"),
    ("/usr/local/opt", "postgresql@"),
];
/// A locale that the system always has, and that knows letters beyond ASCII.
const LOCALE: &str = if cfg!(target_os = "macos") {
    "en_US.UTF-8"
} else {
    "C.UTF-8"
};
const START_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running server. Dropping it stops the server, and deletes its data.
pub(super) struct LocalServer {
    pub(super) url: String,
    process: Child,
    folder: TempDir,
}

impl LocalServer {
    pub(super) fn start() -> Result<Self, PostgresError> {
        let programs = programs().ok_or(PostgresError::Missing)?;
        let folder = tempfile::Builder::new()
            .prefix("weft-postgres-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;

        // Other users of this machine can reach the port, so the server gets a password.
        let password = format!("{:032x}", rand::random::<u128>());
        fs::write(folder.path().join("password"), &password)?;
        if geteuid().is_root() {
            chown(folder.path().join("password"), Some(NOBODY), Some(NOBODY))?;
            chown(folder.path(), Some(NOBODY), Some(NOBODY))?;
        }

        let options = format!(
            "--username=weft --pwfile=password --auth=scram-sha-256 --encoding=UTF8 --locale={LOCALE} --no-sync"
        );
        if !spawn(&programs.join("initdb"), &options, folder.path())?
            .wait()?
            .success()
        {
            return Err(failure_in(folder.path()));
        }

        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let options = format!("-h 127.0.0.1 -p {port} --unix_socket_directories= --fsync=off --timezone=UTC");
        let mut server = Self {
            url: format!("postgres://weft:{password}@127.0.0.1:{port}/postgres"),
            process: spawn(&programs.join("postgres"), &options, folder.path())?,
            folder,
        };
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Reads the server's state from the file in which `pg_ctl` looks for it.
    fn wait_until_ready(&mut self) -> Result<(), PostgresError> {
        let began = Instant::now();
        while self.process.try_wait()?.is_none() && began.elapsed() < START_WAIT {
            let state =
                fs::read_to_string(self.folder.path().join("data/postmaster.pid")).unwrap_or_default();
            if state.lines().any(|line| line.trim() == "ready") {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(failure_in(self.folder.path()))
    }
}

impl Drop for LocalServer {
    fn drop(&mut self) {
        // After this signal, the server ends its processes within five seconds.
        if let Ok(None) = self.process.try_wait() {
            let _ = kill_process(Pid::from_child(&self.process), Signal::QUIT);
            let _ = self.process.wait();
        }
    }
}

/// Returns the folder with the server's programs: the first in `PATH`, or else that of the newest package.
fn programs() -> Option<PathBuf> {
    let mut packaged = Vec::new();
    for (folder, prefix) in PACKAGES {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let version = name
                .to_str()
                .and_then(|name| name.strip_prefix(prefix)?.parse::<u32>().ok());
            packaged.extend(version.map(|version| (version, entry.path().join("bin"))));
        }
    }
    packaged.sort();

    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(packaged.into_iter().rev().map(|(_, folder)| folder));
    folders
        .filter_map(|folder| Some(folder.join("postgres").canonicalize().ok()?.parent()?.to_owned()))
        .find(|folder| folder.join("initdb").is_file())
}

fn spawn(program: &Path, options: &str, folder: &Path) -> Result<Child, PostgresError> {
    let mut command = Command::new(program);
    command
        .args(["-D", "data"])
        .args(options.split(' '))
        .current_dir(folder)
        .env("LC_ALL", LOCALE);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(folder.join("log"))?);

    let mut user = "";
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
        user = " as the user nobody";
    }
    let failed = |error: io::Error| {
        format!(
            "failed to run {} in {}{user}: {error}",
            program.display(),
            folder.display()
        )
    };
    command.spawn().map_err(failed).map_err(PostgresError::Start)
}

fn failure_in(folder: &Path) -> PostgresError {
    let log = fs::read_to_string(folder.join("log")).unwrap_or_default();
    PostgresError::Start(log.trim().replace('\n', "; "))
}
