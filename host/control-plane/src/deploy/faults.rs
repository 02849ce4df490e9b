//! Injects and ends faults.

use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::encode;
use weft_compose::injection::FaultRecord;
use weft_compose::platform::{self, Need, Service};
use weft_compose::units::duration_text;
use weft_compose::{ActorName, InterfacePattern, key};

use super::{Context, DeployError, Deployed, Deployer, surroundings};
use crate::desired::Desired;

/// The most faults of one app. Each request is compared with the headers of all faults.
const FAULTS_MAX: usize = 32;

impl Deployer {
    /// Injects a fault, replacing any previous fault of the same actor and interface.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_fault(&self, fault: &FaultRecord) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let key = key::fault(&fault.actor, &fault.interface);
        check_interface(&self.context, fault, &desired).await?;
        let app = fault.actor.app_name();
        let others = desired
            .faults
            .iter()
            .filter(|(own, other)| **own != key && other.actor.app_name() == app);
        if others.count() >= FAULTS_MAX {
            return Err(DeployError::refused(format!(
                "an app is limited to {FAULTS_MAX} faults: end one with `weft fault ACTOR INTERFACE --stop`"
            )));
        }
        let mut change = Change::default();
        let duration = duration_text(std::time::Duration::from_secs(
            fault.until.saturating_sub(fault.since + 1),
        ));
        change.summary.push(
            Sign::Added,
            fault.subject(),
            vec![format!("{}, for {duration}", fault.effect())],
        );
        change.puts.push((key, encode(fault)));
        let index = self.commit(&change, Some(&app), &fault.by).await?;
        Ok(self.wait_until_applied(index, &change).await)
    }

    /// Ends the fault of one interface of an actor, or all faults of the actor.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_faults(
        &self,
        actor: &ActorName,
        interface: Option<&InterfacePattern>,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        let mut change = Change::default();
        for (key, fault) in &desired.faults {
            if fault.actor == *actor && interface.is_none_or(|interface| *interface == fault.interface) {
                change.deletes.push(key.clone());
                change.summary.push(Sign::Removed, fault.subject(), Vec::new());
            }
        }
        if change.is_empty() {
            return Err(DeployError::refused(format!(
                "{actor} has no such fault: `weft get faults` lists the faults that have not ended"
            )));
        }
        let index = self.commit(&change, Some(&actor.app_name()), by).await?;
        Ok(self.wait_until_applied(index, &change).await)
    }
}

/// Checks that the fault would affect calls, because a misspelled fault would make a fragile actor look robust.
async fn check_interface(
    context: &Context,
    FaultRecord { actor, interface, .. }: &FaultRecord,
    desired: &Desired,
) -> Result<(), DeployError> {
    let name = format!(
        "{}/{}",
        interface.package(),
        interface.interface().unwrap_or_default()
    );
    let mut of_platform = platform::INTERFACES
        .iter()
        .filter(|served| served.is_linked() && served.name.starts_with(&name));
    if of_platform
        .clone()
        .any(|served| served.service == Service::Network)
    {
        return Err(DeployError::refused(format!(
            "faults can't be injected into {interface}, because the actor itself controls those connections"
        )));
    }

    let links = desired.links_of(actor);
    let is_linked = match platform::need(interface) {
        Need::Actor => {
            let component = surroundings::deployed(context, actor, desired).await?;
            let imports = component
                .iter()
                .flat_map(|component| &component.description.actor_imports);
            let mut imports = imports.filter(|import| interface.matches(&import.interface));
            imports.any(|import| {
                links
                    .iter()
                    .any(|link| link.interface.interface.matches(&import.interface))
            })
        }
        need => {
            let is_served = of_platform.any(|served| interface.interface().is_none() || served.name == name);
            is_served
                && links
                    .iter()
                    .any(|link| platform::need(&link.interface.interface) == need)
        }
    };
    if is_linked {
        return Ok(());
    }

    let mut known: Vec<_> = links
        .iter()
        .map(|link| link.interface.interface.to_string())
        .collect();
    known.dedup();
    let known = if known.is_empty() {
        "none".to_owned()
    } else {
        known.join(", ")
    };
    Err(DeployError::refused(format!(
        "{actor} makes no calls through a link of {interface}; its links: {known}"
    )))
}
