//! The options, results and errors of a change.

use std::collections::BTreeSet;

use weft_api::{Changed, SkippedFiles, StartedRollout};
use weft_compose::deploy::revision::RevisionError;
use weft_compose::deploy::{Change, CurrentApp};
use weft_compose::{AppName, FaultKind, Faults, ProviderName};
use weft_lattice::control::{CommitError, Index, ReadError};
use weft_runtime::artifact::ArtifactError;

use crate::condition::Condition;
use crate::config::SchemaFiles;

/// The result of a change.
#[derive(Debug, Clone)]
pub struct Deployed {
    /// The index of the control store that includes it.
    pub index: u64,
    /// Whether anything had to be written.
    pub changed: bool,
    /// A summary of the change, with one line per object.
    pub summary: Vec<String>,
    /// The parts of the desired state that this host could not apply.
    pub conditions: Vec<Condition>,
    /// Warnings, such as about data that the change leaves behind.
    pub warnings: Vec<String>,
    /// The additional results of a dry run.
    pub planned: Option<Planned>,
    /// The app and the revision whose rollout has begun.
    pub rollout: Option<(AppName, u64)>,
}

/// The additional results of a dry run.
#[derive(Debug, Clone)]
pub struct Planned {
    /// See [`DeployOptions::expect`].
    pub app_index: u64,
    /// A line-by-line diff of the manifest.
    pub difference: String,
    /// The changes of exported interfaces.
    pub interfaces: Vec<String>,
}

/// How an app is deployed.
#[derive(Debug, Clone, Default)]
pub struct DeployOptions {
    /// Whether to return what would be written, without writing it.
    pub dry_run: bool,
    /// Deploy only if the app's last change has this index. 0 means that the app must not be deployed yet.
    pub expect: Option<u64>,
    /// For a retained manifest: the sha256 of the original manifest. Recording it lets a later deploy of the original
    /// file be recognized as unchanged.
    pub digest: Option<String>,
    /// Whether the revision takes over at once, without probes and steps.
    pub immediate: bool,
    /// Whether its rollout begins paused.
    pub paused: bool,
    /// Whether to make a change that `protectCallers` would refuse.
    pub break_callers: bool,
    /// Whether actors may lose sight of data that they reach now.
    pub no_copy: bool,
    /// The schema migrations that the manifest names.
    pub migrations: SchemaFiles,
    /// How to handle schema migrations that may have run without a record.
    pub skipped_migrations: Option<SkippedFiles>,
    /// For a dry run: the providers whose data will be copied before the deploy.
    pub copied: BTreeSet<ProviderName>,
}

impl DeployOptions {
    /// Whether the manifest is a retained one.
    pub(super) fn is_rollback(&self) -> bool {
        self.digest.is_some()
    }
}

/// Returns the index of the app's last change. Every change to any of the app's records also rewrites the app record.
pub(super) fn app_index(current: &CurrentApp) -> u64 {
    current.app.as_ref().map_or(0, |app| app.revision)
}

impl From<Deployed> for Changed {
    fn from(deployed: Deployed) -> Self {
        let Deployed {
            index,
            changed,
            summary,
            conditions,
            warnings,
            planned,
            rollout,
        } = deployed;
        Self {
            index,
            changed,
            summary,
            conditions: conditions.into_iter().map(Into::into).collect(),
            warnings,
            app_index: planned.as_ref().map(|planned| planned.app_index),
            interfaces: planned
                .iter()
                .flat_map(|planned| planned.interfaces.clone())
                .collect(),
            difference: planned.map(|planned| planned.difference),
            rollout: rollout.map(|(app, revision)| StartedRollout {
                app: app.to_string(),
                revision,
            }),
        }
    }
}

impl Deployed {
    pub(super) fn new(index: Index, change: &Change, conditions: Vec<Condition>) -> Self {
        Self {
            index: index.0,
            changed: !change.is_empty(),
            summary: change.summary.0.iter().map(ToString::to_string).collect(),
            conditions,
            warnings: change.warnings.clone(),
            planned: None,
            rollout: change.rollout.clone(),
        }
    }
}

/// Why a change was refused. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// The manifest is invalid, or can't be deployed.
    #[error("{0}")]
    Faults(Faults),
    /// The requested change is invalid.
    #[error("{0}")]
    Refused(FaultKind),
    /// A component can't be run.
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    /// The control store can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record in the control store can't be read.
    #[error(transparent)]
    Record(#[from] weft_compose::encoding::RecordError),
    /// A secret can't be sealed again.
    #[error(transparent)]
    Seal(#[from] weft_secrets::SealError),
    /// The app was changed after its deploy was planned.
    #[error(
        "{app} was changed after this deploy was planned, by {}: run `weft plan` again",
        weft_api::describe_sender(by)
    )]
    Outdated {
        /// The app.
        app: AppName,
        /// The sender that changed the app.
        by: String,
    },
    /// The manifest names a store that a copy has left.
    #[error(
        "{provider} would return to the {backend} store from which its data was copied, and that store lacks all later \
         writes: put the current store into the manifest, or add the overlay that names it. To return with the current \
         data, deploy with --copy --replace while the app uses the current store. To return without that data, deploy with \
         --no-copy"
    )]
    Abandoned {
        /// The provider.
        provider: ProviderName,
        /// The backend of the abandoned store.
        backend: String,
    },
    /// An actor would no longer reach its data.
    #[error("{0}")]
    LeavesData(String),
    /// The app has no such revision.
    #[error("{app} has no {revision}: `weft history {app}` lists its revisions")]
    NoRevision {
        /// The app.
        app: AppName,
        /// The requested revision, such as `revision 7` or `earlier revision`.
        revision: String,
    },
    /// The control store did not accept the transaction.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

impl From<RevisionError> for DeployError {
    fn from(error: RevisionError) -> Self {
        match error {
            RevisionError::Faults(faults) => Self::Faults(faults),
            RevisionError::Record(error) => error.into(),
            RevisionError::Moving(_) | RevisionError::NothingToPause => Self::refused(error.to_string()),
        }
    }
}

impl DeployError {
    pub fn refused(text: impl std::fmt::Display) -> Self {
        Self::Refused(FaultKind::Found(text.to_string()))
    }

    pub(super) fn outdated(current: &CurrentApp) -> Self {
        let by = current.app.as_ref().map(|app| app.record.by.clone());
        Self::Outdated {
            app: current.name.clone(),
            by: by.unwrap_or_else(|| "someone who deleted it".to_owned()),
        }
    }
}
