//! Links that are changed at run time.

use weft_checks::components::{
    check_custom, check_import, is_selected_by_host, no_http_handler, unselectable_link,
};
use weft_compose::LinkTarget;
use weft_compose::deploy::{self, Change, CurrentApp};
use weft_compose::encoding::decode;
use weft_compose::platform::{Need, need};
use weft_compose::{ActorName, AppName, FaultKind, LinkKey, key};
use weft_engine::component::description::{Description, Interface};
use weft_runtime::link::check::Exporter;

use super::review::{Proposal, Revision};
use super::{Context, DeployError, Deployed, Deployer, review, surroundings};
use crate::desired::Desired;

impl Deployer {
    /// Links an import of an actor, until the app's next changed deploy.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_link(
        &self,
        actor: &ActorName,
        interface: &LinkKey,
        target: LinkTarget,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        if !desired.allows(&actor.app_name(), &target) {
            let refused = FaultKind::not_allowed(actor, target.name().unwrap_or_default());
            return Err(DeployError::Refused(refused));
        }

        if !interface.is_default()
            && !is_selected_by_host(interface, &target)
            && let Some(component) = surroundings::deployed(&self.context, actor, &desired).await?
            && !component.description.selects_links()
        {
            return Err(DeployError::Refused(FaultKind::Found(unselectable_link(
                actor.name(),
                interface,
            ))));
        }

        if let LinkTarget::Actor { name } = &target {
            check_link(&self.context, actor, interface, name, &desired).await?;
        }
        if let LinkTarget::Provider { name, .. } = &target
            && need(&interface.interface) == Need::Actor
            && let Some(caller) = surroundings::deployed(&self.context, actor, &desired).await?
        {
            for import in linked_imports(actor, interface, &caller.description)? {
                check_custom(import, desired.providers.get(name).map(|record| &record.exports)).map_err(
                    |reason| DeployError::refused(format!("{actor} can't be linked to {name}: {reason}")),
                )?;
            }
        }

        let plan = |current: &CurrentApp, _: &deploy::Claims| {
            deploy::put_link(current, actor, interface, target.clone(), by).map_err(DeployError::Refused)
        };
        let app = &actor.app_name();
        let proposal = proposal(
            app,
            &desired,
            (actor, interface),
            &self.context.planned(app, plan).await?.0,
            by,
        )?;

        let review = review::review(&self.context, &proposal, desired).await?;
        self.write_reviewed(&proposal, review, false, plan).await
    }

    /// Deletes a link, until the app's next changed deploy.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_link(
        &self,
        actor: &ActorName,
        interface: &LinkKey,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let plan = |current: &CurrentApp, _: &deploy::Claims| {
            deploy::delete_link(current, actor, interface, by).map_err(DeployError::Refused)
        };
        let app = &actor.app_name();
        let desired = self.desired().await?;
        let proposal = proposal(
            app,
            &desired,
            (actor, interface),
            &self.context.planned(app, plan).await?.0,
            by,
        )?;

        let warnings = review::warnings_of(
            &self.context,
            &proposal,
            &desired,
            &Revision::deployed(&desired, app),
        )
        .await;
        let mut deleted = self.write(app, by, plan).await?;
        deleted.warnings.extend(warnings);

        let link = desired
            .links_of(actor)
            .iter()
            .find(|link| link.interface == *interface);
        let target = link
            .and_then(|link| link.target.name())
            .filter(|target| !target.starts_with(actor.app_prefix()));
        deleted
            .warnings
            .extend(target.map(|target| {
                format!("after this change, {actor} cannot call {target} through {interface}")
            }));

        Ok(deleted)
    }
}

/// Checks a link from one deployed actor to another.
async fn check_link(
    context: &Context,
    actor: &ActorName,
    link: &LinkKey,
    target: &ActorName,
    desired: &Desired,
) -> Result<(), DeployError> {
    let refused = |text| DeployError::Refused(FaultKind::Found(text));
    let (Some(caller), Some(callee)) = (
        surroundings::deployed(context, actor, desired).await?,
        surroundings::deployed(context, target, desired).await?,
    ) else {
        // Planning reports if the calling actor does not exist.
        return if desired.actors.contains_key(target) {
            Ok(())
        } else {
            Err(refused(format!("the actor {target} is not deployed")))
        };
    };

    if link.is_http() {
        return callee
            .description
            .http
            .then_some(())
            .ok_or_else(|| refused(no_http_handler(actor.name(), target)));
    }

    for import in linked_imports(actor, link, &caller.description)? {
        check_import(import, Exporter::Actor(&callee.description), false)
            .map_err(|difference| refused(format!("{actor} can't be linked to {target}: {difference}")))?;
    }
    Ok(())
}

/// The deployed app with the `change` of one link.
fn proposal<'a>(
    app: &'a AppName,
    desired: &Desired,
    (actor, interface): (&ActorName, &LinkKey),
    change: &Change,
    by: &'a str,
) -> Result<Proposal<'a>, DeployError> {
    let mut after = Revision::deployed(desired, app);
    let key = key::link(actor, interface);
    if let Some((_, links)) = after.actors.get_mut(actor).filter(|_| !change.is_empty()) {
        links.retain(|link| link.interface != *interface);
        let written = change.puts.iter().find(|(put, _)| *put == key);
        links.extend(written.map(|(_, value)| decode(&key, value)).transpose()?);
    }
    Ok(Proposal {
        app,
        after: Some(after),
        breaks_callers: true,
        lists_changes: false,
        by,
    })
}

/// Returns the imports of an actor that a link covers, and fails if there are none.
fn linked_imports<'c>(
    actor: &ActorName,
    link: &LinkKey,
    caller: &'c Description,
) -> Result<Vec<&'c Interface>, DeployError> {
    let taken: Vec<&Interface> = caller
        .actor_imports
        .iter()
        .filter(|import| link.interface.matches(&import.interface))
        .collect();
    if taken.is_empty() {
        let imports: Vec<_> = caller
            .actor_imports
            .iter()
            .map(|import| import.interface.as_str())
            .collect();
        return Err(DeployError::refused(format!(
            "{actor} imports no {} that an actor could provide; imports that can be linked to an actor: {}",
            link.interface,
            if imports.is_empty() {
                "none".to_owned()
            } else {
                imports.join(", ")
            }
        )));
    }
    Ok(taken)
}
