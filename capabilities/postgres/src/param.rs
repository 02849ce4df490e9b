//! Encodes parameters for the server.
//!
//! All values but bytes are sent as text, which the server parses as the type that the statement needs. So an integer
//! may be compared with a `numeric`, and a string may be stored as a `uuid`, a `timestamptz` or an array. It is still a
//! value, never a part of the statement.

use std::error::Error;
use std::fmt::{self, Write as _};

use bytes::BytesMut;
use tokio_postgres::types::{Format, IsNull, ToSql, Type};
use weft_capabilities::sql::{SqlError, SqlValue};

const NUMBERS: [Type; 6] = [
    Type::INT2,
    Type::INT4,
    Type::INT8,
    Type::FLOAT4,
    Type::FLOAT8,
    Type::NUMERIC,
];

/// A value that is sent as a parameter. Its `Debug` output hides the value, because the client logs parameters.
pub(crate) struct Param<'a>(pub(crate) &'a SqlValue);

/// Checks the number of parameters, and that bytes are only given where the statement expects them.
pub(crate) fn check(places: &[Type], params: &[SqlValue]) -> Result<(), SqlError> {
    if places.len() != params.len() {
        let message = format!(
            "the statement has {} parameters, but {} were given",
            places.len(),
            params.len()
        );
        return Err(SqlError::Syntax { message });
    }
    for (n, (place, param)) in places.iter().zip(params).enumerate() {
        if matches!(param, SqlValue::Blob(_)) && *place != Type::BYTEA {
            let message = format!(
                "parameter ${} is a blob, but the statement expects {}",
                n + 1,
                place.name()
            );
            return Err(SqlError::Syntax { message });
        }
    }
    Ok(())
}

/// Whether the server would cut or round a value to the type of its place. A wider column would have kept that value.
pub(crate) fn would_round(places: &[Type], params: &[SqlValue]) -> bool {
    let is_wider_than_f32 = |text: &str| {
        let narrow = text
            .parse::<f32>()
            .map(|narrow| narrow.to_string().parse::<f64>().ok());
        narrow.is_ok_and(|narrow| narrow != text.parse().ok())
    };
    let has_more_than_zeros =
        |text: Option<&str>| text.is_some_and(|text| text.contains(|c| ('1'..='9').contains(&c)));

    places.iter().zip(params).any(|(place, param)| match param {
        SqlValue::Real(number) if *place == Type::FLOAT4 => is_wider_than_f32(&number.to_string()),
        SqlValue::Integer(number) if *place == Type::FLOAT4 => is_wider_than_f32(&number.to_string()),
        SqlValue::Text(text) if *place == Type::FLOAT4 => is_wider_than_f32(text),
        SqlValue::Text(text) if *place == Type::DATE => has_more_than_zeros(text.get("2000-01-01".len()..)),
        SqlValue::Text(text) if [Type::TIMESTAMP, Type::TIME].contains(place) => {
            let time = text.split_once(':').map(|(_, time)| time);
            has_more_than_zeros(time.and_then(|time| Some(time.split_once(['+', '-'])?.1)))
        }
        _ => false,
    })
}

impl fmt::Debug for Param<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
}

impl ToSql for Param<'_> {
    fn to_sql(&self, place: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self.0 {
            SqlValue::Null => return Ok(IsNull::Yes),
            // Schemas that come from SQLite store truth values as numbers.
            SqlValue::Boolean(truth) if NUMBERS.contains(place) => write!(out, "{}", u8::from(*truth))?,
            SqlValue::Boolean(true) => out.extend_from_slice(b"true"),
            SqlValue::Boolean(false) => out.extend_from_slice(b"false"),
            SqlValue::Integer(number) => write!(out, "{number}")?,
            // The shortest plain decimal of the number, which a text column stores as it is. Postgres accepts `NaN` and
            // `inf`, too.
            SqlValue::Real(number) => write!(out, "{number}")?,
            SqlValue::Text(text) => out.extend_from_slice(text.as_bytes()),
            SqlValue::Blob(bytes) => out.extend_from_slice(bytes),
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        match self.0 {
            SqlValue::Blob(_) => Format::Binary,
            _ => Format::Text,
        }
    }

    fn to_sql_checked(
        &self,
        place: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.to_sql(place, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_its_place_cannot_hold_would_be_rounded() {
        let text = |text: &str| SqlValue::Text(text.to_owned());
        for (place, value, is_rounded) in [
            (Type::FLOAT4, SqlValue::Real(0.1), false),
            (Type::FLOAT4, SqlValue::Real(0.123_456_789_012), true),
            (Type::FLOAT4, SqlValue::Integer(16_777_217), true),
            (Type::FLOAT4, text("1.000000001"), true),
            (Type::FLOAT8, SqlValue::Real(0.123_456_789_012), false),
            (Type::DATE, text("2024-02-29T00:00:00Z"), false),
            (Type::DATE, text("2024-02-29 10:00"), true),
            (Type::TIMESTAMP, text("2024-02-29 10:00:00.5+00:00"), false),
            (Type::TIMESTAMP, text("2024-02-29 10:00:00-05"), true),
            (Type::TIMESTAMPTZ, text("2024-02-29 10:00:00-05"), false),
        ] {
            assert_eq!(
                would_round(std::slice::from_ref(&place), std::slice::from_ref(&value)),
                is_rounded,
                "{value:?} as {place}"
            );
        }
    }
}
