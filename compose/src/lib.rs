//! Names, limits, manifests and stored records of apps, and the planning of deploys.
//!
//! Owns the names of apps and their parts, the limits of actors, the manifest of an app, the records that the control
//! store holds of it, and the step from one to the other. Everything in this crate is pure: it reads no file but
//! the time zone database, opens no socket and knows no Wasm engine.
//!
//! Start with [`name`], because names appear in every key, subject, metric and log line. Then read [`manifest`] (what
//! people write), [`record`] and [`key`] (what is stored), and [`deploy`] (which records a deploy writes).

pub mod allow;
pub mod backup;
pub mod call;
pub mod capability;
pub mod credentials;
pub mod deploy;
pub mod diff;
pub mod encoding;
pub mod exports;
pub mod fault;
pub mod https;
pub mod injection;
mod interface;
pub mod journal;
pub mod key;
mod key_parts;
pub mod lattice;
pub mod limits;
mod link;
pub mod manifest;
pub mod migration;
pub mod mount;
pub mod name;
pub mod note;
pub mod placement;
pub mod platform;
pub mod policy;
pub mod record;
pub mod recording;
pub mod release;
pub mod revision;
pub mod rollout;
pub mod schema;
pub mod scope;
pub mod secret;
pub mod settings;
pub mod spin;
pub mod store;
pub mod text;
pub mod token;
pub mod trigger;
pub mod units;
pub mod verbosity;
pub mod wadm;
pub mod wrangler;
mod yaml;

pub use allow::AllowPattern;
pub use capability::Capability;
pub use deploy::{Change, CurrentApp, plan};
pub use fault::{Fault, FaultKind, Faults};
pub use interface::{InterfacePattern, first_compatible_export, serving_export};
pub use limits::Limits;
pub use link::options::{self as link_options, LinkOptions};
pub use link::{DEFAULT_LINK, LinkKey, LinkTarget, check_link_conflict, check_provider};
pub use manifest::{Manifest, parse};
pub use migration::MigrationRecord;
pub use name::{ActorName, AppName, HostName, NameError, ProviderName, ScheduleName, SecretName};
pub use record::{
    ActorRecord, AppRecord, CommandRecord, LinkRecord, PlacementRecord, ProviderRecord, QuotaRecord,
    SecretRecord,
};
pub use revision::RevisionRecord;
pub use scope::AppPattern;
pub use secret::SecretSource;
pub use trigger::{Trigger, TriggerKind};
pub use trigger::{
    route::RouteRecord, schedule::ScheduleRecord, subscription::SubscriptionRecord, watch::WatchRecord,
};
pub use yaml::reader::{HOST_LABEL_LEN_MAX, HOST_LABELS_MAX};
pub use yaml::tree::TEXT_LEN_MAX;
