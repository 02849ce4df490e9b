//! The file `host.yaml` of a joined machine. It is written once, and then belongs to the operator.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::json;
use weft_authority::certificates::sha256;

use crate::args::address;
use crate::commands::serve::host::labels;
use crate::failure::{Exit, Failure};

/// Begins the first line. The rest of that line is a digest of the other lines, which shows whether the file was edited.
const HEADER: &str = "# The flags of `weft host`. Restart the host after a change. Generated as ";
/// The SHA-256 of the example that the Debian packages of Weft 0.3 and 0.4 install.
const PACKAGED_EXAMPLE: &str = "f06053f322d9f9daca870838f72a861ff9811ce6b07decb4d54c6b0e593af652";

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(super) struct HostSettings {
    /// Address to serve apps on. By default, port 80 of all IPv4 and IPv6 addresses, or port 8080 with --foreground.
    #[arg(long, value_name = "ADDR", value_parser = address)]
    http: Option<SocketAddr>,
    /// Address to serve apps on over HTTPS. By default, port 443 of all addresses, or none with --foreground.
    #[arg(long, value_name = "ADDR", value_parser = address)]
    https: Option<SocketAddr>,
    /// Address to serve /metrics, /live and /ready on, for Prometheus and load balancers. The host then keeps serving for 15 s after
    /// /ready has announced its stop. By default, only this machine reaches them.
    #[arg(long, value_name = "ADDR", value_parser = address)]
    monitor: Option<SocketAddr>,
    /// Label of the host, such as zone=a; may be repeated.
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',')]
    labels: Vec<String>,
}

impl HostSettings {
    /// The listeners of the host, each with the address that was given and with its default.
    fn listeners(&self, is_service: bool) -> Vec<(&'static str, Option<SocketAddr>, Option<SocketAddr>)> {
        let all = all_addresses();
        let public = |port| SocketAddr::from((all, port));
        vec![
            (
                "http",
                self.http,
                Some(public(if is_service { 80 } else { 8080 })),
            ),
            ("https", self.https, is_service.then(|| public(443))),
            (
                "monitor",
                self.monitor,
                is_service.then(|| (Ipv4Addr::LOCALHOST, 9464).into()),
            ),
        ]
    }

    fn lines(&self, is_service: bool, has_defaults: bool) -> Vec<String> {
        let listeners = self
            .listeners(is_service)
            .into_iter()
            .filter_map(|(key, given, default)| {
                Some(format!(
                    "{key}: \"{}\"\n",
                    given.or(default.filter(|_| has_defaults))?
                ))
            });

        let mut lines = Vec::from_iter(listeners);
        lines.extend((!self.labels.is_empty()).then(|| format!("label: {}\n", json!(self.labels))));
        if has_defaults && self.monitor.is_some_and(|monitor| !monitor.ip().is_loopback()) {
            lines.push("shutdown-delay: 15s\n".to_owned());
        }
        lines
    }

    /// Checks that the settings are valid, and that nothing of the operator would be overwritten or ignored.
    pub(super) fn check(&self, file: &Path, is_member: bool, is_service: bool) -> Result<(), Failure> {
        let mut faults = Vec::new();
        if labels(&self.labels, &mut faults).contains_key("region") {
            faults.push("name the region with --region instead of --label".to_owned());
        }
        if !faults.is_empty() {
            return Err(Failure::text(Exit::Usage, faults.join("\n")));
        }

        let refused = |problem: &str| {
            Err(Failure::text(
                Exit::Input,
                format!("{} {problem}", file.display()),
            ))
        };
        match read(file)? {
            Some(text) if is_member => match self
                .lines(is_service, false)
                .iter()
                .find(|line| !text.contains(line.trim_end()))
            {
                Some(line) => refused(&format!(
                    "is never overwritten: put `{}` there, or leave that flag out",
                    line.trim_end()
                )),
                None => Ok(()),
            },
            Some(text)
                if text
                    .split_once('\n')
                    .is_none_or(|(_, body)| text != with_header(body)) =>
            {
                refused(
                    "has edited settings, which may belong to another lattice: move the file away, and add your settings again afterwards",
                )
            }
            _ => self.check_ports(is_service),
        }
    }

    fn check_ports(&self, is_service: bool) -> Result<(), Failure> {
        let mut held = Vec::new();
        for (key, given, default) in self.listeners(is_service) {
            let Some(address) = given.or(default) else {
                continue;
            };
            held.push(TcpListener::bind(address).map_err(|error| {
                let text = format!("failed to listen on {address} ({error}): stop the program that uses it, or choose another address with --{key}");
                Failure::text(Exit::Environment, text)
            })?);
        }
        Ok(())
    }

    pub(super) fn write(&self, file: &Path, was_member: bool, is_service: bool) -> Result<(), Failure> {
        if was_member && read(file)?.is_some() {
            return Ok(());
        }
        write_public(file, &with_header(&self.lines(is_service, true).concat()))
    }
}

/// The address at which a listener accepts clients of IPv4, and of IPv6 if the machine has that.
fn all_addresses() -> IpAddr {
    let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0));
    if listener.is_ok_and(|listener| rustix::net::sockopt::ipv6_v6only(&listener) == Ok(false)) {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

fn with_header(body: &str) -> String {
    format!("{HEADER}{:.12}\n{body}", sha256(body.as_bytes()))
}

/// The content of the file, unless it is missing or only the example of a package.
fn read(file: &Path) -> Result<Option<String>, Failure> {
    match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io("read", file)(error)),
        Ok(bytes) => Ok((sha256(&bytes) != PACKAGED_EXAMPLE).then(|| String::from_utf8_lossy_owned(bytes))),
    }
}

/// Writes a file that the user of the service can read, whatever the umask is.
pub(super) fn write_public(file: &Path, text: &str) -> Result<(), Failure> {
    let write = || {
        if let Some(folder) = file.parent().filter(|folder| !folder.exists()) {
            std::fs::create_dir_all(folder)?;
            std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755))?;
        }

        weft_os::files::write_whole(file, text.as_bytes())?;
        std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o644))
    };
    write().map_err(Failure::io("write", file))
}
