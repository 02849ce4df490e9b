//! Checks that a JSON Schema stays compatible with an earlier version, for users who wrote programs against that one.

use std::collections::BTreeSet;

use serde_json::Value;

/// Whether users write or read the values that a schema describes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flow {
    /// Users write the values: what was accepted must still be accepted.
    In,
    /// Users read the values: what was returned must still be returned.
    Out,
}

/// Compares two documents and collects what the new one lacks.
pub(super) struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    seen: BTreeSet<(String, Flow)>,
    pub(super) lost: Vec<String>,
}

const NONE: &Value = &Value::Null;
/// Bounds of values that users write: the upper ones may only rise, the lower ones may only fall.
const UPPER: [&str; 4] = ["maximum", "maxLength", "maxItems", "maxProperties"];
const LOWER: [&str; 3] = ["minimum", "minLength", "minItems"];

impl<'a> Comparison<'a> {
    /// Compares two documents, in which references are resolved.
    pub(super) fn new(old: &'a Value, new: &'a Value) -> Self {
        Self {
            old,
            new,
            seen: BTreeSet::new(),
            lost: Vec::new(),
        }
    }

    fn lose(&mut self, at: &str, what: &str) {
        self.lost.push(format!("{at}: {what}"));
    }

    pub(super) fn schema(&mut self, at: &str, old: &'a Value, new: &'a Value, flow: Flow) {
        // A schema may contain itself.
        if let Some(reference) = old["$ref"].as_str()
            && !self.seen.insert((reference.to_owned(), flow))
        {
            return;
        }
        let old = resolved(self.old, old);
        let new = resolved(self.new, new);
        let before = texts(&old["type"]);
        let after = texts(&new["type"]);
        // Without a type, any type is allowed.
        // A key that has gained other forms keeps its old one as the first.
        if flow == Flow::In
            && old["anyOf"].is_null()
            && let Some(first) = new["anyOf"].get(0)
        {
            return self.schema(at, old, first, flow);
        }
        let fits = match flow {
            Flow::In => after.is_empty() || !before.is_empty() && before.is_subset(&after),
            Flow::Out => before.is_empty() || !after.is_empty() && after.is_subset(&before),
        };
        if !fits {
            self.lose(at, &format!("it was {before:?} and is {after:?}"));
        }
        if !new["enum"].is_null() && !texts(&old["enum"]).is_subset(&texts(&new["enum"])) {
            self.lose(at, "a value is missing");
        }
        let before = texts(&old["required"]);
        let after = texts(&new["required"]);
        let (more, fewer) = match flow {
            Flow::In => (after, before),
            Flow::Out => (before, after),
        };
        for name in more.difference(&fewer) {
            self.lose(
                at,
                &format!("`{name}` is not as optional, or as certain, as it was"),
            );
        }
        if flow == Flow::In {
            self.bounds(at, old, new);
        }
        for (name, schema) in old["properties"].as_object().into_iter().flatten() {
            match &new["properties"][name] {
                Value::Null => self.lose(at, &format!("`{name}` is missing")),
                now => self.schema(&format!("{at}.{name}"), schema, now, flow),
            }
        }
        for key in ["items", "additionalProperties"] {
            if old[key].is_object() {
                self.schema(&format!("{at}[]"), &old[key], &new[key], flow);
            }
        }
        for key in ["anyOf", "oneOf", "allOf"] {
            let before = items(&old[key]);
            let after = items(&new[key]);
            if before.len() > after.len() {
                self.lose(at, &format!("a choice of `{key}` is missing"));
            }
            for (before, after) in before.iter().zip(after) {
                self.schema(at, before, after, flow);
            }
        }
    }

    fn bounds(&mut self, at: &str, old: &Value, new: &Value) {
        for (keys, may) in [(&UPPER[..], 1.0), (&LOWER[..], -1.0)] {
            for key in keys {
                let Some(after) = new[key].as_f64() else { continue };
                if old[key].as_f64().is_none_or(|before| after * may < before * may) {
                    self.lose(at, &format!("`{key}` is {after} and was {}", old[key]));
                }
            }
        }
    }

    /// Compares all operations of two OpenAPI documents.
    pub(super) fn operations(&mut self) {
        for (path, item) in self.old["paths"].as_object().into_iter().flatten() {
            for (method, old) in item.as_object().into_iter().flatten() {
                let at = format!("{method} {path}");
                let new = &self.new["paths"][path][method];
                if new.is_null() {
                    self.lose(&at, "it is missing");
                } else if method == "parameters" {
                    self.parameters(&at, old, new);
                } else {
                    self.operation(&at, old, new);
                }
            }
        }
    }

    fn operation(&mut self, at: &str, old: &'a Value, new: &'a Value) {
        self.parameters(at, &old["parameters"], &new["parameters"]);
        let body = |operation: &'a Value| content(&operation["requestBody"]);
        self.schema(&format!("{at}, body"), body(old), body(new), Flow::In);
        for (status, response) in old["responses"].as_object().into_iter().flatten() {
            let at = format!("{at}, {status}");
            let now = &new["responses"][status];
            if now.is_null() {
                self.lose(&at, "it is missing");
                continue;
            }
            let response = resolved(self.old, response);
            let now = resolved(self.new, now);
            self.schema(&at, content(response), content(now), Flow::Out);
        }
    }

    fn parameters(&mut self, at: &str, old: &'a Value, new: &'a Value) {
        let find = |all: &'a Value, wanted: &Value| {
            let same = |one: &&Value| one["name"] == wanted["name"] && one["in"] == wanted["in"];
            items(all).iter().find(same)
        };
        for parameter in items(old) {
            let at = format!("{at}, {}", parameter["name"]);
            match find(new, parameter) {
                Some(now) => self.schema(&at, &parameter["schema"], &now["schema"], Flow::In),
                None => self.lose(&at, "it is missing"),
            }
        }
        for parameter in items(new) {
            let was_needed = find(old, parameter).is_some_and(|old| old["required"] == true);
            if parameter["required"] == true && !was_needed {
                self.lose(at, &format!("{} is needed", parameter["name"]));
            }
        }
    }
}

/// The schema of a message's only content type.
fn content(message: &Value) -> &Value {
    let kinds = message["content"].as_object();
    kinds
        .and_then(|kinds| kinds.values().next())
        .map_or(NONE, |kind| &kind["schema"])
}

fn resolved<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).unwrap_or(NONE),
        None => schema,
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A string or an array of strings, as a set.
fn texts(value: &Value) -> BTreeSet<String> {
    match value {
        Value::Array(all) => all.iter().map(ToString::to_string).collect(),
        Value::Null => BTreeSet::new(),
        one => BTreeSet::from([one.to_string()]),
    }
}

#[test]
fn reports_removals_and_accepts_additions() {
    let old = serde_json::json!({
        "type": "object", "required": ["a"],
        "properties": { "a": { "type": "string", "enum": ["x", "y"] }, "n": { "type": "integer", "maximum": 9 } },
    });
    let lost = |change: fn(&mut Value), flow| {
        let mut new = old.clone();
        change(&mut new);
        let mut comparison = Comparison::new(&old, &new);
        comparison.schema("", &old, &new, flow);
        comparison.lost.len()
    };
    for flow in [Flow::In, Flow::Out] {
        assert_eq!(lost(|_| {}, flow), 0);
        assert_eq!(
            lost(
                |new| new["properties"]["b"] = serde_json::json!({ "type": "null" }),
                flow
            ),
            0
        );
        assert_eq!(lost(|new| new["properties"]["n"] = Value::Null, flow), 1);
        assert_eq!(
            lost(
                |new| new["properties"]["a"]["enum"] = serde_json::json!(["x"]),
                flow
            ),
            1
        );
        assert_eq!(
            lost(|new| new["properties"]["a"]["type"] = "integer".into(), flow),
            1
        );
    }
    let more: fn(&mut Value) = |new| new["required"] = serde_json::json!(["a", "n"]);
    let fewer: fn(&mut Value) = |new| new["required"] = serde_json::json!([]);
    let lower: fn(&mut Value) = |new| new["properties"]["n"]["maximum"] = 8.into();
    assert_eq!((lost(more, Flow::In), lost(more, Flow::Out)), (1, 0));
    assert_eq!((lost(fewer, Flow::In), lost(fewer, Flow::Out)), (0, 1));
    assert_eq!((lost(lower, Flow::In), lost(lower, Flow::Out)), (1, 0));
}
