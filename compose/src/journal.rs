//! The records of what has happened: events, the ticks and runs of schedules, and the groups of subscriptions.
//!
//! These records are not desired state. Their keys begin with `~`, which tells the control store to keep them only on
//! the controllers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::credentials;
use crate::encoding::known_version;
use crate::migration::BackendConfig;
use crate::name::AppName;
use crate::record::{AbandonedStore, ProviderRecord};
use crate::trigger::subscription::SubscriptionRecord;

/// The prefix of the keys of events, which sort by time.
pub const EVENTS: &str = "~event/";
/// The prefix of the keys of [`TickRecord`]s. The schedule's name follows it.
pub const TICKS: &str = "~tick/";
/// The prefix of the keys of [`RunRecord`]s. The schedule's name follows it.
pub const RUNS: &str = "~run/";
/// The prefix of the keys under which the leader stores the call counts of a rollout. The app follows it.
pub const EVIDENCE: &str = "~evidence/";
/// The prefix of the keys of [`GroupRecord`]s.
pub const GROUPS: &str = "~group/";
/// The prefix of the keys that order the changes of an app with the changes of its callers. The name of the app follows.
pub const CALLERS: &str = "~callers/";
/// A change that leaves an empty store commits only if this key has not been written since the hosts paused their writes.
pub const HOLDS: &str = "~holds";
/// The prefix of the keys of [`CleanupRecord`]s.
pub const CLEANUPS: &str = "~cleanup/";

/// The abandoned stores of a deleted app. Its data outlives the app, so the app takes this list over when it is deployed again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The stores that copies have left.
    pub stores: Vec<AbandonedStore>,
}

impl AbandonedRecord {
    /// The key of the record of `app`.
    pub fn key(app: &AppName) -> String {
        format!("~abandoned/{app}")
    }
}

/// The work that remains after the move of a database. The record is written before that work arises, and outlives the move
/// until the work is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanupRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The provider with its old database.
    pub provider: ProviderRecord,
    /// A digest of the old database's address with its secrets, which can be overwritten before the work is done.
    #[serde(default)]
    pub address: Option<String>,
    /// The new database.
    pub to: BackendConfig,
    /// The id of the log of changes that must be removed from the old database.
    pub log: Option<u64>,
    /// The statements that validate foreign keys in the new database.
    pub validations: BTreeSet<String>,
    /// When the record was written, in seconds since 1970.
    pub at: u64,
}

/// A subscription for which a server stores messages, or has stored them. The record outlives the subscription until none of its
/// messages is left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The subscription.
    pub subscription: SubscriptionRecord,
    /// The last settings of its provider.
    pub provider: ProviderRecord,
}

impl GroupRecord {
    /// The key of the record, which does not depend on credentials or limits.
    pub fn key(&self) -> String {
        let SubscriptionRecord {
            actor,
            provider,
            subject,
            group,
            shared,
            ..
        } = &self.subscription;
        let place = Self::place_of(&self.provider);
        let digest = Sha256::digest(format!("{provider} {subject} {group} {shared} {place}"));
        let number = digest
            .iter()
            .take(16)
            .fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
        format!("{GROUPS}{actor}/{number:032x}")
    }

    /// The settings that say where `provider` stores its messages, without credentials.
    pub fn place_of(provider: &ProviderRecord) -> String {
        if provider.uses_lattice_servers() {
            return provider.name.to_string();
        }
        let setting = |key| credentials::shown(key, provider.config.get(key).map_or("", String::as_str));
        ["url", "creds", "domain", "apiPrefix", "stream"]
            .map(setting)
            .join(" ")
    }
}

/// An event that records one change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When, in seconds since 1970.
    pub at: u64,
    /// The author of the change.
    pub by: String,
    /// The kind of object that was changed.
    pub kind: String,
    /// The affected app, if any.
    pub app: Option<AppName>,
    /// A description of the change and its reason.
    pub message: String,
}

/// Records the time up to which the ticks of a schedule have been claimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TickRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The time, in seconds since 1970.
    pub claimed: i64,
    /// The cron expression and time zone that `claimed` applies to. If either changes, earlier ticks do not count as
    /// missed.
    pub times: String,
}

/// The last run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When it was due, in seconds since 1970.
    pub at: i64,
    /// How it ended.
    pub outcome: Outcome,
    /// The status of the response, or why it failed.
    pub detail: String,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Outcome {
    /// It is running, or the leader died before it had the result.
    Started,
    /// It succeeded.
    Ok,
    /// It failed.
    Failed,
    /// It was too late, and skipped.
    Missed,
}
