//! Tracks the static files that deploys have replaced, so that hosts keep serving their hashed assets to open pages.

use std::collections::BTreeMap;

use super::CurrentApp;
use crate::record::ReplacedFiles;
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
    let newest = current.triggers.values().filter_map(|stored| {
        let route = stored.record.as_route()?;
        Some(ReplacedFiles {
            route: route.id(),
            digest: route.files_digest()?.clone(),
            at: at.to_owned(),
        })
    });
    let older = current
        .app
        .iter()
        .flat_map(|app| app.record.replaced_files.clone());
    let mut kept: Vec<ReplacedFiles> = Vec::new();
    for files in newest.chain(older) {
        // Files that needed a token must not become available to other clients.
        let has_same_guard = |route: &&RouteRecord| {
            route_before(&files.route).is_some_and(|before| before.options.jwt == route.options.jwt)
        };
        let route = triggers
            .get(&files.route)
            .and_then(Trigger::as_route)
            .filter(has_same_guard);
        let of_route = || kept.iter().filter(|other| other.route == files.route);
        if route
            .and_then(RouteRecord::files_digest)
            .is_some_and(|digest| *digest != files.digest)
            && of_route().all(|other| other.digest != files.digest)
            && of_route().count() < VERSIONS_MAX
            && kept.len() < ENTRIES_MAX
        {
            kept.push(files);
        }
    }
    kept
}
