//! Sends the values of a column to Postgres as one array. Pure functions.
//!
//! A statement with a parameter for each value is too long to stay prepared, so the host and the server would parse it for every
//! batch of rows.

use std::fmt::Write as _;

use weft_capabilities::sql::SqlValue;
use weft_capabilities::sql::tables::{Column, Kind};

/// The server's own types without a [`Kind`] that are common in large tables.
const OTHER_TYPES: [&str; 7] = [
    "date",
    "json",
    "jsonb",
    "time",
    "timestamp",
    "timestamptz",
    "uuid",
];

/// The type of an array of values for `column`, if it is known. It has no length or precision, because a cast would cut values.
pub(super) fn type_for(column: &Column) -> Option<String> {
    let is_known =
        !matches!(column.kind, Kind::Other | Kind::Blob) || OTHER_TYPES.contains(&column.base_type.as_str());
    // The table of jobs is described without the names of its types.
    (is_known && !column.base_type.is_empty()).then(|| format!("pg_catalog.{}[]", column.base_type))
}

/// The text of an array.
pub(super) fn literal<'v>(values: impl Iterator<Item = &'v SqlValue>) -> SqlValue {
    let mut text = String::from("{");
    for (at, value) in values.enumerate() {
        if at > 0 {
            text.push(',');
        }
        // Writing to a string cannot fail.
        _ = match value {
            SqlValue::Null => text.write_str("NULL"),
            SqlValue::Boolean(truth) => write!(text, "{truth}"),
            SqlValue::Integer(number) => write!(text, "{number}"),
            SqlValue::Real(number) => write!(text, "{number}"),
            SqlValue::Text(own) if own.as_bytes().contains(&b'"') || own.as_bytes().contains(&b'\\') => {
                write!(text, "\"{}\"", own.replace('\\', "\\\\").replace('"', "\\\""))
            }
            SqlValue::Text(own) => write!(text, "\"{own}\""),
            SqlValue::Blob(bytes) => write!(text, "\"\\\\x{bytes:x}\""),
        };
    }
    text.push('}');
    SqlValue::Text(text)
}
