//! Postgres servers.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{Process, free_port, log_of, wait_for};

/// Postgres refuses to run as root. In that case it runs as this user, `nobody`.
const NOBODY: u32 = 65_534;

/// A running server with one database, `weft`.
pub struct Postgres {
    process: Option<Process>,
    folder: TempDir,
    port: u16,
    args: Vec<String>,
}

impl Postgres {
    /// The superuser of the server.
    pub const USER: &str = "weft";
    /// That user's password.
    pub const PASSWORD: &str = "only-a-test";

    /// Starts a server.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with additional settings, each as `name=value`.
    pub fn start_with(settings: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        give(folder.path());
        let copied = Command::new("cp")
            .arg("-a")
            .arg(template())
            .arg(folder.path().join("data"))
            .status();
        assert!(copied.unwrap().success(), "failed to copy an empty data folder");
        let mut server = Self {
            process: None,
            folder,
            port: free_port(),
            args: settings.iter().map(|setting| (*setting).to_owned()).collect(),
        };
        server.restart();
        server
    }

    /// Starts a standby of this server. It receives the log through `port`, which may be that of a proxy.
    pub fn start_standby(&self, port: u16) -> Self {
        let folder = tempfile::tempdir().unwrap();
        give(folder.path());
        let mut copy = Command::new(program("pg_basebackup"));
        copy.args([
            "--pgdata=data",
            "--checkpoint=fast",
            "--no-sync",
            "--write-recovery-conf",
            "--dbname",
            &self.url(),
        ]);
        as_nobody(&mut copy);
        let copied = copy.current_dir(folder.path()).output().unwrap();
        assert!(copied.status.success(), "{copied:?}");
        let args = vec![format!("primary_conninfo={}", self.url_at(port))];
        let mut standby = Self {
            process: None,
            folder,
            port: free_port(),
            args,
        };
        standby.restart();
        standby
    }

    /// Runs statements with `psql`, and returns their values.
    pub fn run(&self, statements: &str) -> String {
        client(
            "psql",
            &[
                "--no-psqlrc",
                "--tuples-only",
                "--command",
                statements,
                &self.url(),
            ],
        )
        .trim()
        .to_owned()
    }

    /// Starts a server with TLS.
    pub fn start_with_tls(certificate: &crate::Certificate) -> Self {
        let mut server = Self::start();
        for (setting, own) in server.take(certificate) {
            server.args.push(format!("{setting}={}", own.display()));
        }
        server.args.push("ssl=on".to_owned());
        server.restart();
        server
    }

    /// Starts a server that accepts only TLS, and only clients with a certificate of the same authority.
    pub fn start_with_client_certificates(certificate: &crate::Certificate) -> Self {
        let mut server = Self::start_with_tls(certificate);
        let authority = server.folder.path().join("ca.pem");
        let rules = server.folder.path().join("data/pg_hba.conf");
        fs::copy(&certificate.authority, &authority).unwrap();
        fs::write(
            rules,
            "hostssl all all 127.0.0.1/32 scram-sha-256 clientcert=verify-ca\n",
        )
        .unwrap();
        server.args.push(format!("ssl_ca_file={}", authority.display()));
        server.restart();
        server
    }

    /// Copies a certificate to the server's folder, for its next start. Returns the settings that refer to it.
    pub fn take(&self, certificate: &crate::Certificate) -> Vec<(&'static str, PathBuf)> {
        let files = [
            ("ssl_cert_file", &certificate.certificate),
            ("ssl_key_file", &certificate.key),
        ];
        let taken = files.map(|(setting, file)| {
            let own = self.folder.path().join(setting);
            fs::copy(file, &own).unwrap();
            fs::set_permissions(&own, fs::Permissions::from_mode(0o600)).unwrap();
            give(&own);
            (setting, own)
        });
        taken.into()
    }

    /// The URL of the database, with user and password.
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    /// Like [`Self::url`], but with another port.
    pub fn url_at(&self, port: u16) -> String {
        format!(
            "postgres://{}:{}@127.0.0.1:{port}/weft",
            Self::USER,
            Self::PASSWORD
        )
    }

    /// Creates another database, and returns its URL.
    pub fn create_database(&self, name: &str) -> String {
        let url = self.url();
        client(
            "psql",
            &[
                "--no-psqlrc",
                "--command",
                &format!("CREATE DATABASE {name}"),
                &url,
            ],
        );
        format!("{}/{name}", url.rsplit_once('/').unwrap().0)
    }

    /// The schema of the database at `url` as `pg_dump` prints it, without owners, privileges and comments.
    pub fn dump_schema(url: &str) -> String {
        let args = [
            "--schema-only",
            "--no-owner",
            "--no-privileges",
            "--no-comments",
            url,
        ];
        // `pg_dump` fails if a table is dropped while it starts.
        let dump = try_client("pg_dump", &args).unwrap_or_else(|_| client("pg_dump", &args));

        // The commands for `psql` contain a random key.
        dump.split_inclusive('\n')
            .filter(|line| !line.starts_with('\\'))
            .collect()
    }

    /// The server's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The id of the process whose descendants serve the connections.
    ///
    /// # Panics
    /// If the server does not run.
    pub fn id(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    /// Stops the server at once, without a checkpoint: the next start has to recover.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::QUIT);
        }
    }

    /// Restarts the server with the same port and data.
    pub fn restart(&mut self) {
        self.kill();

        let log = File::create(self.folder.path().join("log")).unwrap();
        let mut command = Command::new(program("postgres"));
        command
            .arg("-D")
            .arg(self.folder.path().join("data"))
            .args(["-p", &self.port.to_string()])
            .args([
                "-c",
                "listen_addresses=127.0.0.1",
                "-c",
                "unix_socket_directories=",
                "-c",
                "fsync=off",
                "-c",
                "shared_buffers=32MB",
                "-c",
                "max_connections=60",
            ])
            .args(self.args.iter().flat_map(|setting| ["-c", setting]))
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        as_nobody(&mut command);

        let mut process = Process::start(&mut command);
        wait_for("Postgres starts", || {
            let log = log_of(self.folder.path());
            assert!(!process.is_over(), "Postgres ended: {log}");
            log.contains("database system is ready to accept")
        });
        self.process = Some(process);
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // After SIGKILL, the server's children and its shared memory would stay.
        self.kill();
    }
}

/// Runs a client program, and returns its output.
fn client(name: &str, args: &[&str]) -> String {
    try_client(name, args).unwrap_or_else(|errors| panic!("{errors}"))
}

fn try_client(name: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program(name)).args(args).output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy_owned(output.stderr));
    }
    Ok(String::from_utf8(output.stdout).unwrap())
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn give(path: &Path) {
    if is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}

fn as_nobody(command: &mut Command) {
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
}

fn program(name: &str) -> PathBuf {
    crate::program("postgres", name)
}

/// Returns an empty data folder to copy. It is created once, because that takes seconds.
fn template() -> PathBuf {
    let version = Command::new(program("postgres"))
        .arg("--version")
        .output()
        .unwrap();
    let version: String = String::from_utf8_lossy(&version.stdout)
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || *c == '.')
        .collect();

    let templates = crate::tool::target("tmp/postgres");
    let template = templates.join(version);
    fs::create_dir_all(&templates).unwrap();
    let lock = File::create(templates.join("lock")).unwrap();
    lock.lock().unwrap();

    if template.exists() {
        return template;
    }

    let folder = tempfile::tempdir().unwrap();
    give(folder.path());
    let password = folder.path().join("password");
    fs::write(&password, Postgres::PASSWORD).unwrap();
    let data = folder.path().join("data");
    let run = |command: &mut Command| {
        as_nobody(command);
        let output = command.current_dir(folder.path()).output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    };

    run(Command::new(program("initdb"))
        .args([
            "--no-sync",
            "--encoding=UTF8",
            "--locale=C",
            "--auth=scram-sha-256",
        ])
        .args(["--username", Postgres::USER])
        .arg(format!("--pwfile={}", password.display()))
        .arg(&data));

    let mut single = Command::new(program("postgres"));
    single.args(["--single", "-D"]).arg(&data).arg("postgres");
    let statement = folder.path().join("statement");
    fs::write(&statement, "CREATE DATABASE weft\n").unwrap();
    single.stdin(File::open(&statement).unwrap());
    run(&mut single);

    let partial = templates.join("partial");
    drop(fs::remove_dir_all(&partial));
    let copied = Command::new("cp").arg("-a").arg(&data).arg(&partial).status();
    assert!(copied.unwrap().success(), "failed to copy an empty data folder");
    fs::rename(&partial, &template).unwrap();
    template
}
