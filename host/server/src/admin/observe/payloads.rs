//! Redacts sensitive fields in the payloads of calls and messages.

use serde_json::{Map, Value, json};
use weft_runtime::tape::http::CREDENTIALS;

const HIDDEN: &str = "***";
/// The longest text that is shown, in bytes.
const TEXT_LEN_MAX: usize = 1_024;
/// Maximum nesting depth that is shown. It is well below the limits of JSON parsers.
const DEPTH_MAX: usize = 32;

/// Hides fields by words in their names, whatever their case and separators.
pub(crate) struct Redactor(Vec<String>);

fn letters(name: &str) -> String {
    name.chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

impl Redactor {
    /// Creates a redactor that hides credentials and the comma-separated `words`.
    pub(crate) fn new(words: &str) -> Self {
        Self(
            words
                .split(',')
                .chain(CREDENTIALS)
                .map(letters)
                .filter(|word| !word.is_empty())
                .collect(),
        )
    }

    fn hides(&self, name: &str) -> bool {
        let name = letters(name);
        self.0.iter().any(|word| name.contains(word))
    }

    /// Returns `value`, the content of the field `name`, with its sensitive parts hidden.
    pub(crate) fn field(&self, name: &str, value: Value, depth: usize) -> Value {
        match value {
            _ if depth > DEPTH_MAX || self.hides(name) => HIDDEN.into(),
            Value::Object(fields) => self.fields(fields, depth + 1).into(),
            // WIT has headers and maps as lists of pairs.
            Value::Array(pair) if matches!(&pair[..], [Value::String(name), _] if self.hides(name)) => {
                json!([self.field("", pair[0].clone(), depth + 1), HIDDEN])
            }
            Value::Array(items) => items
                .into_iter()
                .map(|item| self.field("", item, depth + 1))
                .collect(),
            Value::String(text) => self.text(&text, depth),
            plain => plain,
        }
    }

    /// Returns the value of a `key` or `name` field if it is a sensitive word, as in `set(key: "password", value: …)`
    /// or `get(key: "password")`.
    pub(crate) fn label(&self, fields: &Map<String, Value>) -> Option<String> {
        let labels = fields
            .iter()
            .filter(|(name, _)| matches!(&*letters(name), "key" | "name"));
        labels
            .filter_map(|(_, label)| label.as_str())
            .find(|label| self.hides(label))
            .map(str::to_owned)
    }

    pub(crate) fn fields(&self, fields: Map<String, Value>, depth: usize) -> Map<String, Value> {
        let label = self.label(&fields);
        let shown = fields.into_iter().map(|(name, value)| {
            let label = label.as_ref().filter(|_| letters(&name) == "value");
            let value = self.field(label.unwrap_or(&name), value, depth);
            (name, value)
        });
        shown.collect()
    }

    fn text(&self, text: &str, depth: usize) -> Value {
        match serde_json::from_str(text) {
            Ok(document @ (Value::Object(_) | Value::Array(_))) => self.field("", document, depth + 1),
            // The string may be a URL or a non-JSON document that contains a sensitive field.
            _ if text.contains([':', '=', '>']) && self.hides(text) => HIDDEN.into(),
            _ if text.len() > TEXT_LEN_MAX => format!(
                "{}… ({} bytes)",
                &text[..text.floor_char_boundary(TEXT_LEN_MAX)],
                text.len()
            )
            .into(),
            _ => text.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_hidden_however_they_are_spelled_or_nested() {
        let redactor = Redactor::new("e-mail, ,");
        for value in [
            json!({ "Password": "hunter2" }),
            json!({ "user": [{ "X-API-Key": ["hunter2"] }] }),
            json!({ "customerEmail": "hunter2" }),
            json!({ "key": "session/7", "value": "hunter2" }),
            json!({ "Name": "password", "Value": "hunter2" }),
            json!([["authorization", "hunter2"]]),
            json!(r#"{"inner": "{\"access_token\": \"hunter2\"}"}"#),
            json!(r#"{"password": "hunter2", "cut"#),
            json!("https://example.com/?token=hunter2"),
            json!("<password>hunter2</password>"),
        ] {
            let shown = redactor
                .field("", json!({ "product": "rug", "more": value }), 0)
                .to_string();
            assert!(
                !shown.contains("hunter2") && shown.contains(HIDDEN) && shown.contains("rug"),
                "{shown}"
            );
        }
    }
}
