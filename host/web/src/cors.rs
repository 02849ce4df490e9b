//! Cross-origin resource sharing, as the Fetch standard defines it.

use http::header::*;
use http::{Method, Request};
use weft_compose::trigger::route::guards::Cors;

use crate::headers::{ROLLOUT_COOKIE, cookies, items, vary};
use crate::position;

/// The method that `request` asks about, if it is a preflight request.
pub fn preflight_method<B>(request: &Request<B>) -> Option<Method> {
    if request.method() != Method::OPTIONS || !request.headers().contains_key(ORIGIN) {
        return None;
    }
    Method::from_bytes(request.headers().get(ACCESS_CONTROL_REQUEST_METHOD)?.as_bytes()).ok()
}

/// Marks a preflight request while its route is looked up. Such a request only names the headers of the later request.
#[derive(Clone, Copy)]
pub struct Preflight;

/// Whether `request` is marked as a [`Preflight`], and announces the header `name`.
pub fn announces<B>(request: &Request<B>, name: &HeaderName) -> bool {
    request.extensions().get::<Preflight>().is_some()
        && crate::has_token(request.headers(), ACCESS_CONTROL_REQUEST_HEADERS, name.as_str())
}

/// The value of `Access-Control-Allow-Origin` for a request with these headers, or `None` if its origin is not allowed.
pub fn allowed_origin(cors: &Cors, request: &HeaderMap) -> Option<HeaderValue> {
    if cors.origins.iter().any(|allowed| allowed == "*") {
        return Some(HeaderValue::from_static("*"));
    }
    let value = request.get(ORIGIN)?;
    let origin = value.to_str().ok()?.to_ascii_lowercase();
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
    };
    let matches = |allowed: &String| match allowed.split_once('*') {
        Some((scheme, domain)) => origin
            .strip_prefix(scheme)
            .and_then(|rest| rest.strip_suffix(domain))
            .is_some_and(is_name),
        None => *allowed == origin,
    };
    cors.origins.iter().any(matches).then(|| value.clone())
}

/// Returns the headers that allow the request which a preflight request describes. [`apply`] adds the origin.
///
/// # Errors
/// The reason why that request is not allowed.
pub fn preflight(cors: &Cors, method: &Method, request: &HeaderMap) -> Result<HeaderMap, &'static str> {
    let lists = |list: &[String], item: &str| {
        list.is_empty() || list.iter().any(|own| own.eq_ignore_ascii_case(item))
    };
    if allowed_origin(cors, request).is_none() {
        return Err("the route's `cors.origins` does not list this origin");
    }
    if !lists(&cors.methods, method.as_str()) {
        return Err("the route's `cors.methods` does not list this method");
    }
    if !items(request, ACCESS_CONTROL_REQUEST_HEADERS)
        .all(|name| lists(&cors.headers, name) || name.eq_ignore_ascii_case(position::NAME))
    {
        return Err("the route's `cors.headers` does not list all of these headers");
    }
    let mut headers = HeaderMap::new();
    for (asked, allowed) in [
        (ACCESS_CONTROL_REQUEST_METHOD, ACCESS_CONTROL_ALLOW_METHODS),
        (ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_ALLOW_HEADERS),
    ] {
        for value in request.get_all(asked) {
            headers.append(&allowed, value.clone());
        }
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, cors.max_age_s.into());
    vary(
        &mut headers,
        "origin, access-control-request-method, access-control-request-headers",
    );
    Ok(headers)
}

/// Sets the CORS headers of a response, and replaces those of the actor. `origin` is the result of [`allowed_origin`].
pub fn apply(cors: &Cors, origin: Option<HeaderValue>, response: &mut HeaderMap) {
    vary(response, "origin");
    response.remove(ACCESS_CONTROL_ALLOW_ORIGIN);
    response.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
    let Some(origin) = origin else { return };
    // A script needs these headers to react to the host's own errors, and to read its own writes.
    let of_host = ["retry-after", "www-authenticate", position::NAME]
        .into_iter()
        .filter(|name| response.contains_key(*name));
    let exposed: Vec<&str> = of_host
        .chain(cors.expose_headers.iter().map(String::as_str))
        .collect();
    for (name, value) in [
        (ACCESS_CONTROL_ALLOW_ORIGIN, Some(origin)),
        (
            ACCESS_CONTROL_ALLOW_CREDENTIALS,
            cors.credentials.then(|| HeaderValue::from_static("true")),
        ),
        (
            ACCESS_CONTROL_EXPOSE_HEADERS,
            exposed.join(", ").parse().ok().filter(|_| !exposed.is_empty()),
        ),
    ] {
        if let Some(value) = value {
            // This fails only if a guest has filled the header map.
            let _ = response.try_append(name, value);
        }
    }
}

/// Whether the page that opens a WebSocket may do so. Browsers do not apply CORS to WebSockets, and they send cookies, so
/// without this check any website could connect as its visitor.
pub fn allows_websocket(cors: Option<&Cors>, request: &HeaderMap) -> bool {
    let Some(origin) = request.get(ORIGIN) else {
        return true;
    };
    let authority = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.split_once("://"))
        .unwrap_or_default()
        .1;
    // A page cannot set `X-Forwarded-Host` on a WebSocket, so that header need not come from a trusted proxy.
    let is_own = items(request, HOST)
        .chain(items(request, "x-forwarded-host"))
        .any(|host| host.eq_ignore_ascii_case(authority));
    // The host's own cookies identify no user.
    let is_of_host = |name: &[u8]| {
        [ROLLOUT_COOKIE, position::NAME]
            .iter()
            .any(|own| own.as_bytes() == name)
    };
    let is_anonymous =
        cookies(request).all(|(name, _)| is_of_host(name)) && !request.contains_key(AUTHORIZATION);
    is_own
        || cors.map_or(is_anonymous, |cors| {
            allowed_origin(cors, request).is_some_and(|allowed| allowed != "*" || is_anonymous)
        })
}
