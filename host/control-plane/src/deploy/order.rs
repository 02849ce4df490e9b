//! Checks that the order of messages and key changes that a manifest asks for holds on all hosts.

use weft_compose::capability::{JETSTREAM, LATTICE};
use weft_compose::fault::Collector;
use weft_compose::journal::GroupRecord;
use weft_compose::{FaultKind, Manifest, ProviderRecord, SubscriptionRecord, Trigger};
use weft_runtime::link::scope_of;

use crate::config::Purpose;
use crate::desired::Desired;

/// Rejects `ordered` where the broker cannot give it, and subscriptions of one group that disagree about it.
///
/// A host for development or tests runs alone, so the local broker that replaces JetStream there keeps the order too.
pub(super) fn check(manifest: &Manifest, desired: &Desired, purpose: Purpose, faults: &mut Collector) {
    let own = manifest
        .triggers
        .iter()
        .filter_map(|declared| match &declared.trigger {
            Trigger::Subscription(record) => Some((record, declared.provider)),
            _ => None,
        });
    let others = desired
        .subscriptions()
        .filter(|other| other.actor.app_name() != manifest.app.value);
    let all = Vec::from_iter(own.clone().map(|(record, _)| record).chain(others));

    // Each member that joins a group overwrites the setting of all members.
    let group_of = |record: &SubscriptionRecord| {
        let provider =
            provider_of(record, manifest, desired).filter(|provider| provider.backend == JETSTREAM)?;
        let scope = scope_of(&record.actor, record.shared);
        Some((
            GroupRecord::place_of(&provider),
            scope,
            record.subject.clone(),
            record.group.clone(),
        ))
    };

    let is_local = matches!(purpose, Purpose::Development | Purpose::Test);
    let keeps_order =
        |provider: &ProviderRecord| provider.backend == JETSTREAM || is_local && provider.backend == LATTICE;

    for (record, span) in own {
        let provider = provider_of(record, manifest, desired);
        if let Some(provider) = provider.filter(|provider| record.ordered && !keeps_order(provider)) {
            faults.push(span, || {
                FaultKind::Found(format!(
                    "`ordered` requires the backend `{JETSTREAM}`, and {} has the backend `{}`: change the backend, or remove \
                     `ordered` and give the actor `placement: {{ hosts: 1 }}` and `limits: {{ concurrency: 1 }}`",
                    provider.name, provider.backend
                ))
            });
        }

        let Some(group) = group_of(record) else { continue };
        let mut differing = all.iter().filter(|other| other.ordered != record.ordered);
        if differing.any(|other| group_of(other).as_ref() == Some(&group)) {
            faults.push(span, || {
                FaultKind::Found(format!(
                    "another subscription to `{}` in the group `{}` has `ordered: {}`: give all subscriptions of a group the \
                     same setting, or choose another `group`",
                    record.subject, record.group, !record.ordered
                ))
            });
        }
    }
}

/// The warnings, in a lattice, about actors whose `concurrency: 1` suggests an order that holds only on each host.
pub(super) fn warnings(manifest: &Manifest) -> impl Iterator<Item = String> {
    manifest.triggers.iter().filter_map(|declared| {
        let (actor, events, remedy) = match &declared.trigger {
            Trigger::Subscription(record) if !record.ordered => (
                &record.actor,
                format!("the messages of `{}`", record.subject),
                "`ordered: true` on a subscription to JetStream, or ",
            ),
            Trigger::Watch(record) => (&record.actor, format!("the changes of `{}`", record.bucket), ""),
            _ => return None,
        };

        let declared = manifest.actors.get(actor.name())?;
        let hosts = declared.placement.as_ref().and_then(|placement| placement.hosts);
        (declared.limits.concurrency == 1 && hosts != Some(1)).then(|| {
            format!(
                "actor {}: `concurrency: 1` applies to each host, so several hosts handle {events} out of order: if the order \
                 matters, set {remedy}`placement: {{ hosts: 1 }}`",
                actor.name()
            )
        })
    })
}

fn provider_of(
    record: &SubscriptionRecord,
    manifest: &Manifest,
    desired: &Desired,
) -> Option<ProviderRecord> {
    if record.provider.app_name() == manifest.app.value {
        return Some(manifest.providers.get(record.provider.name())?.record());
    }

    // An app that may not use a provider must not learn its backend.
    let provider = desired.providers.get(&record.provider)?;
    provider
        .allows(&record.actor.app_name())
        .then(|| (**provider).clone())
}
