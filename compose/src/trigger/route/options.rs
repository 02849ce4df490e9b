//! The options of a route: what the host serves instead of an actor, and what it does before and after an actor.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::guards::{self, Cors, Jwt, LimitKey, RateLimit, server_of};
use super::response_headers;
use crate::fault::FaultKind;
use crate::mount::{Mount, is_normal};
use crate::trigger::differing;
use crate::units::{duration_text, size_text};
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional};
use crate::yaml::tree::{Entry, Node, Value};
use crate::yaml::value::Fields;
use crate::yaml::write::{Keys, Yaml, texts};

/// The longest path or URL in the options of a route, in bytes.
pub(super) const TEXT_LEN_MAX: usize = 1_024;
pub(super) const REDIRECT_STATUSES: RangeInclusive<u64> = 301..=308;
/// Browsers do not remember this redirect, so a rollback takes effect for everyone.
const REDIRECT_STATUS_DEFAULT: u16 = 302;
/// The value of `jwt` by which a route says that it is public on purpose.
const NO_JWT: &str = "none";

/// The fallback of a route is not among its static files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the fallback {path} is not in {folder}: write its path relative to that folder")]
pub struct MissingFallback {
    path: String,
    folder: String,
}

/// The options of a route. A route without options passes requests straight to its actor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOptions {
    /// The files that the host serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Files>,
    /// The redirect with which the host answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
    /// Whether responses are compressed. By default, files are compressed and the responses of actors are not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// The headers that are set on responses, by their lower-case names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub response_headers: BTreeMap<String, String>,
    /// The other origins whose pages may use the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// The limit on the requests of each client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The tokens that requests must carry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,
    /// Whether the manifest says `jwt: none`, which lets a deploy open paths that have needed a token.
    #[serde(skip)]
    pub is_public: bool,
    /// The limits on held connections, if the actor may ask the host to hold them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push: Option<Push>,
}

/// The static files of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Files {
    /// A folder relative to the manifest, an `oci://` reference or a digest. A stored route always has a digest.
    pub source: String,
    /// The file that is served for a page that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
    /// The folders, files and patterns whose content never changes. Without this list, the names of the files decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable: Option<Vec<String>>,
}

impl Files {
    /// The digest of the files, if `source` is a digest.
    pub fn digest(&self) -> Option<&String> {
        self.source.starts_with("sha256:").then_some(&self.source)
    }

    /// The key of these files in maps that list the artifacts of an app. No actor has such a name.
    pub fn key(&self) -> String {
        format!("files:{}", self.source)
    }

    /// Checks that the fallback is among the files.
    ///
    /// # Errors
    /// The message for the user.
    pub fn check_fallback(&self, contains: impl Fn(&str) -> bool) -> Result<(), MissingFallback> {
        match self.fallback.as_ref().filter(|path| !contains(path)) {
            Some(path) => Err(MissingFallback {
                path: path.clone(),
                folder: self.source.clone(),
            }),
            None => Ok(()),
        }
    }

    fn read(reader: &mut Reader, entry: &Entry, fields: &Fields<'_>) -> Option<Self> {
        let source = reader.line(entry, TEXT_LEN_MAX)?;
        if source.is_empty() || source.starts_with("sha256:") {
            reader.checked("files", &entry.node, source.parse::<Mount>())?;
        }
        let fallback = fields.get("fallback").and_then(|entry| {
            let text = reader.line(entry, TEXT_LEN_MAX)?;
            let path = text.trim_start_matches("./").trim_start_matches('/');
            let expected = || "expected a file inside the folder of `files`, such as `index.html`".to_owned();
            reader.checked(
                "fallback",
                &entry.node,
                is_normal(path).then(|| path.to_owned()).ok_or_else(expected),
            )
        });
        let immutable = fields
            .get("immutable")
            .map(|entry| guards::texts(reader, Some(entry), immutable_pattern));
        Some(Self {
            source,
            fallback,
            immutable,
        })
    }
}

fn immutable_pattern(text: &str) -> Result<String, String> {
    let pattern = text.trim_start_matches("./").trim_matches('/');
    let is_switch = ["true", "false"]
        .iter()
        .any(|word| text.eq_ignore_ascii_case(word));
    (is_normal(pattern) && !is_switch && !pattern.starts_with('!'))
        .then(|| pattern.to_owned())
        .ok_or_else(|| {
            "expected paths inside the folder of `files`, such as `[assets, \"img/*.webp\"]`, `\"*\"` for all files, or `[]` for none"
                .to_owned()
        })
}

/// The redirect of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// An absolute URL, or a path on the same host. It contains only visible ASCII characters.
    pub to: String,
    /// The status of the response.
    pub status: u16,
}

impl Redirect {
    /// The names in the target that are certainly meant as parameters, such as `id` in `/items/:id`. A port is none.
    pub(super) fn parameters(&self) -> impl Iterator<Item = &str> {
        let colons = self.to.match_indices(':').map(|(at, _)| at);
        colons
            .filter(|at| !self.to[..*at].ends_with(|c: char| c.is_ascii_alphanumeric() || c == ']'))
            .map(|at| parameter_at(&self.to[at + 1..]))
            .filter(|name| !name.is_empty())
    }

    /// The target, in which each parameter is replaced by its `value`. The second argument of that function says whether the
    /// value becomes part of the query or the fragment.
    pub fn filled(&self, value: impl Fn(&str, bool) -> Option<String>) -> String {
        let mut filled = String::new();
        let mut rest = self.to.as_str();
        while let Some((before, after)) = rest.split_once(':') {
            filled.push_str(before);
            let name = parameter_at(after);
            let found = value(name, self.to[..self.to.len() - after.len()].contains(['?', '#']));
            filled.push_str(found.as_deref().unwrap_or(":"));
            rest = &after[found.map_or(0, |_| name.len())..];
        }
        filled + rest
    }

    fn read(reader: &mut Reader, entry: &Entry, fields: &Fields<'_>) -> Option<Self> {
        let to = reader.line(entry, TEXT_LEN_MAX)?;
        let is_path = to.starts_with('/') && !to.starts_with("//");
        let to = if is_path || server_of(&to).is_some() {
            let escaped = |b: u8| {
                if b.is_ascii_graphic() {
                    char::from(b).to_string()
                } else {
                    format!("%{b:02X}")
                }
            };
            Ok(to.bytes().map(escaped).collect::<String>())
        } else {
            Err("expected a URL such as `https://blog.example.com`, or a path such as `/blog`".to_owned())
        };
        let status = fields.get("status").and_then(|entry| {
            let status = match reader.count(entry, &REDIRECT_STATUSES)? {
                304..=306 => Err("expected 301, 302, 303, 307 or 308".to_owned()),
                status => Ok(status as u16),
            };
            reader.checked("status", &entry.node, status)
        });
        let to = reader.checked("redirect", &entry.node, to)?;
        reader.fits("redirect", &to, TEXT_LEN_MAX, entry.node.span);
        Some(Self {
            to,
            status: status.unwrap_or(REDIRECT_STATUS_DEFAULT),
        })
    }
}

/// The name with which `text` begins. A hyphen belongs to a name only between other characters.
fn parameter_at(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c));
    text[..end.unwrap_or(text.len())].trim_end_matches('-')
}

/// The limits on the connections that the host holds for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// The route accepts a connection only while its app has fewer than this many on the host.
    pub connections: u64,
    /// The longest message from a client, in bytes.
    pub message_bytes: u64,
    /// The most subjects that one connection follows.
    pub subjects: u64,
    /// The time between two pings, in milliseconds.
    pub ping_ms: u64,
}

const CONNECTIONS: RangeInclusive<u64> = 1..=1_000_000;
const MESSAGE_BYTES: RangeInclusive<u64> = 1..=16 << 20;
const SUBJECTS: RangeInclusive<u64> = 1..=1_024;
const PINGS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3_600);

pub(super) static PUSH: Object = Object {
    place: "`push`",
    keys: &[
        optional(
            "connections",
            "Most connections that the app holds on one host. Default: 50000.",
            Shape::Count(CONNECTIONS),
        ),
        optional(
            "messageSize",
            "Longest message that a client may send. Default: 1MiB.",
            Shape::Size(MESSAGE_BYTES),
        ),
        optional(
            "subjects",
            "Most subjects that one connection follows. Default: 32.",
            Shape::Count(SUBJECTS),
        ),
        optional(
            "ping",
            "Time between two pings. Default: 25s.",
            Shape::Duration(PINGS),
        ),
    ],
};

impl Default for Push {
    fn default() -> Self {
        Self {
            connections: 50_000,
            message_bytes: 1 << 20,
            subjects: 32,
            // Some load balancers close a connection that is idle for 30 s.
            ping_ms: 25_000,
        }
    }
}

impl Push {
    fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let default = Self::default();
        if !matches!(entry.node.value, Value::Map(_)) {
            return reader.boolean(entry)?.then_some(default);
        }
        let fields = reader.object(entry.key_span, &entry.node, &PUSH)?;
        let mut count = |key, range| fields.get(key).and_then(|entry| reader.count(entry, &range));
        Some(Self {
            connections: count("connections", CONNECTIONS).unwrap_or(default.connections),
            subjects: count("subjects", SUBJECTS).unwrap_or(default.subjects),
            message_bytes: fields
                .get("messageSize")
                .and_then(|entry| reader.size(entry, &MESSAGE_BYTES))
                .unwrap_or(default.message_bytes),
            ping_ms: fields
                .get("ping")
                .and_then(|entry| reader.duration(entry, &PINGS))
                .map_or(default.ping_ms, |ping| ping.as_millis() as u64),
        })
    }

    fn write(&self) -> Keys {
        let mut keys = Keys::default();
        keys.plain("connections", self.connections);
        keys.plain("messageSize", size_text(self.message_bytes));
        keys.plain("subjects", self.subjects);
        keys.plain("ping", duration_text(Duration::from_millis(self.ping_ms)));
        keys
    }
}

impl RouteOptions {
    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the route rejects some clients, so that its paths must not be reachable through another route.
    pub fn is_guarded(&self) -> bool {
        self.jwt.is_some() || self.rate_limit.is_some()
    }

    /// The manifest keys of the options that are set.
    pub fn names(&self) -> Vec<String> {
        let mut names = self.changes(&Self::default());
        names.retain(|name| name != "compress" || self.compress == Some(true));
        names
    }

    /// Reads the options among the `fields` of the route at `node`.
    pub(super) fn read(reader: &mut Reader, node: &Node, fields: &Fields<'_>) -> Self {
        check_combination(reader, node, fields);

        let jwt = fields.get("jwt");
        let is_public = jwt.is_some_and(|entry| entry.node.text() == Some(NO_JWT));
        let options = Self {
            files: fields
                .get("files")
                .and_then(|entry| Files::read(reader, entry, fields)),
            redirect: fields
                .get("redirect")
                .and_then(|entry| Redirect::read(reader, entry, fields)),
            compress: fields.get("compress").and_then(|entry| reader.boolean(entry)),
            response_headers: response_headers::read(reader, fields),
            cors: fields.get("cors").and_then(|entry| Cors::read(reader, entry)),
            rate_limit: fields
                .get("rateLimit")
                .and_then(|entry| RateLimit::read(reader, entry)),
            jwt: jwt
                .filter(|_| !is_public)
                .and_then(|entry| Jwt::read(reader, entry)),
            is_public,
            push: fields.get("push").and_then(|entry| Push::read(reader, entry)),
        };
        if let Some(RateLimit {
            by: LimitKey::Claim(_),
            ..
        }) = options.rate_limit
            && let (Some(entry), None) = (fields.get("rateLimit"), jwt.filter(|_| !is_public))
        {
            let text = "a rate limit by a claim needs verified tokens: add `jwt` to this route, or count by `address`";
            reader
                .faults
                .push(entry.key_span, || FaultKind::Found(text.to_owned()));
        }
        options
    }

    pub(super) fn write(&self, keys: &mut Keys) {
        if let Some(files) = &self.files {
            keys.text("files", &files.source);
            if let Some(fallback) = &files.fallback {
                keys.text("fallback", fallback);
            }
            match files.immutable.as_deref() {
                Some([]) => keys.put("immutable", Yaml::List(Vec::new())),
                patterns => keys.list(
                    "immutable",
                    patterns.into_iter().flatten().cloned().map(Yaml::Text),
                ),
            }
        }

        if let Some(Redirect { to, status }) = &self.redirect {
            keys.text("redirect", to);
            if *status != REDIRECT_STATUS_DEFAULT {
                keys.plain("status", status);
            }
        }

        if let Some(compress) = self.compress {
            keys.plain("compress", compress);
        }
        keys.map("responseHeaders", texts(&self.response_headers));
        keys.map("cors", self.cors.iter().flat_map(|cors| cors.write().0));
        keys.map(
            "rateLimit",
            self.rate_limit.iter().flat_map(|limit| limit.write().0),
        );
        keys.map("jwt", self.jwt.iter().flat_map(|jwt| jwt.write().0));
        if self.is_public {
            keys.text("jwt", NO_JWT);
        }

        match self.push {
            Some(push) if push != Push::default() => keys.map("push", push.write().0),
            push => keys.flag("push", push.is_some()),
        }
    }

    pub(super) fn changes(&self, before: &Self) -> Vec<String> {
        differing([
            ("files", self.files != before.files),
            ("redirect", self.redirect != before.redirect),
            ("compress", self.compress != before.compress),
            (
                "responseHeaders",
                self.response_headers != before.response_headers,
            ),
            ("cors", self.cors != before.cors),
            ("rateLimit", self.rate_limit != before.rate_limit),
            ("jwt", self.jwt != before.jwt),
            ("push", self.push != before.push),
        ])
    }
}

/// Checks that a route has exactly one target, and only the keys that apply to that target.
fn check_combination(reader: &mut Reader, node: &Node, fields: &Fields<'_>) {
    let mut targets = fields
        .all()
        .iter()
        .filter(|entry| ["actor", "files", "redirect"].contains(&entry.key.as_str()));
    let Some(Entry { key: target, .. }) = targets.next() else {
        let text = "a route needs a target: add `actor`, `files` or `redirect`";
        return reader
            .faults
            .push(node.span, || FaultKind::Found(text.to_owned()));
    };
    if let Some(Entry { key, key_span, .. }) = targets.next() {
        let text = format!(
            "a route has only one target: give `{target}` and `{key}` separate routes with different paths"
        );
        return reader.faults.push(*key_span, || FaultKind::Found(text));
    }
    for Entry { key, key_span, .. } in fields.all() {
        let needed = match key.as_str() {
            "fallback" | "immutable" => "files",
            "status" => "redirect",
            "push" | "stripPrefix" | "spinHeaders" => "actor",
            _ => continue,
        };
        if needed != target {
            let text = format!("`{key}` applies only to a route with `{needed}`: remove it");
            reader.faults.push(*key_span, || FaultKind::Found(text));
        }
    }
}
