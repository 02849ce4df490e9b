//! The details that a host publishes about itself in its heartbeats.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weft_compose::store::StoreIdentity;
use weft_lattice::envelope::DETAILS_LEN_MAX;

/// The room for the names of pending actors, in bytes. A host with more of them is asked directly.
const PENDING_NAMES_LEN_MAX: usize = 256;

/// The details of one host, as JSON. Unknown fields are ignored.
///
/// The fields from `applied` to `pending_actors` change often. They stand together, because a patch replaces one range of bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// Its name, which survives restarts.
    pub name: String,
    /// The labels that its operator gave it.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The address at which it serves HTTP.
    #[serde(default)]
    pub http: String,
    /// The version of Weft that it runs.
    #[serde(default)]
    pub version: String,
    /// The git commit from which it was built.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The commit of the control store that it has applied.
    #[serde(default)]
    pub applied: u64,
    /// The number of its conditions.
    #[serde(default)]
    pub conditions: usize,
    /// How busy it is, in percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utilization: Option<u8>,
    /// Whether it runs requests that began before its last change of providers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_earlier_requests: bool,
    /// The number of components that it has yet to fetch and compile.
    #[serde(default)]
    pub pending_components: usize,
    /// The actors that are placed on it, but do not run there yet. `None` if their names are too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_actors: Option<Vec<String>>,
    /// The id of the control store that its records come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The id of its copy of the control store, in hexadecimal, if it is a controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether that copy is part of the store that the controllers share.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_member: bool,
    /// Whether it was removed from the controllers, and continues as an ordinary host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_former_controller: bool,
    /// Whether that copy cannot be written, so that its records fall behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_impaired: bool,
    /// The first controller, which is the home of providers whose record names no host. Only controllers report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The number of voting controllers. Only controllers report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<usize>,
    /// The feature level of its version. [`weft_compose::release::Release::level`] lists the levels.
    #[serde(default)]
    pub level: u32,
    /// Providers whose files it has created, until the control store records that fact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrecorded_files: Vec<String>,
    /// The identities of the stores that it serves, until the control store records them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrecorded_stores: Vec<UnrecordedStore>,
    /// Whether its data folder may be a copy, and it has not learned yet which lattice it belongs to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// The mount id of its data folder.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mount_id: String,
    /// The controller's store, if this host refuses its records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refuses: Option<String>,
    /// The longest message that its NATS server accepts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_payload: Option<usize>,
    /// Whether it will stop soon, and serves only until other hosts have taken its actors.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopping: bool,
    /// Whether it stops because an essential task has panicked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_panicked: bool,
    /// The applied index of a host that has not loaded the actors of its start. Such a host sends 0 as `applied`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starting_at: Option<u64>,
    /// Whether it has yet to compile, for the first time since its start, the actors that it would take over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_takeovers: bool,
    /// The names in its certificates of `--tls`, if it listens for HTTPS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_names: Option<Vec<String>>,
}

/// A store whose identity differs from its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnrecordedStore {
    /// The full name of the provider.
    pub provider: String,
    /// The revision of the provider's record that the host has applied. A report about an earlier revision is ignored.
    pub revision: u64,
    /// The identity in the store's file.
    pub identity: StoreIdentity,
}

impl Details {
    /// Whether the host has applied the records, but is not ready because it compiles its actors.
    pub fn compiles_at_start(&self) -> bool {
        self.starting_at > Some(0)
    }

    /// Leaves out reports of stores until the details fit into a heartbeat. They follow when the first ones are recorded.
    pub fn shortened(mut self) -> Self {
        // The names leave room for those reports. An omitted name may get an automatic certificate that no host needs.
        let mut names_len = 0;
        if let Some(names) = &mut self.tls_names {
            names.retain(|name| {
                names_len += name.len() + r#""","#.len();
                names_len <= DETAILS_LEN_MAX / 4
            });
        }

        self.pending_actors
            .take_if(|names| names.iter().map(String::len).sum::<usize>() > PENDING_NAMES_LEN_MAX);

        while self.to_bytes().len() > DETAILS_LEN_MAX && self.unrecorded_stores.pop().is_some() {}
        self
    }

    /// Encodes the details.
    pub fn to_bytes(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// The name of its control store, for people.
    pub fn store_text(&self) -> &str {
        self.store.as_deref().unwrap_or("an unidentified control store")
    }

    /// Decodes details. If they are malformed, only the host's address is known.
    pub fn of(bytes: &[u8], host: &str) -> Self {
        serde_json::from_slice(bytes).unwrap_or_else(|_| Self {
            name: host.to_owned(),
            ..Self::default()
        })
    }
}
