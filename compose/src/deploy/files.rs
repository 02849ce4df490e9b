//! Tracks the static files that deploys have replaced, so that hosts keep serving their code and their immutable files to open pages.

use std::collections::BTreeMap;

use super::{Change, CurrentApp};
use crate::encoding::{decode, encode};
use crate::key;
use crate::manifest::Manifest;
use crate::record::{AppRecord, ReplacedFiles};
use crate::trigger::Trigger;
use crate::trigger::route::RouteRecord;

/// How many replaced versions of one route's files stay available.
const VERSIONS_MAX: usize = 5;
/// The most entries of one app, which keeps the app's record small.
const ENTRIES_MAX: usize = 30;

/// The replaced files of an app after a deploy of `triggers` at the time `at`, newest first.
pub(super) fn replaced(
    current: &CurrentApp,
    triggers: &BTreeMap<String, Trigger>,
    at: &str,
) -> Vec<ReplacedFiles> {
    let route_before = |key: &str| current.triggers.get(key)?.record.as_route();
    let newest = routes_of(current).filter_map(|route| files_of(route, at));
    let route_after = |key: &String| triggers.get(key)?.as_route().cloned();
    let lost = lost_guards(routes_of(current), route_after);
    let older = current
        .app
        .iter()
        .flat_map(|app| app.record.replaced_files.clone());
    within_limits(newest.chain(older).filter(|files| {
        let after = triggers.get(&files.route).and_then(Trigger::as_route);
        route_before(&files.route)
            .zip(after)
            .is_some_and(|(before, after)| may_serve(after, before, &files.digest, &lost))
    }))
}

/// Adds the files of the revision `canary` to the replaced files, if `change` ends the rollout of that revision.
pub fn keep_canary_files(current: &CurrentApp, canary: Option<&Manifest>, at: &str, change: &mut Change) {
    let route_after = |id: &String| match change.puts.iter().find(|(key, _)| key == id) {
        Some((key, value)) => decode::<RouteRecord>(key, value).ok(),
        None if change.deletes.contains(id) => None,
        None => current.triggers.get(id)?.record.as_route().cloned(),
    };
    let routes = || canary.into_iter().flat_map(Manifest::routes);
    let lost = lost_guards(routes(), route_after);
    let withdrawn: Vec<_> = routes()
        .filter_map(|before| {
            let files = files_of(before, at)?;
            may_serve(&route_after(&files.route)?, before, &files.digest, &lost).then_some(files)
        })
        .collect();
    let app_key = key::app(&current.name);
    if !withdrawn.is_empty()
        && let Some((_, value)) = change.puts.iter_mut().find(|(key, _)| *key == app_key)
        && let Ok(mut app) = decode::<AppRecord>(&app_key, value)
    {
        app.replaced_files = within_limits(withdrawn.into_iter().chain(app.replaced_files));
        *value = encode(&app);
    }
}

fn routes_of(app: &CurrentApp) -> impl Iterator<Item = &RouteRecord> {
    app.triggers
        .values()
        .filter_map(|stored| stored.record.as_route())
}

fn files_of(route: &RouteRecord, at: &str) -> Option<ReplacedFiles> {
    let caching = route.options.response_headers.get("cache-control");
    let has_only_immutable = caching.is_some_and(|value| value.to_ascii_lowercase().contains("immutable"));
    let declared = route.options.files.as_ref()?.immutable.clone();
    Some(ReplacedFiles {
        route: route.id(),
        digest: route.files_digest()?.clone(),
        at: at.to_owned(),
        immutable: has_only_immutable.then(|| vec!["*".to_owned()]).or(declared),
    })
}

/// The routes with `jwt` among `before` that have no successor with `jwt`. `after` finds a route by the key of a claim.
fn lost_guards<'r>(
    before: impl Iterator<Item = &'r RouteRecord>,
    after: impl Fn(&String) -> Option<RouteRecord>,
) -> Vec<&'r RouteRecord> {
    let is_guarded = |route: &RouteRecord| route.options.jwt.is_some();
    before
        .filter(|route| {
            is_guarded(route)
                && !route
                    .claims()
                    .all(|claim| after(&claim.key()).is_some_and(|route| is_guarded(&route)))
        })
        .collect()
}

/// Whether `route` may serve, beside its own files, the files `digest` of the route `before`. Files that needed a token, on that
/// route or on one of the `lost` routes, must not become available to other clients.
fn may_serve(route: &RouteRecord, before: &RouteRecord, digest: &str, lost: &[&RouteRecord]) -> bool {
    route.options.jwt == before.options.jwt
        && route.files_digest().is_some_and(|own| own != digest)
        && !lost
            .iter()
            .any(|guarded| guarded.may_cover(&route.path) || route.may_cover(&guarded.path))
}

fn within_limits(newest_first: impl Iterator<Item = ReplacedFiles>) -> Vec<ReplacedFiles> {
    let mut kept: Vec<ReplacedFiles> = Vec::new();
    for files in newest_first {
        let of_route = || kept.iter().filter(|other| other.route == files.route);
        if of_route().all(|other| other.digest != files.digest)
            && of_route().count() < VERSIONS_MAX
            && kept.len() < ENTRIES_MAX
        {
            kept.push(files);
        }
    }
    kept
}
