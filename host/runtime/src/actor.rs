//! Actors: components deployed under a name.
//!
//! This module holds the host's data for each actor that it serves. It must not know routes, because [`crate::routes`]
//! depends on it.

use std::sync::{Arc, OnceLock};

use weft_engine::admission::{Admission, PoolSlots};
use weft_engine::engine::Abi;
use weft_engine::memory::guests::Account;
use weft_observability::trace::Name;
use weft_providers::statements::Statements;

use crate::actor_info::ActorInfo;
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
    /// The memory of the guests of its app.
    pub(crate) memory: Arc<Account>,
    /// Its idle instances.
    pub(crate) idle: IdleInstances,
    /// The files that it can read.
    pub files: Option<Files>,
    /// The actor's instances that serve several requests at once.
    pub(crate) shared: SharedInstances,
    /// The actor's connection pools for servers that the guest names by address.
    pub(crate) servers: Servers,
    /// The SQL statements that it has run.
    pub(crate) statements: Statements,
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
        admission.configure(&info.limits, slots_of_call(&info, &component));
        Self {
            memory: Account::of(info.name.app_prefix()),
            idle: IdleInstances::new(&info.limits, idle),
            info,
            revision,
            component,
            admission,
            files: None,
            shared: SharedInstances::default(),
            servers: Servers::default(),
            statements: Statements::default(),
            call_names: OnceLock::new(),
        }
    }

    /// Takes over the slots and the queue of the revision that this one replaces, whose calls may still run.
    pub fn replace(&mut self, previous: &Self) {
        self.admission = previous.admission.clone();
        self.admission
            .configure(&self.info.limits, slots_of_call(&self.info, &self.component));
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

/// The slots of the pool that one call fills. Requests that share an instance share its slots.
fn slots_of_call(info: &ActorInfo, component: &LazyComponent) -> u32 {
    let description = &component.description;
    let is_shared = description.abi == Abi::Async && !description.selects_links();
    let sharing = if is_shared {
        info.limits.instance_concurrency.max(1)
    } else {
        1
    };
    description.slots.div_ceil(sharing)
}
