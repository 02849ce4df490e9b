//! Lists what keeps a project in JavaScript or Python from working as an actor, before anything is installed or compiled.
//!
//! [`imports`] finds the project's own [`source`] files, and the packages that they import. The other modules compare those with
//! tables: [`packages`] and [`locks`] for dependencies, [`patterns`] for code, and [`stores`] for the state of packages. The check
//! reads text and runs nothing, so it can be wrong. Its results are warnings, except for the packages that would fail without an
//! error, such as limiters in memory. The SDKs later name what only installed files show, and check the project's own state with a parser.

mod imports;
mod locks;
mod packages;
mod patterns;
mod source;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use weft_compose::manifest::Actor;

use self::imports::Code;
use self::source::MARK;

/// An obstacle is listed with this many of its places.
const PLACES_MAX: usize = 3;

/// The variables that Node.js, CPython or their libraries for TLS and Postgres would obey, and what applies instead.
const IGNORED_VARIABLES: [(&str, &str); 6] = [
    (
        "LANG LANGUAGE LC_ALL LC_COLLATE LC_TIME",
        "name the locale in the code",
    ),
    (
        "NODE_EXTRA_CA_CERTS NODE_TLS_REJECT_UNAUTHORIZED SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE CURL_CA_BUNDLE",
        "the host verifies all certificates, so give it the authority",
    ),
    (
        "HTTP_PROXY HTTPS_PROXY ALL_PROXY http_proxy https_proxy all_proxy",
        "start the hosts with --proxy-guests",
    ),
    (
        "NODE_OPTIONS NODE_PATH UV_THREADPOOL_SIZE PYTHONPATH PYTHONOPTIMIZE PYTHONHASHSEED PYTHONWARNINGS WEB_CONCURRENCY",
        "the runtime starts during the build, so remove the variable",
    ),
    (
        "PGSSLMODE PGSSLROOTCERT PGSSLCERT PGSSLKEY",
        "the provider's `url` decides about TLS",
    ),
    (
        "PGTZ PGDATESTYLE PGOPTIONS",
        "begin each transaction with `SET LOCAL`",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Runtime {
    Node,
    Python,
}

/// The arguments of an SDK's build script.
struct Build {
    runtime: Runtime,
    actor: String,
    /// The value of `--main`, which only an existing project has.
    main: Option<String>,
    is_worker: bool,
    /// The packages that `--alias` replaces.
    aliased: Vec<String>,
}

/// The folder in which `command` builds, which it may first change with `cd`.
fn folder_of(project: &Path, command: &str) -> PathBuf {
    match Vec::from_iter(command.split_whitespace().take(2))[..] {
        ["cd", folder] => project.join(folder.trim_matches(['\'', '"', ';', '&'])),
        _ => project.to_owned(),
    }
}

/// The content of `package.json`. The build reports an invalid file.
fn package_json(folder: &Path) -> serde_json::Value {
    let text = std::fs::read_to_string(folder.join("package.json")).unwrap_or_default();
    serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default()
}

impl Build {
    /// Reads the script of `package.json` that a command such as `npm run build` names.
    fn of_script(folder: &Path, command: &str) -> Option<Self> {
        let scripts = &package_json(folder)["scripts"];
        command
            .split_whitespace()
            .find_map(|word| Self::of(scripts[word].as_str()?))
    }

    fn of(command: &str) -> Option<Self> {
        let words = command.split(|character: char| character.is_whitespace() || character == '=');
        let words = words.map(|word| word.trim_matches(['\'', '"', ';']));
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));

        let (at, runtime) = words.iter().enumerate().find_map(|(at, word)| {
            let is_of_node = word.ends_with(".weft-sdk/js/build.js") || word.ends_with("weft-build-js");
            let of_python = word
                .ends_with(".weft-sdk/python/build.py")
                .then_some(Runtime::Python);
            Some((at, is_of_node.then_some(Runtime::Node).or(of_python)?))
        })?;

        let arguments = &words[at + 1..];
        let values = |flag: &'static str| {
            let pairs = arguments.windows(2).filter(move |pair| pair[0] == flag);
            pairs.map(|pair| pair[1].to_owned())
        };
        Some(Self {
            runtime,
            actor: (*arguments.first()?).to_owned(),
            main: values("--main").next(),
            is_worker: arguments.contains(&"--worker"),
            aliased: values("--alias").collect(),
        })
    }
}

/// The project, as the checks read it.
struct Subject<'a> {
    folder: &'a Path,
    build: &'a Build,
    /// The actors that the build serves.
    actors: &'a [&'a Actor],
    code: &'a Code,
}

impl Subject<'_> {
    fn has_link(&self, prefix: &str) -> bool {
        let mut keys = self.actors.iter().flat_map(|actor| actor.links.keys());
        keys.any(|key| key.to_string().starts_with(prefix))
    }
}

#[derive(Debug)]
struct Obstacle {
    /// The cause and the remedy.
    text: String,
    places: Vec<String>,
}

/// The obstacles of one build. They are displayed as a warning.
#[derive(Debug)]
pub(crate) struct Obstacles {
    actor: String,
    runtime: Runtime,
    found: Vec<Obstacle>,
    /// The packages that the list names.
    packages: Vec<String>,
    /// The limiters and sessions that keep their state in memory, each with the code of a store that works.
    without_store: BTreeMap<&'static str, &'static str>,
    /// The packages that would do nothing without an error, and whose imports lack the [`MARK`].
    silent: BTreeSet<String>,
}

impl Obstacles {
    /// Checks the project in `folder`, whose `actors` are built by `command`. Returns `None` if there is nothing to report.
    pub(crate) fn find(folder: &Path, command: &str, actors: &[&Actor]) -> Option<Self> {
        let folder = &folder_of(folder, command);
        let build = Build::of(command).or_else(|| Build::of_script(folder, command))?;
        let code = Code::read(folder, &build);
        let subject = Subject {
            folder,
            build: &build,
            actors,
            code: &code,
        };
        let mut obstacles = Self {
            actor: build.actor.clone(),
            runtime: build.runtime,
            found: Vec::new(),
            packages: Vec::new(),
            without_store: BTreeMap::new(),
            silent: BTreeSet::new(),
        };

        stores::check(&subject, &mut obstacles);
        packages::check(&subject, &mut obstacles);
        locks::check(&subject, &mut obstacles);
        // A Worker's own platform has the same rules, and its code is often the output of a framework.
        if !build.is_worker {
            patterns::check(&subject, &mut obstacles);
        }
        for actor in actors {
            obstacles.check_env(actor);
        }
        for (file, reason) in &code.unread {
            obstacles.add(
                file.clone(),
                format!("the check has not read this file: {reason}"),
            );
        }

        (!obstacles.found.is_empty()).then_some(obstacles)
    }

    /// Why the actor must not be built.
    pub(crate) fn refusal(&self) -> Option<String> {
        let silent = Vec::from_iter(self.silent.iter().map(String::as_str));
        let all = Vec::from_iter(self.without_store.keys().chain(&silent).copied());
        let mut text = format!(
            "{} cannot be built, because {} would lose all state after each request: see the remedy above",
            self.actor,
            all.join(" and ")
        );

        if !silent.is_empty() {
            let names = silent.join(" or ");
            text += &format!(
                ". If the actor may lose the state of {names}, add the comment `{MARK}` to each of these imports"
            );
        }
        (!all.is_empty()).then_some(text)
    }

    /// The packages that the list names, separated by spaces.
    pub(crate) fn packages(&self) -> String {
        self.packages.join(" ")
    }

    fn check_env(&mut self, actor: &Actor) {
        let place = || format!("the `env` of {}", actor.name.value.name());

        if actor.asks_for_time_zone() {
            let text = "TZ has no effect, because local time is always UTC: name the zone in the code";
            self.add(place(), text.to_owned());
        }
        if self.runtime == Runtime::Node
            && actor
                .env
                .get("NODE_ENV")
                .is_some_and(|value| value != "production")
        {
            let text = "NODE_ENV has no effect, because it is always `production`: use another variable";
            self.add(place(), text.to_owned());
        }

        for (names, remedy) in IGNORED_VARIABLES {
            for name in names.split(' ').filter(|name| actor.env.contains_key(*name)) {
                self.add(place(), format!("{name} has no effect on the runtime: {remedy}"));
            }
        }
    }

    fn add(&mut self, place: String, text: String) {
        match self.found.iter_mut().find(|known| known.text == text) {
            Some(known) if known.places.last() == Some(&place) => {}
            Some(known) => known.places.push(place),
            None => self.found.push(Obstacle {
                text,
                places: vec![place],
            }),
        }
    }

    fn add_package(&mut self, place: String, name: &str, reason: &str) {
        if !self.has_package(name) {
            self.packages.push(name.to_owned());
        }
        self.add(place, format!("{name} {reason}"));
    }

    /// Adds a package that would do nothing without an error.
    fn add_silent(&mut self, place: String, name: &str, reason: &str) {
        self.add_package(place, name, reason);
        self.silent.insert(name.to_owned());
    }

    fn has_package(&self, name: &str) -> bool {
        self.packages.iter().any(|known| known == name)
    }
}

impl fmt::Display for Obstacles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runtime = match self.runtime {
            Runtime::Node => "Node.js",
            Runtime::Python => "CPython",
        };
        write!(
            f,
            "warning: these parts of {} will not work as they do on {runtime}:",
            self.actor
        )?;

        for Obstacle { text, places } in &self.found {
            let (shown, others) = places.split_at(places.len().min(PLACES_MAX));
            write!(f, "\n  - {}", shown.join(", "))?;
            if !others.is_empty() {
                write!(f, " and {} more", others.len())?;
            }
            write!(f, ": {text}")?;
        }

        for store in BTreeSet::from_iter(self.without_store.values().filter(|store| !store.is_empty())) {
            write!(
                f,
                "\nThese lines keep that state in a key-value store. They need a link, which `weft wit add key-value` adds:\n"
            )?;
            store
                .lines()
                .try_for_each(|line| write!(f, "\n{}", format!("    {line}").trim_end()))?;
        }
        Ok(())
    }
}

/// Compiles a pattern of this module.
fn pattern(source: &str) -> regex::Regex {
    regex::Regex::new(source).expect("the patterns are constants, and the names in them are escaped")
}
