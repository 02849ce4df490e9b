//! Finds the actor that answers a request.
//!
//! Each snapshot has one routing table. If several routes match, these criteria decide, in order: the more specific
//! host, the longer path, a fixed segment over a parameter, an exact route over a prefix route, a named method over any
//! method, and more required headers. The table is an index, so the time of a lookup does not grow with the number of
//! routes.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use weft_compose::ActorName;
use weft_compose::trigger::route::normal_path;
use weft_web::{cors, paths};

use crate::callee::Callee;
use crate::web_route::WebRoute;

/// The maximum length of a DNS name. No route has a longer host, so longer hosts in requests are not looked up.
const HOST_LEN_MAX: usize = 253;

const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// One route.
#[derive(Clone)]
pub struct Route {
    /// A host name, a wildcard such as `*.example.com`, or `None` for any host. In lower case, without a port.
    pub host: Option<String>,
    /// `/`, or a path without a trailing slash. Matches itself and everything below it; `:NAME` matches any segment.
    pub path: String,
    /// Whether nothing below its path matches, except for a trailing slash.
    pub exact: bool,
    /// Whether requests get the `spin-*` headers.
    pub spin_headers: bool,
    /// Empty for any method.
    pub methods: Vec<Method>,
    /// Headers that a request must have, with these values.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Whether to remove the route's path from the request's path, and pass it in `X-Forwarded-Prefix` instead.
    pub strip_prefix: bool,
    /// The actor that answers; `None` if the host answers.
    pub target: Option<Callee>,
    /// The state of its options; `None` if requests go straight to the actor.
    pub web: Option<Arc<WebRoute>>,
}

impl Route {
    /// The route that `record` describes, without the state of its options.
    ///
    /// # Errors
    /// A method or a header of the record is invalid.
    pub fn of(record: &weft_compose::RouteRecord, target: Option<Callee>) -> Result<Self, String> {
        let methods = record.methods.iter().map(|method| method.parse::<Method>());
        let headers = record.headers.iter().map(|(name, value)| {
            let name = name.parse::<HeaderName>().map_err(|error| error.to_string())?;
            let value = value.parse::<HeaderValue>().map_err(|error| error.to_string())?;
            Ok((name, value))
        });
        Ok(Self {
            host: record.host.clone(),
            path: record.path.clone(),
            methods: methods
                .collect::<Result<_, _>>()
                .map_err(|error| error.to_string())?,
            headers: headers.collect::<Result<_, String>>()?,
            strip_prefix: record.strip_prefix,
            exact: record.exact,
            spin_headers: record.spin_headers,
            target,
            web: None,
        })
    }

    /// Whether the route matches `request`. `rest` is the part of the request's path after the route's path.
    fn matches(&self, rest: &str, request: &Request<impl Sized>) -> bool {
        (!self.exact || matches!(rest, "" | "/"))
            && self.takes(request.method())
            && self.headers.iter().all(|(name, value)| {
                request.headers().get(name) == Some(value) || cors::announces(request, name)
            })
    }

    /// HEAD gets the response of GET (RFC 9110, section 9.3.2).
    fn takes(&self, method: &Method) -> bool {
        self.methods.is_empty()
            || self.methods.contains(method)
            || method == Method::HEAD && self.methods.contains(&Method::GET)
    }

    /// Removes the route's path from a request that matched, if the route says so.
    pub fn rewrite(&self, head: &mut Parts) {
        if self.strip_prefix && self.path != "/" {
            strip_prefix(&self.path, &mut head.uri, &mut head.headers);
        }
    }
}

/// Removes as many segments from the path as `prefix` has. The header keeps the client's spelling of these segments.
fn strip_prefix(prefix: &str, uri: &mut Uri, headers: &mut HeaderMap) {
    let path = uri.path();
    // Normalization neither escapes nor unescapes slashes, so that they can be counted.
    let mut slashes = path.match_indices('/').map(|(at, _)| at);
    let end = slashes.nth(prefix.matches('/').count()).unwrap_or(path.len());
    let whole = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let (prefix, rest) = whole.split_at(end);
    let rest = if rest.starts_with('/') {
        rest.to_owned()
    } else {
        format!("/{rest}")
    };
    let mut parts = uri.clone().into_parts();
    // Both parts of a valid path are valid, so that this does not fail.
    if let (Ok(rest), Ok(prefix)) = (
        PathAndQuery::try_from(rest),
        HeaderValue::from_bytes(prefix.as_bytes()),
    ) {
        parts.path_and_query = Some(rest);
        if let Ok(rewritten) = Uri::from_parts(parts) {
            *uri = rewritten;
            headers.insert(X_FORWARDED_PREFIX, prefix);
        }
    }
}

/// The routes of one snapshot. Finding one takes a look-up for each part of the request's path and host, not for each
/// route.
#[derive(Default)]
pub struct Routes {
    exact: HashMap<String, PathTree>,
    /// By the part after the `*`, which starts with a dot.
    wildcard: HashMap<String, PathTree>,
    any: PathTree,
    /// The actors that have a route with `push`.
    pushing: HashSet<ActorName>,
    /// The same routes with their paths in lower case, if one of them has a guard.
    in_lower_case: Option<Box<Routes>>,
    /// Whether the path of a route has a capital letter.
    has_capitals: bool,
}

/// The routes of one host at a path and below it. The tree has one level for each path segment.
#[derive(Default)]
struct PathTree {
    /// In the order in which they are tried.
    routes: Vec<Route>,
    fixed: HashMap<String, PathTree>,
    parameter: Option<Box<PathTree>>,
}

impl PathTree {
    fn add(&mut self, mut route: Route) {
        // Paths in older records may not be normalized.
        if let Cow::Owned(path) = normal_path(&route.path) {
            route.path = path;
        }
        let mut node = self;
        for segment in route.path.split_terminator('/').skip(1) {
            node = if segment.starts_with(':') {
                node.parameter.get_or_insert_default()
            } else {
                node.fixed.entry(segment.to_owned()).or_default()
            };
        }
        // Most paths have one route, and a `Vec` would reserve room for four.
        node.routes.reserve_exact(usize::from(node.routes.is_empty()));
        node.routes.push(route);
    }

    fn find(&self, path: &str, request: &Request<impl Sized>) -> Option<&Route> {
        self.longest(path, request).map(|(route, _)| route)
    }

    /// Returns the route that matches the longest part of `path`, and the number of bytes that remain.
    fn longest(&self, path: &str, request: &Request<impl Sized>) -> Option<(&Route, usize)> {
        let below = path.strip_prefix('/').and_then(|path| {
            let (segment, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
            let parameter = self.parameter.as_deref().filter(|_| !segment.is_empty());
            let nodes = self.fixed.get(segment).into_iter().chain(parameter);
            nodes
                .filter_map(|node| node.longest(rest, request))
                .min_by_key(|(_, left)| *left)
        });
        below.or_else(|| {
            Some((
                self.routes.iter().find(|route| route.matches(path, request))?,
                path.len(),
            ))
        })
    }
}

impl Routes {
    /// Creates a table of `routes`. If several routes have the same conditions, the first route is used.
    pub fn new(routes: Vec<Route>) -> Self {
        let is_guarded = |route: &Route| {
            route
                .web
                .as_ref()
                .is_some_and(|web| web.record.options.is_guarded())
        };
        let in_lower_case = routes.iter().any(is_guarded).then(|| {
            let mut routes = routes.clone();
            // A guard wins if two paths differ only in their letter case.
            routes.sort_by_key(|route| !is_guarded(route));
            routes
                .iter_mut()
                .for_each(|route| route.path.make_ascii_lowercase());
            Box::new(Self::index(routes))
        });

        Self {
            in_lower_case,
            has_capitals: routes.iter().any(|route| has_capitals(&route.path)),
            ..Self::index(routes)
        }
    }

    fn index(mut routes: Vec<Route>) -> Self {
        routes.sort_by_key(|route| {
            let has_methods = !route.methods.is_empty();
            let lists_head = route.methods.contains(&Method::HEAD);
            Reverse((route.exact, has_methods, route.headers.len(), lists_head))
        });
        let mut table = Self::default();
        for route in routes {
            table.pushing.extend(
                route
                    .web
                    .as_ref()
                    .filter(|web| web.speaks_grip)
                    .and_then(|web| web.record.actor.clone()),
            );
            let group = match route.host.as_deref().map(|host| (host, host.strip_prefix('*'))) {
                None => &mut table.any,
                Some((_, Some(suffix))) => table.wildcard.entry(suffix.to_owned()).or_default(),
                Some((host, None)) => table.exact.entry(host.to_owned()).or_default(),
            };
            group.add(route);
        }
        table
    }

    /// The route of a request.
    pub fn find(&self, request: &Request<impl Sized>) -> Option<&Route> {
        self.find_at(request.uri().path(), request)
    }

    /// Whether a framework that ignores letter case may take `path` for the path of a route with a guard.
    pub fn may_differ_by_case(&self, path: &str) -> bool {
        self.in_lower_case.is_some() && (self.has_capitals || has_capitals(path))
    }

    /// The route of a request if letter case is ignored. Returns `None` if no route has a guard.
    pub fn find_ignoring_case(&self, request: &Request<impl Sized>) -> Option<&Route> {
        let path = normal_path(request.uri().path()).to_ascii_lowercase();
        self.in_lower_case.as_ref()?.find_at(&path, request)
    }

    fn find_at(&self, path: &str, request: &Request<impl Sized>) -> Option<&Route> {
        let path = &*normal_path(path);
        if !self.exact.is_empty() || !self.wildcard.is_empty() {
            let host = paths::host(request.uri(), request.headers())
                .unwrap_or_default()
                .to_ascii_lowercase();
            if let Some(route) = self.exact.get(&host).and_then(|group| group.find(path, request)) {
                return Some(route);
            }
            // Try the suffix at each dot, longest first. `*` matches at least one character.
            let looked_up = |at: &usize| *at > 0 && host.len() - at <= HOST_LEN_MAX;
            let ends = host.match_indices('.').filter(|(at, _)| looked_up(at));
            let mut ends = ends.filter_map(|(at, _)| self.wildcard.get(&host[at..]));
            if let Some(route) = ends.find_map(|group| group.find(path, request)) {
                return Some(route);
            }
        }
        self.any.find(path, request)
    }

    /// Whether `actor` has a route with `push`, and therefore trusts the headers of GRIP.
    pub fn has_push(&self, actor: &ActorName) -> bool {
        self.pushing.contains(actor)
    }

    /// All routes.
    pub fn all(&self) -> impl Iterator<Item = &Route> {
        let groups = self.exact.values().chain(self.wildcard.values());
        let mut open: Vec<_> = groups.chain([&self.any]).collect();
        std::iter::from_fn(move || {
            let node = open.pop()?;
            open.extend(node.fixed.values().chain(node.parameter.as_deref()));
            Some(&node.routes)
        })
        .flatten()
    }
}

fn has_capitals(path: &str) -> bool {
    path.bytes().any(|byte| byte.is_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use http::header::HOST;
    use weft_compose::ActorName;

    use super::*;
    use crate::snapshot::indices;

    fn route(
        target: usize,
        host: Option<&str>,
        path: &str,
        method: Option<Method>,
        header: Option<&'static str>,
    ) -> Route {
        let names: Vec<ActorName> = (0..8)
            .map(|n| ActorName::new("a", "b", &format!("n{n}")).unwrap())
            .collect();
        let target = indices(names.iter())[&names[target]];
        Route {
            host: host.map(str::to_owned),
            path: path.to_owned(),
            methods: method.into_iter().collect(),
            headers: header
                .map(|value| {
                    (
                        HeaderName::from_static("x-tenant"),
                        HeaderValue::from_static(value),
                    )
                })
                .into_iter()
                .collect(),
            strip_prefix: false,
            exact: false,
            spin_headers: false,
            target: Some(Callee::Local(target)),
            web: None,
        }
    }

    fn request(method: Method, host: &str, path: &str, tenant: Option<&str>) -> Request<()> {
        let mut request = Request::builder().method(method).uri(path).header(HOST, host);
        if let Some(tenant) = tenant {
            request = request.header("x-tenant", tenant);
        }
        request.body(()).unwrap()
    }

    #[test]
    fn longer_path_wins_then_a_fixed_segment_then_an_exact_route() {
        let declared = [
            ("/", false),
            ("/a", false),
            ("/a", true),
            ("/a/:id", true),
            ("/a/new", true),
            ("/:kind/1/x", false),
        ];
        let routes = Routes::new(
            declared
                .map(|(path, exact)| Route {
                    exact,
                    ..route(0, None, path, None, None)
                })
                .into(),
        );
        for (path, at) in [
            ("/ab", 0),
            ("/a/1/y", 1),
            ("/a//", 1),
            ("/a", 2),
            ("/a/", 2),
            ("/a/1?q", 3),
            ("/a/%6eew", 4),
            ("/a/1/x/y", 5),
            ("//1/x", 0),
        ] {
            let found = routes.find(&request(Method::GET, "h", path, None)).unwrap();
            assert_eq!((found.path.as_str(), found.exact), declared[at], "{path}");
        }
    }

    #[test]
    fn most_specific_route_wins_by_host_then_path_then_method_then_headers() {
        let routes = [
            route(0, None, "/", None, None),
            route(1, Some("shop.example"), "/", None, None),
            route(2, Some("*.example"), "/", None, None),
            route(3, None, "/api", None, None),
            route(4, None, "/api", Some(Method::POST), None),
            route(5, None, "/api", Some(Method::POST), Some("blue")),
        ];
        let targets: Vec<_> = routes.iter().map(|route| route.target).collect();
        let table = Routes::new(routes.into());
        let found = |request: Request<()>| table.find(&request).map(|route| route.target);
        let expect = |at: usize| Some(targets[at]);
        assert_eq!(
            found(request(Method::GET, "shop.example:8080", "/api", None)),
            expect(1)
        );
        assert_eq!(found(request(Method::GET, "SHOP.EXAMPLE", "/", None)), expect(1));
        assert_eq!(found(request(Method::GET, "www.example", "/", None)), expect(2));
        assert_eq!(found(request(Method::GET, "other.test", "/", None)), expect(0));
        assert_eq!(
            found(request(Method::GET, "other.test", "/api/x", None)),
            expect(3)
        );
        assert_eq!(
            found(request(Method::POST, "other.test", "/api/x", None)),
            expect(4)
        );
        assert_eq!(
            found(request(Method::POST, "other.test", "/api", Some("blue"))),
            expect(5)
        );
        assert_eq!(
            found(request(Method::POST, "other.test", "/apix", None)),
            expect(0)
        );
    }

    #[test]
    fn head_takes_the_route_of_get_unless_a_route_lists_head() {
        let on = |target, path, method| route(target, None, path, method, None);
        let routes = [
            on(0, "/a", None),
            on(1, "/a", Some(Method::GET)),
            on(2, "/b", Some(Method::GET)),
            on(3, "/b", Some(Method::HEAD)),
        ];
        let table = Routes::new(routes.to_vec());
        for (path, at) in [("/a", 1), ("/b", 3)] {
            assert_eq!(
                table
                    .find(&request(Method::HEAD, "h", path, None))
                    .unwrap()
                    .target,
                routes[at].target
            );
        }
    }

    #[test]
    fn request_without_a_matching_route_finds_none() {
        let table = Routes::new(vec![route(0, Some("*.example"), "/a", None, None)]);
        assert!(
            table
                .find(&request(Method::GET, ".example", "/a", None))
                .is_none()
        );
        assert!(
            table
                .find(&request(Method::GET, "a.example", "/b", None))
                .is_none()
        );
        assert!(
            table
                .find(&request(Method::GET, "[::1]:80", "/a", None))
                .is_none()
        );
    }

    #[test]
    fn final_dot_of_a_host_and_escapes_in_a_path_do_not_affect_routing() {
        let mut route = route(0, Some("shop.example"), "/~a/caf%c3%a9", None, None);
        route.strip_prefix = true;
        let table = Routes::new(vec![route]);
        for (host, path) in [
            ("shop.example.", "/~a/caf%C3%A9"),
            ("shop.example.:80", "/%7Ea/caf%c3%a9/x"),
            ("SHOP.example", "/%7ea/c%61f%C3%a9"),
        ] {
            assert!(
                table.find(&request(Method::GET, host, path, None)).is_some(),
                "{host} {path}"
            );
        }
        let none = request(Method::GET, "shop.example..", "/~a/caf%C3%A9", None);
        assert!(table.find(&none).is_none());
        // The guest gets the path as the client sent it.
        let (mut head, ()) =
            request(Method::GET, "shop.example", "/%7Ea/caf%C3%A9/%7E?x=/y", None).into_parts();
        table.all().next().unwrap().rewrite(&mut head);
        assert_eq!(head.uri, "/%7E?x=/y");
        assert_eq!(head.headers[X_FORWARDED_PREFIX], "/%7Ea/caf%C3%A9");
    }

    #[test]
    fn stripped_prefix_is_sent_in_a_header() {
        let mut route = route(0, None, "/shop", None, None);
        route.strip_prefix = true;
        let (mut head, ()) = request(Method::GET, "a", "/shop/item?x=1", None).into_parts();
        route.rewrite(&mut head);
        assert_eq!(head.uri, "/item?x=1");
        assert_eq!(head.headers[X_FORWARDED_PREFIX], "/shop");
    }

    /// A reference implementation of [`Routes::find`]: returns the first matching route in the documented order.
    fn find_in_order(routes: &[Route], request: &Request<()>) -> Option<Callee> {
        let host = paths::host(request.uri(), request.headers())
            .unwrap_or_default()
            .to_ascii_lowercase();
        let host_rank = |route: &Route| match route.host.as_deref() {
            None => Some((0, 0)),
            Some(own) => match own.strip_prefix('*') {
                Some(end) => (host.len() > end.len() && host.ends_with(end)).then_some((1, end.len())),
                None => (own == host).then_some((2, 0)),
            },
        };
        let asked: Vec<_> = request.uri().path().split('/').skip(1).collect();
        // Whether each segment is fixed, if the route matches.
        let path_rank = |route: &Route| {
            let own: Vec<_> = route
                .path
                .split('/')
                .filter(|segment| !segment.is_empty())
                .collect();
            let (start, rest) = asked.split_at_checked(own.len())?;
            let fits = |(own, asked): (&&str, &&str)| own == asked || *own == ":p" && !asked.is_empty();
            let is_match = own.iter().zip(start).all(fits) && (!route.exact || matches!(rest, [] | [""]));
            is_match.then(|| own.iter().map(|own| *own != ":p").collect::<Vec<_>>())
        };
        let found = routes
            .iter()
            .filter(|route| route.matches("", request))
            .filter_map(|route| Some((host_rank(route)?, path_rank(route)?, route)))
            .min_by_key(|(host, path, route)| {
                let named = !route.methods.is_empty();
                Reverse((
                    *host,
                    path.len(),
                    path.clone(),
                    route.exact,
                    named,
                    route.headers.len(),
                ))
            });
        found.and_then(|(_, _, route)| route.target)
    }

    proptest::proptest! {
        #[test]
        fn route_lookup_equals_a_linear_search_by_specificity(
            routes in proptest::collection::vec(
                (
                    proptest::option::of("(\\*\\.)?(a|b)(\\.a){0,2}"),
                    "/|(/([ab]{1,2}|:p)){1,3}",
                    proptest::bool::ANY,
                    proptest::bool::ANY,
                    proptest::option::of(proptest::sample::select(vec!["blue", "red"])),
                ),
                0..24,
            ),
            host in "[abA]?(\\.[ab]){0,3}(:80)?",
            path in "(/[ab]{0,2}){1,4}",
            post in proptest::bool::ANY,
            tenant in proptest::option::of(proptest::sample::select(vec!["blue", "red"])),
        ) {
            let names: Vec<ActorName> = (0..routes.len())
                .map(|n| ActorName::new("a", "b", &format!("n{n}")).unwrap())
                .collect();
            let indices = indices(names.iter());
            let routes: Vec<Route> = std::iter::zip(&names, routes)
                .map(|(name, (host, path, exact, post, header))| Route {
                    exact,
                    target: Some(Callee::Local(indices[name])), web: None,
                    ..route(0, host.as_deref(), &path, post.then_some(Method::POST), header)
                })
                .collect();
            let method = if post { Method::POST } else { Method::GET };
            let request = request(method, &host, &path, tenant);
            let found = Routes::new(routes.clone()).find(&request).and_then(|route| route.target);
            proptest::prop_assert_eq!(found, find_in_order(&routes, &request));
        }
    }
}
