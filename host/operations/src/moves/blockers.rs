//! Finds out what a pause is waiting for, so that a move that fails can name it.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use weft_api::{ConditionKind, ops};
use weft_compose::ProviderName;
use weft_compose::migration::{MigrationRecord, Step};
use weft_lattice::control::Index;
use weft_lattice::envelope::Standing;

use super::writes::Stored;
use super::{Move, Mover};

/// The longest wait for an answer. Writes are paused meanwhile, and fail if they wait 2 s longer than a whole pause.
const ANSWER_WAIT: Duration = Duration::from_millis(750);
/// The most hosts that are asked, and the most sessions that are named, for each pause.
const NAMED_MAX: usize = 3;

impl Mover {
    /// Adds the statements, sessions and hosts that delay the current step to those that `state` knows.
    pub(super) async fn note_blockers(&self, current: &Stored<MigrationRecord>, state: &mut Move) {
        let name = &current.record.provider;
        let sessions = async {
            // Before that step, the app's own short writes would be named too.
            if current.record.step != Step::Draining {
                return Vec::new();
            }
            let sessions = timeout(ANSWER_WAIT, self.writing_sessions(name)).await;
            let sessions = sessions.unwrap_or_default().into_iter().take(NAMED_MAX);
            sessions
                .map(|session| format!("{session} was writing to the old database"))
                .collect()
        };
        let (sessions, elsewhere) = tokio::join!(sessions, self.blockers_elsewhere(name, current.modified));

        let progress = self.progress.borrow();
        let here = progress
            .conditions
            .iter()
            .filter(|condition| condition.kind == ConditionKind::Move && condition.object == name.as_str());
        let here = here.map(|condition| condition.reason.clone());

        for blocker in here.chain(elsewhere).chain(sessions) {
            if state.blockers.insert(blocker.clone()) {
                tracing::warn!(
                    provider = name.as_str(),
                    blocker,
                    "the pause of a data move is delayed"
                );
            }
        }
    }

    /// Asks the hosts that have not applied the commit `index` for their conditions of the move.
    async fn blockers_elsewhere(&self, provider: &ProviderName, index: Index) -> Vec<String> {
        let Some(mesh) = &self.mesh else {
            return Vec::new();
        };
        let members = mesh.members();
        let late = members.iter().filter(|member| {
            member.host.name != mesh.name().as_str()
                && member.standing != Standing::Gone
                && member.details.applied < index.0
        });

        let asked = late.take(NAMED_MAX).map(async |member| {
            let host = member.host.name.parse().ok()?;
            let request = ops::LIST_CONDITIONS.request();
            let Ok(Some(answer)) = timeout(ANSWER_WAIT, mesh.ask(&host, &request)).await else {
                return Some(format!("the host {host} did not answer"));
            };

            let mut conditions = answer.conditions.into_iter();
            let found = conditions.find(|condition| {
                condition.kind == ConditionKind::Move && condition.object == provider.as_str()
            });
            Some(format!("on {host}, {}", found?.reason))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}
