//! Actors: components deployed under a name.
//!
//! This module holds the host's data for each actor that it serves. It must not know routes, because [`crate::routes`]
//! depends on it.

use std::sync::{Arc, OnceLock};

use weft_observability::trace::Name;

use crate::actor_info::ActorInfo;
use crate::admission::{Admission, PoolSlots};
use crate::artifact::files::Files;
use crate::artifact::lazy::LazyComponent;
use crate::instance::idle::{IdleInstances, ReusableSlots};
use crate::server_pools::Servers;
use crate::service::shared::SharedInstances;

/// A revision of an actor that this host can run.
pub struct Actor {
    /// Its identity.
    pub info: Arc<ActorInfo>,
    /// The revision of its record.
    pub revision: u64,
    /// Its component, which is loaded at the first call.
    pub component: Arc<LazyComponent>,
    /// Its slots and queue.
    pub admission: Arc<Admission>,
    /// Its idle instances.
    pub(crate) idle: IdleInstances,
    /// The files that it can read.
    pub files: Option<Files>,
    /// The actor's instances that serve several requests at once.
    pub(crate) shared: SharedInstances,
    /// The actor's connection pools for servers that the guest names by address.
    pub(crate) servers: Servers,
    /// The names of the spans of its calls, by import and function.
    call_names: OnceLock<Vec<Vec<Name>>>,
}

impl Actor {
    /// Makes an actor of a component.
    pub fn new(
        info: Arc<ActorInfo>,
        revision: u64,
        component: Arc<LazyComponent>,
        slots: PoolSlots,
        idle: ReusableSlots,
    ) -> Self {
        let admission = Admission::new(&info.limits, &info.name.app_name(), slots);
        Self {
            idle: IdleInstances::new(&info.limits, idle),
            info,
            revision,
            component,
            admission,
            files: None,
            shared: SharedInstances::default(),
            servers: Servers::default(),
            call_names: OnceLock::new(),
        }
    }

    /// The span name for calls of a function that this actor imports from another actor.
    pub(crate) fn call_name(&self, import: usize, function: usize) -> &Name {
        let names = self.call_names.get_or_init(|| {
            let imports = self.component.description.actor_imports.iter();
            imports
                .map(|import| {
                    import
                        .functions
                        .iter()
                        .map(|function| Name::function(&import.interface, &function.name))
                        .collect()
                })
                .collect()
        });
        &names[import][function]
    }

    /// The number of instances that are serving an invocation or waiting to be reused.
    pub fn instances(&self) -> u64 {
        u64::from(self.admission.running()).saturating_sub(self.shared.instances_saved())
            + self.idle.reused_count() as u64
    }
}
