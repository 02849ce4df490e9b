//! Decides whether a namespace may have a route, given the routes and the policies of the other namespaces.
//!
//! The most specific route receives a request. A namespace could therefore take another namespace's requests, with their
//! cookies, by declaring a longer path, a method or a header.

use std::fmt;
use std::str::FromStr;

use super::{Kind, PolicyRecord, UNCLAIMED};
use crate::trigger::route::RouteRecord;
use crate::trigger::route::pattern;

/// The requests for a host name and below a path. A route rule has this form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteScope {
    /// A name or `*.suffix`. `None` stands for routes that name no host.
    host: Option<String>,
    path: String,
}

impl FromStr for RouteScope {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let text = text.split_once("://").map_or(text, |(_, rest)| rest);
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let path = path.trim_suffix("/*");
        Ok(Self {
            host: match host {
                "" if !text.is_empty() => None,
                host => Some(pattern::host(&host.to_ascii_lowercase()).ok_or(())?),
            },
            path: pattern::path(if path.is_empty() { "/" } else { path }).ok_or(())?,
        })
    }
}

impl fmt::Display for RouteScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.host, self.path.as_str()) {
            (Some(host), "/") => f.write_str(host),
            (host, path) => write!(f, "{}{path}", host.as_deref().unwrap_or_default()),
        }
    }
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// Whether every name that `inner` matches is also matched by `outer`. `None` matches all names.
fn has_host(outer: Option<&str>, inner: Option<&str>) -> bool {
    match (outer, inner) {
        (None, _) => true,
        (Some(outer), Some(inner)) => outer
            .strip_prefix('*')
            .map_or(outer == inner, |suffix| inner.ends_with(suffix)),
        (Some(_), None) => false,
    }
}

impl RouteScope {
    /// The host and the path of `route`.
    #[must_use]
    pub fn of(route: &RouteRecord) -> Self {
        Self {
            host: route.host.clone(),
            path: route.path.clone(),
        }
    }

    /// The name or the wildcard of this scope.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// Whether `other` lies within this scope. A scope without a host contains only routes without a host.
    fn contains(&self, other: &Self) -> bool {
        let mut inner = segments(&other.path);
        self.host.is_some() == other.host.is_some()
            && has_host(self.host.as_deref(), other.host.as_deref())
            && segments(&self.path).all(|own| {
                inner
                    .next()
                    .is_some_and(|other| own == other || own.starts_with(':'))
            })
    }

    /// Whether a route in this scope could receive requests that are meant for `other`. All requests for a host name are
    /// meant for the namespace that names it, because browsers send its cookies to every path.
    fn intrudes_on(&self, other: &Self) -> bool {
        let own_host = self.host.as_deref();
        let other_host = other.host.as_deref();
        if other_host.is_some() && has_host(other_host, own_host) {
            return true;
        }
        let is_shorter = segments(&self.path).count() < segments(&other.path).count();
        // A more specific host wins regardless of the paths. With the same host, a shorter path never wins.
        has_host(other_host, own_host)
            && paths_overlap(self, other)
            && (own_host != other_host || !is_shorter)
    }
}

/// The scopes that the route rules of `policy` name.
pub fn granted(policy: &PolicyRecord) -> impl Iterator<Item = RouteScope> {
    policy
        .rules(Kind::Route)
        .filter(|rule| *rule != UNCLAIMED)
        .filter_map(|rule| rule.parse().ok())
}

/// Why a namespace may not have a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteRefusal {
    /// No rule allows the route.
    NotGranted,
    /// The route would take requests from another namespace.
    Claimed,
    /// The route would take requests from another namespace, and no rule can allow that, because the other namespace
    /// uses a part of this very scope.
    Shared,
}

/// Checks a route of the namespace of `policy`. `others` are the routes and the granted scopes of all other namespaces.
///
/// # Errors
/// The reason for the refusal.
pub fn check(policy: &PolicyRecord, route: &RouteScope, others: &[RouteScope]) -> Result<(), RouteRefusal> {
    let grants: Vec<_> = granted(policy).filter(|grant| grant.contains(route)).collect();
    if grants.is_empty() && !policy.has(Kind::Route, UNCLAIMED) {
        return Err(RouteRefusal::NotGranted);
    }
    let mut result = Ok(());
    for other in others.iter().filter(|other| route.intrudes_on(other)) {
        // A grant cuts its scope out of a wider route. It gives nothing of what the other namespace has within the scope.
        let takes_part = other.contains(route) || !route.contains(other) && paths_overlap(route, other);
        let is_excused = |grant: &RouteScope| !(takes_part && grant.contains(other));
        // The narrowest grant is the route itself. If that would not help, no grant would.
        if !is_excused(route) {
            return Err(RouteRefusal::Shared);
        }
        if !grants.iter().any(is_excused) {
            result = Err(RouteRefusal::Claimed);
        }
    }
    result
}

/// Whether some path lies below both paths.
fn paths_overlap(a: &RouteScope, b: &RouteScope) -> bool {
    segments(&a.path)
        .zip(segments(&b.path))
        .all(|(a, b)| a == b || a.starts_with(':') || b.starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(rules: &[&str], route: &str, other: &str) -> bool {
        let mut policy = PolicyRecord::default_of("team");
        policy
            .rules
            .insert(Kind::Route, rules.iter().map(|rule| (*rule).to_owned()).collect());
        check(&policy, &route.parse().unwrap(), &[other.parse().unwrap()]).is_ok()
    }

    #[test]
    fn unclaimed_route_takes_no_request_of_another_namespace() {
        for (route, other, expected) in [
            ("shop.example/login", "shop.example", false),
            ("shop.example", "shop.example/api", false),
            ("shop.example/blog", "shop.example/api", false),
            ("shop.example", "/", false),
            ("shop.example", "/api", false),
            ("eu.shop.example", "*.shop.example", false),
            ("*.shop.example", "*.example", false),
            ("eu.shop.example/blog", "*.shop.example/api", false),
            ("*.eu.shop.example/blog", "*.shop.example/api", false),
            ("/api/login", "/api", false),
            ("/api", "/api", false),
            ("/:any/login", "/api", false),
            ("/api/7", "/api/:id", false),
            ("/blog", "/api", true),
            ("/", "/api", true),
            ("/", "shop.example", true),
            ("*.example", "shop.example", true),
            ("blog.example", "shop.example", true),
            ("blog.example/posts", "/api", true),
        ] {
            assert_eq!(
                is_allowed(&[UNCLAIMED], route, other),
                expected,
                "{route} beside {other}"
            );
        }
    }

    #[test]
    fn a_grant_is_advised_exactly_if_it_would_help() {
        let scopes = [
            "/",
            "/api",
            "/api/login",
            "a.example",
            "a.example/api",
            "*.example",
            "*.example/api",
        ];
        for (route, other) in scopes
            .iter()
            .flat_map(|route| scopes.map(|other| (*route, other)))
        {
            let others = ["/".parse().unwrap(), other.parse().unwrap()];
            let mut policy = PolicyRecord::default_of("team");
            let before = check(&policy, &route.parse().unwrap(), &others);
            policy.allow(Kind::Route, route.to_owned()).unwrap();
            let after = check(&policy, &route.parse().unwrap(), &others);
            assert_eq!(
                after.is_ok(),
                before != Err(RouteRefusal::Shared),
                "{route} beside {other}"
            );
        }
    }

    #[test]
    fn grant_cuts_its_scope_out_of_wider_routes_only() {
        for (rule, route, other, expected) in [
            ("shop.example/blog", "shop.example/blog/new", "shop.example", true),
            ("shop.example/blog", "shop.example/blog", "shop.example/api", true),
            ("shop.example/blog", "shop.example/blogs", "a.example", false),
            ("blog.example", "blog.example", "/", true),
            ("*.team.example", "a.team.example/x", "/", true),
            ("/blog", "/blog", "/", true),
            ("/blog", "shop.example/blog", "a.example", false),
            ("shop.example", "shop.example", "shop.example/api", true),
            ("shop.example", "shop.example/blog", "shop.example/api", true),
            (
                "shop.example",
                "shop.example/api/login",
                "shop.example/api",
                false,
            ),
            (
                "shop.example",
                "shop.example/:any/login",
                "shop.example/api",
                false,
            ),
            ("shop.example", "shop.example", "shop.example", false),
        ] {
            assert_eq!(
                is_allowed(&[rule], route, other),
                expected,
                "{route} by {rule} beside {other}"
            );
        }
    }
}
