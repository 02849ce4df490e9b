//! Routes: HTTP requests are answered by an actor, with static files or with a redirect.
//!
//! If several routes match a request, the most specific host wins. Ties are broken by the most specific path, then by
//! an explicit method, and then by the number of headers. The runtime's `routes.rs` implements this order.
//!
//! A claim is one combination of host, path, method and headers. A route is stored once for each of its claims, with
//! the claim as the key, so two routes cannot make the same claim, even in different apps.

pub mod guards;
pub mod options;
mod pairs;
pub(crate) mod pattern;
pub mod response_headers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use self::options::{REDIRECT_STATUSES, RouteOptions, TEXT_LEN_MAX};
pub use self::pattern::normal_path;
pub(crate) use self::pattern::{HEADER_LEN_MAX, METHODS, PATH_LEN_MAX};
use super::{DeclaredTrigger, Trigger, TriggerRecord, differing};
use crate::encoding::{VERSION, version_up_to};
use crate::fault::{FaultKind, Suggestion};
use crate::key_parts::{KEY_LEN_MAX, escape, unescape};
use crate::name::{ActorName, AppName, ProviderName};
use crate::text::{excerpt, one_of};
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional};
use crate::yaml::tree::{Entry, Node};
use crate::yaml::write::{Keys, Yaml, texts};

/// The suffix that marks the path in a claim as exact. It is unambiguous because paths cannot contain spaces.
pub const EXACT: &str = " exactly";

/// The version with which a route with `files`, `redirect` or `jwt` is stored.
const VERSION_WITH_OPTIONS: u32 = 2;

const FILES_TARGET: &str = "(files)";
const REDIRECT_TARGET: &str = "(redirect)";

/// What answers the requests that are measured under a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    /// An actor or a provider.
    Deployed,
    /// The static files of a route.
    Files,
    /// The redirect of a route.
    Redirect,
}

impl TargetKind {
    /// The kind of a name that [`RouteRecord::target_name`] has returned, in this or in any released version.
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        match name.rsplit('/').next() {
            Some(FILES_TARGET) => Self::Files,
            Some(REDIRECT_TARGET) => Self::Redirect,
            _ => Self::Deployed,
        }
    }
}

/// A route of an app, stored once for each of its claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRecord {
    /// [`VERSION`], or [`VERSION_WITH_OPTIONS`].
    #[serde(deserialize_with = "version_up_to::<VERSION_WITH_OPTIONS, _>")]
    pub v: u32,
    /// The app that declares it.
    pub app: AppName,
    /// The actor that handles the requests; `None` if the route serves files or redirects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<ActorName>,
    /// A lower-case host name or `*.suffix`; `None` for any host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// A path without a slash at its end. It matches itself and all paths below it, in whole segments. A segment
    /// `:NAME` matches any.
    pub path: String,
    /// Whether paths below `path` don't match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    /// Upper-case methods, sorted and without duplicates. Empty for all methods that no other route claims.
    #[serde(default)]
    pub methods: Vec<String>,
    /// Headers with lower-case names that a request must have.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Whether the route's path is removed before the actor sees the request, and sent as `X-Forwarded-Prefix`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strip_prefix: bool,
    /// Whether requests get the `spin-*` headers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spin_headers: bool,
    /// Its files, guards and other options.
    #[serde(flatten)]
    pub options: Box<RouteOptions>,
}

/// The requests that a route claims, for one of its methods. Two routes of a lattice never have the same claim.
///
/// A route without methods receives the methods that no other route claims. For example, it does not conflict with a
/// `GET` route for the same path, and the `GET` route receives the GET requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// A host name or `*.suffix`; `None` for any host.
    pub host: Option<String>,
    /// The route's path without parameter names, followed by [`EXACT`] if the route is exact.
    pub path: String,
    /// `None` for any method.
    pub method: Option<String>,
    /// Headers with lower-case names.
    pub headers: BTreeMap<String, String>,
}

impl RouteRecord {
    /// A route for all requests.
    pub fn new(actor: ActorName) -> Self {
        Self {
            v: VERSION,
            app: actor.app_name(),
            actor: Some(actor),
            options: Box::default(),
            host: None,
            path: "/".to_owned(),
            methods: Vec::new(),
            headers: BTreeMap::new(),
            strip_prefix: false,
            exact: false,
            spin_headers: false,
        }
    }

    /// The key of its first claim, which identifies the route across revisions.
    pub fn id(&self) -> String {
        self.claims().next().map(|claim| claim.key()).unwrap_or_default()
    }

    /// The digest of its static files, if they are named by their digest.
    pub fn files_digest(&self) -> Option<&String> {
        self.options.files.as_ref()?.digest()
    }

    /// The full name of its actor, or a name such as `default/shop/(files)`, under which its requests are measured.
    pub fn target_name(&self) -> String {
        match (&self.actor, &self.options.files) {
            (Some(actor), _) => actor.to_string(),
            (None, Some(_)) => format!("{}/{FILES_TARGET}", self.app),
            (None, None) => format!("{}/{REDIRECT_TARGET}", self.app),
        }
    }

    /// Whether `path` may be its path or a path below it. A segment `:NAME` on either side matches any segment.
    pub fn may_cover(&self, path: &str) -> bool {
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        self.path.split('/').filter(|own| !own.is_empty()).all(|own| {
            segments
                .next()
                .is_some_and(|segment| own == segment || own.starts_with(':') || segment.starts_with(':'))
        })
    }

    fn has_parameter(&self, name: &str) -> bool {
        self.path
            .split('/')
            .any(|segment| segment.strip_prefix(':') == Some(name))
    }

    /// One claim for each method; for a route without methods, a single one.
    pub fn claims(&self) -> impl Iterator<Item = Claim> + '_ {
        let any = self.methods.is_empty().then_some(None);
        let methods = self.methods.iter().map(Some).chain(any);
        let segments = self
            .path
            .split('/')
            .map(|segment| if segment.starts_with(':') { ":" } else { segment });
        let path = segments.collect::<Vec<_>>().join("/") + if self.exact { EXACT } else { "" };
        methods.map(move |method| Claim {
            host: self.host.clone(),
            path: path.clone(),
            method: method.cloned(),
            headers: self.headers.clone(),
        })
    }
}

impl Claim {
    /// Its key in the control store.
    pub fn key(&self) -> String {
        let mut key = RouteRecord::PREFIX.to_owned();
        escape(self.host.as_deref().unwrap_or("*"), &mut key);
        key.push('|');
        escape(&self.path, &mut key);
        key.push('|');
        escape(self.method.as_deref().unwrap_or("*"), &mut key);
        key.push('|');
        for (at, (name, value)) in self.headers.iter().enumerate() {
            key.push_str(if at == 0 { "" } else { "&" });
            escape(name, &mut key);
            key.push('=');
            escape(value, &mut key);
        }
        key
    }

    /// Parses a key that [`Claim::key`] made.
    pub fn of_key(key: &str) -> Option<Self> {
        let parts: Vec<&str> = key.strip_prefix(RouteRecord::PREFIX)?.split('|').collect();
        let [host, path, method, headers] = parts[..] else {
            return None;
        };
        let some = |text: &str| Some(unescape(text)?).map(|t| (t != "*").then_some(t));
        let header = |text: &str| {
            let (name, value) = text.split_once('=')?;
            Some((unescape(name)?, unescape(value)?))
        };
        let headers = headers.split('&').filter(|h| !h.is_empty()).map(header);
        Some(Self {
            host: some(host)?,
            path: unescape(path)?,
            method: some(method)?,
            headers: headers.collect::<Option<BTreeMap<_, _>>>()?,
        })
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            host,
            path,
            method,
            headers,
        } = self;
        let method = method.as_deref().unwrap_or("any method");
        write!(f, "{method} {}{path}", host.as_deref().unwrap_or(""))?;
        for (at, (name, value)) in headers.iter().enumerate() {
            write!(f, "{}{name}: {value}", if at == 0 { " with " } else { ", " })?;
        }
        Ok(())
    }
}

impl fmt::Display for RouteRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "route {}", self.path)
    }
}

pub(crate) static KEYS: Object = Object {
    place: "a route",
    keys: &[
        optional(
            "actor",
            "Actor of this app that handles the requests. A route has either `actor`, `files` or `redirect`.",
            Shape::Label,
        ),
        optional(
            "host",
            "Host name to match, or `*.NAME` for all names below a domain. Default: any host.",
            Shape::Host,
        ),
        optional(
            "path",
            "Path to match, together with all paths below it. A segment `:NAME` matches any segment. Default: `/`.",
            Shape::Path,
        ),
        optional(
            "exact",
            "Match only `path` itself, and not the paths below it. Default: false.",
            Shape::Bool,
        ),
        optional(
            "methods",
            "HTTP methods to match. Default: all methods that no other route with the same host and path lists.",
            Shape::List(&Shape::Method),
        ),
        optional(
            "headers",
            "Headers that a request must have, with their values.",
            Shape::Headers,
        ),
        optional(
            "stripPrefix",
            "Remove the route's path from the path that the actor sees, and pass it in the header `X-Forwarded-Prefix`. Default: false.",
            Shape::Bool,
        ),
        optional(
            "spinHeaders",
            "Add the `spin-*` headers, from which Spin components read their route and its parameters. Default: false.",
            Shape::Bool,
        ),
        optional(
            "files",
            "Folder of static files that the host serves, relative to the manifest.",
            Shape::Text {
                len_max: TEXT_LEN_MAX,
            },
        ),
        optional(
            "fallback",
            "With `files`: the file that is served for a page that does not exist, such as `index.html`.",
            Shape::Text {
                len_max: TEXT_LEN_MAX,
            },
        ),
        optional(
            "immutable",
            "With `files`: the folders, files and patterns whose content never changes, or `[]` for none. Browsers keep such files for a year. Default: files whose names contain a hash.",
            guards::TEXTS,
        ),
        optional(
            "redirect",
            "URL or path to which requests are redirected. `:NAME` stands for that segment of `path`. The rest of the path and the query are appended.",
            Shape::Text {
                len_max: TEXT_LEN_MAX,
            },
        ),
        optional(
            "status",
            "With `redirect`: 301, 302, 303, 307 or 308. Default: 302.",
            Shape::Count(REDIRECT_STATUSES),
        ),
        optional(
            "compress",
            "Compress responses with Brotli or gzip. Default: true for `files`, and false for an actor.",
            Shape::Bool,
        ),
        optional(
            "responseHeaders",
            "Headers to set on the route's responses, such as `Content-Security-Policy`.",
            Shape::Map(&Shape::Text {
                len_max: response_headers::VALUE_LEN_MAX,
            }),
        ),
        optional(
            "cors",
            "Other origins whose pages may use this route.",
            Shape::Object(&guards::CORS),
        ),
        optional(
            "rateLimit",
            "Limit on the requests of each client.",
            Shape::Object(&guards::RATE_LIMIT),
        ),
        optional(
            "jwt",
            "Require a bearer token, and pass its claims to the actor in the header `Weft-Claims`. `none` confirms that the route opens paths which have needed a token.",
            Shape::Either(
                &Shape::Object(&guards::JWT),
                &Shape::Pattern {
                    pattern: "^none$",
                    len_max: 4,
                    examples: &["none"],
                },
            ),
        ),
        optional(
            "push",
            "Let the actor accept WebSockets and event streams, which the host holds: `true`, or a map of limits.",
            Shape::Either(&Shape::Bool, &Shape::Object(&options::PUSH)),
        ),
    ],
};

impl TriggerRecord for RouteRecord {
    const LIST: &'static str = "routes";
    const PREFIX: &'static str = "route/";

    fn read(reader: &mut Reader, node: &Node) -> Option<DeclaredTrigger> {
        let found = reader.faults.count();
        let fields = reader.object(node.span, node, &KEYS)?;
        let actor = reader.actor_of(&fields);

        let host = fields.get("host").and_then(|entry| {
            let text = reader.text("host", &entry.node)?;
            let host = pattern::host(text);
            if host.is_none() {
                let fault = || FaultKind::Host { text: excerpt(text) };
                reader.faults.push(entry.node.span, fault);
            }
            host
        });

        let path = fields.get("path").and_then(|entry| {
            let text = reader.text("path", &entry.node)?;
            let path = pattern::path(text);
            if path.is_none() {
                let near = pattern::path(&format!("/{text}")).or_else(|| pattern::before_patterns(text));
                let near = near.map_or_else(Suggestion::default, Suggestion::new);
                reader.faults.push(entry.node.span, || FaultKind::Path {
                    text: excerpt(text),
                    near,
                });
            }
            path
        });

        let methods = reader.items(fields.get("methods"));
        let methods: BTreeSet<_> = methods.iter().filter_map(|node| method(reader, node)).collect();
        let headers = headers(reader, fields.get("headers"));
        let [exact, strip_prefix, spin_headers] = ["exact", "stripPrefix", "spinHeaders"].map(|key| {
            fields
                .get(key)
                .and_then(|e| reader.boolean(e))
                .unwrap_or_default()
        });
        let options = Box::new(RouteOptions::read(reader, node, &fields));

        // Without its faulty part, a route could be taken for a duplicate of another one.
        if reader.faults.count() > found {
            return None;
        }

        let target = ["actor", "files", "redirect"]
            .into_iter()
            .find_map(|key| fields.get(key))?;
        let record = Self {
            host,
            path: path.unwrap_or_else(|| "/".to_owned()),
            methods: methods.into_iter().collect(),
            headers,
            exact,
            strip_prefix,
            spin_headers,
            v: if actor.is_some() && options.jwt.is_none() {
                VERSION
            } else {
                VERSION_WITH_OPTIONS
            },
            app: AppName::new(&reader.namespace, &reader.app).ok()?,
            actor: actor.map(|actor| actor.value),
            options,
        };

        let len = record.keys().iter().map(String::len).max()?;
        if len > KEY_LEN_MAX {
            let max = KEY_LEN_MAX;
            reader
                .faults
                .push(node.span, || FaultKind::RouteTooLong { len, max });
            return None;
        }

        Some(DeclaredTrigger {
            trigger: Trigger::Route(record),
            actor: target.node.span,
            provider: node.span,
        })
    }

    fn write(&self) -> Keys {
        let mut keys = Keys::default();
        if let Some(actor) = &self.actor {
            keys.text("actor", actor.name());
        }
        if let Some(host) = &self.host {
            keys.text("host", host);
        }
        if self.path != "/" {
            keys.text("path", &self.path);
        }
        keys.flag("exact", self.exact);
        keys.list("methods", self.methods.iter().cloned().map(Yaml::Text));
        keys.map("headers", texts(&self.headers));
        keys.flag("stripPrefix", self.strip_prefix);
        keys.flag("spinHeaders", self.spin_headers);
        self.options.write(&mut keys);
        keys
    }

    fn keys(&self) -> Vec<String> {
        self.claims().map(|claim| claim.key()).collect()
    }

    /// A deploy reads the routes of all apps, because another app may have made the same claim.
    fn keys_of(_: &AppName) -> String {
        Self::PREFIX.to_owned()
    }

    fn app_of_key(key: &str) -> Option<Option<AppName>> {
        Claim::of_key(&format!("{}{key}", Self::PREFIX)).map(|_| None)
    }

    fn app(&self) -> AppName {
        self.app.clone()
    }

    fn actor(&self) -> Option<&ActorName> {
        self.actor.as_ref()
    }

    fn provider(&self) -> Option<&ProviderName> {
        None
    }

    fn label(&self, key: &str) -> String {
        match Claim::of_key(key) {
            Some(claim) => format!("route {claim}"),
            None => self.to_string(),
        }
    }

    fn changes(&self, before: &Self) -> Vec<String> {
        let mut changes = differing([
            ("actor", self.actor != before.actor),
            ("methods", self.methods != before.methods),
            ("path", self.path != before.path),
            ("spinHeaders", self.spin_headers != before.spin_headers),
            ("stripPrefix", self.strip_prefix != before.strip_prefix),
        ]);
        changes.extend(self.options.changes(&before.options));
        changes
    }

    fn duplicate(first: u32, key: &str) -> FaultKind {
        let claim = Claim::of_key(key).map_or_else(String::new, |claim| claim.to_string());
        FaultKind::RouteTwice { first, claim }
    }
}

fn method(reader: &mut Reader, node: &Node) -> Option<String> {
    let text = reader.text("methods", node)?;
    let known = METHODS.contains(&text);
    if !known {
        reader.faults.push(node.span, || FaultKind::UnknownMethod {
            method: excerpt(text),
            expected: one_of(METHODS.iter().copied()),
            near: Suggestion::of(text, METHODS.iter().copied()),
        });
    }
    known.then(|| text.to_owned())
}

fn headers(reader: &mut Reader, entry: Option<&Entry>) -> BTreeMap<String, String> {
    let mut headers: BTreeMap<String, (String, u32)> = BTreeMap::new();
    for entry in reader.entries(entry) {
        let value = reader.text(&entry.key, &entry.node);
        let name = pattern::header_name(&entry.key);
        if name.is_none() {
            reader.faults.push(entry.key_span, || FaultKind::Header {
                text: entry.key.clone(),
            });
        }
        let (Some(name), Some(value)) = (name, value) else {
            continue;
        };
        if !pattern::is_header_value(value) {
            reader
                .faults
                .push(entry.node.span, || FaultKind::Header { text: excerpt(value) });
        } else if let Some((_, first)) = headers.get(&name) {
            let first = *first;
            let fault = || FaultKind::DuplicateKey { key: name, first };
            reader.faults.push(entry.key_span, fault);
        } else {
            headers.insert(name, (value.to_owned(), entry.key_span.line));
        }
    }
    headers
        .into_iter()
        .map(|(name, (value, _))| (name, value))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn route_claim_round_trips_through_its_key() {
        let claim = Claim {
            host: Some("*.shop.example".into()),
            path: "/a|b".into(),
            method: Some("GET".into()),
            headers: [("x-tenant".into(), "blue & green".into())].into(),
        };
        let key = "route/*.shop.example|/a%7Cb|GET|x-tenant=blue%20%26%20green";
        assert_eq!(claim.key(), key);
        assert_eq!(Claim::of_key(key), Some(claim));
    }

    #[test]
    fn route_without_methods_has_one_claim_for_any_method() {
        let mut route = RouteRecord::new("default/shop/web".parse().unwrap());
        let any: Vec<_> = route.claims().map(|c| c.method).collect();
        assert_eq!(any, [None]);
        route.methods = vec!["GET".to_owned(), "PUT".to_owned()];
        assert_eq!(route.claims().count(), 2);
    }

    proptest! {
        #[test]
        fn different_route_claims_have_different_keys(
            host in proptest::option::of("[a-z.|%*]{2,8}"), path in "\\PC{0,8}", method in proptest::option::of("[A-Z]{3}"),
            headers in proptest::collection::btree_map("[a-z=&|-]{1,4}", "\\PC{0,6}", 0..3),
        ) {
            let claim = Claim { host, path, method, headers };
            prop_assert_eq!(Claim::of_key(&claim.key()), Some(claim));
        }
    }
}
