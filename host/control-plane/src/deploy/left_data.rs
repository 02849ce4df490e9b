//! Rejects each change after which an actor would no longer reach data that it reaches now.
//!
//! Deploys, new values of secrets and imports all describe their [`Outcome`], and one rule judges it. Settings are compared first,
//! without a connection. The old store is asked only if they differ, because an empty store may be left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use weft_compose::capability::{ACTOR, OUTSIDE};
use weft_compose::platform::{Need, need};
use weft_compose::{
    ActorName, Capability, LinkKey, LinkRecord, LinkTarget, Manifest, ProviderName, ProviderRecord,
    SecretRecord,
};
use weft_providers::emptiness::{Part, has_data};
use weft_runtime::artifact::lazy::LazyComponent;

use super::completion::with_secrets;
use super::empty_stores::{Hold, refusal};
use super::places::Settings;
use super::{DeployError, Deployer};
use crate::config::Purpose;
use crate::desired::Desired;
use crate::secret::opened::{name_of, sources_of};

/// How long the old store may take to say whether it has data.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// The name of the link through which an actor reaches its stored jobs. No link of a manifest has it.
const JOBS: &str = "/jobs";

/// A link to a store.
#[derive(Clone, PartialEq)]
pub(super) struct Access {
    pub actor: ActorName,
    link: String,
    capability: Capability,
    pub provider: ProviderName,
    bucket: Option<String>,
    is_shared: bool,
}

/// What a change makes of the links and providers that it touches.
pub(super) struct Outcome {
    /// The links that may lose their data.
    before: Vec<Access>,
    /// The links afterwards, of the same actors and of new ones.
    after: Vec<Access>,
    /// The actors that the change removes.
    removed: BTreeSet<ActorName>,
    /// The providers that the change writes, and `None` for those that it removes.
    providers: BTreeMap<ProviderName, Option<ProviderRecord>>,
    /// The records with the secrets afterwards.
    secrets: Arc<Desired>,
}

/// The stores that a change takes actors away from.
#[derive(Default)]
pub(super) struct Left {
    pub data: Vec<LeftData>,
    /// The links whose stores are empty now. They must [stay empty](super::empty_stores) until the change.
    pub empty: Vec<Access>,
    /// Whether one of those links changes itself. During a rollout, each revision then has its own store.
    pub is_relinked: bool,
}

/// Data that an actor would no longer reach.
pub(super) struct LeftData {
    /// What changes, and for whom.
    change: String,
    is_silent: bool,
    /// Whether `--copy` would take the data along.
    pub can_be_copied: bool,
}

impl Access {
    fn of(actor: &ActorName, key: &LinkKey, target: &LinkTarget) -> Option<Self> {
        let (Need::Provider(capability), LinkTarget::Provider { name, bucket, shared }) =
            (need(&key.interface), target)
        else {
            return None;
        };

        // All users of a database see the same tables.
        let has_parts = capability != Capability::Sql;
        capability.is_store().then(|| Self {
            actor: actor.clone(),
            link: key.name().to_owned(),
            capability,
            provider: name.clone(),
            bucket: bucket.clone().filter(|_| has_parts),
            is_shared: *shared && has_parts,
        })
    }

    fn of_jobs(actor: &ActorName, key: &LinkKey, queue: Option<&ProviderName>) -> Option<Self> {
        Some(Self {
            actor: actor.clone(),
            link: format!("{JOBS} {key}"),
            capability: Capability::Sql,
            provider: queue?.clone(),
            bucket: None,
            is_shared: false,
        })
    }

    /// The links of the revisions that are being rolled out.
    pub(super) fn of_canaries(desired: &Desired) -> impl Iterator<Item = Self> {
        let actors = desired
            .canaries
            .values()
            .flat_map(|canary| canary.manifest.actors.values());
        actors.flat_map(|actor| {
            let links = actor.links.iter();
            links.filter_map(|(key, link)| Self::of(&actor.name.value, key, &link.target.value))
        })
    }

    /// The links of `desired` that `is_affected` selects.
    pub(super) fn all(desired: &Desired, is_affected: impl Fn(&Self) -> bool) -> Vec<Self> {
        let of_record = |link: &LinkRecord| {
            let LinkRecord {
                actor,
                interface,
                target,
                declared,
                options,
                ..
            } = link;
            // A deploy restores a deleted link, and the actor then expects its data.
            let target = declared
                .as_ref()
                .filter(|_| *target == LinkTarget::Removed)
                .unwrap_or(target);
            [
                Self::of(actor, interface, target),
                Self::of_jobs(actor, interface, options.queue.as_ref()),
            ]
        };

        let links = desired.links.values().flat_map(|links| links.iter());
        links.flat_map(of_record).flatten().filter(is_affected).collect()
    }

    /// The name of the actor and of the link, which no other link has.
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.actor, self.link)
    }

    pub(super) fn part(&self) -> Part {
        Part {
            app: (!self.is_shared).then(|| self.actor.app_name()),
            bucket: self.bucket.clone(),
        }
    }

    fn is_for_jobs(&self) -> bool {
        self.link.starts_with(JOBS)
    }

    /// Whether both links can write to the same place.
    fn overlaps(&self, other: &Self) -> bool {
        let (own, others) = (self.part(), other.part());
        let shares_bucket = own
            .bucket
            .zip(others.bucket)
            .is_none_or(|(own, others)| own == others);
        self.provider == other.provider
            && (self.capability == Capability::Sql || own.app == others.app && shares_bucket)
    }

    fn has_target_of(&self, other: &Self) -> bool {
        self.provider == other.provider && self.sees_part_of(other)
    }

    fn sees_part_of(&self, other: &Self) -> bool {
        (&self.bucket, self.is_shared) == (&other.bucket, other.is_shared)
    }
}

impl Outcome {
    /// The outcome of a deploy, which also resets the links that were changed at run time.
    pub(super) fn of_deploy(
        manifest: &Manifest,
        components: &BTreeMap<String, Arc<LazyComponent>>,
        desired: &Arc<Desired>,
    ) -> Self {
        let app = &manifest.app.value;
        let before = Access::all(desired, |access| {
            access.actor.app_name() == *app || access.provider.app_name() == *app
        });

        let mut after = Vec::from_iter(
            before
                .iter()
                .filter(|access| access.actor.app_name() != *app)
                .cloned(),
        );
        for (short, actor) in &manifest.actors {
            let name = &actor.name.value;
            let imports = Vec::from_iter(
                components
                    .get(short)
                    .into_iter()
                    .flat_map(|component| component.description.provider_imports()),
            );
            for (key, link) in &actor.links {
                let is_imported = imports.iter().any(|import| key.interface.matches(import));
                after.extend(Access::of(name, key, &link.target.value).filter(|_| is_imported));
                after.extend(Access::of_jobs(name, key, link.options.queue.as_ref()));
            }
        }

        let actors = before.iter().map(|access| &access.actor);
        let removed =
            actors.filter(|actor| actor.app_name() == *app && !manifest.actors.contains_key(actor.name()));
        let deployed = before
            .iter()
            .map(|access| &access.provider)
            .filter(|name| name.app_name() == *app);
        let declared = manifest
            .providers
            .values()
            .map(|provider| (provider.name.value.clone(), Some(provider.record())));
        Self {
            removed: removed.cloned().collect(),
            providers: deployed
                .map(|name| (name.clone(), None))
                .chain(declared)
                .collect(),
            secrets: desired.clone(),
            before,
            after,
        }
    }

    /// The outcome of a new value of a secret.
    pub(super) fn of_secret(secret: &SecretRecord, desired: &Arc<Desired>) -> Self {
        let app = secret.name.app_name();
        let uses_it = |record: &Arc<ProviderRecord>| {
            sources_of(record).any(|source| name_of(&app, &source).as_ref() == Some(&secret.name))
        };
        let before = Access::all(desired, |access| {
            access.provider.app_name() == app && desired.providers.get(&access.provider).is_some_and(uses_it)
        });

        Self {
            after: before.clone(),
            removed: BTreeSet::new(),
            providers: BTreeMap::new(),
            secrets: with_secrets(desired.clone(), std::slice::from_ref(secret)),
            before,
        }
    }

    fn of_import(archived: Arc<Desired>, desired: &Desired) -> Self {
        let deployed = desired.providers.keys().map(|name| (name.clone(), None));
        let imported = archived
            .providers
            .iter()
            .map(|(name, record)| (name.clone(), Some((**record).clone())));

        Self {
            before: Access::all(desired, |_| true),
            after: Access::all(&archived, |_| true),
            removed: desired
                .actors
                .keys()
                .filter(|actor| !archived.actors.contains_key(*actor))
                .cloned()
                .collect(),
            providers: deployed.chain(imported).collect(),
            secrets: archived,
        }
    }

    /// The links that take the place of `access`. One of them must reach its data, unless there is none.
    fn successors(&self, access: &Access, desired: &Desired) -> Vec<&Access> {
        let alike = self.after.iter().filter(|other| {
            other.capability == access.capability && other.is_for_jobs() == access.is_for_jobs()
        });
        let of_actor = alike.clone().filter(|other| other.actor == access.actor);
        if let Some(same) = of_actor.clone().find(|other| other.link == access.link) {
            // The review of a deploy judges jobs that lose their queue.
            return Vec::from_iter(
                (!access.is_for_jobs() || same.provider == access.provider).then_some(same),
            );
        }
        if access.is_for_jobs() {
            return Vec::new();
        }
        if !self.removed.contains(&access.actor) {
            return of_actor.collect();
        }

        // A new actor may be the removed one under another name.
        let of_app =
            Vec::from_iter(alike.filter(|other| other.actor.app_prefix() == access.actor.app_prefix()));
        let has_new_actor = of_app
            .iter()
            .any(|other| !desired.actors.contains_key(&other.actor));
        if has_new_actor { of_app } else { Vec::new() }
    }

    fn settings<'a>(&'a self, access: &Access, desired: &'a Desired) -> Option<Settings<'a>> {
        let record = match self.providers.get(&access.provider) {
            Some(changed) => changed.as_ref()?,
            None => desired.providers.get(&access.provider)?,
        };
        Some(Settings {
            record,
            secrets: &self.secrets,
        })
    }
}

impl LeftData {
    /// The message for a command that has the flag `--no-copy`. `other_remedy` keeps the data.
    fn text(&self, other_remedy: &str) -> String {
        let state = if self.is_silent {
            "The old store does not say whether it is empty"
        } else {
            "The old store has data"
        };
        format!(
            "{}. {state}. {other_remedy}. To leave the data behind, add --no-copy",
            self.change
        )
    }

    /// The message for a rollback, which has no flag for it.
    pub(super) fn text_for_rollback(&self) -> String {
        let remedy = "Deploy that revision's code with the present names of its actors and providers instead";
        format!("{}. {remedy}", self.change)
    }

    /// The message for a deploy.
    pub(super) fn text_for_deploy(&self) -> String {
        self.text(if self.can_be_copied {
            "To keep that store, deploy the manifest with the overlays that name it. To take the data along, add --copy"
        } else {
            "Weft cannot copy it for this change, so keep the present settings in the manifest, or deploy it with its overlays"
        })
    }
}

impl Deployer {
    /// Checks that the records of an archive open no guarded path of the running apps.
    ///
    /// # Errors
    /// [`DeployError::Refused`]
    pub fn check_imported_routes(&self, archived: &Desired) -> Result<(), DeployError> {
        let desired = self.progress().desired;
        let opened = weft_checks::guards::opened_by_import(desired.all_routes(), archived.all_routes());
        opened.map_or(Ok(()), |text| Err(DeployError::refused(text)))
    }

    /// Checks that the records of an archive leave no data of the running apps behind. If `follows_at_once`, the import must be the
    /// next step.
    ///
    /// # Errors
    /// [`DeployError::LeavesData`]
    pub async fn check_import(&self, archived: Desired, follows_at_once: bool) -> Result<Hold, DeployError> {
        let desired = self.progress().desired;
        let outcome = Outcome::of_import(Arc::new(archived), &desired);
        self.refuse_left_data(
            &outcome,
            &desired,
            "To keep that store, import a newer archive",
            follows_at_once,
        )
        .await
    }

    /// Rejects `outcome` if it leaves data behind. `remedy` keeps the data. If `holds`, the caller must commit at once.
    pub(super) async fn refuse_left_data(
        &self,
        outcome: &Outcome,
        desired: &Desired,
        remedy: &str,
        holds: bool,
    ) -> Result<Hold, DeployError> {
        let copied = BTreeSet::new();
        let check = || async {
            let left = self.find_left_data(outcome, desired, &copied).await?;
            left.data.first().map_or(Ok(left.empty), |data| {
                Err(DeployError::LeavesData(data.text(remedy)))
            })
        };

        let empty = check().await?;
        self.hold_empty_stores(if holds { &empty } else { &[] }, check())
            .await
    }

    /// Finds the data that `outcome` leaves behind. The data of the providers in `copied` follows them.
    pub(super) async fn find_left_data(
        &self,
        outcome: &Outcome,
        desired: &Desired,
        copied: &BTreeSet<ProviderName>,
    ) -> Result<Left, DeployError> {
        // The data of `weft dev` and `weft test` is disposable, and these commands have no flag for it.
        if self.context.purpose != Purpose::Service {
            return Ok(Left::default());
        }

        let mut found = Left::default();
        let mut judged = Vec::new();
        for access in &outcome.before {
            let successors = outcome.successors(access, desired);
            let Some(record) = desired
                .providers
                .get(&access.provider)
                .filter(|record| record.backend != "memory")
            else {
                continue;
            };

            // Most actors of an app have the same links, and a silent store takes seconds.
            let part = |access: &Access| (access.provider.clone(), access.bucket.clone(), access.is_shared);
            let case = (
                access.actor.app_name(),
                part(access),
                Vec::from_iter(successors.iter().map(|next| part(next))),
            );
            if successors.is_empty() || judged.contains(&case) {
                continue;
            }
            judged.push(case);

            let fitting = successors.iter().filter(|next| next.sees_part_of(access));
            let fitting = Vec::from_iter(fitting.filter_map(|next| outcome.settings(next, desired)));
            let is_copied =
                copied.contains(&record.name) && fitting.iter().any(|next| next.record.name == record.name);
            if !is_copied {
                let old = Settings {
                    record,
                    secrets: desired,
                };
                self.judge(access, successors[0], old, &fitting, &mut found)
                    .await?;

                // A host refuses late writes by their place, so it cannot do that where other links must still write.
                let (app, next) = (access.actor.app_name(), successors[0]);
                let foreign = Access::all(desired, |other| {
                    other.actor.app_name() != app && other.overlaps(access)
                });
                let mut others = outcome.after.iter().chain(&foreign);
                if found.empty.last() == Some(access)
                    && !next.has_target_of(access)
                    && others.any(|other| other.overlaps(access) && !other.has_target_of(next))
                {
                    return Err(refusal(&found.empty, "another link or a queue still uses it"));
                }
            }
        }
        Ok(found)
    }

    /// Adds to `found` what is left behind if `access` goes from the store `old` to one of `candidates`. `next` is named in the message.
    async fn judge(
        &self,
        access: &Access,
        next: &Access,
        old: Settings<'_>,
        candidates: &[Settings<'_>],
        found: &mut Left,
    ) -> Result<(), DeployError> {
        let context = &self.context;
        for candidate in candidates {
            if candidate.has_place_of(context, old).await && !candidate.has_other_schema(context, old).await {
                return Ok(());
            }
        }

        // A host that is starting has not opened its providers yet.
        let (_, index) = self.control.range("", None, 1).await?;
        self.conditions_at(index.of_store()).await;
        let gate = context
            .progress()
            .guards
            .get(&old.record.name)
            .and_then(|guard| guard.gate.clone());
        let has_data = match gate {
            Some(gate) => timeout(ANSWER_WAIT, has_data(&gate.store(), &access.part()))
                .await
                .ok()
                .flatten(),
            // A provider that lacks its secret leads to no store.
            None if old.expanded(context).await.is_none() => return Ok(()),
            None => None,
        };
        if has_data == Some(false) {
            found.empty.push(access.clone());
            found.is_relinked |= !next.has_target_of(access);
            return Ok(());
        }

        for candidate in candidates.iter().filter(|_| has_data.is_some()) {
            if candidate.reaches(context, old).await == Some(true) {
                return Ok(());
            }
        }

        let same_provider = candidates
            .iter()
            .find(|candidate| candidate.record.name == old.record.name);
        let can_list = |record: &ProviderRecord| {
            record.backend != OUTSIDE && (record.backend != ACTOR || record.capability != Capability::Sql)
        };
        found.data.push(LeftData {
            change: describe(access, next, old.record, same_provider.map(|new| new.record)),
            is_silent: has_data.is_none(),
            can_be_copied: same_provider.is_some_and(|new| {
                can_list(old.record) && can_list(new.record) && new.record.backend != "memory"
            }),
        });
        Ok(())
    }
}

/// Says why the actor of `access` loses sight of its data. `new` is the same provider afterwards, if the link keeps it.
fn describe(access: &Access, next: &Access, old: &ProviderRecord, new: Option<&ProviderRecord>) -> String {
    let name = &old.name;
    let reason = match new {
        Some(new) if new.backend != old.backend => {
            format!("its backend would change from {} to {}", old.backend, new.backend)
        }
        Some(_) => "its settings would lead to another store".to_owned(),
        None if next.provider != access.provider => format!("the link would lead to {}", next.provider),
        None if next.bucket != access.bucket => "the `bucket` of the link would change".to_owned(),
        None if next.is_shared != access.is_shared => "`shared` would change in the link".to_owned(),
        None => "that provider would be removed".to_owned(),
    };

    // The owner of a shared provider must not learn the actors of other namespaces.
    let is_known = access.actor.namespace() == name.namespace();
    let actor = if is_known {
        access.actor.as_str()
    } else {
        "an actor of another namespace"
    };
    format!("{actor} would no longer reach its data in {name}, because {reason}")
}
