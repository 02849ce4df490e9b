//! Finds the settings that would give wrong results, mix data or open access, as far as the manifest alone shows them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use weft_compose::credentials::HIDDEN;
use weft_compose::fault::Collector;
use weft_compose::manifest::Provider;
use weft_compose::{Capability, FaultKind, LinkTarget, Manifest, ProviderName, RouteRecord};

use crate::password::Password;

/// Finds the dangers that no flag of a host allows.
pub fn of_manifest(manifest: &Manifest, faults: &mut Collector) {
    let mut push = |span, text: String| faults.push(span, || FaultKind::Found(text));
    let hidden = |owner: &str, what: &str| {
        format!(
            "{owner} has `{HIDDEN}` in {what}, with which Weft hides a value when it prints a manifest: put the real value there, or refer to a secret"
        )
    };

    for (name, actor) in &manifest.actors {
        let settings = actor
            .config
            .iter()
            .chain(&actor.env)
            .map(|(key, value)| (key.as_str(), value));
        let values = settings.chain(actor.args.iter().map(|value| ("args", value)));
        for (key, _) in values.filter(|(_, value)| *value == HIDDEN) {
            push(
                actor.name.span,
                hidden(&format!("the actor `{name}`"), &format!("`{key}`")),
            );
        }

        let config = actor
            .config
            .iter()
            .filter(|(key, value)| Password::is_in_setting(key, value));
        let args = Password::is_in_arguments(&actor.args).then_some("args");
        for key in config.map(|(key, _)| key.as_str()).chain(args) {
            let text = format!(
                "`{key}` of the actor `{name}` has a password, which exports would contain in clear: pass that value with `secrets` or `env` instead"
            );
            push(actor.name.span, text);
        }

        if actor.asks_for_time_zone() {
            let text = format!(
                "the variable TZ cannot change the local time of `{name}`, which is always UTC: remove the variable, and name the zone in the code"
            );
            push(actor.name.span, text);
        }
    }

    for (name, provider) in &manifest.providers {
        let options = provider
            .config
            .iter()
            .filter(|(_, value)| value.contains(HIDDEN))
            .map(|(key, _)| key.as_str());
        let commands = provider.command.iter().filter(|command| {
            command
                .args
                .iter()
                .chain(command.env.values())
                .any(|value| value == HIDDEN)
        });
        for key in options.chain(commands.map(|_| "command")) {
            push(
                provider.name.span,
                hidden(&format!("the provider `{name}`"), &format!("`{key}`")),
            );
        }
    }

    for declared in &manifest.triggers {
        let Some(route) = declared.trigger.as_route() else {
            continue;
        };
        if let Some(text) = route.fault() {
            push(declared.actor, text);
        }
        if let Some(guard) = manifest.routes().find(|guard| bypasses(route, guard)) {
            let text = format!(
                "because of `stripPrefix`, this route gives the actor the same paths as the guarded {guard}, without a token: give it \
                 `jwt`, or confirm with `jwt: none` that it is public"
            );
            push(declared.actor, text);
        }
        if route
            .options
            .jwt
            .as_ref()
            .is_some_and(|jwt| jwt.audience.is_empty() && jwt.claims.is_empty())
        {
            let text = "this `jwt` would accept the issuer's tokens for any other app: add `audience`, or name your client in `claims`";
            push(declared.actor, text.to_owned());
        }
    }
}

/// Whether `open` lets everybody send any path to the actor of `guard`, through a path that `guard` does not cover.
fn bypasses(open: &RouteRecord, guard: &RouteRecord) -> bool {
    let is_unconfirmed = open.options.jwt.is_none() && !open.options.is_public;
    let strips = |route: &RouteRecord| route.strip_prefix && route.path != "/";
    let reaches_all = !open.exact && (strips(open) || open.path == "/" && strips(guard));

    guard.options.jwt.is_some()
        && guard.actor.is_some()
        && guard.actor == open.actor
        && is_unconfirmed
        && reaches_all
}

/// Finds the routes that would fetch their keys from another machine without TLS.
pub fn of_keys_without_tls(manifest: &Manifest, faults: &mut Collector) {
    for declared in &manifest.triggers {
        let jwt = declared
            .trigger
            .as_route()
            .and_then(|route| route.options.jwt.as_ref());
        let is_plain = |url: &str| !url.to_ascii_lowercase().starts_with("https:");
        if jwt.is_some_and(|jwt| {
            is_plain(&jwt.jwks) && !jwt.server().is_some_and(|(host, _)| is_loopback(host))
        }) {
            let text = "anybody on the network could replace the keys at this `jwks`, and then sign tokens: use https, or start the controllers with --allow-jwks-without-tls";
            faults.push(declared.actor, || FaultKind::Found(text.to_owned()));
        }
    }
}

/// Describes each redirect that would receive the request for its own target.
pub fn endless_redirects(manifest: &Manifest, deployed: &[&RouteRecord]) -> Vec<String> {
    manifest.routes().filter_map(|route| {
        let redirect = route.options.redirect.as_ref()?;
        let target = redirect.to.split(['?', '#']).next().filter(|path| path.starts_with('/'))?;
        let keeps_method = redirect.status >= 307 || route.methods.is_empty() || route.methods.iter().any(|method| method == "GET");
        let foreign = deployed.iter().copied().filter(|other| other.app != route.app);
        let mut narrower = manifest.routes().chain(foreign).filter(|other| other.path.len() > route.path.len());
        (keeps_method && covers(route, target) && !narrower.any(|other| covers(other, target))).then(|| format!(
            "the {route} redirects to {target}, which the same route handles, so clients would be redirected endlessly: add a route \
                     for {target}, or change the target"
        ))
    }).collect()
}

fn covers(route: &RouteRecord, path: &str) -> bool {
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let mut own = route.path.split('/').filter(|segment| !segment.is_empty());
    own.all(|own| {
        segments
            .next()
            .is_some_and(|segment| own == segment || own.starts_with(':'))
    }) && !(route.exact && segments.next().is_some())
}

fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host
            .trim_matches(['[', ']'])
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether links to both providers could reach the same keys or objects of the app, if the providers had one store.
pub fn may_share_keys(manifest: &Manifest, one: &Provider, other: &Provider) -> bool {
    let buckets = |provider: &ProviderName| {
        let links = manifest.actors.values().flat_map(|actor| actor.links.values());
        BTreeSet::from_iter(links.filter_map(|link| match &link.target.value {
            LinkTarget::Provider {
                name,
                bucket,
                shared: false,
            } if name == provider => Some(bucket.clone()),
            _ => None,
        }))
    };
    let [own, others] = [one, other].map(|provider| buckets(&provider.name.value));

    // A link without `bucket` reaches every bucket.
    let overlap = |own: &Option<String>| {
        others
            .iter()
            .any(|other| own.is_none() || other.is_none() || own == other)
    };
    matches!(one.capability, Capability::KeyValue | Capability::BlobStore) && own.iter().any(overlap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_that_reaches_guarded_paths_under_another_prefix_needs_a_confirmation() {
        for (routes, is_refused) in [
            (
                "path: /admin, JWT }, { actor: web, path: /v1, stripPrefix: true",
                true,
            ),
            ("path: /api, stripPrefix: true, JWT }, { actor: web", true),
            (
                "path: /admin, JWT }, { actor: web, path: /v1, stripPrefix: true, jwt: none",
                false,
            ),
            (
                "path: /admin, JWT }, { actor: other, path: /v1, stripPrefix: true",
                false,
            ),
            (
                "path: /api, stripPrefix: true, JWT }, { actor: web, path: /health",
                false,
            ),
            ("path: /admin, JWT }, { actor: web", false),
        ] {
            let routes = routes.replace(
                "JWT",
                "jwt: { issuer: me, audience: shop, jwks: 'https://id.test' }",
            );
            let actors = "web: { component: a.wasm }, other: { component: a.wasm }";
            let text = format!(
                "{{ apiVersion: weft/v1, name: a, actors: {{ {actors} }}, routes: [{{ actor: web, {routes} }}] }}"
            );
            let manifest = weft_compose::parse("app.yaml", &text).unwrap();

            let mut faults = Collector::new(manifest.file.clone());
            of_manifest(&manifest, &mut faults);
            assert_eq!(faults.finish(Some(())).is_err(), is_refused, "{routes}");
        }
    }
}
