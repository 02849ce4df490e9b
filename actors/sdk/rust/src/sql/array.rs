//! Writes and reads the text of Postgres's arrays.

use std::fmt::Write as _;

use serde::ser::Error as _;
use serde::{Serialize, Serializer};

use super::Value;
use super::params::Param;

/// A parameter that is an array of Postgres, as in `id = ANY($1)`. A field of a row needs no wrapper, and can be a `Vec`.
#[derive(Debug, Clone, Copy)]
pub struct Array<'a, T>(
    /// The elements.
    pub &'a [T],
);

impl<T: Serialize> Serialize for Array<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let elements = self.0.iter().map(|element| element.serialize(Param).map(text_of));
        let elements: Vec<_> = elements.collect::<Result<_, _>>().map_err(S::Error::custom)?;
        serializer.serialize_str(&format!("{{{}}}", elements.join(",")))
    }
}

fn text_of(element: Value) -> String {
    match element {
        Value::Null => "NULL".to_owned(),
        Value::Boolean(value) => value.to_string(),
        Value::Integer(value) => value.to_string(),
        Value::Real(value) => value.to_string(),
        Value::Text(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        Value::Blob(bytes) => bytes.iter().fold(r"\\x".to_owned(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        }),
    }
}

/// Returns the elements of an array as text. An inner array stays one element.
pub(super) fn elements(text: &str) -> Option<Vec<Value>> {
    let inside = text.strip_circumfix('{', '}')?;
    let mut all = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;

    for (at, byte) in inside.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' => depth += 1,
            b'}' => depth = depth.checked_sub(1)?,
            b',' if depth == 0 => {
                all.push(element_of(&inside[start..at])?);
                start = at + 1;
            }
            _ => {}
        }
    }

    if !inside.is_empty() {
        all.push(element_of(&inside[start..])?);
    }
    Some(all)
}

fn element_of(text: &str) -> Option<Value> {
    let Some(quoted) = text.strip_prefix('"') else {
        return Some(if text == "NULL" {
            Value::Null
        } else {
            Value::Text(text.to_owned())
        });
    };

    let mut plain = String::new();
    let mut characters = quoted.strip_suffix('"')?.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => plain.push(characters.next()?),
            // The text is not an array. It may be an object in JSON.
            '"' => return None,
            _ => plain.push(character),
        }
    }
    Some(Value::Text(plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_survive_their_text() {
        let given = [Some("a,b"), None, Some("NULL"), Some("\"\\{}"), Some("")];
        let Ok(Value::Text(text)) = Array(&given).serialize(Param) else {
            panic!("an array is sent as text");
        };

        assert_eq!(text, r#"{"a,b",NULL,"NULL","\"\\{}",""}"#);
        let expected = given.map(|element| element.map_or(Value::Null, |text| Value::Text(text.to_owned())));
        assert_eq!(elements(&text).unwrap(), expected);
        assert_eq!(elements("{}"), Some(Vec::new()));
        assert_eq!(elements(r#"{"a": "b"}"#), None);
    }
}
