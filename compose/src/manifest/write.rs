//! Writes the canonical text of a manifest.
//!
//! Owns which texts need quotes: all that any YAML parser might read as another value.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::capability::{self, OptionValue};
use crate::fault::Spanned;
use crate::limits::Limits;
use crate::manifest::{API_VERSION, Actor, Manifest, Provider};
use crate::name::{AppName, DEFAULT_NAMESPACE, HostName, ProviderName};
use crate::record::{CommandRecord, LinkTarget};
use crate::trigger::TriggerKind;

pub(crate) enum Yaml {
    /// A text, written with quotes if it needs them.
    Text(String),
    /// A number, a boolean, or a text that needs no quotes.
    Raw(String),
    List(Vec<Yaml>),
    Map(Vec<(String, Yaml)>),
}

use Yaml::{List, Map, Raw, Text};

pub(super) fn yaml(manifest: &Manifest) -> String {
    let Manifest {
        file: _,
        app,
        version,
        description,
        reserve,
        rollout,
        actors,
        providers,
        triggers,
    } = manifest;
    let app = &app.value;
    let mut keys = Keys::default();
    keys.put("apiVersion", Raw(API_VERSION.to_owned()));
    if app.namespace() != DEFAULT_NAMESPACE {
        keys.text("namespace", app.namespace());
    }
    keys.text("name", app.app());
    for (key, value) in [("version", version), ("description", description)] {
        if let Some(value) = value {
            keys.text(key, value);
        }
    }
    if let Some(places) = reserve {
        keys.put("reserve", Raw(places.to_string()));
    }
    if let Some(rollout) = rollout {
        keys.put("rollout", Map(rollout.write().0));
    }
    keys.map(
        "actors",
        actors
            .iter()
            .map(|(name, actor)| (name.clone(), of_actor(app, actor))),
    );
    keys.map(
        "providers",
        providers
            .iter()
            .map(|(name, provider)| (name.clone(), of_provider(provider))),
    );
    for kind in TriggerKind::ALL {
        let of_kind = triggers
            .iter()
            .filter(|declared| declared.trigger.kind() == *kind);
        keys.list(
            kind.list(),
            of_kind.map(|declared| Map(declared.trigger.write().0)),
        );
    }
    let mut out = String::new();
    write(&Map(keys.0), 0, &mut out);
    out
}

fn of_actor(app: &AppName, actor: &Actor) -> Yaml {
    let Actor {
        name: _,
        component,
        build,
        sources,
        config,
        env,
        args,
        files,
        limits,
        idempotent,
        links,
        secrets,
        allow_from,
        placement,
        probe,
    } = actor;
    let mut keys = Keys::default();
    keys.text("component", &component.value.to_string());
    if let Some(command) = build {
        keys.text("build", command);
    }
    keys.list("sources", sources.iter().cloned().map(Text));
    keys.map("config", texts(config));
    keys.map("env", texts(env));
    keys.list("args", args.iter().cloned().map(Text));
    keys.list("files", files.iter().map(|mount| Text(mount.value.to_string())));
    keys.map("limits", of_limits(limits));
    keys.list(
        "idempotent",
        idempotent.iter().map(|Spanned { value, .. }| Text(value.clone())),
    );
    keys.map(
        "links",
        links
            .iter()
            .map(|(interface, link)| (interface.to_string(), of_target(app, &link.target.value))),
    );
    keys.map(
        "secrets",
        secrets
            .iter()
            .map(|(key, source)| (key.clone(), Text(source.to_string()))),
    );
    keys.list("allowFrom", allow_from.iter().map(|app| Text(app.to_string())));
    if let Some(placement) = placement {
        keys.put("placement", Map(placement.write().0));
    }
    if let Some(probe) = probe {
        keys.text("probe", &probe.to_string());
    }
    Map(keys.0)
}

/// The limits that differ from their defaults.
fn of_limits(limits: &Limits) -> Vec<(String, Yaml)> {
    let defaults = Limits::default().texts();
    let changed = limits.texts().into_iter().zip(defaults);
    let changed = changed.filter(|(own, default)| own != default);
    changed
        .map(|((key, value), _)| (key.to_owned(), Raw(value)))
        .collect()
}

/// A name as the manifest of `app` writes it: short if it is of the same app.
fn short(app: &AppName, of: AppName, name: &str, full: &str) -> String {
    if of == *app {
        name.to_owned()
    } else {
        full.to_owned()
    }
}

fn of_target(app: &AppName, target: &LinkTarget) -> Yaml {
    let mut keys = Keys::default();
    match target {
        LinkTarget::Provider { name, bucket, shared } => {
            keys.text(
                "provider",
                &short(app, name.app_name(), name.name(), name.as_str()),
            );
            if let Some(bucket) = bucket {
                keys.text("bucket", bucket);
            }
            if *shared {
                keys.put("shared", Raw("true".to_owned()));
            }
        }
        LinkTarget::Actor { name } => {
            keys.text("actor", &short(app, name.app_name(), name.name(), name.as_str()))
        }
        LinkTarget::Http { allow } => {
            keys.put("allow", List(allow.iter().map(|a| Text(a.to_string())).collect()))
        }
        LinkTarget::Removed => {}
    }
    Map(keys.0)
}

fn of_provider(provider: &Provider) -> Yaml {
    let Provider {
        name: _,
        capability,
        backend,
        config,
        allow_from,
        command,
        home,
        migrations,
        backup,
    } = provider;
    let mut keys = Keys::default();
    keys.text("capability", &capability.to_string());
    keys.text("backend", &backend.value);
    if let Some(folder) = migrations {
        keys.text("migrations", &folder.value);
    }
    if let Some(backup) = backup {
        let mut policy = Keys::default();
        policy.text("every", &backup.value.every);
        policy.text("to", backup.value.to.name());
        policy.plain("keep", backup.value.keep);
        keys.map("backup", policy.0);
    }
    let options = capability::backend(*capability, &backend.value).map_or(&[][..], |backend| backend.options);
    let is_number = |key: &str| {
        let option = options.iter().find(|option| option.name == key);
        option.is_some_and(|option| matches!(option.value, OptionValue::Number { .. }))
    };
    keys.map(
        "config",
        config.iter().map(|(key, value)| {
            let value = value.clone();
            (key.clone(), if is_number(key) { Raw(value) } else { Text(value) })
        }),
    );
    keys.list("allowFrom", allow_from.iter().map(|app| Text(app.to_string())));
    if let Some(CommandRecord {
        args,
        env,
        host,
        host_labels,
    }) = command
    {
        keys.list("command", args.iter().cloned().map(Text));
        keys.map("env", texts(env));
        keys.host(host.as_ref(), host_labels);
    }
    keys.host(home.host.as_ref(), &home.labels);
    Map(keys.0)
}

pub(crate) fn texts<'a>(map: impl IntoIterator<Item = (&'a String, &'a String)>) -> Vec<(String, Yaml)> {
    map.into_iter()
        .map(|(key, value)| (key.clone(), Text(value.clone())))
        .collect()
}

/// The entries of a map. Empty lists and maps are left out.
#[derive(Default)]
pub(crate) struct Keys(Vec<(String, Yaml)>);

impl Keys {
    fn put(&mut self, key: &str, value: Yaml) {
        self.0.push((key.to_owned(), value));
    }

    /// The host that is selected by its name or by labels.
    fn host(&mut self, host: Option<&HostName>, labels: &BTreeMap<String, String>) {
        if let Some(host) = host {
            self.text("host", host.as_str());
        }
        self.map("hostLabels", texts(labels));
    }

    /// A value that needs no quotes.
    pub(crate) fn plain(&mut self, key: &str, value: impl ToString) {
        self.put(key, Raw(value.to_string()));
    }

    /// A boolean, which is left out if it is `false`, the default.
    pub(crate) fn flag(&mut self, key: &str, value: bool) {
        if value {
            self.put(key, Raw("true".to_owned()));
        }
    }

    /// The provider of a trigger, by its short name if it is of the same app.
    pub(crate) fn provider(&mut self, app: &AppName, provider: &ProviderName) {
        let name = short(app, provider.app_name(), provider.name(), provider.as_str());
        self.text("provider", &name);
    }

    pub(crate) fn text(&mut self, key: &str, text: &str) {
        self.put(key, Text(text.to_owned()));
    }

    pub(crate) fn map(&mut self, key: &str, entries: impl IntoIterator<Item = (String, Yaml)>) {
        let entries: Vec<_> = entries.into_iter().collect();
        if !entries.is_empty() {
            self.put(key, Map(entries));
        }
    }

    pub(crate) fn list(&mut self, key: &str, items: impl IntoIterator<Item = Yaml>) {
        let items: Vec<_> = items.into_iter().collect();
        if !items.is_empty() {
            self.put(key, List(items));
        }
    }
}

/// Writes a value that starts on a new line, `level` levels deep.
fn write(value: &Yaml, level: usize, out: &mut String) {
    let indent = level * 2;
    match value {
        Text(_) | Raw(_) => scalar(value, out),
        List(items) => {
            for item in items {
                let _ = write!(out, "{:indent$}- ", "");
                let at = out.len();
                write(item, level + 1, out);
                // The first key of a map is on the line of the dash.
                if matches!(item, List(_) | Map(_)) {
                    out.replace_range(at..at + indent + 2, "");
                }
            }
        }
        Map(entries) => {
            for (key, value) in entries {
                let _ = write!(out, "{:indent$}", "");
                quoted(key, out);
                out.push(':');
                match value {
                    Text(_) | Raw(_) => {
                        out.push(' ');
                        scalar(value, out);
                    }
                    List(items) if items.is_empty() => out.push_str(" []\n"),
                    Map(entries) if entries.is_empty() => out.push_str(" {}\n"),
                    List(_) | Map(_) => {
                        out.push('\n');
                        write(value, level + 1, out);
                    }
                }
            }
        }
    }
}

fn scalar(value: &Yaml, out: &mut String) {
    match value {
        Text(text) => quoted(text, out),
        Raw(text) => out.push_str(text),
        List(_) | Map(_) => {}
    }
    out.push('\n');
}

fn quoted(text: &str, out: &mut String) {
    if is_plain(text) {
        return out.push_str(text);
    }
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            // Line ends, byte order marks and invisible characters.
            c if c.is_control()
                || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') =>
            {
                let _ = write!(out, "\\U{:08X}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
}

/// Whether every YAML parser, also of version 1.1, reads the text without quotes as the same text.
fn is_plain(text: &str) -> bool {
    const WORDS: &[&str] = &[
        "true", "false", "null", "yes", "no", "on", "off", "y", "n", "inf", "nan", "infinity",
    ];
    let start = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        || text.starts_with("./")
        || text.starts_with("../");
    start
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_./:@*+".contains(&b))
        && !text.ends_with(':')
        && !WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}
