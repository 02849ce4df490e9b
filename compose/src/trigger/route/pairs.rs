//! Finds the options of a route that cannot work together. A pair that fails for every client is a fault, and one that only
//! fails in browsers is a warning. `observability/console/tests/web/pairs.js` runs all pairs.

use super::RouteRecord;
use super::guards::LimitKey;
use crate::rollout::{Affinity, Strategy};

/// The headers that a browser sends without a script, so that no preflight request names them.
const OF_BROWSERS: [&str; 7] = [
    "accept",
    "accept-language",
    "cookie",
    "origin",
    "referer",
    "upgrade",
    "user-agent",
];

fn is_of_browsers(name: &str) -> bool {
    OF_BROWSERS.contains(&name)
        || ["sec-", "x-forwarded-"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
}

impl RouteRecord {
    /// A warning for each pair of options that cannot work together.
    pub(crate) fn warnings(&self, rollout: Option<&Strategy>) -> impl Iterator<Item = String> {
        let conflicts = self
            .target_conflicts()
            .into_iter()
            .chain(self.cors_conflicts(rollout));
        conflicts.map(move |conflict| format!("{self}: {conflict}"))
    }

    /// Why the route can give no client a right answer.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let options = &self.options;
        if options.files.is_some() && self.lacks_get() {
            return Some("`methods` lacks GET, so none of the `files` can be read: add GET".to_owned());
        }
        if options
            .jwt
            .as_ref()
            .is_some_and(|jwt| jwt.audience.is_empty() && jwt.claims.contains_key("aud"))
        {
            return Some(
                "no token can pass, because `claims` requires `aud`: name its values in `audience` instead"
                    .to_owned(),
            );
        }

        let unknown = options
            .redirect
            .as_ref()?
            .parameters()
            .find(|name| !self.has_parameter(name))?;
        Some(format!(
            "the `redirect` contains :{unknown}, but `path` has no such segment: correct the name, or write the colon as %3A"
        ))
    }

    fn lacks_get(&self) -> bool {
        !self.methods.is_empty() && self.methods.iter().all(|method| method != "GET")
    }

    /// The required headers that only a script can set.
    fn script_headers(&self) -> impl Iterator<Item = &str> {
        self.headers
            .keys()
            .map(String::as_str)
            .filter(|name| !is_of_browsers(name))
    }

    fn target_conflicts(&self) -> Vec<String> {
        let options = &self.options;
        let mut found = Vec::new();

        if options.push.is_some() && self.lacks_get() {
            found.push("`methods` lacks GET, with which browsers open the WebSockets and event streams of `push`: add GET".to_owned());
        }
        if let Some(name) = self.script_headers().next().filter(|_| options.push.is_some()) {
            found.push(format!(
                "`headers` requires {name}, which a browser cannot set on the WebSockets and event streams of `push`: give those \
                 a route without that header"
            ));
        }

        if options.files.is_some() && self.exact {
            found.push(
                "with `exact`, only index.html of the `files` is served: remove `exact` to serve the others"
                    .to_owned(),
            );
        }

        if options.redirect.is_some() && options.compress == Some(true) {
            found.push("`compress` has no effect, because a `redirect` has no body: remove it".to_owned());
        }

        found
    }

    fn cors_conflicts(&self, rollout: Option<&Strategy>) -> Vec<String> {
        let options = &self.options;
        let mut found = Vec::new();
        let Some(cors) = &options.cors else { return found };

        let of_limit = options.rate_limit.as_ref().and_then(|limit| match &limit.by {
            LimitKey::Header(name) if !is_of_browsers(name) => Some((name.as_str(), "rateLimit")),
            _ => None,
        });
        let needed = self.script_headers().map(|name| (name, "headers"));
        let needed = needed.chain(options.jwt.as_ref().map(|_| ("authorization", "jwt")));
        for (name, option) in needed.chain(of_limit) {
            if !cors.headers.is_empty() && cors.headers.iter().all(|listed| listed != name) {
                found.push(format!(
                    "`cors.headers` lacks {name}, which `{option}` reads, so the pages of other origins cannot send it: add it"
                ));
            }
        }

        let have_no_common_method = cors.methods.iter().all(|method| !self.methods.contains(method));
        if have_no_common_method && !cors.methods.is_empty() && !self.methods.is_empty() {
            found
                .push("`cors.methods` lists none of the route's `methods`: remove `cors.methods`".to_owned());
        }

        let has_cookie =
            rollout.is_some_and(|rollout| rollout.affinity == Affinity::Cookie && !rollout.steps.is_empty());
        if has_cookie && !cors.credentials && self.actor.is_some() {
            found.push(
                "without `cors.credentials`, the pages of other origins send no cookie, so their requests alternate between the \
                 revisions of a rollout: set `rollout.affinity` to `address` or to a header"
                    .to_owned(),
            );
        }

        found
    }
}

#[cfg(test)]
mod tests {
    use crate::manifest::parse;

    #[test]
    fn stored_route_with_claims_admits_no_issuer_on_a_host_that_ignores_claims() {
        let text = "{ apiVersion: weft/v1, name: n, routes: [{ files: d, jwt: { issuer: i, jwks: 'https://i', claims: { a: b } } }] }";
        let manifest = parse("app.yaml", text).unwrap();
        let route = manifest.routes().next().unwrap();
        let jwt = route.options.jwt.as_ref().unwrap();
        assert_eq!(
            (route.v, Vec::from_iter(jwt.issuers())),
            (2, vec![&"i".to_owned()])
        );
        assert_ne!(serde_json::to_value(jwt).unwrap()["issuer"], "i");
        assert!(manifest.to_yaml().contains("issuer: i"));
    }

    #[test]
    fn only_options_that_defeat_each_other_are_reported() {
        let jwt = "jwt: { issuer: i, jwks: 'https://i' }";
        for (route, rest, expected) in [
            ("actor: a, push: true, methods: [POST]", "", "lacks GET"),
            (
                "actor: a, push: true, methods: [GET], headers: { upgrade: websocket }",
                "",
                "",
            ),
            ("actor: a, push: true, headers: { x-a: b }", "", "requires x-a"),
            ("files: d, methods: [PUT]", "", "lacks GET"),
            (
                "actor: a, jwt: { issuer: i, jwks: 'https://i', claims: { aud: a } }",
                "",
                "no token can pass",
            ),
            ("files: d, exact: true", "", "only index.html"),
            ("redirect: /a, compress: true", "", "no body"),
            ("redirect: '/a/:slug', path: '/b/:id'", "", "contains :slug"),
            (
                "redirect: 'https://a:8443/wiki/Help:Index?x=:id', path: '/b/:id'",
                "",
                "",
            ),
            (
                &format!("actor: a, {jwt}, cors: {{ origins: '*', headers: [x-a] }}"),
                "",
                "lacks authorization",
            ),
            (&format!("actor: a, {jwt}, cors: {{ origins: '*' }}"), "", ""),
            (
                "actor: a, headers: { x-b: c }, cors: { origins: '*', headers: [x-a] }",
                "",
                "lacks x-b",
            ),
            (
                "actor: a, methods: [PUT], cors: { origins: '*', methods: [GET] }",
                "",
                "lists none",
            ),
            (
                "actor: a, cors: { origins: '*' }",
                "rollout: { steps: [5%] }",
                "alternate",
            ),
            (
                "actor: a, cors: { origins: '*' }",
                "rollout: { steps: [5%], affinity: address }",
                "",
            ),
        ] {
            let text = format!(
                "{{ apiVersion: weft/v1, name: n, actors: {{ a: {{ component: a.wasm }} }}, routes: [{{ {route} }}], {rest} }}"
            );
            let manifest = parse("app.yaml", &text).unwrap();
            let faults = manifest.routes().filter_map(super::RouteRecord::fault);
            let warnings = Vec::from_iter(faults.chain(manifest.route_warnings())).join("\n");
            assert!(
                warnings.contains(expected) && warnings.is_empty() == expected.is_empty(),
                "{route}: {warnings}"
            );
        }
    }
}
