//! The `spin-*` headers, which tell a Spin component about its route.

use std::net::SocketAddr;

use http::header::HOST;
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use weft_runtime::routes::Route;

/// Sets the `spin-*` headers on a request that `route` has rewritten. Any such headers from the client are removed.
pub(super) fn set(head: &mut Parts, route: &Route, client: SocketAddr, is_secure: bool) {
    let sent = head.headers.keys().filter(|name| {
        ["spin-", "spin_"]
            .iter()
            .any(|start| name.as_str().starts_with(start))
    });
    for name in sent.cloned().collect::<Vec<_>>() {
        head.headers.remove(name);
    }

    let host = head
        .uri
        .authority()
        .map(|authority| authority.as_str())
        .or_else(|| head.headers.get(HOST)?.to_str().ok());
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let url = format!(
        "{}://{}{target}",
        if is_secure { "https" } else { "http" },
        host.unwrap_or_default()
    );

    let mut set = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (
            HeaderName::try_from(format!("spin-{name}")),
            HeaderValue::from_bytes(value.as_bytes()),
        ) {
            head.headers.insert(name, value);
        }
    };

    let pattern = if route.strip_prefix {
        ""
    } else {
        route.path.trim_end_matches('/')
    };
    let path = head.uri.path();
    let mut matched_len = 0;
    for (declared, segment) in pattern.split('/').zip(path.split('/')).skip(1) {
        matched_len += 1 + segment.len();
        if let Some(name) = declared.strip_prefix(':') {
            set(&format!("path-match-{}", name.replace('_', "-")), segment);
        }
    }

    let (wildcard, rest) = if route.exact {
        ("", "")
    } else {
        ("/...", path.get(matched_len..).unwrap_or_default())
    };
    let matched = Some(format!("{pattern}{wildcard}")).filter(|matched| !matched.is_empty());
    let matched = matched.as_deref().unwrap_or("/");

    set("full-url", &url);
    set("path-info", rest);
    set("base-path", "/");
    set("component-route", pattern);
    set("raw-component-route", matched);
    set("matched-route", matched);
    set("client-addr", &client.to_string());
}
