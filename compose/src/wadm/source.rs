//! Reads the parts of a wadm manifest, most of which are optional.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::Value as Json;

use crate::fault::Span;
use crate::yaml::tree::{Entry, Node, Value};

/// A value, or the place where it is missing.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    value: Option<&'a Value>,
    pub(super) span: Span,
}

impl<'a> Item<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        Self {
            value: (!node.is_null()).then_some(&node.value),
            span: node.span,
        }
    }

    pub(super) fn exists(self) -> bool {
        self.value.is_some()
    }

    /// Follows keys that have dots between them.
    pub(super) fn get(self, path: &str) -> Self {
        path.split('.').fold(self, |map, key| {
            match map.entries().iter().find(|entry| entry.key == key) {
                Some(entry) => Self::new(&entry.node),
                None => Self { value: None, ..map },
            }
        })
    }

    pub(super) fn text(self) -> Option<&'a str> {
        match self.value? {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        let items = match self.value {
            Some(Value::List(items)) => &items[..],
            _ => &[],
        };
        items.iter().map(|node| Self::new(node))
    }

    /// The entries of a map whose values are strings.
    pub(super) fn texts(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.entries()
            .iter()
            .filter_map(|entry| Some((entry.key.as_str(), Self::new(&entry.node).text()?)))
    }

    fn entries(self) -> &'a [Entry] {
        match self.value {
            Some(Value::Map(entries)) => entries,
            _ => &[],
        }
    }
}

/// The settings that a provider receives for one link, with lower-case keys. Values use the syntax of backend options.
/// The converter removes each setting that it can convert, and reports the rest.
#[derive(Default)]
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn add_values(&mut self, values: BTreeMap<&str, &str>) {
        for (key, value) in values {
            let json = match key {
                "config_json" => Some(value.into()),
                "config_b64" => STANDARD_NO_PAD.decode(value.trim().trim_end_matches('=')).ok(),
                _ => None,
            };
            let packed: Option<BTreeMap<String, Json>> =
                json.and_then(|json| serde_json::from_slice(&json).ok());
            for (key, value) in packed.unwrap_or_else(|| [(key.to_owned(), value.into())].into()) {
                let text = match value {
                    Json::Null => continue,
                    Json::String(text) => text,
                    other => other.to_string(),
                };
                self.0.insert(key.to_lowercase(), text.replace("${", "$${"));
            }
        }
    }

    pub(super) fn add_secrets(&mut self, sources: BTreeMap<&str, String>) {
        self.0.extend(
            sources
                .into_iter()
                .map(|(key, source)| (key.to_lowercase(), format!("${{{source}}}"))),
        );
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key)
    }

    /// A value with commas between its items.
    pub(super) fn take_list(&mut self, key: &str) -> Vec<String> {
        let list = self.take(key).unwrap_or_default();
        list.split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    }

    pub(super) fn rest(self) -> impl Iterator<Item = String> {
        self.0.into_keys()
    }
}
