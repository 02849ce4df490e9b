//! Writes YAML. A string gets quotes if any YAML parser might read it as another value.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::name::{AppName, HostName, ProviderName};

pub(crate) enum Yaml {
    /// A string, written with quotes if it needs them.
    Text(String),
    /// A number, a boolean, or a string that needs no quotes.
    Raw(String),
    List(Vec<Yaml>),
    Map(Vec<(String, Yaml)>),
}

use Yaml::{List, Map, Raw, Text};

pub(crate) fn texts<'a>(map: impl IntoIterator<Item = (&'a String, &'a String)>) -> Vec<(String, Yaml)> {
    map.into_iter()
        .map(|(key, value)| (key.clone(), Text(value.clone())))
        .collect()
}

/// The entries of a map. Empty lists and maps are left out.
#[derive(Default)]
pub(crate) struct Keys(pub(crate) Vec<(String, Yaml)>);

impl Keys {
    pub(crate) fn put(&mut self, key: &str, value: Yaml) {
        self.0.push((key.to_owned(), value));
    }

    /// The host that is selected by its name or by labels.
    pub(crate) fn host(&mut self, host: Option<&HostName>, labels: &BTreeMap<String, String>) {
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

/// A name as the manifest of `app` writes it: short if it is of the same app.
pub(crate) fn short(app: &AppName, of: AppName, name: &str, full: &str) -> String {
    if of == *app {
        name.to_owned()
    } else {
        full.to_owned()
    }
}

/// Writes a value that starts on a new line, `level` levels deep.
pub(crate) fn write(value: &Yaml, level: usize, out: &mut String) {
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
