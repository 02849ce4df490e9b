//! The state of reading one manifest: its faults, and the names that it declares.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::Entry;
use super::value::Fields;
use crate::capability::Capability;
use crate::fault::{Collector, FaultKind, Span, Spanned, Suggestion};
use crate::name::{ActorName, ProviderName};

/// The maximum number of labels of a host. `weft host` applies the same limit.
pub const HOST_LABELS_MAX: usize = 32;

pub const HOST_LABEL_LEN_MAX: usize = 63;

pub(crate) struct Reader {
    pub(crate) faults: Collector,
    pub(crate) namespace: String,
    pub(crate) app: String,
    /// Names of the app's actors, including those with faults.
    pub(crate) actors: BTreeSet<String>,
    pub(crate) providers: BTreeSet<String>,
    /// The capability of each provider without faults.
    pub(crate) capabilities: BTreeMap<String, Capability>,
    /// Whether the text comes from the control store, where an absent key keeps the default that it had when it was stored.
    pub(crate) is_retained: bool,
}

impl Reader {
    /// Reads labels of hosts.
    pub(crate) fn host_labels(&mut self, entry: Option<&Entry>) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        let Some(given) = entry else { return labels };
        let found = self.faults.count();
        for label in self.entries(entry) {
            let value = self.text(&label.key, &label.node);
            if self.fits("the key", &label.key, HOST_LABEL_LEN_MAX, label.key_span)
                && let Some(value) = value
                && self.fits(&label.key, value, HOST_LABEL_LEN_MAX, label.node.span)
            {
                labels.insert(label.key.clone(), value.to_owned());
            }
        }
        let is_one = |text: &String| !text.is_empty() && !text.contains(char::is_control);
        let are_labels = (1..=HOST_LABELS_MAX).contains(&labels.len())
            && labels.iter().all(|(key, value)| is_one(key) && is_one(value));
        if !are_labels && self.faults.count() == found {
            self.faults.push(given.node.span, || FaultKind::Command {
                reason: "expected 1 to 32 host labels as `KEY: VALUE`; a host gets its labels from `weft host --label \
                    KEY=VALUE`",
            });
        }
        labels
    }

    /// The full name of this app's provider `name`.
    pub(crate) fn own_provider(&self, name: &str) -> Option<ProviderName> {
        ProviderName::new(&self.namespace, &self.app, name).ok()
    }

    /// The provider that a trigger names.
    pub(crate) fn provider_of(&mut self, fields: &Fields<'_>) -> Option<Spanned<ProviderName>> {
        let entry = fields.get("provider")?;
        let name = self.target_name(entry, ProviderName::new)?;
        Some(Spanned::new(name, entry.node.span))
    }

    /// The actor of this app that a trigger names.
    pub(crate) fn actor_of(&mut self, fields: &Fields<'_>) -> Option<Spanned<ActorName>> {
        let entry = fields.get("actor")?;
        let name = self.label(&entry.node)?;
        self.known_actor(&name, entry.node.span);
        let name = ActorName::new(&self.namespace, &self.app, &name).ok()?;
        Some(Spanned::new(name, entry.node.span))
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

    pub(crate) fn known_actor(&mut self, name: &str, span: Span) {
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
