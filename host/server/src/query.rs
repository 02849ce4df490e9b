//! Builds the path of a request to the admin API.

use serde::Serialize;
use serde_json::Value;

/// A path with the fields of `query` that are set.
pub fn with_query(path: &str, query: &impl Serialize) -> String {
    let (fields, mut text) = (
        serde_json::json!(query),
        url::form_urlencoded::Serializer::new(String::new()),
    );
    for (name, value) in fields.as_object().into_iter().flatten() {
        match value {
            Value::Null => continue,
            Value::String(value) => text.append_pair(name, value),
            value => text.append_pair(name, &value.to_string()),
        };
    }
    format!("{path}?{}", text.finish())
}
