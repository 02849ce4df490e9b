//! Where actors run: the rules in a manifest, the hosts that were chosen by them, and what is recorded of hosts.
//!
//! [`planner`] chooses the hosts. Placements by an operator (`weft actor place`) overrule its choice.

pub mod planner;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::{ActorName, HostName, ProviderName};
use crate::yaml::reader::{HOST_LABEL_LEN_MAX, Reader};
use crate::yaml::shape::{Object, Shape, optional};
use crate::yaml::tree::Entry;
use crate::yaml::write::{Keys, texts};

/// The most hosts that are chosen for one actor: their names fit into one record.
pub const HOSTS_MAX: usize = 900;
const HOSTS: RangeInclusive<u64> = 1..=HOSTS_MAX as u64;

/// The rules by which the hosts of an actor are chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// The number of hosts that run the actor. `None` means all matching hosts.
    pub hosts: Option<usize>,
    /// The label over whose values the hosts are spread evenly.
    pub spread: Option<String>,
    /// Labels that each host must have.
    pub host_labels: BTreeMap<String, String>,
    /// Labels of the hosts that are chosen first.
    pub prefer: BTreeMap<String, String>,
    /// The provider in whose regions the actor runs, as long as they have a matching host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub near: Option<ProviderName>,
}

/// The hosts that were chosen for an actor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The hosts.
    pub hosts: BTreeSet<HostName>,
    /// The reason why fewer hosts were chosen than requested, if that is the case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmet: Option<String>,
    /// When this was planned, in seconds since 1970.
    pub at: u64,
}

/// An operator's order that a host gets no more actors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CordonRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// Whether the host's current actors are also moved to other hosts.
    pub drain: bool,
    /// The process that a drain allowed to stop, by its address in the lattice. Until the host has restarted, other drains
    /// do not count on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
}

/// A host that has left the lattice, or died.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoneRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When its absence was noticed, in seconds since 1970.
    pub since: u64,
    /// The version of Weft that it ran.
    pub version: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The actors that were placed on the host. A long list is truncated.
    pub actors: Vec<ActorName>,
    /// Whether the host has announced its stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_orderly: bool,
}

pub(crate) static KEYS: Object = Object {
    place: "a placement",
    keys: &[
        optional(
            "hosts",
            "Number of hosts that run the actor. Default: all hosts that match `hostLabels`.",
            Shape::Count(HOSTS),
        ),
        optional(
            "spread",
            "Host label, such as `zone`. The actor's hosts are spread evenly over the values of this label.",
            Shape::Text {
                len_max: HOST_LABEL_LEN_MAX,
            },
        ),
        optional(
            "hostLabels",
            "Labels that a host must have to run the actor.",
            Shape::Config,
        ),
        optional(
            "prefer",
            "Labels of the hosts that are chosen first.",
            Shape::Config,
        ),
        optional(
            "near",
            "Provider in whose region the actor runs. If that region has no matching host, it runs elsewhere.",
            Shape::Name,
        ),
    ],
};

impl Placement {
    /// Reads a `placement`. Returns `None` after a fault, or if it contains no rules.
    pub(crate) fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let fields = reader.object(entry.key_span, &entry.node, &KEYS)?;
        let hosts = fields.get("hosts").and_then(|hosts| reader.count(hosts, &HOSTS));
        let placement = Self {
            hosts: hosts.and_then(|hosts| usize::try_from(hosts).ok()),
            spread: fields
                .get("spread")
                .and_then(|label| reader.line(label, HOST_LABEL_LEN_MAX)),
            host_labels: reader.host_labels(fields.get("hostLabels")),
            prefer: reader.host_labels(fields.get("prefer")),
            near: fields.get("near").and_then(|near| {
                let name = reader.target_name(near, ProviderName::new)?;
                if reader.own_provider(name.name()).as_ref() == Some(&name) {
                    reader.known_provider(name.name(), near.node.span);
                }
                Some(name)
            }),
        };
        (placement != Self::default()).then_some(placement)
    }

    pub(crate) fn write(&self) -> Keys {
        let mut keys = Keys::default();
        if let Some(hosts) = self.hosts {
            keys.plain("hosts", hosts);
        }
        if let Some(label) = &self.spread {
            keys.text("spread", label);
        }
        keys.map("hostLabels", texts(&self.host_labels));
        keys.map("prefer", texts(&self.prefer));
        if let Some(provider) = &self.near {
            keys.text("near", provider.as_str());
        }
        keys
    }
}

/// Whether a host with `labels` has all that are `wanted`.
pub fn has_labels(labels: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// The region of a host with these labels.
pub fn region_of(labels: &BTreeMap<String, String>) -> &str {
    labels.get("region").map_or("default", String::as_str)
}

/// The label of a host that has joined with a reusable token. An autoscaler may delete such a host with its disk.
pub const TEMPORARY_LABEL: &str = "weft-temporary";
