//! Converts rows to ordinary values, through serde.
//!
//! Serde treats an absent `Option` as `None`, and hides the names of flattened fields. So before the conversion, this module
//! and [`absent`] learn about the wanted type from *trials*, which deserialize made-up rows.

mod absent;
mod field;
#[cfg(test)]
mod tests;

use std::any::type_name;
use std::cell::Cell;
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, Expected, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};

use self::field::{Field, Form};
use super::Value;
use crate::StoreError;

/// The result of a query.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) columns: Vec<String>,
    /// The types of the columns as Postgres names them. It may be empty.
    pub(super) types: Vec<String>,
    pub(super) rows: Vec<Vec<Value>>,
}

#[derive(Clone)]
struct Column {
    name: String,
    form: Form,
}

pub(super) fn convert<T: DeserializeOwned>(
    Table { columns, types, rows }: Table,
) -> Result<Vec<T>, StoreError> {
    let Some(first) = rows.first() else {
        return Ok(Vec::new());
    };
    let failed = |number: usize, error: Error| {
        let wanted = type_name::<T>();
        StoreError::conversion(format_args!(
            "row {number} of the result does not fit {wanted}: {error}"
        ))
    };

    let forms = types
        .iter()
        .map(|name| Form::of_type(name))
        .chain(std::iter::repeat(Form::Plain));
    let columns = Vec::from_iter(
        columns
            .into_iter()
            .zip(forms)
            .map(|(name, form)| Column { name, form }),
    );

    match shape_of::<T>() {
        Shape::Struct(fields) => absent::check::<T>(fields, &columns, first),
        Shape::Map if has_flattened_field::<T>() => Err(Error::custom(
            "`#[serde(flatten)]` would hide a missing column: list all fields in one struct",
        )),
        Shape::Map | Shape::Other => Ok(()),
    }
    .map_err(|error| failed(1, error))?;

    let convert_row = |(number, values)| read(&columns, values, None).map_err(|error| failed(number, error));
    (1..).zip(rows).map(convert_row).collect()
}

/// Such a struct puts the value of an unknown column aside.
fn has_flattened_field<T: DeserializeOwned>() -> bool {
    let unknown = Column {
        name: "\0".to_owned(),
        form: Form::Plain,
    };
    let trial = Trial::default();
    let _ = read::<T>(&[unknown], vec![Value::Null], Some(&trial));
    trial.is_buffered.get()
}

fn read<T: DeserializeOwned>(
    columns: &[Column],
    values: Vec<Value>,
    trial: Option<&Trial>,
) -> Result<T, Error> {
    T::deserialize(Row {
        columns: columns.iter(),
        values: values.into_iter(),
        trial,
    })
}

/// What a type asks a row to be.
#[derive(Clone, Copy, Default)]
enum Shape {
    /// A struct with these names of fields, among which are their aliases.
    Struct(&'static [&'static str]),
    /// A map, or a struct with flattened fields.
    Map,
    #[default]
    Other,
}

fn shape_of<T: DeserializeOwned>() -> Shape {
    let trial = Trial::default();
    let _ = read::<T>(&[], Vec::new(), Some(&trial));
    trial.shape.get()
}

/// The observations of one trial.
#[derive(Default)]
struct Trial {
    /// Whether a struct gets its fields by their positions.
    is_by_position: bool,
    shape: Cell<Shape>,
    /// Identifies the field that the last name has selected.
    field: Cell<u64>,
    /// Whether serde has put the last value aside for a flattened field.
    is_buffered: Cell<bool>,
}

/// Why a row does not fit.
#[derive(Debug)]
enum Error {
    /// A trial has no more to learn.
    Stopped,
    /// The element at this position has no default.
    TooShort(usize),
    Other(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => f.write_str("it has no columns"),
            Self::TooShort(len) => write!(f, "the type does not take {len} elements"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Other(message.to_string())
    }

    fn invalid_length(len: usize, _: &dyn Expected) -> Self {
        Self::TooShort(len)
    }
}

/// The fields of a row that have not been read.
struct Row<'a> {
    columns: std::slice::Iter<'a, Column>,
    values: std::vec::IntoIter<Value>,
    trial: Option<&'a Trial>,
}

impl Row<'_> {
    fn read<T>(&mut self, read: impl FnOnce(Field) -> Result<T, Error>) -> Result<T, Error> {
        let (Column { name, form }, value) = self
            .columns
            .next()
            .zip(self.values.next())
            .ok_or_else(|| Error::custom("a column is missing"))?;
        read(Field(value, *form)).map_err(|error| Error::custom(format_args!("column `{name}`: {error}")))
    }

    fn with_len(self, len: usize) -> Result<Self, Error> {
        match self.values.len() {
            found if found == len => Ok(self),
            0 => Err(Error::Stopped),
            found => Err(Error::custom(format_args!(
                "it has {found} columns instead of {len}"
            ))),
        }
    }

    /// Tells a trial the shape. A trial without columns asks for nothing else.
    fn note(&self, shape: Shape) -> Result<(), Error> {
        match self.trial {
            Some(trial) if self.values.len() == 0 => {
                trial.shape.set(shape);
                Err(Error::Stopped)
            }
            _ => Ok(()),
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
        self.note(Shape::Map)?;
        visitor.visit_map(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.note(Shape::Struct(fields))?;
        if self.trial.is_some_and(|trial| trial.is_by_position) {
            return visitor.visit_seq(self);
        }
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

    forward_to_deserialize_any! { unit unit_struct map identifier ignored_any }
}

impl<'de> MapAccess<'de> for Row<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(column) = self.columns.as_slice().first() else {
            return Ok(None);
        };
        let key = seed.deserialize(StrDeserializer::new(&column.name))?;

        // The key of a derived struct is an enum with a variant for each field.
        if let Some(trial) = self.trial {
            trial
                .field
                .set(BuildHasherDefault::<DefaultHasher>::new().hash_one(std::mem::discriminant(&key)));
        }
        Ok(Some(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        if let Some(trial) = self.trial {
            let name = type_name::<V::Value>();
            trial
                .is_buffered
                .set(name.starts_with("serde") && name.contains("::content::Content"));
        }
        self.read(|field| seed.deserialize(field))
    }
}

impl<'de> SeqAccess<'de> for Row<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        if self.values.len() == 0 {
            return Ok(None);
        }
        self.read(|field| match field.1 {
            Form::Absent => Ok(None),
            _ => seed.deserialize(field).map(Some),
        })
    }
}
