//! The request and response types of a host's admin API.
//!
//! This crate defines all field names and the list of operations ([`ops`]); `docs/openapi.json` is generated
//! from both. The server and all clients use these types, so a renamed field fails to compile. A released field must
//! stay. This crate must not depend on how an operation is implemented.
//!
//! In responses, a value that the host does not know is `null`, and a field that may be missing is an `Option` that is
//! skipped. Requests with unknown fields are rejected.

mod archive;
mod artifact;
mod backup;
pub mod build;
mod call;
mod capacity;
mod certificate;
mod change;
mod condition;
mod controller;
mod deployed;
mod diagnostics;
mod document;
mod event;
mod fault;
mod host;
mod job;
mod member;
mod message;
mod operation;
pub mod ops;
mod policy;
mod problem;
pub mod problems;
mod profile;
pub mod protocol;
mod provider;
mod quota;
mod recording;
mod replicated;
mod request;
mod revision;
mod rollout;
mod schedule;
mod schema;
mod secret;
mod sender;
mod spy;
mod stats;
mod store;
mod text;
mod token;
mod trace;
mod verbosity;

pub use archive::{Import, Imported, MissingKey, RecordQuery, StoredRecord, StoredRecords};
pub use artifact::{Artifact, ArtifactQuery, Artifacts, Collect, Collected, PushQuery, Pushed};
pub use backup::{
    BackupQuery, BackupStatus, BeginBackup, BeginRestore, FetchFile, SendBlocks, StoreFile, StoreFiles,
    StoredBackup, StoredBackups, Transfer, TransferQuery, TransferStep,
};
pub use call::{Call, Called};
pub use capacity::{Capacity, CapacityQuery, RegionCapacity};
pub use certificate::{Certificate, CertificateState, Certificates, DEFAULT_ACME_DIRECTORY, EnableHttps};
pub use change::{
    Applied, AppliedQuery, Changed, DeleteAppQuery, DeleteLink, Deploy, LinkTo, Placement, PutLink, Reset,
    Restore, TakenOver,
};
pub use condition::{Cause, Condition, ConditionKind, ConditionQuery, Conditions};
pub use controller::{Controller, ControllerName, Controllers, ReplaceController};
pub use deployed::{
    Actor, ActorLink, Actors, App, AppQuery, Apps, ExportedWit, ExportsQuery, Link, Links, Route,
    Subscription, Subscriptions, Target, Watch, Watches,
};
pub use diagnostics::{Diagnostics, DiagnosticsQuery, Finding, HostFacts, NatsFacts, Trends, UsableQueue};
pub use document::document;
pub use event::{DataAccess, DataKind, Event, EventQuery, Events};
pub use fault::{DeleteFault, InjectedFault, InjectedFaults, PutFault};
pub use host::{Cordon, GoneHost, Host, Hosts, Lattice, LogQuery, NamedHost, Seen};
pub use job::{ChangeJobs, ChangedJobs, Job, JobQuery, JobQueue, JobState, Jobs};
pub use member::{FailureEffect, Invitation, LatticeMember, Members};
pub use message::{DeadMessage, DeadMessageQuery, DeadMessages, Retried, RetryMessages};
pub use operation::{Access, AnsweredBy, Operation, Repeat, operations};
pub use policy::{ChangePolicy, DeletePolicy, Policies, Policy, Signature};
pub use problem::{Fault, Problem};
pub use profile::{Profile, ProfileQuery};
pub use provider::{
    BeginMoves, BegunMove, CancelMove, CancelledMove, EndedHolds, HoldWrites, Move, MoveToHost, Moves,
    PlannedDeploy, Process, Provider, ProviderQuery, Providers,
};
pub use quota::{DeleteQuota, PutQuota, Quota, Quotas, Refused};
pub use recording::{
    RecordedArtifactQuery, RecordedParts, RecordingFile, RecordingQuery, RecordingSummary, Recordings,
    RecordingsQuery, Rehearsal, RehearsalFinding, Rehearse, RehearseHere,
};
pub use replicated::{DeleteReplicatedStore, ReplicatedStore, ReplicatedStores};
pub use request::{ApiRequest, Empty, JsonLines, Octets, Op, Wasm, with_query};
pub use revision::{DeployedManifest, ManifestQuery, Revision, Revisions, RollBack};
pub use rollout::{
    BaselineCalls, ChangeRollout, Rollout, RolloutAction, RolloutHost, RolloutQuery, Rollouts, StartedRollout,
};
pub use schedule::{RunSchedule, Schedule, ScheduleRun, Schedules};
pub use schema::{MigrateSchema, MigratedSchema, SchemaFile, SkippedFiles};
use schemars::JsonSchema;
pub use secret::{DeleteSecret, PutSecret, SealKey, Secret, Secrets};
pub use sender::describe_sender;
use serde::{Deserialize, Serialize};
pub use spy::{SpiedCall, SpyQuery};
pub use stats::{
    Curve, CurveKind, CurvePoint, Curves, Load, RequestsSample, Stats, StatsQuery, StatsRow, StatsSample,
    TimePart,
};
pub use store::{ObjectQuery, StoreOperation, StoreRequest, StoreResult};
pub use token::{DeleteToken, PutToken, Token, Tokens};
pub use trace::{ClockCorrection, Span, Trace, TraceQuery, Traces, TracesQuery};
pub use verbosity::{DeleteVerbosity, PutVerbosity, Verbosity};

/// Filters a list by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ByName {
    /// Only the object with this name, or the objects that belong to the actor with this name. A short name works if it
    /// is unique: `catalog` or `shop/catalog` for `default/shop/catalog`.
    pub name: Option<String>,
}

impl ByName {
    /// Selects the object `name`.
    pub fn new(name: impl ToString) -> Self {
        Self {
            name: Some(name.to_string()),
        }
    }
}

/// The file name that errors show for a manifest that was sent without one.
fn default_file() -> String {
    "manifest".to_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    use serde::de::DeserializeOwned;
    use serde_json::{Value, from_value};

    use super::*;

    fn read<T: DeserializeOwned>(answer: &Value) -> Option<serde_json::Error> {
        from_value::<T>(answer.clone()).err()
    }

    #[test]
    fn reads_the_answers_of_the_last_release() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cli/tests/released/f9c6442a");
        let text = fs::read_to_string(folder.join("answers.json")).unwrap();
        let answers: BTreeMap<String, Value> = serde_json::from_str(&text).unwrap();
        for (command, answer) in &answers {
            let error = match command.as_str() {
                "get apps" => read::<Apps>(answer),
                "get actors" => read::<Actors>(answer),
                "get providers" => read::<Providers>(answer),
                "get links" => read::<Links>(answer),
                "get subscriptions" => read::<Subscriptions>(answer),
                "get watches" => read::<Watches>(answer),
                "get conditions" => read::<Conditions>(answer),
                "get artifacts" => read::<Artifacts>(answer),
                "get quotas" => read::<Quotas>(answer),
                "secret list" => read::<Secrets>(answer),
                _ => panic!("`weft {command}` has no type here"),
            };
            assert!(error.is_none(), "{command}: {error:?}");
        }
    }
}
