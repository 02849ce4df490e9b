//! Notices a provider that begins to use the new store while a move runs. The move would delete its data.

use std::collections::BTreeMap;

use weft_compose::capability::is_single_host;
use weft_compose::migration::MigrationRecord;
use weft_compose::{Capability, ProviderName};
use weft_providers::same_store::is_same_store;

use super::{DriveError, Mover};

/// The other providers whose data could be in the copied part of the new store, with their revisions.
pub(super) type Neighbours = BTreeMap<ProviderName, u64>;

impl Mover {
    pub(super) fn neighbours(&self, name: &ProviderName) -> Neighbours {
        let desired = self.progress.borrow().desired.clone();
        let capability = desired.providers.get(name).map(|own| own.capability);
        let scopes = crate::backup::scopes(&desired, name);
        let overlaps = |other: &ProviderName| {
            capability == Some(Capability::Sql)
                || crate::backup::scopes(&desired, other)
                    .iter()
                    .any(|scope| scopes.contains(scope))
        };
        let others = desired.providers.values().filter(|other| {
            other.name != *name
                && Some(other.capability) == capability
                && !is_single_host(&other.backend)
                && overlaps(&other.name)
        });
        others.map(|other| (other.name.clone(), other.revision)).collect()
    }

    /// Asks each provider that is not among `known` whether it uses the new store. The others were asked before the
    /// move began.
    pub(super) async fn check_neighbours(
        &self,
        record: &MigrationRecord,
        known: &mut Neighbours,
    ) -> Result<(), DriveError> {
        let name = &record.provider;
        for (other, revision) in self.neighbours(name) {
            let (theirs, new) = {
                let progress = self.progress.borrow();
                let backend = progress.desired.providers.get(&other).map(|other| &other.backend);
                if known.get(&other) == Some(&revision) || backend != Some(&record.to.backend) {
                    continue;
                }
                let gates = [progress.guards.get(&other), progress.targets.get(name)];
                gates.map(|guard| Some(guard?.gate.as_ref()?.store())).into()
            };

            // A provider that this host could not open serves no actor here, and is asked again at the next step.
            let (Some(theirs), Some(new)) = (theirs, new) else {
                continue;
            };

            if is_same_store(&theirs, &new, name)
                .await
                .map_err(|error| DriveError::Marker(error.to_string()))?
            {
                let who = if other.namespace() == name.namespace() {
                    other.to_string()
                } else {
                    "a provider of another namespace".to_owned()
                };
                return Err(DriveError::Refused(format!(
                    "{who} has begun to use the new store during the move, and the move could delete its data: give each \
                     provider a separate store"
                )));
            }

            known.insert(other, revision);
        }
        Ok(())
    }
}
