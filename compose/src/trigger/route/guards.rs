//! The options of a route that decide which requests it accepts: `cors`, `rateLimit` and `jwt`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::options::TEXT_LEN_MAX;
use super::pattern;
use crate::fault::FaultKind;
use crate::text::excerpt;
use crate::units::duration_text;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional, required};
use crate::yaml::tree::{Entry, Value};
use crate::yaml::write::{Keys, Yaml};

const TEXT: Shape = Shape::Text {
    len_max: TEXT_LEN_MAX,
};
pub(super) const TEXTS: Shape = Shape::Either(&TEXT, &Shape::List(&TEXT));
const MAX_AGES: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(24 * 3_600);
const MAX_AGE_DEFAULT_S: u64 = 600;
const REQUESTS: RangeInclusive<u64> = 1..=1_000_000_000;
const PERIODS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3_600);

/// The other origins whose pages may use a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cors {
    /// `*`, or origins as browsers send them. The host name of an origin may begin with `*.`.
    pub origins: Vec<String>,
    /// The allowed methods. An empty list allows all methods.
    pub methods: Vec<String>,
    /// The allowed request headers, in lower case. An empty list allows all headers.
    pub headers: Vec<String>,
    /// The response headers that scripts may read.
    pub expose_headers: Vec<String>,
    /// Whether requests may carry cookies.
    pub credentials: bool,
    /// How long a browser may remember the answer to a preflight request, in seconds.
    pub max_age_s: u64,
}

pub(super) static CORS: Object = Object {
    place: "`cors`",
    keys: &[
        required(
            "origins",
            "Allowed origins, such as `https://app.example.com` or `https://*.example.com`, or `*` for all.",
            TEXTS,
        ),
        optional(
            "methods",
            "Allowed methods. Default: all methods of the route.",
            Shape::List(&Shape::Method),
        ),
        optional("headers", "Allowed request headers. Default: all.", TEXTS),
        optional(
            "exposeHeaders",
            "Response headers that scripts may read, besides the standard headers.",
            TEXTS,
        ),
        optional(
            "credentials",
            "Allow requests with cookies. Default: false.",
            Shape::Bool,
        ),
        optional(
            "maxAge",
            "How long a browser may remember the answer to a preflight request. Default: 10m.",
            Shape::Duration(MAX_AGES),
        ),
    ],
};

impl Cors {
    pub(super) fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let found = reader.faults.count();
        let fields = reader.object(entry.key_span, &entry.node, &CORS)?;
        let methods = reader.items(fields.get("methods"));
        let cors = Self {
            origins: texts(reader, fields.get("origins"), origin),
            methods: methods
                .iter()
                .filter_map(|node| super::method(reader, node))
                .collect(),
            headers: texts(reader, fields.get("headers"), header_name),
            expose_headers: texts(reader, fields.get("exposeHeaders"), header_name),
            credentials: fields.get("credentials").and_then(|entry| reader.boolean(entry)) == Some(true),
            max_age_s: fields
                .get("maxAge")
                .and_then(|entry| reader.duration(entry, &MAX_AGES))
                .map_or(MAX_AGE_DEFAULT_S, |age| age.as_secs()),
        };
        let text = if cors.credentials && cors.origins.iter().any(|origin| origin == "*") {
            "`credentials` with the origin `*` would let every website act as your users: list the origins instead"
        } else if cors.origins.is_empty() && reader.faults.count() == found {
            "`origins` is empty: list at least one origin, or remove `cors`"
        } else {
            return Some(cors);
        };
        reader
            .faults
            .push(entry.key_span, || FaultKind::Found(text.to_owned()));
        None
    }

    pub(super) fn write(&self) -> Keys {
        let mut keys = Keys::default();
        for (key, list) in [
            ("origins", &self.origins),
            ("methods", &self.methods),
            ("headers", &self.headers),
            ("exposeHeaders", &self.expose_headers),
        ] {
            keys.list(key, list.iter().cloned().map(Yaml::Text));
        }
        keys.flag("credentials", self.credentials);
        if self.max_age_s != MAX_AGE_DEFAULT_S {
            keys.plain("maxAge", duration_text(Duration::from_secs(self.max_age_s)));
        }
        keys
    }
}

/// The limit on the requests of each client of a route, on each host.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RateLimit {
    /// The most requests in one period.
    pub requests: u64,
    /// The period, in milliseconds.
    pub per_ms: u64,
    /// The part of a request that identifies its client.
    pub by: LimitKey,
}

/// The part of a request that identifies its client.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LimitKey {
    /// The IP address.
    Address,
    /// The header with this lower-case name.
    Header(String),
    /// The claim with this name in the verified token.
    Claim(String),
}

pub(super) static RATE_LIMIT: Object = Object {
    place: "`rateLimit`",
    keys: &[
        required(
            "requests",
            "Most requests of one client in each period. Each host counts separately.",
            Shape::Count(REQUESTS),
        ),
        required("per", "Length of the period.", Shape::Duration(PERIODS)),
        optional(
            "by",
            "What identifies a client: `address`, `header:NAME` or `claim:NAME`. Default: `address`.",
            Shape::Pattern {
                pattern: "^(address|(header|claim):.+)$",
                len_max: TEXT_LEN_MAX,
                examples: &["address", "header:x-api-key", "claim:sub"],
            },
        ),
    ],
};

impl RateLimit {
    pub(super) fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let fields = reader.object(entry.key_span, &entry.node, &RATE_LIMIT)?;
        let requests = fields
            .get("requests")
            .and_then(|entry| reader.count(entry, &REQUESTS));
        let per = fields
            .get("per")
            .and_then(|entry| reader.duration(entry, &PERIODS));
        let by = fields.get("by").and_then(|entry| {
            let text = match &entry.node.value {
                // This is the spelling `{ header: NAME }`.
                Value::Map(entries) if entries.len() == 1 => format!(
                    "{}:{}",
                    entries[0].key,
                    reader.line(&entries[0], TEXT_LEN_MAX / 2)?
                ),
                _ => reader.line(entry, TEXT_LEN_MAX)?,
            };
            reader.checked("by", &entry.node, text.parse())
        });
        Some(Self {
            requests: requests?,
            per_ms: per?.as_millis() as u64,
            by: by.unwrap_or(LimitKey::Address),
        })
    }

    pub(super) fn write(&self) -> Keys {
        let mut keys = Keys::default();
        keys.plain("requests", self.requests);
        keys.plain("per", duration_text(Duration::from_millis(self.per_ms)));
        keys.text("by", &self.by.to_string());
        keys
    }
}

impl FromStr for LimitKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = text.split_once(':').unwrap_or((text, ""));
        match (kind.trim().to_ascii_lowercase().as_str(), name.trim()) {
            ("address", "") => Ok(Self::Address),
            ("header", name) if !name.is_empty() => header_name(name).map(Self::Header),
            ("claim", name) if !name.is_empty() => Ok(Self::Claim(name.to_owned())),
            _ => Err(format!(
                "expected `address`, `header:NAME` or `claim:NAME`, but found `{}`",
                excerpt(text)
            )),
        }
    }
}

impl fmt::Display for LimitKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address => f.write_str("address"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Claim(name) => write!(f, "claim:{name}"),
        }
    }
}

/// The first issuer in every stored route that requires claims. It is a placeholder, and **must be filtered out**, or it would be an
/// accepted issuer. Its text is part of the format.
const NO_ISSUER: &str = "(none, because this route needs Weft 0.4)";

/// The tokens that the requests of a route must carry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwt {
    /// The value of the claim `iss`, or a placeholder if the route has `claims`. Use [`Self::issuers`].
    issuer: String,
    /// Further accepted values of that claim. They share the keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_issuers: Vec<String>,
    /// The claims that a token must have, each with its accepted values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, Vec<String>>,
    /// The accepted values of the claim `aud`. If the list is empty, a token must not have that claim.
    pub audience: Vec<String>,
    /// The URL of the issuer's public keys.
    pub jwks: String,
}

pub(super) static JWT: Object = Object {
    place: "`jwt`",
    keys: &[
        required(
            "issuer",
            "Exact value of the claim `iss`, or a list of values whose keys are all in `jwks`.",
            TEXTS,
        ),
        optional(
            "audience",
            "Accepted value of the claim `aud`, or a list of values. Without this key, only tokens without `aud` are accepted, and `claims` is required.",
            TEXTS,
        ),
        optional(
            "claims",
            "Claims that a token must have, each with its accepted value or a list of such values.",
            Shape::Map(&TEXTS),
        ),
        required(
            "jwks",
            "URL of the issuer's public keys, as a JSON Web Key Set.",
            TEXT,
        ),
    ],
};

impl Jwt {
    /// The accepted values of the claim `iss`.
    pub fn issuers(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.issuer)
            .filter(|issuer| *issuer != NO_ISSUER)
            .chain(&self.other_issuers)
    }

    /// The host and port from which the keys are fetched.
    pub fn server(&self) -> Option<(&str, u16)> {
        server_of(&self.jwks)
    }

    pub(super) fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let fields = reader.object(entry.key_span, &entry.node, &JWT)?;
        let issuers = fields.get("issuer").map(|entry| accepted_values(reader, entry));
        let claims = reader.entries(fields.get("claims")).iter();
        let claims: BTreeMap<_, _> = claims
            .map(|entry| (entry.key.clone(), accepted_values(reader, entry)))
            .collect();
        let audience = texts(reader, fields.get("audience"), |text| Ok(text.to_owned()));
        let entry = fields.get("jwks")?;
        let jwks = reader.line(entry, TEXT_LEN_MAX)?;
        let is_url = server_of(&jwks).is_some() && jwks.bytes().all(|b| b.is_ascii_graphic());
        let expected =
            || "expected a URL such as `https://id.example.com/keys`, without a user name".to_owned();
        let jwks = reader.checked("jwks", &entry.node, is_url.then_some(jwks).ok_or_else(expected))?;
        let placeholder = (!claims.is_empty()).then(|| NO_ISSUER.to_owned());
        let mut issuers = placeholder.into_iter().chain(issuers?);
        Some(Self {
            issuer: issuers.next()?,
            other_issuers: issuers.collect(),
            claims,
            audience,
            jwks,
        })
    }

    pub(super) fn write(&self) -> Keys {
        let mut keys = Keys::default();
        match Vec::from_iter(self.issuers())[..] {
            [only] => keys.text("issuer", only),
            [] => keys.text("issuer", &self.issuer),
            _ => keys.list("issuer", self.issuers().cloned().map(Yaml::Text)),
        }
        let claims = self.claims.iter().map(|(name, values)| {
            (
                name.clone(),
                Yaml::List(values.iter().cloned().map(Yaml::Text).collect()),
            )
        });
        keys.map("claims", claims);
        keys.list("audience", self.audience.iter().cloned().map(Yaml::Text));
        keys.text("jwks", &self.jwks);
        keys
    }
}

/// Reads the values of a claim. An empty list is an error, because no token could satisfy it.
fn accepted_values(reader: &mut Reader, entry: &Entry) -> Vec<String> {
    if matches!(&entry.node.value, Value::List(items) if items.is_empty()) {
        reader.checked::<()>(
            &entry.key,
            &entry.node,
            Err("expected at least one value".to_owned()),
        );
    }
    texts(reader, Some(entry), |text| {
        let is_one_line = !text.contains(char::is_control);
        is_one_line
            .then(|| text.to_owned())
            .ok_or_else(|| "expected one line of text".to_owned())
    })
}

/// Reads one string or a list of strings, and converts each with `parse`.
pub(super) fn texts(
    reader: &mut Reader,
    entry: Option<&Entry>,
    parse: fn(&str) -> Result<String, String>,
) -> Vec<String> {
    let Some(entry) = entry else { return Vec::new() };
    let nodes = match &entry.node.value {
        Value::List(items) => items.as_slice(),
        _ => std::slice::from_ref(&entry.node),
    };
    let parsed = nodes.iter().filter_map(|node| {
        let text = reader.text(&entry.key, node)?.trim();
        reader
            .fits(&entry.key, text, TEXT_LEN_MAX, node.span)
            .then_some(())?;
        reader.checked(&entry.key, node, parse(text))
    });
    parsed.collect()
}

fn header_name(text: &str) -> Result<String, String> {
    pattern::header_name(text)
        .ok_or_else(|| format!("expected the name of a header, but found `{}`", excerpt(text)))
}

/// Converts an origin to the form in which browsers send it: in lower case, without a default port or a final slash.
fn origin(text: &str) -> Result<String, String> {
    let lower = text.trim_suffix('/').to_ascii_lowercase();
    let normal = lower.split_once("://").and_then(|(scheme, authority)| {
        pattern::header_name(scheme)?;
        Some(match host_and_port(authority)? {
            (host, Some(port)) if Some(port) != default_port(scheme) => format!("{scheme}://{host}:{port}"),
            (host, _) => format!("{scheme}://{host}"),
        })
    });
    normal.or((text == "*").then_some(lower)).ok_or_else(|| {
        format!("expected `*`, or a scheme and a host without a path, such as `https://app.example.com`, but found `{}`", excerpt(text))
    })
}

fn default_port(scheme: &str) -> Option<u16> {
    match scheme.to_ascii_lowercase().as_str() {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    }
}

fn host_and_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (authority, None),
    };
    let is_address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    (is_address || pattern::host(host).is_some()).then_some((host, port))
}

/// The host and port of an HTTP or HTTPS URL.
pub(super) fn server_of(url: &str) -> Option<(&str, u16)> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, port) = host_and_port(rest.split(['/', '?', '#']).next()?)?;
    (!host.starts_with('*')).then_some((host, port.unwrap_or(default_port(scheme)?)))
}
