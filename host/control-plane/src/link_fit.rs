//! Compares the two ends of a link, as records describe them. Deploys, conditions and views share this module, so that they agree.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use weft_compose::platform::{Need, need};
use weft_compose::{ActorRecord, AppName, LinkRecord, LinkTarget, ProviderRecord};
use weft_engine::component::description::{Description, Interface};
use weft_runtime::artifact::Components;
use weft_runtime::link::check::{Exporter, InterfaceFit, Misfit};
use weft_runtime::link::imports_of;

use crate::desired::Desired;

/// The descriptions that are requested at once.
const AT_ONCE: usize = 32;
/// How long other hosts may take for all descriptions together. Those that have arrived are cached for the next attempt.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// One link of an actor.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// The actor.
    pub actor: &'a ActorRecord,
    /// The link.
    pub link: &'a LinkRecord,
    /// All links of the actor.
    pub links: &'a [LinkRecord],
}

impl<'a> Caller<'a> {
    /// The links of an actor that lead to an actor or a provider.
    pub fn of_actor(actor: &'a ActorRecord, links: &'a [LinkRecord]) -> impl Iterator<Item = Self> + use<'a> {
        links
            .iter()
            .filter(|link| link.target.name().is_some())
            .map(move |link| Self { actor, link, links })
    }

    /// Whether the link carries functions whose types the two ends must agree on.
    pub fn has_types(&self) -> bool {
        need(&self.link.interface.interface) == Need::Actor
    }

    /// The app that the link leads to.
    pub(crate) fn target_app(&self) -> Option<AppName> {
        match &self.link.target {
            LinkTarget::Actor { name } => Some(name.app_name()),
            LinkTarget::Provider { name, .. } => Some(name.app_name()),
            LinkTarget::Http { .. } | LinkTarget::Removed => None,
        }
    }

    /// Says in one sentence why calls through the link fail or give wrong results, if they do.
    pub fn trouble(&self, misfits: &[Misfit]) -> Option<String> {
        Some(format!(
            "{} does not fit {}: {}",
            self.actor.name,
            self.link.target.name()?,
            Misfit::summary(misfits)?
        ))
    }
}

/// The record of a link's target.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// An actor.
    Actor(&'a ActorRecord),
    /// A provider.
    Provider(&'a ProviderRecord),
}

impl<'a> Target<'a> {
    /// The current revision of a target.
    pub fn deployed(desired: &'a Desired, target: &LinkTarget) -> Option<Self> {
        match target {
            LinkTarget::Actor { name } => Some(Self::Actor(desired.actors.get(name)?)),
            LinkTarget::Provider { name, .. } => Some(Self::Provider(desired.providers.get(name)?)),
            LinkTarget::Http { .. } | LinkTarget::Removed => None,
        }
    }

    /// The revision of an actor that is being rolled out.
    pub fn in_rollout(desired: &'a Desired, target: &LinkTarget) -> Option<Self> {
        match target {
            LinkTarget::Actor { name } => Some(Self::Actor(
                &desired.canaries.get(&name.app_name())?.actors.get(name)?.0,
            )),
            _ => None,
        }
    }

    /// Whether its `allowFrom` admits the caller. An app that is not admitted must not learn the target's types.
    pub fn admits(self, caller: Caller<'_>) -> bool {
        let app = &caller.actor.name.app_name();
        match self {
            Self::Actor(actor) => actor.allows(app),
            Self::Provider(provider) => provider.allows(app),
        }
    }

    /// The record, if the target is an actor.
    pub fn actor(self) -> Option<&'a ActorRecord> {
        match self {
            Self::Actor(actor) => Some(actor),
            Self::Provider(_) => None,
        }
    }
}

/// The descriptions of some actors, by the digests of their components. An entry is `None` if no host has sent it.
#[derive(Default)]
pub struct Descriptions(HashMap<String, Option<Arc<Description>>>);

impl Descriptions {
    /// Describes those of `actors` that this host knows.
    pub(crate) fn known(components: &Components, actors: Vec<&ActorRecord>) -> Self {
        let digests: BTreeSet<_> = actors.into_iter().map(|actor| &actor.component).collect();
        let known = |digest: &String| {
            (
                digest.clone(),
                digest
                    .parse()
                    .ok()
                    .and_then(|digest| components.known_description(digest)),
            )
        };
        Self(digests.into_iter().map(known).collect())
    }

    /// Describes `actors`, and asks other hosts about those that this host does not know.
    pub async fn of(components: &Components, actors: Vec<&ActorRecord>) -> Self {
        let mut all = Self::known(components, actors);
        let ask = |digest: String| async move {
            let description = components.description(digest.parse().ok()?).await;
            Some((digest, description))
        };
        let answers = stream::iter(all.missing()).map(ask).buffer_unordered(AT_ONCE);
        let answers: Vec<_> = answers.take_until(tokio::time::sleep(WAIT_MAX)).collect().await;
        all.0.extend(answers.into_iter().flatten());
        all
    }

    /// Loads the components that no host has described.
    pub(crate) async fn load_missing(&mut self, components: &Components) {
        for (digest, description) in &mut self.0 {
            if description.is_none()
                && let Ok(digest) = digest.parse()
                && let Ok(loaded) = components.get(digest).await
            {
                *description = Some(Arc::new(loaded.description.clone()));
            }
        }
    }

    /// The digests without a description.
    pub(crate) fn missing(&self) -> Vec<String> {
        self.0
            .iter()
            .filter(|(_, description)| description.is_none())
            .map(|(digest, _)| digest.clone())
            .collect()
    }

    /// The description of an actor.
    pub(crate) fn get(&self, actor: &ActorRecord) -> Option<&Arc<Description>> {
        self.0.get(&actor.component)?.as_ref()
    }

    /// The exports of a target.
    pub(crate) fn exporter<'a>(&'a self, target: Target<'a>) -> Option<Exporter<'a>> {
        Some(match target {
            Target::Actor(actor) => Exporter::Actor(self.get(actor)?),
            Target::Provider(provider) => Exporter::Provider(&provider.exports),
        })
    }

    /// The imported interfaces that a link serves.
    pub fn imports(&self, caller: Caller<'_>) -> Option<Vec<&Interface>> {
        Some(imports_of(self.get(caller.actor)?, caller.link, caller.links))
    }

    /// Compares each import of a link with `target`. Returns `None` if a description is missing.
    pub(crate) fn fits<'a>(
        &'a self,
        caller: Caller<'_>,
        target: Target<'a>,
    ) -> Option<Vec<InterfaceFit<'a>>> {
        let exporter = self.exporter(target)?;
        Some(
            self.imports(caller)?
                .into_iter()
                .map(|import| InterfaceFit::of(import, exporter))
                .collect(),
        )
    }

    /// Why the calls fail that reach the revision which another app is rolling out.
    pub fn trouble_in_rollout(&self, caller: Caller<'_>, desired: &Desired) -> Option<String> {
        let app = caller
            .target_app()
            .filter(|app| *app != caller.actor.name.app_name())?;
        let target = Target::in_rollout(desired, &caller.link.target)?;
        let trouble = caller.trouble(&self.misfits(caller, Some(target))?)?;
        Some(format!("in the revision that {app} is rolling out, {trouble}"))
    }

    /// Why calls through a link to `target` fail or give wrong results. Returns `None` if a description is missing.
    pub fn misfits(&self, caller: Caller<'_>, target: Option<Target<'_>>) -> Option<Vec<Misfit>> {
        let link = &caller.link.interface;
        let reason = match (target, need(&link.interface)) {
            (None, _) => format!("the target of the link {link} does not exist"),
            (Some(target), _) if !target.admits(caller) => {
                "the target's `allowFrom` does not list the caller's app".to_owned()
            }
            (Some(target), Need::Actor) => {
                return Some(
                    self.fits(caller, target)?
                        .iter()
                        .flat_map(InterfaceFit::misfits)
                        .collect(),
                );
            }
            (Some(Target::Actor(actor)), _) if !self.get(actor)?.http => {
                "the target exports no HTTP handler".to_owned()
            }
            (Some(Target::Provider(provider)), Need::Provider(needed)) if provider.capability != needed => {
                format!("the link {link} needs a provider of {needed}")
            }
            _ => return Some(Vec::new()),
        };
        Some(vec![Misfit::of_link(reason)])
    }
}
