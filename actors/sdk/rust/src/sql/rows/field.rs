//! Converts one value of a row.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::SeqDeserializer;
use serde::de::{Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

use super::Error;
use crate::sql::params::JSON_NAME;
use crate::sql::{Json, Value, array, timestamps};

/// How a value appears to a type that takes any kind of value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    /// The text is a document.
    Json,
    /// The text is an array of documents.
    JsonArray,
    /// A trial has no value at this position.
    Absent,
}

impl Form {
    /// The form of a column with this type of Postgres.
    pub(super) fn of_type(name: &str) -> Self {
        match name {
            "json" | "jsonb" => Self::Json,
            "_json" | "_jsonb" => Self::JsonArray,
            _ => Self::Plain,
        }
    }
}

/// One value of a row.
pub(super) struct Field(pub(super) Value, pub(super) Form);

impl IntoDeserializer<'_, Error> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

type Parser<'a> = serde_json::Deserializer<serde_json::de::IoRead<&'a [u8]>>;

fn parse<T>(text: &str, read: impl FnOnce(&mut Parser<'_>) -> serde_json::Result<T>) -> Result<T, Error> {
    let mut json = serde_json::Deserializer::from_reader(text.as_bytes());
    let value = read(&mut json).map_err(Error::custom)?;
    json.end().map_err(Error::custom)?;
    Ok(value)
}

/// Defines the methods for numbers. Postgres returns a `numeric`, such as a sum, as text.
macro_rules! numbers {
    ($visit:ident as $kind:ty: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match &self.0 {
                Value::Text(text) if let Ok(number) = text.parse::<$kind>() => visitor.$visit(number),
                _ => self.plain(visitor),
            }
        }
    )*};
}

/// Defines the methods for strings, which get the text of a document.
macro_rules! strings {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.plain(visitor)
        }
    )*};
}

impl Field {
    fn plain<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor
                .visit_unit::<Error>()
                .map_err(|_| Error::custom("it is NULL, which needs an `Option`")),
            Value::Boolean(value) => visitor.visit_bool(value),
            Value::Integer(value) => visitor.visit_i64(value),
            Value::Real(value) => visitor.visit_f64(value),
            Value::Text(value) => visitor.visit_string(timestamps::from_sql::<V::Value>(value)),
            Value::Blob(value) => visitor.visit_byte_buf(value),
        }
    }
}

impl<'de> Deserializer<'de> for Field {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match (&self.0, self.1) {
            (Value::Text(text), Form::Json) => parse(text, |json| json.deserialize_any(visitor)),
            (Value::Text(_), Form::JsonArray) => self.deserialize_seq(visitor),
            _ => self.plain(visitor),
        }
    }

    /// SQLite stores a boolean as 0 or 1, and an array of Postgres has `t` or `f`.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Integer(number @ 0..=1) => visitor.visit_bool(number == 1),
            Value::Text(text) if text == "t" || text == "f" => visitor.visit_bool(text == "t"),
            Value::Text(text)
                if self.1 == Form::Json
                    && let Ok(value) = text.trim().parse() =>
            {
                visitor.visit_bool(value)
            }
            _ => self.plain(visitor),
        }
    }

    numbers!(visit_i64 as i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    numbers!(visit_u64 as u64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    numbers!(visit_i128 as i128: deserialize_i128);
    numbers!(visit_u128 as u128: deserialize_u128);
    numbers!(visit_f64 as f64: deserialize_f64);
    strings!(deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf);
    strings!(deserialize_identifier deserialize_ignored_any);

    /// Serde would turn a number that is too large into infinity.
    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match f64::deserialize(self)? {
            number if number.is_finite() && (number as f32).is_infinite() => {
                Err(Error::custom("the number is too large"))
            }
            number => visitor.visit_f64(number),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Text(text) if name == JSON_NAME => parse(&text, |json| visitor.visit_newtype_struct(json)),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Blob(bytes) => SeqDeserializer::new(bytes.into_iter()).deserialize_any(visitor),
            Value::Text(text) if self.1 == Form::Json => parse(&text, |json| json.deserialize_any(visitor)),
            Value::Text(ref text) if let Some(elements) = array::elements(text) => {
                let form = if self.1 == Form::JsonArray {
                    Form::Json
                } else {
                    Form::Plain
                };
                let fields = elements.into_iter().map(|element| Field(element, form));
                SeqDeserializer::new(fields).deserialize_any(visitor)
            }
            _ => self.plain(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    /// No text is a map, so this parses a column whose type the database does not tell, such as any column of SQLite.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Text(text) => parse(&text, |json| json.deserialize_any(visitor)),
            _ => self.plain(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Text(text) if self.1 == Form::Json => {
                parse(&text, |json| json.deserialize_enum(name, variants, visitor))
            }
            Value::Text(variant) => visitor.visit_enum(variant.into_deserializer()),
            _ => self.plain(visitor),
        }
    }

    forward_to_deserialize_any! { unit unit_struct tuple_struct }
}

/// Outside a row, the wrapper is transparent.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Inner<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Inner<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<T, D::Error> {
                T::deserialize(deserializer)
            }
        }

        deserializer
            .deserialize_newtype_struct(JSON_NAME, Inner(PhantomData))
            .map(Json)
    }
}
