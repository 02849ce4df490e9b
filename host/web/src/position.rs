//! Carries the positions of a client's commits in a cookie and a header, so that the client reads its own writes.

use http::header::SET_COOKIE;
use http::{HeaderMap, HeaderValue};

use crate::headers::{cookies, items, make_private};

/// The name of the header and of the cookie.
pub(crate) const NAME: &str = "weft-position";

/// The life of the cookie in seconds. It is twice the time by which a standby may be behind.
const COOKIE_AGE_S: u32 = 10;

/// The positions that a request carries.
pub fn of_request(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let own = cookies(headers).filter(|(name, _)| *name == NAME.as_bytes());
    let own = own.filter_map(|(_, value)| str::from_utf8(value).ok());
    own.chain(items(headers, NAME))
}

/// Adds `positions` to the response of a request that has written, and keeps that response out of shared caches.
pub fn add_to_response(positions: &str, is_secure: bool, headers: &mut HeaderMap) {
    make_private(headers);
    headers.remove(NAME);
    // The cookie grants nothing, so the pages of other sites may send it. Browsers allow that only with TLS.
    let sites = if is_secure {
        "Secure; SameSite=None"
    } else {
        "SameSite=Lax"
    };
    let cookie = format!("{NAME}={positions}; Max-Age={COOKIE_AGE_S}; Path=/; HttpOnly; {sites}");
    for (name, value) in [
        (SET_COOKIE, &*cookie),
        (http::HeaderName::from_static(NAME), positions),
    ] {
        if let Ok(value) = HeaderValue::from_str(value) {
            // This fails only if a guest has filled the header map.
            let _ = headers.try_append(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::of;

    #[test]
    fn positions_come_from_the_cookie_and_the_header() {
        let headers = of(&[
            ("cookie", "name=Zoë; weft-position=a-1-2; weft-positions=x"),
            ("Weft-Position", "b-1-3"),
        ]);
        assert_eq!(Vec::from_iter(of_request(&headers)), ["a-1-2", "b-1-3"]);
    }

    #[test]
    fn response_keeps_its_cookies_and_leaves_shared_caches() {
        let mut headers = of(&[
            ("cache-control", "Public, max-age=5, S-MaxAge=60"),
            ("cdn-cache-control", "max-age=60"),
            ("set-cookie", "session=1"),
        ]);
        add_to_response("a-1-2", false, &mut headers);
        let expected = of(&[
            ("cache-control", "private, max-age=5"),
            ("set-cookie", "session=1"),
            (
                "set-cookie",
                "weft-position=a-1-2; Max-Age=10; Path=/; HttpOnly; SameSite=Lax",
            ),
            ("weft-position", "a-1-2"),
        ]);
        assert_eq!(headers, expected);
    }
}
