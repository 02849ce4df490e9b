//! Requests a challenge as an authority would, so that a name which does not lead here costs few failed validations.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Empty, Limited};
use weft_compose::policy::PolicyRecord;
use weft_http::{AllowList, HttpClient, Options, Policy, Verdict};
use weft_ingress::https::{ACME_CHALLENGE, PROBE_TOKEN};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A team chooses the name and its addresses, so the probe may reach a private address only if the team's actors may.
struct Destinations<'a>(&'a PolicyRecord);

impl Destinations<'_> {
    fn has_rule_for(&self, authority: impl std::fmt::Display) -> bool {
        format!("http://{authority}")
            .parse()
            .is_ok_and(|pattern| self.0.names_destination(&pattern))
    }
}

impl Policy for Destinations<'_> {
    fn allows(&self, _: &str, host: &str, _: u16) -> Verdict {
        let is_allowed = format!("http://{host}")
            .parse()
            .is_ok_and(|pattern| self.0.allows_link(&pattern));
        if is_allowed {
            Verdict::Public
        } else {
            Verdict::Denied
        }
    }

    fn allows_address(&self, scheme: &str, address: IpAddr, port: u16, _: bool) -> bool {
        let is_public = AllowList::default().allows_address(scheme, address, port, false);
        is_public || self.has_rule_for(SocketAddr::new(address, port))
    }

    fn names_host(&self, _: &str, host: &str, _: u16) -> bool {
        self.has_rule_for(host)
    }

    fn owner(&self) -> &str {
        &self.0.namespace
    }
}

/// Whether a host of this lattice answers challenges at port 80 of `name`. A failure proves nothing, because many
/// networks do not let a machine reach its own public address.
pub(crate) async fn leads_here(
    http: &HttpClient,
    policy: &PolicyRecord,
    name: &str,
    thumbprint: &str,
) -> bool {
    let token = format!("{PROBE_TOKEN}{:016x}", rand::random::<u64>());
    let expected = format!("{token}.{thumbprint}");

    let fetch = async {
        let request = Request::get(format!("http://{name}{ACME_CHALLENGE}{token}"))
            .body(Empty::<Bytes>::new())
            .ok()?;
        let response = http
            .send(&Destinations(policy), request, Options::default())
            .await
            .ok()?;
        Some(
            Limited::new(response.into_body(), expected.len())
                .collect()
                .await
                .ok()?
                .to_bytes(),
        )
    };
    matches!(tokio::time::timeout(TIMEOUT, fetch).await, Ok(Some(body)) if body == expected)
}

#[cfg(test)]
mod tests {
    use weft_compose::policy::Kind;

    use super::*;

    #[test]
    fn a_private_address_needs_a_destination_rule() {
        let mut policy = PolicyRecord::default_of("press");
        let allows = |policy: &PolicyRecord, address: &str| {
            Destinations(policy).allows_address("http", address.parse().unwrap(), 80, false)
        };
        assert!(!allows(&policy, "10.0.0.1") && !allows(&policy, "127.0.0.1"));

        policy.allow(Kind::Destination, "10.0.0.1".to_owned()).unwrap();
        assert!(allows(&policy, "10.0.0.1") && !allows(&policy, "10.0.0.2"));
    }
}
