//! Outgoing TCP and UDP, for the destinations that `allow` lists. Guests cannot listen.
//!
//! A socket receives only an address, not a name. The name lookup therefore resolves only listed names, and remembers
//! their addresses for the rest of the invocation. As with HTTP, a private address must be listed explicitly.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddress};
use wasmtime_wasi::p2::{Network, Pollable, subscribe};
use wasmtime_wasi::p3::bindings::sockets as p3;
use wasmtime_wasi::sockets::SocketAddrUse;
use weft_compose::text::excerpt;
use weft_engine::engine::Abi;
use weft_observability::metrics::Operation;

use super::function::{Context, Started, define, handle, resource};
use super::operation::observed;
use crate::invocation::Invocation;
use crate::link::{HttpLink, NameIndex};
use crate::store::InstanceState;
use crate::tape::Tape;

const USES_SOCKETS: &str = "it uses raw sockets, which are not recorded";

/// The most names that one invocation can resolve, because each datagram's address is compared with all of them.
const NAMES_MAX: usize = 256;

/// The destinations of one instance's sockets.
pub(super) struct SocketPolicy {
    link: HttpLink,
    tape: Option<Arc<Tape>>,
    names: Mutex<BTreeMap<String, Vec<IpAddr>>>,
    call: Mutex<Weak<Invocation>>,
}

impl SocketPolicy {
    /// Returns the policy of the invoked actor, or `None` if the actor has no allowed destinations for sockets.
    pub(super) fn of(call: &Arc<Invocation>) -> Option<Arc<Self>> {
        let link = call.target().links.by(NameIndex::DEFAULT).http.as_ref()?;
        link.allow
            .iter()
            .any(|pattern| pattern.is_for_sockets())
            .then(|| {
                Arc::new(Self {
                    link: link.clone(),
                    tape: call.active_tape().cloned(),
                    names: Mutex::default(),
                    call: Mutex::new(Arc::downgrade(call)),
                })
            })
    }

    /// Starts the next invocation of its instance.
    pub(super) fn begin(&self, call: Weak<Invocation>) {
        self.names.lock().clear();
        *self.call.lock() = call;
    }

    pub(super) fn allows(&self, address: SocketAddr, purpose: SocketAddrUse) -> bool {
        if self
            .tape
            .as_ref()
            .is_some_and(|tape| !tape.allows_unrecorded(USES_SOCKETS))
        {
            return false;
        }
        let scheme = match purpose {
            // Allow only binding to an ephemeral port, which is how the system binds a client's socket.
            SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => return address.port() == 0,
            SocketAddrUse::TcpListen | SocketAddrUse::TcpAccept => return false,
            SocketAddrUse::UdpReceive => return self.reaches("udp", address),
            SocketAddrUse::UdpSend => "udp",
            SocketAddrUse::TcpConnect => "tcp",
        };
        let is_allowed = self.reaches(scheme, address);
        if !is_allowed && let Some(call) = self.call.lock().upgrade() {
            deny(&call, &format!("{scheme}://{address}"));
        }
        is_allowed
    }

    fn reaches(&self, scheme: &str, address: SocketAddr) -> bool {
        let is_listed = |host: &str| self.link.lists(scheme, host, address.port());
        self.link.may_reach(scheme, address)
            && (is_listed(&address.ip().to_string())
                || self
                    .names
                    .lock()
                    .iter()
                    .any(|(name, found)| found.contains(&address.ip()) && is_listed(name)))
    }
}

/// Notes a denied connection, and logs how to allow it. The guest only learns that it was denied.
pub(super) fn deny(call: &Invocation, destination: &str) {
    call.causes
        .note_denial(&format_args!("a connection to {destination}"));
    if call.actor.may_log_failure() {
        let destination = destination.escape_debug();
        tracing::warn!(
            actor = call.actor.name.as_str(),
            "an outgoing connection was denied; allow it with a link of \
             wasi:sockets: {{ allow: [\"{destination}\"] }}, added to any existing entries"
        );
    }
}

fn lookup(
    mut context: Context<'_>,
    call: Arc<Invocation>,
    name: String,
) -> Started<Result<Vec<IpAddr>, ErrorCode>> {
    let policy = context.data_mut().wasi().sockets.clone();
    Ok(Box::pin(async move {
        if let Ok(address) = name.trim_matches(['[', ']']).parse() {
            return Ok(vec![address]);
        }
        if !call.allows_unrecorded(USES_SOCKETS) {
            return Err(ErrorCode::PermanentResolverFailure);
        }

        let found = async {
            let Some(policy) = policy.filter(|policy| {
                policy
                    .link
                    .allow
                    .iter()
                    .any(|pattern| pattern.allows_lookup(&name))
            }) else {
                deny(&call, &format!("tcp://{}:PORT", excerpt(&name)));
                return Err(ErrorCode::PermanentResolverFailure);
            };

            let found = policy
                .link
                .client
                .resolve(&policy.link.app, &name)
                .await
                .map_err(|_| ErrorCode::NameUnresolvable)?;

            let mut names = policy.names.lock();
            if names.len() == NAMES_MAX && !names.contains_key(&name) {
                return Err(ErrorCode::PermanentResolverFailure);
            }
            names.insert(name, found.clone());
            Ok(found)
        };

        observed(&call, Operation::SocketsResolve, found).await
    }))
}

/// The host's side of a `resolve-address-stream`. The lookup has ended when the guest gets it.
struct Addresses(std::vec::IntoIter<IpAddr>);

#[wasmtime_wasi::async_trait]
impl Pollable for Addresses {
    async fn ready(&mut self) {}
}

/// Replaces wasmtime's name lookup for WASI 0.2.
pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let names = &mut linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?;
    resource::<Addresses>(names, "resolve-address-stream")?;
    define(
        names,
        Abi::Sync,
        "resolve-addresses",
        |context, found: Result<Vec<_>, _>| handle(context, found.map(|found| Addresses(found.into_iter()))),
        |context, call, (_, name): (Resource<Network>, String)| lookup(context, call, name),
    )?;
    names.func_wrap(
        "[method]resolve-address-stream.resolve-next-address",
        |mut context, (found,): (Resource<Addresses>,)| {
            let next = context.data_mut().table().get_mut(&found)?.0.next();
            Ok((Ok::<_, ErrorCode>(next.map(IpAddress::from)),))
        },
    )?;
    names.func_wrap(
        "[method]resolve-address-stream.subscribe",
        |mut context, (found,): (Resource<Addresses>,)| Ok((subscribe(context.data_mut().table(), found)?,)),
    )
}

/// Replaces wasmtime's name lookup for WASI 0.3.
pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let finish = |_: Context<'_>, found: Result<Vec<IpAddr>, ErrorCode>| {
        Ok(match found {
            Ok(found) => Ok(found
                .into_iter()
                .map(p3::types::IpAddress::from)
                .collect::<Vec<_>>()),
            Err(ErrorCode::NameUnresolvable) => Err(p3::ip_name_lookup::ErrorCode::NameUnresolvable),
            Err(_) => Err(p3::ip_name_lookup::ErrorCode::AccessDenied),
        })
    };
    let names = &mut linker.instance("wasi:sockets/ip-name-lookup@0.3.0")?;
    define(
        names,
        Abi::Async,
        "resolve-addresses",
        finish,
        |context, call, (name,)| lookup(context, call, name),
    )
}

#[cfg(test)]
mod tests {
    use weft_http::HttpClient;

    use super::*;

    #[tokio::test]
    async fn address_is_reached_if_it_is_listed_or_public_and_found_for_a_listed_name() {
        let allow = [
            "tcp://db.example:7",
            "tcp://10.1.0.0/16:8",
            "udp://*:9",
            "*://*:*",
        ];
        let policy = SocketPolicy {
            tape: None,
            call: Mutex::default(),
            link: HttpLink {
                client: HttpClient::new(Vec::new()),
                allow: allow.map(|text| text.parse().unwrap()).into(),
                app: "default/a".into(),
            },
            names: Mutex::default(),
        };
        let reaches = |scheme, address: &str| policy.reaches(scheme, address.parse().unwrap());
        policy.names.lock().insert(
            "db.example".into(),
            vec![[11, 0, 0, 1].into(), [10, 0, 0, 1].into()],
        );
        assert!(reaches("tcp", "11.0.0.1:7") && reaches("tcp", "10.1.2.3:8") && reaches("udp", "11.0.0.2:9"));
        for (scheme, address) in [
            ("tcp", "11.0.0.1:8"),
            ("udp", "11.0.0.1:7"),
            ("tcp", "11.0.0.2:7"),
            ("tcp", "10.0.0.1:7"),
            ("udp", "10.0.0.1:9"),
            ("udp", "[::ffff:127.0.0.1]:9"),
        ] {
            assert!(!reaches(scheme, address), "{scheme}://{address}");
        }
        policy.begin(Weak::new());
        assert!(!reaches("tcp", "11.0.0.1:7"));
    }
}
