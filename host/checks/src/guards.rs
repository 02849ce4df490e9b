//! Rejects a deploy after which a request that has needed a token would need none, unless its route says `jwt: none`.
//!
//! Both sets of routes answer sample requests, so that the host's own routing table decides which route takes a request.

use std::collections::BTreeMap;

use http::Request;
use http::header::HOST;
use weft_compose::trigger::route::normal_path;
use weft_compose::{ActorName, FaultKind, Faults, Manifest, RouteRecord};
use weft_runtime::routes::{Route, Routes};

/// The methods that stand for all, beside those that a route lists.
const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
/// A segment of a path, or a label of a host name, that only a parameter or a wildcard matches.
const ANY: &str = "any--other";

/// The routes of one revision.
struct Table<'a> {
    records: Vec<&'a RouteRecord>,
    routes: Routes,
}

impl<'a> Table<'a> {
    fn new(records: Vec<&'a RouteRecord>) -> Self {
        let routes = Routes::new(
            records
                .iter()
                .filter_map(|record| Route::of(record, None).ok())
                .collect(),
        );
        Self { records, routes }
    }

    fn find(&self, request: &Request<()>) -> Option<&'a RouteRecord> {
        let found = self.routes.find(request)?;
        let has_conditions =
            |own: Route| (own.methods, own.headers) == (found.methods.clone(), found.headers.clone());

        self.records.iter().copied().find(|record| {
            (&record.host, record.exact) == (&found.host, found.exact)
                && normal_path(&record.path) == found.path
                && Route::of(record, None).is_ok_and(has_conditions)
        })
    }
}

/// Checks `manifest` against the `deployed` routes of its app.
pub fn check<'a>(
    manifest: &'a Manifest,
    deployed: Vec<&'a RouteRecord>,
    is_rollback: bool,
) -> Result<(), Faults> {
    let exists = |actor: &ActorName| manifest.actors.contains_key(actor.name());
    let Some((guarded, open)) = opened(deployed, &Vec::from_iter(manifest.routes()), exists) else {
        return Ok(());
    };

    let remedy = if is_rollback {
        "a rollback cannot confirm that, so deploy that revision's manifest with the guard, or with `jwt: none`"
    } else {
        "give it `jwt`, or confirm with `jwt: none` that they become public"
    };
    let text = format!(
        "requests for {} need a token now, but the {open} would take them without one: {remedy}",
        guarded.path
    );
    let declared = manifest
        .triggers
        .iter()
        .find(|declared| declared.trigger.as_route() == Some(open));
    let span = declared.map_or(manifest.app.span, |declared| declared.actor);
    Err(manifest.fault(span, FaultKind::Found(text)).into())
}

/// Describes a path of the `deployed` routes of all apps that the `imported` routes would open.
pub fn opened_by_import<'a>(
    deployed: impl Iterator<Item = &'a RouteRecord>,
    imported: impl Iterator<Item = &'a RouteRecord>,
) -> Option<String> {
    let mut apps = BTreeMap::<_, [Vec<_>; 2]>::new();
    for (side, route) in deployed
        .map(|route| (0, route))
        .chain(imported.map(|route| (1, route)))
    {
        apps.entry(&route.app).or_default()[side].push(route);
    }

    let (guarded, open) = apps
        .into_values()
        .find_map(|[deployed, imported]| opened(deployed, &imported, |_| true))?;
    Some(format!(
        "requests for {} need a token now, but the archive's {open} would take them without one: import a newer archive. If that path may become public, first deploy {} with `jwt: none`",
        guarded.path, guarded.app
    ))
}

/// A deployed route with `jwt`, and the route among `next` that would serve some of its requests to everybody. `exists` says whether
/// an actor stays.
fn opened<'a>(
    deployed: Vec<&'a RouteRecord>,
    next: &[&'a RouteRecord],
    exists: impl Fn(&ActorName) -> bool,
) -> Option<(&'a RouteRecord, &'a RouteRecord)> {
    let guarded = Vec::from_iter(
        deployed
            .iter()
            .copied()
            .filter(|route| route.options.jwt.is_some()),
    );
    let is_open = |route: &RouteRecord| route.options.jwt.is_none() && route.options.redirect.is_none();
    guarded.first()?;
    let before = Table::new(deployed);
    let after = Table::new(next.to_vec());

    for guard in guarded {
        let has_its_target = |route: &RouteRecord| {
            let is_removed = guard.actor.as_ref().is_some_and(|actor| !exists(actor));
            route.actor == guard.actor
                || route.path == guard.path && route.host == guard.host
                || is_removed && route.actor.is_some()
        };
        let overlaps = |route: &RouteRecord| route.may_cover(&guard.path) || guard.may_cover(&route.path);

        // With `stripPrefix`, the actor sees the same path for requests that have different paths.
        let is_detour = |route: &RouteRecord| {
            let is_known = |old: &&RouteRecord| {
                is_open(old)
                    && (&old.path, &old.actor, old.strip_prefix)
                        == (&route.path, &route.actor, route.strip_prefix)
            };
            (route.strip_prefix || guard.strip_prefix)
                && route.actor.is_some()
                && route.actor == guard.actor
                && !before.records.iter().any(is_known)
        };

        for &open in next
            .iter()
            .filter(|route| is_open(route) && !route.options.is_public)
        {
            let opens = |[at_guard, at_open]: [Request<()>; 2]| {
                let was_open = before
                    .find(&at_open)
                    .is_some_and(|route| is_open(route) && has_its_target(route));
                let is_reached = has_its_target(open) || at_guard.headers() == at_open.headers();
                is_reached
                    && before.find(&at_guard) == Some(guard)
                    && after.find(&at_open) == Some(open)
                    && !was_open
            };
            if is_detour(open) || overlaps(open) && samples(guard, open).any(opens) {
                return Some((guard, open));
            }
        }
    }
    None
}

/// Requests that both routes may match. Each is returned for a host name of `guard`, and for one of `open`.
fn samples<'a>(guard: &'a RouteRecord, open: &'a RouteRecord) -> impl Iterator<Item = [Request<()>; 2]> + 'a {
    let [own, others] = [guard, open].map(|route| Vec::from_iter(route.path.split_terminator('/').skip(1)));
    let segment = |at: usize| {
        own.get(at)
            .into_iter()
            .chain(others.get(at))
            .copied()
            .find(|segment| !segment.starts_with(':'))
    };
    let path =
        String::from_iter((0..own.len().max(others.len())).flat_map(|at| ["/", segment(at).unwrap_or(ANY)]));
    let paths = [format!("{path}/"), format!("{path}/{ANY}")];

    let host = |route: &RouteRecord| Some(route.host.as_ref()?.replace('*', ANY));
    let of_guard = host(guard)
        .or_else(|| host(open))
        .unwrap_or_else(|| ANY.to_owned());
    let of_open = [host(open).unwrap_or_else(|| ANY.to_owned()), of_guard.clone()];

    let request = move |method: &str, host: &str, path: &str| {
        let request = Request::builder().method(method).uri(path).header(HOST, host);
        let headers = guard.headers.iter().chain(&open.headers);
        headers
            .fold(request, |request, (name, value)| request.header(name, value))
            .body(())
            .ok()
    };
    let listed = guard.methods.iter().chain(&open.methods).map(String::as_str);
    listed.chain(METHODS).flat_map(move |method| {
        let pairs = paths
            .iter()
            .flat_map(|path| of_open.iter().map(move |host| (path, host)));
        Vec::from_iter(pairs.filter_map(|(path, host)| {
            Some([request(method, &of_guard, path)?, request(method, host, path)?])
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(routes: &str) -> Manifest {
        let routes = routes.replace(
            "JWT",
            "jwt: { issuer: me, audience: shop, jwks: 'https://id.test' }",
        );
        let actors = "web: { component: a.wasm }, other: { component: a.wasm }";
        let text =
            format!("{{ apiVersion: weft/v1, name: shop, actors: {{ {actors} }}, routes: [{routes}] }}");
        weft_compose::parse("app.yaml", &text).unwrap()
    }

    #[test]
    fn every_way_to_open_a_guarded_path_is_found_unless_the_route_confirms_it() {
        let before = manifest("{ actor: web }, { actor: web, path: /admin, JWT }");
        for (after, is_opened) in [
            ("{ actor: web }", true),
            ("{ actor: web, host: shop.test }", true),
            ("{ actor: other, path: /admin }", true),
            (
                "{ actor: web }, { actor: web, path: /admin, methods: [POST], JWT }",
                true,
            ),
            (
                "{ actor: web }, { actor: web, path: /admin, exact: true, JWT }",
                true,
            ),
            (
                "{ actor: web }, { actor: web, path: /admin, host: a.test, JWT }",
                true,
            ),
            (
                "{ actor: web }, { actor: web, path: /admin, headers: { a: b }, JWT }",
                true,
            ),
            ("{ actor: web }, { actor: web, path: /admin/users, JWT }", true),
            (
                "{ actor: web, path: /admin, JWT }, { actor: web, path: /admin/:page }",
                true,
            ),
            (
                "{ actor: web, path: /admin, JWT }, { actor: web, host: '*.shop.test' }",
                true,
            ),
            ("{ actor: web }, { actor: web, path: /admin, JWT }", false),
            (
                "{ actor: web, host: a.test }, { actor: web, host: a.test, path: /admin, JWT }",
                false,
            ),
            ("{ actor: web, jwt: none }", false),
            ("{ actor: web }, { actor: web, path: /admin, jwt: none }", false),
            ("{ actor: web, JWT }", false),
            ("{ actor: web, path: /shop }", false),
            ("{ actor: other }", true),
            ("{ files: public }", true),
            ("{ actor: other, path: /blog }", false),
            ("{ actor: web, path: /v1, stripPrefix: true }", true),
            ("{ actor: web, path: /v1, stripPrefix: true, jwt: none }", false),
        ] {
            assert_eq!(
                check(&manifest(after), before.routes().collect(), false).is_err(),
                is_opened,
                "{after}"
            );
        }
    }

    #[test]
    fn path_that_is_public_already_needs_no_confirmation() {
        for routes in [
            "{ actor: web, JWT }, { actor: web, path: /health }",
            "{ actor: web, path: /api, stripPrefix: true, JWT }, { actor: web, path: /health }",
            "{ actor: web, host: admin.test, JWT }, { actor: web, host: shop.test }",
            "{ actor: web, methods: [POST], JWT }, { actor: web }",
        ] {
            let same = manifest(routes);
            assert!(check(&same, same.routes().collect(), false).is_ok(), "{routes}");
        }
    }
}
