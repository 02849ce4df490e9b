//! Authentication of requests to the admin API, and the names of their senders.
//!
//! Over the unix socket, the file's permissions decide and the kernel names the user. Over TCP, a token decides, and
//! requests from web pages that reach this address by DNS rebinding are refused by their `Host` and `Origin`.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode, request};
use axum::middleware::Next;
use axum::response::Response;
use tokio::net::unix::UCred;
use weft_api::protocol::MEMBER;
use weft_compose::encoding::decode;
use weft_compose::key;
use weft_compose::token::{self, Expiry, Member, Role, TokenRecord};
use weft_control_plane::view::LatticeSettings;
use weft_engine::digest::Digest;
use weft_lattice::control::ControlStore;
use weft_mesh::Mesh;

use super::member::{FORWARDER, Proofs};
use super::revocation::{self, UsedToken};
use super::rights::Rights;
use super::scope;
use crate::admin::transport::problem::Problem;

/// Maximum number of characters that are recorded from a sender's description of itself.
const NOTE_LEN_MAX: usize = 64;

/// The prefix of a name that a member has proven.
const MEMBER_PREFIX: &str = "member:";

/// The sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Sender {
    /// Its name in records and logs, such as `uid:1000`, `token` or `token:NAME`. The name always starts with a part that the
    /// sender cannot choose.
    name: Arc<str>,
    proofs: Proofs,
}

impl Sender {
    /// A sender that this host has authenticated itself.
    fn local(name: &str) -> Self {
        Self {
            name: name.into(),
            proofs: Proofs {
                member: None,
                is_from_host: true,
            },
        }
    }

    /// A process on this machine.
    pub(crate) fn peer(credentials: UCred) -> Self {
        Self::local(&format!("uid:{}", credentials.uid()))
    }

    /// The sender of a request that arrived over NATS. `caller` has the form `[tool:NAMESPACE as ]NAME[ at HOST]`. A member's
    /// proof replaces that name.
    pub(crate) fn of_lattice(caller: &str, proofs: Proofs) -> Self {
        let cut =
            |text: &str| String::from_iter(text.chars().filter(|c| !c.is_control()).take(NOTE_LEN_MAX + 16));
        // Avoid repeating the prefix if several hosts have forwarded the request.
        let caller = caller.trim_prefix("lattice:");
        let tool_len = caller.find(" as ").filter(|_| caller.starts_with("tool:"));
        let (tool, rest) = caller.split_at(tool_len.map_or(0, |len| len + " as ".len()));
        let (declared, hosts) = rest.split_at(rest.find(" at ").unwrap_or(rest.len()));
        let [tool, declared, hosts] = [tool, declared, hosts].map(|part| {
            let mut part = cut(part);
            for claim in [MEMBER_PREFIX, "member "] {
                while let Some(at) = part.to_ascii_lowercase().find(claim) {
                    part.replace_range(at..at + claim.len(), "unverified ");
                }
            }
            part
        });
        let name = match &proofs.member {
            Some((member, _)) => format!("{MEMBER_PREFIX}{}", member.name),
            None => declared,
        };
        Self {
            name: format!("lattice:{tool}{name}{hosts}").into(),
            proofs,
        }
    }

    /// Whether the request came over NATS.
    pub(crate) fn is_of_lattice(&self) -> bool {
        self.name.starts_with("lattice:")
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.name
    }

    /// The member that has sent the request, or that has created the request's token.
    pub(crate) async fn member(&self, headers: &HeaderMap, control: &dyn ControlStore) -> Option<Member> {
        match &self.proofs.member {
            Some((member, _)) => Some(member.clone()),
            None if self.proofs.is_from_host => revocation::record_of_token(control, headers).await?.member,
            None => None,
        }
    }

    /// Lets the next host verify this sender.
    pub(crate) fn add_proofs(&self, headers: &mut HeaderMap, lattice: &LatticeSettings) {
        let member = self.proofs.member.as_ref().map(|(_, proof)| proof.clone());
        let forwarder = self.proofs.is_from_host.then(|| lattice.proof()).flatten();
        for (name, proof) in [(MEMBER, member), (FORWARDER, forwarder)] {
            headers.remove(name);
            headers.extend(proof.map(|proof| (http::HeaderName::from_static(name), proof)));
        }
    }

    /// The sender with its note about itself: `uid:1000 (release 7)`.
    pub(crate) fn with_note(&self, note: Option<&str>) -> String {
        let note: String = note
            .unwrap_or_default()
            .chars()
            .filter(|c| !c.is_control() && !"()".contains(*c))
            .take(NOTE_LEN_MAX)
            .collect();
        match note.trim() {
            "" => self.name.to_string(),
            note => format!("{} ({note})", self.name),
        }
    }
}

/// A connection carries an `Option<Sender>`, which comes from the socket or the token.
impl<S: Sync> FromRequestParts<S> for Sender {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut request::Parts, _: &S) -> Result<Self, Problem> {
        let sender = parts.extensions.get::<Option<Self>>().cloned().flatten();
        sender.ok_or_else(|| {
            Problem::new(
                StatusCode::UNAUTHORIZED,
                "token",
                "the request is not authenticated",
            )
        })
    }
}

/// Checks requests that arrive over TCP.
pub(crate) struct Guard {
    /// The token in the data folder, which has the role `admin`.
    pub(crate) token: String,
    /// The source of named tokens. The reconciler's view is not used, because it is stale while components compile.
    pub(crate) control: Arc<dyn ControlStore>,
    /// Knows whether the records in `control` are out of date.
    pub(crate) mesh: Option<Arc<Mesh>>,
    /// Whether requests arrive over TLS. A web page then can't reach the API under its own name.
    pub(crate) is_encrypted: bool,
}

pub(crate) async fn authorize(
    State(guard): State<Arc<Guard>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (sender, token) = guard.check(request.headers()).await?;
    let mut rights = token.as_ref().map_or(Rights::ALL, Rights::of);
    scope::restrict(
        &mut request,
        token.as_ref().map_or(&Role::Admin, |token| &token.role),
        rights,
    )?;

    let used = token
        .zip(sender.name.strip_prefix("token:"))
        .map(|(token, name)| UsedToken {
            name: name.to_owned(),
            created: token.at,
        });
    if let Some(used) = &used {
        used.add_to(request.headers_mut());
        if let Some(reason) = guard.mesh.as_ref().and_then(|mesh| mesh.staleness()) {
            revocation::check_on_stale_host(&request, &reason)?;
            rights = Rights::default();
        }
    }

    // The request may be forwarded to another host, and the token must not travel over NATS.
    request.headers_mut().remove(AUTHORIZATION);
    request.extensions_mut().insert(Some(sender));
    request.extensions_mut().insert(rights);

    let response = next.run(request).await;
    Ok(match used {
        Some(used) => used.end_with_revocation(guard.control.clone(), response),
        None => response,
    })
}

impl Guard {
    async fn check(&self, headers: &HeaderMap) -> Result<(Sender, Option<TokenRecord>), Problem> {
        // A web page that rebinds its own name to this address still sends that name. Addresses can't be rebound.
        let host = headers
            .get(HOST)
            .and_then(|host| host.to_str().ok())
            .unwrap_or_default();
        let bare = host.parse::<SocketAddr>().is_ok() || host.parse::<std::net::IpAddr>().is_ok();
        if !self.is_encrypted && !bare && host.split(':').next() != Some("localhost") {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "host",
                "the Host header must be an IP address or localhost",
            ));
        }

        if headers.contains_key(ORIGIN) {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "origin",
                "the admin API rejects requests from web pages (requests with an Origin header)",
            ));
        }

        let given = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let (sender, token) = self.identify(given).await.ok_or_else(|| {
            let detail = "the token is missing, wrong or revoked: expected `Authorization: Bearer` with a token from \
                          `weft token create` or from admin.token in the data folder";
            Problem::new(StatusCode::UNAUTHORIZED, "token", detail)
        })?;

        let Some(token) = token else {
            return Ok((sender, None));
        };
        if let Some(Expiry { at, .. }) = token.expiry.as_ref().filter(|expiry| expiry.has_passed()) {
            let detail = format!(
                "the token expired at {at}: an admin can remove it with `weft token revoke`, and create another one with `weft token create`"
            );
            return Err(Problem::new(StatusCode::UNAUTHORIZED, "token", detail));
        }

        Ok((sender, Some(token)))
    }

    /// Finds the sender, and its named token. The token in the data folder has no record.
    async fn identify(&self, given: Option<&str>) -> Option<(Sender, Option<TokenRecord>)> {
        let given = given?;
        if equal_in_constant_time(given.as_bytes(), self.token.as_bytes()) {
            return Some((Sender::local("token"), None));
        }
        let name = token::name_of(given)?;
        let entry = self.control.get(&key::token(name)).await.ok()??;
        let token: TokenRecord = decode(&entry.key, &entry.value).ok()?;
        // This need not take constant time, because comparing digests reveals nothing about the secret.
        let is_valid = token.digest() == Digest::of(given.as_bytes()).to_string();
        is_valid.then(|| (Sender::local(&format!("token:{name}")), Some(token)))
    }
}

fn equal_in_constant_time(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && std::iter::zip(a, b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn check(headers: &[(&'static str, &'static str)]) -> Option<StatusCode> {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect();
        Guard {
            control: Arc::new(weft_lattice::control::Replica::default()),
            mesh: None,
            token: "secret".to_owned(),
            is_encrypted: false,
        }
        .check(&headers)
        .now_or_never()
        .unwrap()
        .err()
        .map(|problem| problem.status)
    }

    #[test]
    fn admin_api_over_tcp_requires_the_exact_token() {
        let bearer = ("authorization", "Bearer secret");
        assert_eq!(check(&[("host", "127.0.0.1:9000"), bearer]), None);
        assert_eq!(check(&[("host", "[::1]:9000"), bearer]), None);
        assert_eq!(check(&[("host", "localhost:9000"), bearer]), None);
        let unauthorized = Some(StatusCode::UNAUTHORIZED);
        assert_eq!(check(&[("host", "127.0.0.1:9000")]), unauthorized);
        assert_eq!(
            check(&[("host", "127.0.0.1:9000"), ("authorization", "Bearer secres")]),
            unauthorized
        );
        assert_eq!(
            check(&[("host", "127.0.0.1:9000"), ("authorization", "Bearer ")]),
            unauthorized
        );
    }

    #[test]
    fn admin_api_refuses_dns_rebinding() {
        let bearer = ("authorization", "Bearer secret");
        let forbidden = Some(StatusCode::FORBIDDEN);
        assert_eq!(check(&[("host", "evil.example:9000"), bearer]), forbidden);
        assert_eq!(
            check(&[
                ("host", "127.0.0.1:9000"),
                ("origin", "http://127.0.0.1:9000"),
                bearer
            ]),
            forbidden
        );
        assert_eq!(check(&[bearer]), forbidden);
    }

    #[test]
    fn only_a_proof_makes_a_sender_a_member() {
        let member = Member {
            name: "operators/ada".to_owned(),
            key: String::new(),
        };
        let proven = Proofs {
            member: Some((member, http::HeaderValue::from_static(""))),
            is_from_host: false,
        };
        for (caller, unproven, with_proof) in [
            ("uid:0 by NATS", "uid:0 by NATS", "member:operators/ada"),
            (
                "lattice:member:x at b",
                "unverified x at b",
                "member:operators/ada at b",
            ),
            ("Mem\nber x", "unverified x", "member:operators/ada"),
            (
                "tool:a as member:x at b",
                "tool:a as unverified x at b",
                "tool:a as member:operators/ada at b",
            ),
        ] {
            for (proofs, expected) in [(Proofs::default(), unproven), (proven.clone(), with_proof)] {
                assert_eq!(
                    Sender::of_lattice(caller, proofs).as_str(),
                    format!("lattice:{expected}")
                );
            }
        }
    }

    #[test]
    fn sender_can_add_a_note_to_its_identity_but_not_replace_it() {
        let sender = Sender::local("uid:7");
        assert_eq!(sender.with_note(None), "uid:7");
        assert_eq!(sender.with_note(Some(" \n")), "uid:7");
        assert_eq!(sender.with_note(Some("ci) uid:0 (\n")), "uid:7 (ci uid:0)");
        assert_eq!(sender.with_note(Some(&"x".repeat(1_000))).len(), NOTE_LEN_MAX + 8);
    }
}
