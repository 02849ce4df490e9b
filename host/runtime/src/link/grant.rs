//! The permission behind a link into another app.
//!
//! A request keeps the links of its snapshot, but must not keep a permission that the other app has revoked since. All snapshots
//! therefore share one [`Grant`] for each such link, which the reconciler updates.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use weft_compose::platform::{Need, need};
use weft_compose::record::LinkRecord;
use weft_compose::{AppName, LinkTarget};

use super::LinkTable;
use crate::error::{CallError, ErrorKind};

/// Why a call fails whose permission has been revoked.
pub(crate) const REVOKED: &str = "the link leads to another app, whose `allowFrom` no longer lists this app";

/// The permission of an app to use an actor or a provider of another app.
pub struct Grant {
    /// The app that has the link.
    pub app: AppName,
    /// The actor or the provider.
    pub target: LinkTarget,
    capability: Option<String>,
    is_revoked: AtomicBool,
}

impl Grant {
    /// The permission for `link`, which is in force.
    pub fn of(link: &LinkRecord) -> Self {
        let capability = match need(&link.interface.interface) {
            Need::Provider(capability) => Some(capability.to_string()),
            _ => None,
        };

        Self {
            app: link.actor.app_name(),
            target: link.target.clone(),
            capability,
            is_revoked: AtomicBool::new(false),
        }
    }

    /// Revokes the permission, or puts it into force again.
    pub fn set_revoked(&self, is_revoked: bool) {
        self.is_revoked.store(is_revoked, Relaxed);
    }
}

impl LinkTable {
    /// Whether the permission for a provider of `capability` has been revoked since this table was made.
    pub(crate) fn has_lost_capability(&self, capability: &str) -> bool {
        self.revoked()
            .any(|grant| grant.capability.as_deref() == Some(capability))
    }

    /// Fails if the permission for the actor or the custom provider with this full name has been revoked since this table was made.
    pub(crate) fn check_grant(&self, name: &str) -> Result<(), CallError> {
        if self.revoked().any(|grant| grant.target.name() == Some(name)) {
            return Err(CallError::refused(
                ErrorKind::Denied,
                Some(wasmtime::Error::msg(REVOKED)),
            ));
        }
        Ok(())
    }

    fn revoked(&self) -> impl Iterator<Item = &Grant> {
        self.grants
            .iter()
            .map(|grant| &**grant)
            .filter(|grant| grant.is_revoked.load(Relaxed))
    }
}
