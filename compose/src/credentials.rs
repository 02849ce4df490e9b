//! Removes credentials from the addresses and options that Weft shows or passes on.
//!
//! Each backend has its own parser, and users also write addresses that no backend accepts. This module therefore shows
//! only what it recognizes as harmless, and hides the rest of anything that may be a login.

/// The replacement for a credential.
pub const HIDDEN: &str = "***";
/// Options of backends whose whole value is a secret, apart from those with `password` in their names.
const SECRET_OPTIONS: [&str; 5] = ["accessKey", "nkey", "secretAccessKey", "sessionToken", "token"];
/// The schemes whose user is only a name. Other servers may read a user without a password as a token.
const SCHEMES_WITH_USER_NAMES: [&str; 4] = ["postgres", "postgresql", "redis", "rediss"];
/// A parameter is hidden if its name contains one of these. An escaped name could be any name.
const SECRET_PARAMETERS: [&str; 9] = [
    "pass", "pwd", "secret", "token", "key", "sig", "auth", "cred", "%",
];

/// The value of a backend's option for output. Credentials are replaced by `***`, and references to secrets are shown.
pub fn shown(option: &str, text: &str) -> String {
    let is_secret = SECRET_OPTIONS.contains(&option) || option.to_ascii_lowercase().contains("password");
    if is_secret && !is_reference(text) {
        return HIDDEN.to_owned();
    }
    let mut parts = split_before_urls(text).into_iter();
    let settings = without_settings(parts.next().unwrap_or_default());
    let words = settings.split_inclusive(char::is_whitespace);
    let masked = words.chain(parts).map(|part| {
        let address = part.trim_end_matches(is_separator);
        without_login(&without_parameters(address)) + &part[address.len()..]
    });
    masked.collect()
}

/// The URL of a NATS server without its login.
pub fn nats_server(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("nats", url));
    let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    format!("{scheme}://{host}")
}

/// The host and the port of the first URL in `urls`, unless they might contain a part of a password or a secret.
pub fn first_server(urls: &str) -> Option<(&str, Option<u16>)> {
    let first = split_before_urls(urls).into_iter().nth(1)?;
    let (_, rest) = first.trim_end_matches(is_separator).split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let server = authority.rsplit('@').next()?.split(',').next()?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    if path.contains('@') || server.is_empty() || !server.bytes().all(is_plain) {
        return None;
    }
    Some(match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
        Some((address, port)) => (address, Some(port.parse().ok()?)),
        None => (server, None),
    })
}

/// The database in the path of the first URL in `urls`, unless it might be a part of a password or a secret.
pub fn first_database(urls: &str) -> Option<&str> {
    first_server(urls)?;
    let first = split_before_urls(urls).into_iter().nth(1)?;
    let (_, rest) = first.trim_end_matches(is_separator).split_once("://")?;

    let (_, name) = rest.split(['?', '#']).next()?.split_once('/')?;
    let is_plain = |letter: char| letter.is_alphanumeric() || ".-_".contains(letter);
    Some(name).filter(|name| !name.is_empty() && name.chars().all(is_plain))
}

fn is_separator(letter: char) -> bool {
    letter.is_whitespace() || letter == ',' || letter == ';'
}

/// Whether `text` is one reference to a secret, which reveals nothing.
fn is_reference(text: &str) -> bool {
    let name = text.strip_circumfix("${", '}');
    name.is_some_and(|name| !name.contains(['{', '}']))
}

/// Splits `text` before each word that begins with a scheme. The first part is the text before the first URL. Other spaces
/// and commas don't end a URL, because they may be in a password.
fn split_before_urls(text: &str) -> Vec<&str> {
    let is_of_scheme = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in text.match_indices("://") {
        let before = text[..at].trim_end_matches(is_of_scheme);
        if before.is_empty() || before.ends_with(is_separator) {
            parts.push(&text[start..before.len()]);
            start = before.len();
        }
    }
    parts.push(&text[start..]);
    parts
}

/// Hides the values of `password` in `KEY=VALUE` pairs. Spaces may occur around `=` and inside quotes.
fn without_settings(text: &str) -> String {
    const KEY: &str = "password";
    let mut masked = String::new();
    let mut copied = 0;
    for (at, _) in text.to_ascii_lowercase().match_indices(KEY) {
        let key_end = at + KEY.len();
        let value = text[key_end..]
            .trim_start()
            .strip_prefix('=')
            .map(str::trim_start);
        let Some(value) = value.filter(|_| at >= copied) else {
            continue;
        };
        let word = value.split(char::is_whitespace).next().unwrap_or_default();
        // The end of a value with quotes or escapes depends on the parser, so all of the rest is hidden.
        let hidden = if word.contains(['\'', '"', '\\']) {
            value
        } else {
            word
        };
        masked.extend([&text[copied..key_end], "=", HIDDEN]);
        copied = text.len() - value.len() + hidden.len();
    }
    masked + &text[copied..]
}

/// Hides the password or the token in one address. The login ends at the last `@`, because a password may contain any
/// character.
fn without_login(address: &str) -> String {
    let Some((before, server)) = address.rsplit_once('@') else {
        return address.to_owned();
    };
    let (scheme, login) = match before.split_once("://") {
        Some((scheme, login)) if !scheme.contains([':', '@']) => {
            (&before[..scheme.len() + "://".len()], login)
        }
        _ => ("", before),
    };
    let name = scheme.trim_end_matches("://").to_ascii_lowercase();
    let (user, password) = match login.find('}').filter(|_| login.starts_with("${")) {
        Some(end) if login[end + 1..].starts_with(':') => (&login[..=end], &login[end + 2..]),
        Some(_) => (login, ""),
        None => login.split_once(':').unwrap_or((login, "")),
    };
    let is_name = !user.contains(['@', '/', '$'])
        && (!password.is_empty() || SCHEMES_WITH_USER_NAMES.contains(&&*name));
    if !is_name && !is_reference(user) {
        format!("{scheme}{HIDDEN}@{server}")
    } else if password.is_empty() || is_reference(password) {
        address.to_owned()
    } else {
        format!("{scheme}{user}:{HIDDEN}@{server}")
    }
}

/// Hides the secret parameters in the query of one address. An `@` in a value may be the end of a login that contains `?`,
/// so the part before the query is then hidden too, by [`without_login`].
fn without_parameters(address: &str) -> String {
    let Some((base, query)) = address.split_once('?') else {
        return address.to_owned();
    };
    let parameters = query.split('&').map(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let lower_case = name.to_ascii_lowercase();
        if value.is_empty()
            || is_reference(value)
            || !SECRET_PARAMETERS.iter().any(|part| lower_case.contains(part))
        {
            return parameter.to_owned();
        }
        format!("{name}={HIDDEN}{}", if value.contains('@') { "@" } else { "" })
    });
    format!("{base}?{}", parameters.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn access_keys_are_masked_and_secret_references_are_shown() {
        assert_eq!(shown("secretAccessKey", "wJalr"), "***");
        assert_eq!(shown("secretAccessKey", "${secret:s3}"), "${secret:s3}");
        assert_eq!(shown("accessKeyId", "AKIA"), "AKIA");
        assert_eq!(shown("url", "redis://:pw@h"), "redis://:***@h");
    }

    #[test]
    fn passwords_in_urls_are_masked_and_secret_references_are_shown() {
        for (text, shown) in [
            ("redis://:pw@h:1/0", "redis://:***@h:1/0"),
            ("postgres://u:p@w@h/db?x=a:b", "postgres://u:***@h/db?x=a:b"),
            ("postgres://u:p@w/x@h/db", "postgres://u:***@h/db"),
            ("ws://token@h", "ws://***@h"),
            ("nats://u:a@h1,nats://u:b@h2", "nats://u:***@h1,nats://u:***@h2"),
            (
                "postgres://${secret:u}:${secret:p}@h",
                "postgres://${secret:u}:${secret:p}@h",
            ),
            (
                "host=db PASSWORD=a password=b",
                "host=db PASSWORD=*** password=***",
            ),
            ("https://h/c?sv=1&sig=abc", "https://h/c?sv=1&sig=***"),
            ("redis://u:pw@a redis://b", "redis://u:***@a redis://b"),
            ("redis://u:${secret:p}@a", "redis://u:${secret:p}@a"),
            ("redis://u:pw/d@a", "redis://u:***@a"),
            ("redis://h:6379", "redis://h:6379"),
            ("server", "server"),
            ("host=db password=pw user=u", "host=db password=*** user=u"),
            ("host=db password = pw", "host=db password=***"),
            ("password='a b' host=db", "password=***"),
            ("nats://token@h:4222", "nats://***@h:4222"),
            ("nats://${secret:t}@h:4222", "nats://${secret:t}@h:4222"),
            ("user:pw@h:4222", "user:***@h:4222"),
            ("postgres://user@h/db", "postgres://user@h/db"),
            (
                "postgres://h/db?user=u&password=pw&x=y",
                "postgres://h/db?user=u&password=***&x=y",
            ),
            (
                "redis://u:a@h1\tredis://u:b@h2",
                "redis://u:***@h1\tredis://u:***@h2",
            ),
        ] {
            assert_eq!(super::shown("url", text), shown);
        }
    }

    #[test]
    fn url_of_a_nats_server_has_no_login() {
        for (url, expected) in [
            ("nats://host:4222", "nats://host:4222"),
            ("nats://user:p%40ss@host:4222", "nats://host:4222"),
            ("tls://token@host", "tls://host"),
            ("host:4222", "nats://host:4222"),
        ] {
            assert_eq!(nats_server(url), expected);
        }
    }

    #[test]
    fn the_address_of_a_server_contains_no_part_of_a_password() {
        for (url, expected) in [
            ("redis://10.0.0.5:6379", Some(("10.0.0.5", Some(6379)))),
            ("rediss://me:p@ss@cache/2 rediss://other", Some(("cache", None))),
            (
                "postgres://me:${secret:db}@db-1:5432,db-2/shop?sslmode=require",
                Some(("db-1", Some(5432))),
            ),
            ("nats://[::1]:4222", Some(("[::1]", Some(4222)))),
            ("https://[::1]", Some(("[::1]", None))),
            ("redis://me:12/34@cache", None),
            ("postgres://db?password=a@b", None),
            ("redis://${secret:address}", None),
            ("${secret:url}", None),
            ("host=db password=secret", None),
        ] {
            assert_eq!(first_server(url), expected, "{url}");
        }
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "([$\\{\\}a-z:/@ ,?=&']|password|://){0,30}|\\PC{0,30}") {
            shown("url", &text);
            first_database(&text);
        }

        /// Only the credentials contain the letter Z.
        #[test]
        fn no_part_of_a_login_is_shown(
            scheme in "(nats|NATS|tls|ws|wss|mqtts|https|postgres|redis)://",
            password in "Z([@:/?#&=,; ]?Z){0,4}",
            separator in ", ?| |;",
        ) {
            let mut urls = vec![format!("{scheme}user:{password}@host/path"), format!("{scheme}:{password}@host")];
            if !scheme.starts_with("postgres") && !scheme.starts_with("redis") && !password.contains(':') {
                urls.push(format!("{scheme}{password}@host"));
            }
            for text in urls.iter().cloned().chain([urls.join(&separator)]) {
                let masked = shown("url", &text);
                prop_assert!(!masked.contains('Z'), "{text} is shown as {masked}");
                prop_assert!(first_server(&text).is_none_or(|(host, _)| host == "host"), "{text}");
                prop_assert!(first_database(&text).is_none_or(|name| name == "path"), "{text}");
            }
        }
    }
}
