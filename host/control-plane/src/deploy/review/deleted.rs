//! Remembers the order of parameters that callers and jobs depend on, from the deletion of an app until its next deploy.
//!
//! The names of a caller or a job usually show that a parameter has moved. A caller with its own names, and a job of Weft 0.3, which
//! has none, can only be protected by the names of the deployed revision.

use serde::{Deserialize, Serialize};
use weft_compose::{ActorName, AppName};
use weft_lattice::codec::FunctionType;
use weft_remote::called_by;
use weft_runtime::link::job_types::JobTypes;
use weft_runtime::snapshot::Snapshot;

use super::{Comparison, Review, Revision, callers_key};
use crate::link_fit::Caller;

/// The most functions in one record, which must stay small.
const FUNCTIONS_MAX: usize = 100;

/// The parameters of a function of a deleted app.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct FormerOrder {
    target: String,
    interface: String,
    function: String,
    names: Vec<String>,
    /// Whether stored jobs depend on the order, instead of a caller.
    has_jobs: bool,
}

/// The key of the [`FormerOrder`]s of `app`.
pub(super) fn key_of(app: &AppName) -> String {
    format!("{}/deleted", callers_key(app))
}

fn names(signature: &str) -> Option<Vec<String>> {
    FunctionType::parse(signature).map(|ty| ty.names)
}

impl Comparison<'_> {
    /// The orders in `revision` of the functions that `caller` imports with other names.
    fn orders_for(&self, caller: Caller<'_>, revision: &Revision) -> Option<Vec<FormerOrder>> {
        let target = revision
            .target(&caller.link.target)
            .filter(|target| target.admits(caller))?;
        let (exporter, mut orders) = (self.descriptions.exporter(target)?, Vec::new());
        for import in self.descriptions.imports(caller)? {
            orders.extend(import.functions.iter().filter_map(|function| {
                let exported =
                    names(exporter.signature(exporter.serving(&import.interface)?, &function.name)?);
                Some(FormerOrder {
                    target: caller.link.target.name()?.to_owned(),
                    interface: import.interface.clone(),
                    function: function.name.clone(),
                    names: exported
                        .filter(|exported| Some(exported) != names(&function.signature).as_ref())?,
                    has_jobs: false,
                })
            }));
        }
        Some(orders)
    }

    fn exported_names(
        &self,
        revision: &Revision,
        [actor, interface, function]: [&str; 3],
    ) -> Option<Vec<String>> {
        let (record, _) = revision.actors.get(&actor.parse::<ActorName>().ok()?)?;
        names(
            &self
                .descriptions
                .get(record)?
                .export(interface, function)?
                .1
                .signature,
        )
    }

    /// The orders to remember when the app is deleted.
    pub(super) async fn former_orders(&self, state: &Snapshot) -> Vec<FormerOrder> {
        let mut orders = Vec::from_iter(
            self.incoming
                .iter()
                .filter_map(|caller| self.orders_for(*caller, self.before))
                .flatten(),
        );
        for (name, queue) in &state.queues {
            if name.actor.app_name() != *self.proposal.app {
                continue;
            }
            let stored = called_by(queue.caller.clone(), async {
                queue.jobs().await?.signatures().await
            })
            .await;
            for jobs in stored.unwrap_or_default() {
                if jobs.actor == name.actor.as_str()
                    && jobs.parameters.is_empty()
                    && JobTypes(&jobs.types).signature([]).is_none()
                    && let Some(names) =
                        self.exported_names(self.before, [&jobs.actor, &jobs.interface, &jobs.function])
                {
                    orders.push(FormerOrder {
                        target: jobs.actor,
                        interface: jobs.interface,
                        function: jobs.function,
                        names,
                        has_jobs: true,
                    });
                }
            }
        }
        orders.retain(|order| order.names.len() > 1);
        orders.sort();
        orders.dedup();
        orders.truncate(FUNCTIONS_MAX);
        orders
    }

    /// Finds the parameters that have moved since the app was deleted.
    pub(super) fn check_former_orders(&self, former: &[FormerOrder], review: &mut Review) {
        let callers = self.incoming.iter().filter(|_| !former.is_empty());
        let imported = Vec::from_iter(
            callers.filter_map(|caller| Some((&caller.actor.name, self.orders_for(*caller, self.after)?))),
        );
        for old in former {
            let function = [&*old.target, &old.interface, &old.function];
            let of_callers = imported.iter().filter_map(|(caller, orders)| {
                let new = orders
                    .iter()
                    .find(|new| [&*new.target, &new.interface, &new.function] == function)?;
                Some((caller.as_str(), new.names.clone()))
            });
            let of_jobs = self.exported_names(self.after, function).filter(|_| old.has_jobs);
            for (user, new) in of_callers.chain(of_jobs.map(|new| ("a stored job", new))) {
                if old
                    .names
                    .iter()
                    .enumerate()
                    .any(|(at, name)| new.contains(name) && new.get(at) != Some(name))
                {
                    review.wrong.insert(format!(
                        "{user} calls `{}` of {}, which took ({}) until the app was deleted, and would take ({})",
                        old.function, old.target, old.names.join(", "), new.join(", ")
                    ));
                }
            }
        }
    }
}
