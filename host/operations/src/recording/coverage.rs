//! Finds the changes of a release that concern a recording, but whose effect a replay cannot show.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_compose::platform::{Need, need};
use weft_compose::{ActorName, ActorRecord, Capability, LinkRecord, LinkTarget};
use weft_runtime::tape::format::{Call, FUNCTION, HTTP, Invocation, Recording};

/// The actors of one revision, with their links.
pub(super) type Actors = BTreeMap<ActorName, (ActorRecord, Vec<LinkRecord>)>;

/// Describes a change from `current` to `new` that the replay of `recording` does not check.
pub(super) fn unchecked_change(recording: &Recording, current: &Actors, new: &Actors) -> Option<String> {
    recording.invocations.iter().find_map(|invocation| {
        let name = &recording.actors.get(&invocation.actor)?.actor.name;
        let ((old_actor, old_links), (actor, links)) = current.get(name).zip(new.get(name))?;
        let (timeout, took) = (
            actor.limits.timeout,
            Duration::from_micros(invocation.ending.duration_us),
        );
        if timeout < old_actor.limits.timeout && timeout < took {
            return Some(format!(
                "the original took longer than the new `limits.timeout` of {}, and a replay does not wait",
                name.name()
            ));
        }
        links.iter().find_map(|link| {
            let before = old_links.iter().find(|old| old.interface == link.interface)?;
            let change = change_of(before, link, invocation)?;
            Some(format!("the link {} of {} {change}", link.interface, name.name()))
        })
    })
}

fn change_of(before: &LinkRecord, link: &LinkRecord, invocation: &Invocation) -> Option<&'static str> {
    let mut calls = invocation.calls.iter().filter(|call| may_use(call, link));
    calls.find_map(|call| match (&before.target, &link.target) {
        _ if before.options.queue != link.options.queue => {
            Some("has another queue, and the recording has the former results")
        }
        _ if before.options != link.options && call.duration_us.is_none() => {
            Some("has other options, and the recording does not have the duration of its calls")
        }
        (old, new) if old == new => None,
        (LinkTarget::Http { allow: old }, LinkTarget::Http { allow }) => {
            let was_denied = ["HttpRequestDenied", "DestinationIpProhibited"]
                .iter()
                .any(|kind| call.result["err"]["is"] == *kind);
            let has_lost_addresses = old
                .iter()
                .any(|pattern| pattern.net().is_some() && !allow.iter().any(|own| own.covers(pattern)));
            (was_denied || has_lost_addresses && has_host_name(call)).then_some(
                "allows other destinations, and the recording does not show how a request would end now",
            )
        }
        _ => Some("has another target, and the recording has the answers of the former target"),
    })
}

/// Whether a call belongs to the interface of `link`. A recording does not say which named link the call took.
fn may_use(call: &Call, link: &LinkRecord) -> bool {
    let pattern = &link.interface.interface;
    match (call.name.as_str(), need(pattern)) {
        (HTTP, _) => link.interface.is_http(),
        (FUNCTION, _) => call.args["interface"]
            .as_str()
            .and_then(|name| name.split_once('/'))
            .is_some_and(|(package, interface)| {
                package == pattern.package() && pattern.interface().is_none_or(|own| own == interface)
            }),
        (_, Need::Provider(Capability::BlobStore)) => call.family() == "blob",
        (_, Need::Provider(capability)) => call.family() == capability.to_string(),
        _ => false,
    }
}

/// Whether the address of a request's server is unknown.
fn has_host_name(call: &Call) -> bool {
    let uri = call.args["uri"]
        .as_str()
        .and_then(|uri| uri.parse::<http::Uri>().ok());
    let host = uri.as_ref().and_then(http::Uri::host).unwrap_or_default();
    host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_err()
}
