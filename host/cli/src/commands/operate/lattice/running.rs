//! The running lattice that belongs to a folder: compares the two, and revokes the tokens of revoked members.
//!
//! The folder's authority creates short-lived credentials for each run, so no member's credentials are needed.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use futures::future::join_all;
use nkeys::KeyPairType;
use serde::Serialize;
use tempfile::NamedTempFile;
use weft_api::{
    ByName, Changed, DeleteToken, Diagnostics, HostFacts, Hosts, Providers, ReplicatedStore,
    ReplicatedStores, Token, Tokens, ops,
};
use weft_authority::jwt::{self, Validity};
use weft_authority::nats_conf::Server;
use weft_compose::capability::uses_lattice_servers;
use weft_control_plane::view::LatticeSettings;
use weft_engine::digest::Digest;
use weft_lattice::subject::Subjects;
use weft_lattice::transport::nats::{Auth, Probe, Tls, probe};
use weft_tls::Trust;

use super::Kind;
use super::folder::{CA, GENERATION, LatticeFolder, failed};
use super::users::{HostOptions, User};
use crate::client::admin::{AdminClient, Endpoint};
use crate::client::applied::wait_until_applied;
use crate::failure::{Exit, Failure};
use crate::output::Output;

/// The name under which events show the changes of these commands.
const AUTHORITY: &str = "authority";
/// How long a server may take for a handshake, and again for a login.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
const LIST_TRIES: usize = 16;
const LOAD_FILES: &str =
    "copy its folder to its machine and send SIGHUP; restart the server if its log says that it can't reload";

/// A difference between the folder and the running lattice.
#[derive(Debug, Serialize)]
pub(super) struct Difference {
    /// The folder of the member at fault, such as `nats/10.0.0.1`.
    pub(super) member: String,
    pub(super) problem: String,
}

/// The result of a comparison.
#[derive(Debug, Default, Serialize)]
pub(super) struct Comparison {
    pub(super) differences: Vec<Difference>,
    /// The names of the tokens that no revocation of a member covers.
    pub(super) tokens_without_member: Vec<String>,
}

/// The result of revoking tokens.
#[derive(Debug, Default, Serialize)]
pub(super) struct RevokedTokens {
    pub(super) revoked: Vec<String>,
    pub(super) without_member: Vec<String>,
}

/// A client of the lattice of a folder.
pub(super) struct RunningLattice<'a> {
    folder: &'a LatticeFolder,
    client: AdminClient,
    _credentials: NamedTempFile,
}

impl<'a> RunningLattice<'a> {
    pub(super) fn new(folder: &'a LatticeFolder) -> Result<Self, Failure> {
        let state = &folder.state;
        let permissions =
            User::new(Kind::Operator, AUTHORITY, HostOptions::default())?.permissions(&state.lattice);
        let key = jwt::new_key(KeyPairType::User).map_err(failed)?;
        let text = jwt::credentials(&folder.account()?, &key, AUTHORITY, permissions, Validity::Brief)
            .map_err(failed)?;
        let mut credentials = NamedTempFile::new().map_err(failed)?;
        credentials.write_all(text.as_bytes()).map_err(failed)?;
        let settings = LatticeSettings {
            servers: state.servers.iter().map(Server::url).collect(),
            current_servers: None,
            lattice: state.lattice.clone(),
            subjects: Subjects::new(&state.lattice).map_err(failed)?,
            auth: Auth::Credentials(credentials.path().to_owned()),
            tls: Tls {
                required: true,
                authorities: vec![folder.root.join(CA)],
                ..Tls::default()
            },
            inbox: None,
            labels: BTreeMap::new(),
            controller: false,
            bootstrap_expect: 1,
        };
        Ok(Self {
            folder,
            client: AdminClient::of(Endpoint::Lattice(Box::new(settings), None))?,
            _credentials: credentials,
        })
    }

    /// Revokes the tokens of all revoked members, and waits until the hosts refuse them.
    pub(super) fn revoke_tokens(&self, output: Output) -> Result<RevokedTokens, Failure> {
        let mut done = RevokedTokens::default();
        let mut last_change = None;
        for token in self.tokens()? {
            if self.is_of_revoked_member(&token) {
                let request = DeleteToken {
                    name: token.name,
                    by: None,
                };
                let changed: Changed = self.client.send(&ops::DELETE_TOKEN.body(&request))?;
                last_change = Some(changed.index);
                done.revoked.push(request.name);
            } else if token.member.is_none() {
                done.without_member.push(token.name);
            }
        }
        last_change.map_or(Ok(()), |index| wait_until_applied(&self.client, index, output))?;
        Ok(done)
    }

    /// The providers that use the lattice's NATS servers.
    pub(super) fn stores(&self, even_if_down: bool) -> Result<Vec<String>, Failure> {
        let Providers { mut providers, .. } = self.client.send(&ops::LIST_PROVIDERS.request())?;
        providers.retain(|provider| {
            uses_lattice_servers(&provider.backend, &provider.config)
                && (provider.capability.is_store() || provider.backend == "jetstream")
                && (even_if_down || provider.state.as_deref() != Some("down"))
        });
        Ok(providers.into_iter().map(|provider| provider.name).collect())
    }

    /// The stores on the lattice's NATS servers, including the unused ones.
    pub(super) fn replicated_stores(&self) -> Result<Vec<ReplicatedStore>, Failure> {
        let request = ops::LIST_REPLICATED_STORES.query(&ByName { name: None });
        let listed: ReplicatedStores = self.client.send(&request)?;
        Ok(listed.stores)
    }

    /// The current tokens with their members.
    fn tokens(&self) -> Result<Vec<Token>, Failure> {
        // Each request may reach another controller.
        for _ in 0..LIST_TRIES {
            let listed: Tokens = self.client.send(&ops::LIST_TOKENS.request())?;
            if self.client.take_staleness().is_none() {
                return Ok(listed.tokens);
            }
        }
        let text = "no controller with current records lists the members of tokens: upgrade the controllers, and see `weft get conditions`";
        Err(Failure::text(Exit::Failed, text))
    }

    fn is_of_revoked_member(&self, token: &Token) -> bool {
        token
            .member_key
            .as_ref()
            .is_some_and(|key| self.folder.state.revoked.contains_key(key))
    }

    /// Compares the folder with all servers, hosts and tokens. Anything that cannot be checked is a difference.
    pub(super) fn compare(&self) -> Comparison {
        let state = &self.folder.state;
        let of_servers = async {
            let current = join_all(state.servers.iter().map(|server| self.check_server(server)));
            let removed = join_all(
                self.folder
                    .retired
                    .servers
                    .iter()
                    .map(|server| self.check_removed(server)),
            );
            let (current, removed) = tokio::join!(current, removed);
            current
                .into_iter()
                .flatten()
                .chain(removed.into_iter().flatten())
                .collect()
        };

        let mut comparison = Comparison {
            differences: self.client.runtime.block_on(of_servers),
            ..Comparison::default()
        };
        if let Err(failure) = self
            .check_hosts(&mut comparison)
            .and_then(|()| self.check_tokens(&mut comparison))
        {
            comparison.differences.push(difference(
                "hosts",
                format!("the hosts and tokens were not checked: {}", failure.message),
            ));
        }

        comparison
    }

    async fn connect(&self, server: &Server) -> Result<Probe, String> {
        let tls = Trust::only(&self.folder.root.join(CA)).and_then(Trust::client_config);
        let probe = probe(
            &server.url(),
            tls.map_err(|error| error.to_string())?,
            SERVER_TIMEOUT,
        )
        .await;
        probe
            .map_err(|error| error.to_string())?
            .ok_or_else(|| "it does not use TLS".to_owned())
    }

    /// Whether `server` accepts the user with `key`.
    async fn accepts(&self, server: &Server, key: &str) -> Result<bool, String> {
        let account = self.folder.account().map_err(|failure| failure.message)?;
        let jwt = jwt::probe(&account, key).map_err(|error| error.to_string())?;
        let answer = tokio::time::timeout(SERVER_TIMEOUT, self.connect(server).await?.accepts(&jwt)).await;
        answer
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }

    async fn check_server(&self, server: &Server) -> Vec<Difference> {
        let member = format!("nats/{}", server.name());
        let state = &self.folder.state;
        let mut found = Vec::new();

        let checked = async {
            let served = self
                .connect(server)
                .await?
                .certificate()
                .map(|certificate| Digest::of(certificate).to_string());
            if served != Some(self.digest_of(&format!("{member}/cert.pem"))?) {
                found.push(difference(
                    &member,
                    format!("the server has not loaded its current certificate: {LOAD_FILES}"),
                ));
            }

            // A refusal proves nothing unless the same login works for another key.
            let other = jwt::new_key(KeyPairType::User).map_err(|error| error.to_string())?;
            if !self.accepts(server, &other.public_key()).await? {
                return Err("it refuses the credentials of this lattice, or the clocks differ".to_owned());
            }

            let configuration = std::fs::read_to_string(self.folder.root.join(&member).join("nats.conf"));
            let configuration = configuration.map_err(|error| error.to_string())?;
            let problem = match configuration.lines().find_map(|line| line.strip_prefix(GENERATION)) {
                Some(key) if self.accepts(server, key.trim()).await? => Some(format!("the server has not loaded its current nats.conf: {LOAD_FILES}")),
                None if self.folder.jetstream.group.is_some() => {
                    Some("Weft 0.3 has written nats.conf, which therefore lacks JetStream: run `weft lattice jetstream`".to_owned())
                }
                None if self.folder.retired.pins_servers => {
                    Some("Weft 0.3 has written nats.conf, which therefore admits removed servers: run `weft lattice renew`".to_owned())
                }
                _ => None,
            };
            found.extend(problem.map(|problem| difference(&member, problem)));

            for key in state.revoked.keys() {
                if self.accepts(server, key).await? {
                    let user = self.folder.retired.users.get(key).unwrap_or(key);
                    found.push(difference(
                        &member,
                        format!("the server accepts the revoked {user}: {LOAD_FILES}"),
                    ));
                }
            }

            Ok(())
        };

        let unchecked = checked.await.err();
        found.extend(unchecked.map(|reason| {
            difference(
                &member,
                format!(
                    "the server at {} was not checked ({reason}): start it from its current folder",
                    server.url()
                ),
            )
        }));
        found
    }

    async fn check_removed(&self, server: &Server) -> Option<Difference> {
        self.connect(server).await.ok()?;
        let problem = "the server was removed, but is still running: stop it".to_owned();
        Some(difference(&format!("nats/{}", server.name()), problem))
    }

    /// The digest of the certificate in a file of the folder.
    fn digest_of(&self, file: &str) -> Result<String, String> {
        let certificates = weft_tls::read_certificates(&self.folder.root.join(file));
        let certificates = certificates.map_err(|error| error.to_string())?;
        let first = certificates.first().ok_or_else(|| format!("{file} is empty"))?;
        Ok(Digest::of(first).to_string())
    }

    fn check_hosts(&self, comparison: &mut Comparison) -> Result<(), Failure> {
        let Diagnostics { hosts, .. } = self.client.get_state(&ops::GET_DIAGNOSTICS.request())?;
        let differences = &mut comparison.differences;
        differences.extend(hosts.iter().filter_map(|host| self.check_host(host)));
        // The hosts of a region without a server stay in the list, but do not count as alive.
        let Hosts { hosts: listed, .. } = self.client.send(&ops::LIST_HOSTS.request())?;
        let alive = listed
            .iter()
            .filter(|host| host.seen.as_ref().is_some_and(|seen| seen.standing == "alive"));
        let members = self
            .folder
            .state
            .users
            .keys()
            .filter_map(|path| path.strip_prefix("hosts/"));
        let mut missing = Vec::from_iter(alive.map(|host| host.host.as_str()).chain(members));
        missing.retain(|name| hosts.iter().all(|host| host.host != *name));
        missing.sort_unstable();
        missing.dedup();
        let problem = "the host does not answer: start it, or revoke it if it is retired; a host that has just stopped is listed for some seconds";
        differences.extend(
            missing
                .iter()
                .map(|name| difference(&format!("hosts/{name}"), problem.to_owned())),
        );
        Ok(())
    }

    fn check_host(&self, host: &HostFacts) -> Option<Difference> {
        let name = &host.host;
        let state = &self.folder.state;
        let at_fault = |problem: &str| Some(difference(&format!("hosts/{name}"), problem.to_owned()));

        let Some(loaded) = &host.certificate_digests else {
            return at_fault("the host was not checked, because it has not reported its certificates");
        };

        let member = state
            .users
            .iter()
            .find(|(_, issued)| Some(&issued.public_key) == host.login.as_ref());
        let Some((path, _)) = member else {
            return at_fault(
                "the host runs with credentials that are revoked or not in the folder: stop it, or copy its current folder and restart it",
            );
        };

        let lists = |server: &Server| {
            host.nats
                .iter()
                .flat_map(|nats| &nats.addresses)
                .any(|address| server.url() == format!("tls://{address}"))
        };
        if self.folder.retired.servers.iter().any(lists) {
            return at_fault(&format!(
                "the host's settings list a removed server: copy host.yaml from {path} to its machine, and restart it"
            ));
        }

        match self.digest_of(&format!("{path}/admin.pem")) {
            // An operator may have removed `admin-tls` from the host's settings.
            Ok(expected) if loaded.is_empty() || loaded.contains(&expected) => None,
            Ok(_) => at_fault(&format!(
                "the host has not loaded its current certificate: copy admin.pem and admin.key from {path} to its machine"
            )),
            Err(reason) => at_fault(&format!("the host's certificate was not checked: {reason}")),
        }
    }

    fn check_tokens(&self, comparison: &mut Comparison) -> Result<(), Failure> {
        for token in self.tokens()? {
            match &token.member {
                Some(member) if self.is_of_revoked_member(&token) => {
                    let problem = format!(
                        "the member is revoked, but its token {0} still works: run `weft token revoke {0}`",
                        token.name
                    );
                    comparison.differences.push(difference(member, problem));
                }
                Some(_) => {}
                None => comparison.tokens_without_member.push(token.name),
            }
        }
        Ok(())
    }
}

fn difference(member: &str, problem: String) -> Difference {
    Difference {
        member: member.to_owned(),
        problem,
    }
}
