//! Hosts and their logs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_compose::release::{Release, UnsupportedHost};

/// A host. When one host describes another, fields that only the described host knows are missing or null.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Host {
    /// Name of the host in the lattice. It stays the same over restarts.
    pub host: String,
    /// Version of Weft that the host runs.
    pub version: String,
    /// The git commit from which it was built.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// `draining` once the host has begun to stop.
    #[schemars(extend("enum" = ["ready", "draining"]))]
    pub state: String,
    /// Process id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub pid: Option<u32>,
    /// Time since the host's start, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64")]
    pub uptime_s: Option<u64>,
    /// URL at which apps are served over HTTP.
    #[serde(default)]
    pub http: String,
    /// URL at which apps are served over HTTPS; null if they are not.
    pub https: Option<String>,
    /// URL of the monitor, which serves `/metrics`, `/live` and `/ready`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub monitor: Option<String>,
    /// Unix socket of the admin API, as `unix:PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub admin: Option<String>,
    /// URL of the admin API over TCP; null if it is served on the unix socket only.
    pub admin_tcp: Option<String>,
    /// The engine's profile, and the resources that the kernel granted for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = "object"))]
    pub engine: Option<Value>,
    /// Number of live component instances.
    pub live_instances: Option<u64>,
    /// Number of open HTTP connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub connections: Option<u32>,
    /// The host's membership in a lattice; null if it is in none.
    pub lattice: Option<Lattice>,
    /// Only in `/v1/hosts`.
    #[serde(flatten)]
    pub seen: Option<Seen>,
}

/// The fields that `/v1/hosts` adds to a host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Seen {
    /// Only in `/v1/hosts`: the same as `host`.
    pub name: String,
    /// Only in `/v1/hosts`: the host's liveness, as seen by the host that answers.
    #[schemars(extend("enum" = ["alive", "suspect", "leaving"]))]
    pub standing: String,
    /// Only in `/v1/hosts`: address of the host in the lattice, which changes with each start. Null if it has not
    /// joined.
    pub address: Option<String>,
    /// Only in `/v1/hosts`: labels that the operator gave the host.
    pub labels: Option<BTreeMap<String, String>>,
    /// Only in `/v1/hosts`: whether the host is a controller; null if it is not in a lattice.
    #[schemars(with = "bool")]
    pub controller: Option<bool>,
    /// Only in `/v1/hosts`: index of the control store up to which the host has applied changes.
    pub applied_index: u64,
    /// Only in `/v1/hosts`: number of conditions on the host.
    pub conditions: u64,
    /// Only in `/v1/hosts`, for other hosts: id of the control store that the host's records come from.
    pub store: Option<String>,
    /// Only in `/v1/hosts`, for other hosts: id of the controller's store, if the host rejects that store's records and
    /// keeps its records from a different store.
    pub refuses_store: Option<String>,
    /// Only in `/v1/hosts`: whether the host is cordoned, so that the planner places no more actors on it.
    #[serde(default)]
    pub cordoned: bool,
    /// Only in `/v1/hosts`: number of components that the host has yet to fetch and compile, including those that it would need
    /// for a takeover or a rollback.
    #[serde(default)]
    pub pending_components: u64,
    /// Only in `/v1/hosts`: whether the host is not ready yet, because it compiles the actors with which it has started.
    #[serde(default)]
    pub starting: bool,
}

/// A host's membership in a lattice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Lattice {
    /// Name of the lattice.
    pub name: String,
    /// Address of the host in the lattice, which changes with each start. Null until it has joined.
    pub address: Option<String>,
    /// Labels that the operator gave the host.
    pub labels: BTreeMap<String, String>,
    /// Whether the host is a controller.
    pub controller: bool,
    /// Why the host has no connection to the lattice; null if it has one.
    pub fault: Option<String>,
}

/// Hosts of a lattice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Hosts {
    /// The hosts, sorted by name.
    pub hosts: Vec<Host>,
    /// Hosts that have left or died. Each is listed for a day, or until it is deleted. Missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gone: Vec<GoneHost>,
}

impl Hosts {
    /// Returns a running host that is too old for this build to start as the host `own`.
    ///
    /// There is none if a host already runs this release. That lattice keeps the old host out, and its hosts must be able to restart.
    pub fn obstacle_to_upgrade(&self, own: &str) -> Option<UnsupportedHost> {
        let is_alive = |host: &Host| host.seen.as_ref().is_some_and(|seen| seen.standing == "alive");
        let alive = self.hosts.iter().filter(|host| is_alive(host));
        if alive
            .clone()
            .any(|host| Release::CURRENT.is_newer_than(&host.version) == Some(false))
        {
            return None;
        }

        alive
            .filter(|host| host.host != own)
            .find_map(|host| UnsupportedHost::of(&host.host, &host.version))
    }
}

/// Which lines of the log to read.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct LogQuery {
    /// Continue with new lines until the host drains.
    #[serde(default)]
    pub follow: bool,
    /// Only lines of this actor. A short name works if it is unique.
    pub actor: Option<String>,
    /// Only lines about this provider, including the output of its processes. A short name works if it is unique.
    pub provider: Option<String>,
    /// Only lines of one request or trace. Give its id or the id of any of its invocations; the first 8 digits are
    /// enough.
    pub invocation: Option<String>,
    /// Only lines from this time on, as in RFC 3339.
    pub since: Option<String>,
    /// Only lines up to this time, as in RFC 3339.
    pub until: Option<String>,
    /// Only lines with this level or a more severe level: `error`, `warn`, `info`, `debug` or `trace`.
    pub level: Option<String>,
    /// Maximum number of past lines from each host.
    pub tail: Option<usize>,
    /// Read the log of this host of the lattice. Each line names the host in `logged_by`.
    pub host: Option<String>,
    /// Read the logs of all hosts, interleaved as lines arrive. Each line names its host in `logged_by`.
    #[serde(default)]
    pub hosts: bool,
}

/// A host that has left the lattice, or died.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GoneHost {
    /// Name of the host.
    pub host: String,
    /// Version of Weft that it ran.
    pub version: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// When the host was found to be gone, in seconds since 1970.
    pub since: u64,
    /// Up to 200 actors that were placed on the host. Actors without a placement, which it also ran, are not listed.
    pub actors: Vec<String>,
    /// Whether the host was drained before it went, so that its absence is probably intended.
    #[serde(default)]
    pub drained: bool,
    /// Whether the host has announced its stop, as it does after SIGTERM.
    #[serde(default)]
    pub stopped: bool,
}

/// Keeps the planner from choosing a host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cordon {
    /// Name of the host.
    #[schemars(with = "String")]
    pub host: weft_compose::HostName,
    /// Also move the actors that the planner placed on this host to other hosts.
    #[serde(default)]
    pub drain: bool,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Names a host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedHost {
    /// Name of the host.
    #[schemars(with = "String")]
    pub host: weft_compose::HostName,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_running_host_that_is_too_old_stops_the_first_upgrade() {
        let host = |(name, version, standing): (&str, &str, &str)| Host {
            host: name.to_owned(),
            version: version.to_owned(),
            seen: Some(Seen {
                standing: standing.to_owned(),
                ..Seen::default()
            }),
            ..Host::default()
        };
        let old = ("b", "0.5.0-dev", "alive");
        let last = ("c", "0.6.0-dev", "alive");
        let upgraded = ("c", env!("CARGO_PKG_VERSION"), "alive");

        for (hosts, is_stopped) in [
            (vec![old], true),
            (vec![last, old], true),
            (vec![last, ("b", "", "alive")], false),
            (vec![last, ("b", "0.5.0-dev", "suspect")], false),
            (vec![last, ("own", "0.5.0-dev", "alive")], false),
            (vec![upgraded, old], false),
        ] {
            let listed = Hosts {
                hosts: hosts.iter().copied().map(host).collect(),
                gone: Vec::new(),
            };
            assert_eq!(
                listed.obstacle_to_upgrade("own").is_some(),
                is_stopped,
                "{hosts:?}"
            );
        }
    }
}
