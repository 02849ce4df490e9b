//! Checks of one part of a manifest against another.

use std::collections::{BTreeMap, HashMap};

use crate::capability::Capability;
use crate::fault::{FaultKind, Span, Spanned, Suggestion};
use crate::link::check_target;
use crate::manifest::read::Reader;
use crate::manifest::read::value::Fields;
use crate::manifest::{Actor, Link, Provider};
use crate::name::{AppName, ProviderName};
use crate::record::LinkTarget;
use crate::trigger::{DeclaredTrigger, TriggerKind};

impl Reader {
    /// Checks that each link's target exists and is of the kind that its interface needs.
    pub(super) fn check_links(
        &mut self,
        actors: &BTreeMap<String, Actor>,
        providers: &BTreeMap<String, Provider>,
    ) {
        let (namespace, app) = (self.namespace.clone(), self.app.clone());
        let own = |name: AppName| name.namespace() == namespace && name.app() == app;
        for (
            key,
            Link {
                interface: at,
                target,
            },
        ) in actors.values().flat_map(|actor| &actor.links)
        {
            let mut serves = None;
            match &target.value {
                LinkTarget::Actor { name } if own(name.app_name()) => {
                    self.known_actor(name.name(), target.span)
                }
                LinkTarget::Provider { name, .. } if own(name.app_name()) => {
                    self.known_provider(name.name(), target.span);
                    serves = providers
                        .get(name.name())
                        .map(|provider| (provider.capability, provider.backend.value.as_str()));
                }
                _ => {}
            }
            if let Err(kind) = check_target(&key.interface, &target.value, serves) {
                self.faults.push(at.span, || kind);
            }
        }
    }

    /// Reads the triggers of all kinds. Two triggers with the same key are a fault.
    pub(super) fn triggers(&mut self, fields: &Fields<'_>) -> Vec<DeclaredTrigger> {
        let mut triggers = Vec::new();
        for kind in TriggerKind::ALL {
            let mut lines: HashMap<String, u32> = HashMap::new();
            for node in self.items(fields.get(kind.list())) {
                let Some(declared) = kind.read(self, node) else {
                    continue;
                };
                for key in declared.trigger.keys() {
                    if let Some(first) = lines.get(&key).copied() {
                        self.faults.push(node.span, || kind.duplicate(first, &key));
                        break;
                    }
                    lines.insert(key, node.span.line);
                }
                triggers.push(declared);
            }
        }
        triggers
    }

    /// The capability of a provider of this app, if it is not `needed`. A provider that does not exist is a fault.
    pub(crate) fn mismatched_capability(
        &mut self,
        provider: &Spanned<ProviderName>,
        needed: Capability,
    ) -> Option<Capability> {
        let name = &provider.value;
        if name.namespace() != self.namespace || name.app() != self.app {
            return None;
        }
        self.known_provider(name.name(), provider.span);
        let serves = *self.capabilities.get(name.name())?;
        (serves != needed).then_some(serves)
    }

    pub(super) fn known_actor(&mut self, name: &str, span: Span) {
        if !self.actors.contains(name) {
            self.faults.push(span, || FaultKind::UnknownActor {
                app: "this app".to_owned(),
                actor: name.to_owned(),
                near: Suggestion::of(name, self.actors.iter().map(String::as_str)),
            });
        }
    }

    pub(crate) fn known_provider(&mut self, name: &str, span: Span) {
        if !self.providers.contains(name) {
            self.faults.push(span, || FaultKind::UnknownProvider {
                app: "this app".to_owned(),
                provider: name.to_owned(),
                near: Suggestion::of(name, self.providers.iter().map(String::as_str)),
            });
        }
    }
}
