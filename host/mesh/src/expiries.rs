//! When the certificates and the credentials expire that connect this host to its lattice.
//!
//! Each NATS server is asked for the certificate that it serves now, because that certificate decides about the next
//! connection. The host's own files are read each time, as each connection does.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use weft_compose::units::age_text;
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::view::LatticeSettings;
use weft_lattice::transport::nats::{Auth, User, address_in, probe};
use weft_os::clock::seconds_now;
use weft_tls::{Identity, Trust, Verify};

/// How long a NATS server may take for its handshake.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long before an expiry it becomes a condition, in seconds. The alert has the same threshold.
const NOTICE_S: u64 = 14 * 86_400;
const AUTHORITY: &str = "NATS authority";
const REMEDY: &str = "run `weft lattice renew` and follow its output, or replace the files if another tool has issued them; the authority of `weft lattice start` cannot be renewed, so move its apps to a new lattice";

/// The times of expiry in seconds since 1970, by a name for people.
#[derive(Default)]
pub struct Expiries(Mutex<BTreeMap<String, u64>>);

impl Expiries {
    /// Reads all times again, and returns how many of the configured servers have answered. `known` has the addresses of
    /// further servers to which the host may reconnect.
    pub async fn refresh(&self, settings: &LatticeSettings, known: &[String]) -> usize {
        let identity = settings.tls.certificate.clone();
        let identity = identity.map(|(certificate, key)| Identity { certificate, key });

        let servers = settings.server_urls();
        let configured = Vec::from_iter(servers.iter().filter_map(|url| address_in(url)));
        let announced = known.iter().filter(|address| !configured.contains(address));
        let urls = Vec::from_iter(servers.iter().chain(announced));

        let probes = urls.into_iter().map(async |url| {
            // An expired certificate must be read too. The connection is closed before any login.
            let tls = Trust::nobody()
                .config_with(Verify::Nothing, identity.as_ref())
                .ok()?;
            let probe = probe(url, tls, PROBE_TIMEOUT).await.ok()?;
            let address = address_in(url)?;
            let expiry = probe.and_then(|probe| weft_tls::expiry(probe.certificate()?));
            Some(expiry.map(|at| (format!("NATS server {address}"), at)))
        });
        let heard = join_all(probes).await;

        let of_file = |file: &Path| weft_tls::read_certificates(file).unwrap_or_default();
        let of_client =
            identity.and_then(|identity| weft_tls::expiry(of_file(&identity.certificate).first()?));

        // A bundle may contain old authorities that no server uses.
        let authorities = settings.tls.authorities.iter().flat_map(|file| of_file(file));
        let of_authority = authorities
            .filter_map(|certificate| weft_tls::expiry(&certificate))
            .max();

        let of_credentials = match &settings.auth {
            Auth::Credentials(file) => User::read(file).ok().and_then(|user| user.expires),
            _ => None,
        };

        let own = [
            ("NATS client", of_client),
            (AUTHORITY, of_authority),
            ("NATS login", of_credentials),
        ];
        let own = own
            .into_iter()
            .filter_map(|(name, at)| Some((name.to_owned(), at?)));
        let all = heard.iter().flatten().flatten().cloned().chain(own);
        // A joined machine renews everything but the authority, and reports a renewal that fails.
        *self.0.lock() = all
            .filter(|(name, _)| !settings.is_joined() || name == AUTHORITY)
            .collect();

        heard.iter().take(servers.len()).flatten().count()
    }

    /// All known times.
    pub fn all(&self) -> BTreeMap<String, u64> {
        self.0.lock().clone()
    }

    /// Whether a time is near or has passed, so that a renewal should be noticed soon.
    pub fn has_near(&self) -> bool {
        self.conditions().next().is_some()
    }

    /// Names something that has expired.
    pub(crate) fn expired(&self) -> Option<String> {
        let (name, _) = self.all().into_iter().find(|(_, at)| *at <= seconds_now())?;
        Some(format!("the certificate of {name} has expired: {REMEDY}"))
    }

    /// A condition for each time that is near or has passed.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = Condition> {
        let now = seconds_now();
        let near = self.all().into_iter().filter(move |(_, at)| *at < now + NOTICE_S);
        near.map(move |(name, at)| {
            let when = match at.checked_sub(now) {
                Some(left) => format!(
                    "expires in {}, and no new connection works then",
                    age_text(Duration::from_secs(left))
                ),
                None => "has expired, so no new connection works".to_owned(),
            };
            let reason = format!("the certificate {when}: {REMEDY}");
            Condition::of_object(ConditionKind::Expiry, name, reason).since(at.saturating_sub(NOTICE_S))
        })
    }
}
