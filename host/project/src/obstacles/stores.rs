//! Finds the limiters, sessions and caches that keep their default store, which is memory.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::source::Source;
use super::{Obstacles, Subject, pattern};

const LIMITER: &str = "counts in memory, which starts empty in each request, so it never limits anyone: give it the store below, \
    or use the route's `rateLimit`";
const LIMITER_WITHOUT_STORE: &str = "counts in memory, which starts empty in each request, so it never limits anyone: use the \
    route's `rateLimit`, which needs no store";
const SESSIONS: &str = "keeps sessions in memory, which starts empty in each request, so no login lasts: give it the store below";

/// Matches the option `store`, but no other use of that word.
const STORE: &str = r"[{,]\s*store\s*[:,}]|\.store\s*=[^=]";

/// This package also has a client, which limits nothing.
const BETTER_AUTH: &str = "better-auth";

/// A package whose default store is memory.
struct Stateful {
    packages: &'static str,
    reason: &'static str,
    /// Matches the option that names a store.
    option: &'static str,
    /// The code of a store that works, or an empty string if `reason` has another remedy. Only a cache has none, because a comment can allow it.
    store: Option<&'static str>,
}

const STATEFUL: [Stateful; 9] = [
    Stateful {
        packages: "express-rate-limit express-slow-down hono-rate-limiter",
        reason: LIMITER,
        option: STORE,
        store: Some(include_str!("stores/express.txt")),
    },
    Stateful {
        packages: "@fastify/rate-limit fastify-rate-limit",
        reason: LIMITER,
        option: r"[{,]\s*(store|redis)\s*[:,}]|\.(store|redis)\s*=[^=]",
        store: Some(include_str!("stores/fastify.txt")),
    },
    Stateful {
        packages: "flask_limiter limits slowapi",
        reason: LIMITER,
        option: r"(?s)\bweft://|\bSTORAGE_SCHEME\b.*\bstorage_uri\b",
        store: Some(include_str!("stores/python.txt")),
    },
    Stateful {
        packages: BETTER_AUTH,
        reason: "counts logins in memory, which starts empty in each request, so it never limits anyone: give it the store below",
        option: r#"\b(customStorage|secondaryStorage)\b|\bstorage\s*:\s*['"]database|\brateLimit\s*:\s*\{\s*enabled\s*:\s*false"#,
        store: Some(include_str!("stores/better-auth.txt")),
    },
    Stateful {
        packages: "@nestjs/throttler rate-limiter-flexible express-brute",
        reason: LIMITER_WITHOUT_STORE,
        option: r"[{,]\s*(storage|storeClient)\s*[:,}]",
        store: Some(""),
    },
    Stateful {
        packages: "express-session @fastify/session",
        reason: SESSIONS,
        option: STORE,
        store: Some(include_str!("stores/sessions.txt")),
    },
    Stateful {
        packages: "hono-sessions",
        reason: "keeps sessions in memory, which starts empty in each request, so no login lasts: use its CookieStore",
        option: STORE,
        store: Some(""),
    },
    Stateful {
        packages: "flask_session",
        reason: "keeps sessions in memory or in files, so no login lasts: use the SESSION_TYPE `sqlalchemy`, or Flask's own cookies",
        option: r#"\bSESSION_TYPE\W+sqlalchemy"#,
        store: Some(""),
    },
    Stateful {
        packages: "flask_caching fastapi_cache",
        reason: "keeps its entries in memory, which starts empty in each request: use weft_sdk.kv",
        option: r"\bclass \w+\((\w+\.)*(BaseCache|Backend)\)",
        store: None,
    },
];

static STORE_IN_MEMORY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r#"\bnew\s+[\w.]*(MemoryStore|RateLimiterMemory)\b|\bMemoryStorage\(|['"]memory://"#)
});
/// Matches a store that depends on a condition, such as a variable that the actor may lack.
static OPTIONAL_STORE: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"\b(store|redis)\s*:[^,]*\b(undefined|null)\b"));
/// Matches the names under which the packages export their middleware.
static MIDDLEWARE: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)limit|slow|session|default|betterAuth"));

/// The packages whose default store fails the build.
pub(super) fn limiters() -> impl Iterator<Item = &'static str> {
    let limiters = STATEFUL.iter().filter(|stateful| stateful.store.is_some());
    limiters.flat_map(|stateful| stateful.packages.split(' '))
}

/// The packages for caches, whose default store fails the build unless a comment accepts it.
pub(super) fn caches() -> impl Iterator<Item = &'static str> {
    let caches = STATEFUL.iter().filter(|stateful| stateful.store.is_none());
    caches.flat_map(|stateful| stateful.packages.split(' '))
}

/// A place at which JavaScript calls a package, or registers it as a plugin.
struct Call<'s> {
    source: &'s Source,
    package: &'static str,
    at: usize,
    /// The object with all options, if it is written within the call.
    options: Option<Range<usize>>,
}

pub(super) fn check(subject: &Subject<'_>, obstacles: &mut Obstacles) {
    let sources = &subject.code.sources;
    let names_memory = || {
        sources
            .iter()
            .any(|source| source.find(&STORE_IN_MEMORY).next().is_some())
    };

    let packages = STATEFUL
        .iter()
        .flat_map(|stateful| stateful.packages.split(' ').map(move |name| (stateful, name)));
    let imported = Vec::from_iter(
        packages.filter_map(|(stateful, name)| Some((stateful, name, subject.code.packages.get(name)?))),
    );
    let calls = Vec::from_iter(
        imported
            .iter()
            .flat_map(|(_, name, _)| sources.iter().flat_map(|source| calls_of(source, name))),
    );

    for (stateful, name, imported_at) in imported {
        let option = pattern(stateful.option);
        let own = Vec::from_iter(calls.iter().filter(|call| call.package == name));

        if name == BETTER_AUTH && own.is_empty() {
            continue;
        }

        let lacks_store = |call: &&&Call<'_>| {
            let options = call.options.clone().map(|options| &call.source.code[options]);
            options.is_some_and(|options| !option.is_match(options) || OPTIONAL_STORE.is_match(options))
        };
        let mut places = Vec::from_iter(
            own.iter()
                .filter(lacks_store)
                .map(|call| call.source.place(call.at)),
        );

        let has_other_options = own.is_empty() || own.iter().any(|call| call.options.is_none());
        if places.is_empty()
            && (has_other_options && !is_outside_calls(&option, sources, &calls) || names_memory())
        {
            places.push(imported_at.clone());
        }

        for place in places {
            match stateful.store {
                Some(store) => {
                    obstacles.add_package(place, name, stateful.reason);
                    obstacles.without_store.insert(name, store);
                }
                None => obstacles.add_silent(place, name, stateful.reason),
            }
        }
    }
}

/// Whether the code has `option` in a place where it can belong to any call.
fn is_outside_calls(option: &Regex, sources: &[Source], calls: &[Call<'_>]) -> bool {
    sources.iter().any(|source| {
        let in_file = calls.iter().filter(|call| call.source.path == source.path);
        let taken = Vec::from_iter(in_file.filter_map(|call| call.options.as_ref()));

        let mut found = option.find_iter(&source.code);
        found.any(|found| !taken.iter().any(|options| options.contains(&found.start())))
    })
}

fn calls_of<'s>(source: &'s Source, package: &'static str) -> Vec<Call<'s>> {
    if !source.code.contains(package) {
        return Vec::new();
    }

    let quoted = format!(r#"['"]{}(?:/minimal)?['"]"#, regex::escape(package));
    let binding = pattern(&format!(
        r"\b(?:import|const|let|var)\s*(?<whole>\w+)?[\s,]*(?:\{{(?<parts>[^{{}}]*)\}})?\s*(?:from\s*|=\s*require\(\s*){quoted}"
    ));
    let mut names = vec![format!(r"(?:require|import)\({quoted}\)(?:\.\w+)?")];
    for (_, found) in source.find(&binding) {
        let parts = found
            .name("parts")
            .into_iter()
            .flat_map(|parts| parts.as_str().split(','));
        let parts = parts
            .filter(|part| MIDDLEWARE.is_match(part))
            .filter_map(|part| part.trim().rsplit([' ', ':']).next());

        let whole = found.name("whole").map(|whole| whole.as_str());
        names.extend(whole.into_iter().chain(parts).map(regex::escape));
    }

    let names = names.join("|");
    let call = pattern(&format!(
        r"\b(?:register\(\s*(?:{names})\s*[,)]|(?:{names})\s*\()\s*"
    ));
    let calls = source.find(&call).map(|(at, found)| {
        let start = found.get_match().end();
        let object = source.code[start..]
            .starts_with('{')
            .then(|| start..(source.end_of_brackets(start + 1) + 1).min(source.code.len()));

        Call {
            source,
            package,
            at,
            options: object.filter(|object| !source.bare[object.clone()].contains("...")),
        }
    });
    calls.collect()
}
