//! `weft lattice start` and `weft lattice join`: make this machine a member, and start its host.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use tokio_util::sync::CancellationToken;
use weft_authority::label;
use weft_authority::nats_conf::Server;
use weft_compose::manifest::decode_text;
use weft_compose::name::{HOST_LEN_MAX, label_from};
use weft_machine::enrol::{Applicant, Founding};
use weft_machine::folder::{CA, CREDENTIALS, MemberFolder, Membership};
use weft_machine::port::{Client, Invite, patiently};
use weft_machine::roster::{LIFETIME, QUORUM_SIZE, Role};
use weft_machine::token::Token;

use super::host_settings::HostSettings;
use super::members::{TOKEN_VALIDITY_S, report_wait};
use super::service::{self, Service};
use crate::client::member::{SERVICE_DATA, block_on, user_data};
use crate::commands::serve::host;
use crate::failure::{Exit, Failure, member_failure};
use crate::output::{Output, print, print_stderr};

/// How long a new host may take to compile its actors, and a new server to copy its replicas.
const READY_PATIENCE: Duration = Duration::from_mins(30);
const TOKEN_FILE_LEN_MAX: u64 = 4 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Start {
    /// Name or address at which other machines reach this one. The server uses the TCP port 4222, or the given port, and the ports
    /// 1000, 2000 and 3000 above it.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = server)]
    address: Server,
    #[command(flatten)]
    member: MemberFlags,
    /// Name of the lattice, for its telemetry.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = label)]
    lattice: String,
    /// Use the root key in this file instead of a new one, so that the secrets of an archive can be read.
    #[arg(long, value_name = "FILE")]
    root_key: Option<PathBuf>,
    /// After the loss of all servers: continue with the keys and members in this folder of `weft lattice export`.
    #[arg(long, value_name = "DIR", conflicts_with = "lattice")]
    restore: Option<PathBuf>,
    /// Lifetime of certificates and logins in seconds, for tests of their renewal.
    #[arg(long, hide = true, default_value_t = LIFETIME.as_secs(), value_parser = clap::value_parser!(u64).range(15..=LIFETIME.as_secs()))]
    lifetime_s: u64,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Join {
    /// Address of any server of the lattice. Separate several addresses with commas.
    #[arg(value_name = "SERVER")]
    servers: String,
    /// Token from `weft lattice invite`, a file that contains it, or - for stdin.
    token: String,
    /// For a server: name or address at which other machines reach it. By default, the address from which it reaches SERVER.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = server)]
    address: Option<Server>,
    #[command(flatten)]
    member: MemberFlags,
}

#[derive(Debug, clap::Args)]
struct MemberFlags {
    /// Name of the member. By default, it is derived from the machine's host name.
    #[arg(long, value_name = "NAME", value_parser = label)]
    name: Option<String>,
    /// Region of the machine. By default, the region of the server that it joins, or `default`.
    #[arg(long, value_name = "NAME", value_parser = label)]
    region: Option<String>,
    /// Run the host in this process instead of a service, without root or systemd.
    #[arg(long)]
    foreground: bool,
    /// Data folder for --foreground, or for the login of a person. By default, ~/.local/state/weft.
    #[arg(long, value_name = "DIR", env = "WEFT_DATA")]
    data: Option<PathBuf>,
    #[command(flatten)]
    settings: HostSettings,
}

/// Where and how the host of this machine runs.
struct Installation {
    data: PathBuf,
    settings: PathBuf,
    service: Option<Service>,
    was_member: bool,
}

fn server(text: &str) -> Result<Server, String> {
    if text.contains('=') {
        return Err("expected HOST[:PORT]: name the region with --region".to_owned());
    }
    text.parse()
}

impl Start {
    pub(super) fn run(self, output: Output) -> Result<(), Failure> {
        let installation = self.member.check(true)?;
        let founding = Founding {
            lattice: self.lattice,
            lifetime: Duration::from_secs(self.lifetime_s),
            root_key: self.root_key,
            restore: self.restore,
        };
        let applicant = self
            .member
            .applicant(&installation.data, host_name(), Some(self.address));
        let member = block_on(applicant.found(&founding))?;

        if founding.restore.is_some() {
            print_stderr(
                "weft: the members are those of the export, so evict again whoever you have evicted since. Before you invite more \
                 servers, run `weft controller restore` or `weft controller import`, in another terminal if this command waits",
            );
        }
        self.member
            .run_host(&installation, &member, output, async |client| {
                if installation.service.is_some() {
                    service::admit_sudo_user(client, &member).await?;
                }
                // The records must be restored before other servers join.
                if founding.restore.is_some() {
                    return Ok(None);
                }
                next_command(client, &member, self.member.foreground).await
            })
    }
}

/// The command with which further servers join, until the lattice has three.
async fn next_command(
    client: &Client,
    first: &Membership,
    is_foreground: bool,
) -> Result<Option<String>, weft_machine::Error> {
    let missing = QUORUM_SIZE.saturating_sub(first.servers.len()) as u32;
    let Some(address) = first.address.as_ref().filter(|_| missing > 0) else {
        return Ok(None);
    };

    let wanted = Invite {
        role: Role::Server,
        member: None,
        uses: missing,
        lifetime_s: TOKEN_VALIDITY_S,
    };
    let (_, token) = client.invite(wanted, report_wait).await?;
    let command = format!("weft lattice join {} {token}", address.short_address());
    Ok(Some(if is_foreground {
        format!("{command} --foreground")
    } else {
        format!("sudo {command}")
    }))
}

impl Join {
    pub(super) fn run(self, output: Output) -> Result<(), Failure> {
        let usage = |text: &str| Failure::text(Exit::Usage, text);
        let token = read_token(&self.token)?;
        let servers: Result<Vec<_>, _> = self.servers.split(',').map(server).collect();
        let servers = servers.map_err(|reason| usage(&reason))?;
        if self.address.is_some() && !token.is_for_server() {
            return Err(usage(
                "--address applies only to a server, and the token is for another role",
            ));
        }
        if !token.is_for_machine() {
            return self.member.join_as_person(servers, &token, output);
        }

        let installation = self.member.check(token.is_for_server())?;
        let applicant = self
            .member
            .applicant(&installation.data, host_name(), self.address);
        let member = block_on(applicant.join(servers, &token, report_wait))?;
        self.member
            .run_host(&installation, &member, output, async |_| Ok(None))
    }
}

impl MemberFlags {
    fn applicant(&self, data: &Path, default_name: String, address: Option<Server>) -> Applicant {
        Applicant {
            data: data.to_owned(),
            name: self.name.clone(),
            default_name: label_from(&format!("{default_name:.HOST_LEN_MAX$}")),
            region: self.region.clone(),
            address,
        }
    }

    fn own_data(&self) -> Result<PathBuf, Failure> {
        let data = self.data.clone().or_else(user_data);
        data.ok_or_else(|| {
            Failure::text(
                Exit::Usage,
                "this user has no home folder: name a data folder with --data",
            )
        })
    }

    /// Checks everything about this machine that could keep its host from starting.
    fn check(&self, is_server: bool) -> Result<Installation, Failure> {
        let nats = is_server
            .then(weft_machine::nats::find_program)
            .transpose()
            .map_err(member_failure)?;
        if !self.foreground && self.data.as_ref().is_some_and(|data| data != SERVICE_DATA) {
            let text = format!(
                "the service keeps its data in {SERVICE_DATA}: leave --data out, or add --foreground"
            );
            return Err(Failure::text(Exit::Usage, text));
        }

        let service = (!self.foreground).then(|| Service::plan(nats)).transpose()?;
        let data = if self.foreground {
            self.own_data()?
        } else {
            SERVICE_DATA.into()
        };
        let settings = if self.foreground {
            data.join("host.yaml")
        } else {
            service::SETTINGS.into()
        };

        let was_member = MemberFolder::of(&data)
            .membership()
            .map_err(member_failure)?
            .is_some();
        self.settings.check(&settings, was_member, service.is_some())?;
        Ok(Installation {
            data,
            settings,
            service,
            was_member,
        })
    }

    /// Starts the host. Once it is ready, calls `then`, and prints the result with the command that `then` returns.
    fn run_host(
        &self,
        installation: &Installation,
        member: &Membership,
        output: Output,
        then: impl AsyncFnOnce(&Client) -> Result<Option<String>, weft_machine::Error> + Send,
    ) -> Result<(), Failure> {
        let Installation {
            data,
            settings,
            service,
            was_member,
        } = installation;
        self.settings.write(settings, *was_member, service.is_some())?;

        let client = Client::of(&MemberFolder::of(data), member).map_err(member_failure)?;
        let host_ended = CancellationToken::new();
        let announce = || {
            let is_ready = || async {
                service.as_ref().map_or(Ok(()), Service::check_running)?;
                client.check_joined().await
            };
            let ready = async {
                patiently(READY_PATIENCE, report_wait, is_ready).await?;
                then(&client).await
            };
            let next = block_on(async { host_ended.run_until_cancelled(ready).await.transpose() })?;
            next.map_or(Ok(()), |next| print_joined(member, next, output))
        };

        if let Some(service) = service {
            service.start()?;
            return announce();
        }
        std::thread::scope(|scope| {
            scope.spawn(|| {
                if let Err(failure) = announce() {
                    print_stderr(&format!(
                        "weft: warning: the host runs, but no server has confirmed it: {}",
                        failure.message
                    ));
                }
            });

            let _ended = host_ended.drop_guard_ref();
            host::run_from_file(settings, data, output)
        })
    }

    fn join_as_person(&self, servers: Vec<Server>, token: &Token, output: Output) -> Result<(), Failure> {
        if self.foreground || self.settings != HostSettings::default() {
            let text = format!(
                "a token for the role `{}` starts no host: leave the flags of a host out",
                token.role
            );
            return Err(Failure::text(Exit::Usage, text));
        }
        let is_provider = token.role == "provider";
        if is_provider && self.data.is_none() {
            return Err(Failure::text(
                Exit::Usage,
                "name a folder for the provider's login with --data",
            ));
        }

        let data = self.own_data()?;
        let user = std::env::var("USER")
            .ok()
            .filter(|_| !is_provider)
            .unwrap_or_else(|| token.role.clone());
        let applicant = self.applicant(&data, format!("{user}-{}", host_name()), None);
        let member = block_on(applicant.join(servers, token, report_wait))?;

        let folder = MemberFolder::of(&data);
        print_stderr(&match &self.data {
            _ if is_provider => format!("weft: the provider's login is {}, and the authority is {}", folder.path(CREDENTIALS).display(), folder.path(CA).display()),
            Some(_) => format!("weft: commands use this lattice with --data {}", data.display()),
            None => "weft: your commands now use this lattice, unless the current folder has a host's data in .weft".to_owned(),
        });
        print_joined(&member, None, output)
    }
}

fn print_joined(member: &Membership, next: Option<String>, output: Output) -> Result<(), Failure> {
    let Membership {
        name, role, lattice, ..
    } = member;
    if output == Output::Json {
        return print(&json!({ "joined": true, "name": name, "role": role.to_string(), "lattice": lattice, "command": next }).to_string());
    }

    let next = next.map(|command| {
        format!("\nTo get three servers, run this on the other machines within an hour:\n  {command}")
    });
    print(&format!(
        "{name} has joined the lattice {lattice} as {role}{}",
        next.unwrap_or_default()
    ))
}

/// The first part of this machine's host name.
fn host_name() -> String {
    let printed = std::process::Command::new("uname").arg("-n").output();
    let name = printed.map_or("machine".to_owned(), |printed| {
        String::from_utf8_lossy(&printed.stdout).into_owned()
    });
    name.trim().split('.').next().unwrap_or_default().to_owned()
}

fn read_token(argument: &str) -> Result<Token, Failure> {
    let path = Path::new(argument);
    let mut bytes = Vec::new();
    let read = if argument == "-" {
        std::io::stdin().take(TOKEN_FILE_LEN_MAX).read_to_end(&mut bytes)
    } else if path.exists() || argument.contains('/') {
        std::fs::File::open(path).and_then(|file| file.take(TOKEN_FILE_LEN_MAX).read_to_end(&mut bytes))
    } else {
        argument.as_bytes().read_to_end(&mut bytes)
    };
    read.map_err(Failure::io("read", path))?;

    // The file may have the whole command that `weft lattice invite` has printed.
    let text = decode_text(bytes).unwrap_or_default();
    let text = text.trim_start_matches('\u{feff}');
    let word = text.split_whitespace().find_map(|word| word.parse().ok());
    word.map_or_else(|| text.parse(), Ok)
        .map_err(|reason: &str| Failure::text(Exit::Input, reason))
}
