//! Pebble, the ACME server that Let's Encrypt makes for tests, with a DNS server that resolves every name to 127.0.0.1.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::{Certificate, Process, free_port, log_of, program, require};

/// A running certificate authority.
pub struct Pebble {
    _processes: [Process; 2],
    folder: TempDir,
    /// The port of its ACME server.
    pub port: u16,
    /// The certificate of that server.
    pub certificate: Certificate,
}

impl Pebble {
    /// Starts an authority that sends its challenges to `challenge_port`, and issues certificates for `lifetime_s`.
    pub fn start(challenge_port: u16, lifetime_s: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let certificate = Certificate::make(folder.path());
        let [port, management_port, dns_port] = [(); 3].map(|()| free_port());
        // `free_port` reserves a port by taking it for UDP on 127.0.0.1.
        let dns = format!("127.0.0.2:{dns_port}");

        let settings = json!({ "pebble": {
            "listenAddress": local(port),
            "managementListenAddress": local(management_port),
            "certificate": certificate.certificate,
            "privateKey": certificate.key,
            "httpPort": challenge_port,
            "tlsPort": challenge_port,
            // Version 2.7 has replaced this setting with profiles.
            "certificateValidityPeriod": lifetime_s,
            "profiles": { "default": { "validityPeriod": lifetime_s } },
        }});
        fs::write(folder.path().join("pebble.json"), settings.to_string()).unwrap();

        let mut pebble = Command::new(program("pebble", "pebble"));
        pebble
            .args(["-config", "pebble.json", "-dnsserver", &dns])
            .current_dir(folder.path());
        pebble.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
            ("PEBBLE_AUTHZREUSE", "0"),
        ]);
        let processes = [
            Process::listening(&mut dns_server(&dns, &local(dns_port)), folder.path(), dns_port),
            Process::listening(&mut pebble, folder.path(), port),
        ];

        let pebble = Self {
            _processes: processes,
            folder,
            port,
            certificate,
        };
        pebble.fetch_root(management_port);
        pebble
    }

    fn fetch_root(&self, management_port: u16) {
        require("shell");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--cacert"])
            .arg(&self.certificate.authority);
        curl.arg(format!("https://{}/roots/0", local(management_port)))
            .arg("--output")
            .arg(self.root());

        crate::wait_for("Pebble serves its root", || curl.status().unwrap().success());
    }

    /// The file with the root of the certificates that it issues.
    pub fn root(&self) -> PathBuf {
        self.folder.path().join("root.pem")
    }

    /// The number of certificates that it has issued.
    pub fn issued(&self) -> usize {
        log_of(self.folder.path())
            .matches("Issued certificate serial")
            .count()
    }
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The flags of this program differ between versions, and each server that is not turned off listens on all addresses.
fn dns_server(dns: &str, management: &str) -> Command {
    let program = program("pebble", "pebble-challtestsrv");
    let usage = String::from_utf8(Command::new(&program).arg("-help").output().unwrap().stderr).unwrap();
    let wanted = [("-dns01", dns), ("-dnsserver", dns), ("-management", management)];
    let unwanted = ["-defaultIPv6", "-doh", "-http01", "-https01", "-tlsalpn01"].map(|flag| (flag, ""));

    let mut command = Command::new(program);
    for (flag, value) in wanted
        .into_iter()
        .chain(unwanted)
        .filter(|(flag, _)| usage.contains(&format!("{flag} ")))
    {
        command.args([flag, value]);
    }
    command
}
