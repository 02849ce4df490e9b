//! Converts rows to ordinary values, through serde.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{Error, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

use super::params::JSON_NAME;
use super::{Json, ResultSet, Value, array, timestamps};
use crate::StoreError;

pub(super) fn convert<T: DeserializeOwned>(
    ResultSet { columns, rows }: ResultSet,
) -> Result<Vec<T>, StoreError> {
    let convert_row = |(number, values): (usize, Vec<Value>)| {
        let row = Row {
            columns: columns.iter(),
            values: values.into_iter(),
        };
        T::deserialize(row).map_err(|error| {
            let wanted = std::any::type_name::<T>();
            StoreError::conversion(format_args!(
                "row {number} of the result does not fit {wanted}: {error}"
            ))
        })
    };
    (1..).zip(rows).map(convert_row).collect()
}

/// The fields of a row that have not been read.
struct Row<'a> {
    columns: std::slice::Iter<'a, String>,
    values: std::vec::IntoIter<Value>,
}

impl Row<'_> {
    fn read<T>(&mut self, read: impl FnOnce(Field) -> Result<T, Error>) -> Result<T, Error> {
        let (column, value) = self
            .columns
            .next()
            .zip(self.values.next())
            .ok_or_else(|| Error::custom("a column is missing"))?;
        read(Field(value)).map_err(|error| Error::custom(format_args!("column `{column}`: {error}")))
    }

    fn with_len(self, len: usize) -> Result<Self, Error> {
        match self.values.len() {
            found if found == len => Ok(self),
            found => Err(Error::custom(format_args!(
                "it has {found} columns instead of {len}"
            ))),
        }
    }
}

/// Defines the methods for types that take the only column of a row.
macro_rules! single {
    ($($method:ident($($name:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, Error> {
            self.with_len(1)?.read(|field| field.$method($($name,)* visitor))
        }
    )*};
}

impl<'de> Deserializer<'de> for Row<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.with_len(len)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    single! {
        deserialize_bool() deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128() deserialize_f32()
        deserialize_f64() deserialize_char() deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_seq() deserialize_newtype_struct(name: &'static str)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    forward_to_deserialize_any! { unit unit_struct map struct identifier ignored_any }
}

impl<'de> MapAccess<'de> for Row<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let column = self.columns.as_slice().first();
        column
            .map(|column| seed.deserialize(StrDeserializer::new(column)))
            .transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        self.read(|field| seed.deserialize(field))
    }
}

impl<'de> SeqAccess<'de> for Row<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        (self.values.len() > 0)
            .then(|| self.next_value_seed(seed))
            .transpose()
    }
}

/// One value of a row.
struct Field(Value);

impl IntoDeserializer<'_, Error> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines the methods for numbers. Postgres returns a `numeric`, such as a sum, as text.
macro_rules! numbers {
    ($visit:ident as $kind:ty: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match &self.0 {
                Value::Text(text) if let Ok(number) = text.parse::<$kind>() => visitor.$visit(number),
                _ => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Field {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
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

    /// SQLite stores a boolean as 0 or 1, and an array of Postgres has `t` or `f`.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Integer(number @ 0..=1) => visitor.visit_bool(number == 1),
            Value::Text(text) if text == "t" || text == "f" => visitor.visit_bool(text == "t"),
            _ => self.deserialize_any(visitor),
        }
    }

    numbers!(visit_i64 as i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    numbers!(visit_u64 as u64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    numbers!(visit_i128 as i128: deserialize_i128);
    numbers!(visit_u128 as u128: deserialize_u128);
    numbers!(visit_f64 as f64: deserialize_f64);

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
            Value::Text(text) if name == JSON_NAME => {
                let mut json = serde_json::Deserializer::from_reader(text.as_bytes());
                let value = visitor.visit_newtype_struct(&mut json);
                value
                    .and_then(|value| json.end().map(|()| value))
                    .map_err(Error::custom)
            }
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Blob(bytes) => SeqDeserializer::new(bytes.into_iter()).deserialize_any(visitor),
            Value::Text(ref text) if let Some(elements) = array::elements(text) => {
                SeqDeserializer::new(elements.into_iter().map(Field)).deserialize_any(visitor)
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Text(variant) => visitor.visit_enum(variant.into_deserializer()),
            _ => self.deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! { char str string bytes byte_buf unit unit_struct tuple_struct map struct identifier ignored_any }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn row<T: DeserializeOwned>(fields: &[(&str, Value)]) -> Result<T, String> {
        let (columns, values) = fields
            .iter()
            .map(|(name, value)| (name.to_string(), value.clone()))
            .unzip();
        let rows = convert(ResultSet {
            columns,
            rows: vec![values],
        });
        rows.map(|mut rows| rows.remove(0))
            .map_err(|error| error.to_string())
    }

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum State {
        Paid,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Booking {
        nights: u8,
        is_paid: bool,
        total: f64,
        note: Option<String>,
        state: State,
        photo: Vec<u8>,
        tags: Json<Vec<String>>,
    }

    #[test]
    fn a_struct_gets_its_fields_by_name_from_either_database() {
        for (is_paid, nights, total) in [
            (Value::Integer(1), Value::Integer(3), Value::Integer(90)),
            (Value::Boolean(true), text("3"), text("90.00")),
        ] {
            let booking = row(&[
                ("tags", text(r#"["late"]"#)),
                ("unused", Value::Null),
                ("is_paid", is_paid),
                ("nights", nights),
                ("total", total),
                ("note", Value::Null),
                ("state", text("paid")),
                ("photo", Value::Blob(vec![0, 255])),
            ]);
            let expected = Booking {
                nights: 3,
                is_paid: true,
                total: 90.0,
                note: None,
                state: State::Paid,
                photo: vec![0, 255],
                tags: Json(vec!["late".into()]),
            };
            assert_eq!(booking, Ok(expected));
        }
    }

    #[test]
    fn a_row_is_a_tuple_a_single_value_or_a_map() {
        let pair = [("a", Value::Integer(1)), ("b", text("x"))];
        assert_eq!(row(&pair), Ok((1, "x".to_owned())));
        assert_eq!(row(&pair), Ok(serde_json::json!({ "a": 1, "b": "x" })));
        assert_eq!(row(&pair[..1]), Ok(Some(1)));
        assert_eq!(row(&[("max", Value::Null)]), Ok(None::<u8>));
    }

    #[test]
    fn an_array_is_a_vec() {
        assert_eq!(
            row(&[("a", text("{{1,NULL},{3,4}}"))]),
            Ok(vec![[Some(1), None], [Some(3), Some(4)]])
        );
        assert_eq!(row(&[("a", text("{t,f}"))]), Ok(vec![true, false]));
    }

    #[test]
    fn a_value_that_does_not_fit_is_an_error_that_names_its_column() {
        for value in [
            Value::Null,
            Value::Integer(256),
            Value::Integer(-1),
            Value::Real(1.5),
            text("1.5"),
        ] {
            let error = row::<u8>(&[("beds", value)]).unwrap_err();
            assert!(
                error.starts_with("row 1 of the result does not fit u8: column `beds`"),
                "{error}"
            );
        }
        assert!(row::<f32>(&[("price", Value::Real(1e300))]).is_err());
        assert!(row::<bool>(&[("is_paid", Value::Integer(2))]).is_err());
        assert!(row::<u8>(&[("a", Value::Integer(1)), ("b", Value::Integer(2))]).is_err());
        assert!(row::<Json<u8>>(&[("a", text("1 2"))]).is_err());
    }
}
