//! Converts ordinary values to the parameters of a statement, through serde.

use serde::de::value::Error;
use serde::ser::{Error as _, Impossible, SerializeSeq, SerializeTuple};
use serde::{Serialize, Serializer};

use super::{Value, timestamps};
use crate::StoreError;

/// The parameters of a statement: `()`, a tuple of up to 16 values, or an array, a slice or a `Vec` of values of one type.
///
/// A value is anything that serde writes as a boolean, a number, a string or bytes, or an `Option` of such a value. That
/// includes an enum without fields, a UUID and the times of chrono and jiff. Wrap other values in [`Json`] or [`Array`](super::Array).
pub trait Params {
    /// Converts the parameters. Fails if SQL has no type for one of them.
    fn into_values(self) -> Result<Vec<Value>, StoreError>;
}

/// A value that is stored as JSON, in a parameter or in a field of a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Json<T>(
    /// The value.
    pub T,
);

/// The name by which the conversions of parameters and rows recognize [`Json`].
pub(super) const JSON_NAME: &str = "$weft::Json";

/// Outside a parameter, the wrapper is transparent.
impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(JSON_NAME, &self.0)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_none(),
            Self::Boolean(value) => serializer.serialize_bool(*value),
            Self::Integer(value) => serializer.serialize_i64(*value),
            Self::Real(value) => serializer.serialize_f64(*value),
            Self::Text(value) => serializer.serialize_str(value),
            Self::Blob(value) => serializer.serialize_bytes(value),
        }
    }
}

fn numbered(values: impl IntoIterator<Item = Result<Value, Error>>) -> Result<Vec<Value>, StoreError> {
    let with_number = |(number, value): (usize, Result<_, _>)| {
        value.map_err(|error| {
            StoreError::conversion(format_args!("the parameter ${number} is invalid: {error}"))
        })
    };
    (1..).zip(values).map(with_number).collect()
}

impl<T: Serialize> Params for &[T] {
    fn into_values(self) -> Result<Vec<Value>, StoreError> {
        numbered(self.iter().map(|value| value.serialize(Param)))
    }
}

impl<T: Serialize> Params for Vec<T> {
    fn into_values(self) -> Result<Vec<Value>, StoreError> {
        self.as_slice().into_values()
    }
}

impl<T: Serialize, const N: usize> Params for [T; N] {
    fn into_values(self) -> Result<Vec<Value>, StoreError> {
        self.as_slice().into_values()
    }
}

impl Params for () {
    fn into_values(self) -> Result<Vec<Value>, StoreError> {
        Ok(Vec::new())
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $first_value:ident $(, $kind:ident $value:ident)*) => {
        impl<$first: Serialize $(, $kind: Serialize)*> Params for ($first, $($kind,)*) {
            fn into_values(self) -> Result<Vec<Value>, StoreError> {
                let ($first_value, $($value,)*) = self;
                numbered([$first_value.serialize(Param) $(, $value.serialize(Param))*])
            }
        }
        tuples!($($kind $value),*);
    };
}
tuples!(A a, B b, C c, D d, E e, F f, G g, H h, I i, J j, K k, L l, M m, N n, O o, P p);

/// Serializes one parameter.
pub(super) struct Param;

fn compound<T>() -> Result<T, Error> {
    Err(Error::custom(
        "SQL has no type for a list, a map or a struct: wrap the value in `sql::Json` or `sql::Array`",
    ))
}

macro_rules! integers {
    ($($method:ident $kind:ty),*) => {$(
        fn $method(self, value: $kind) -> Result<Value, Error> {
            let fitted = i64::try_from(value).map_err(|_| Error::custom("the number does not fit into a signed integer of 64 bits"));
            fitted.map(Value::Integer)
        }
    )*};
}

type Rejected = Impossible<Value, Error>;

impl Serializer for Param {
    type Ok = Value;
    type Error = Error;
    type SerializeSeq = Bytes;
    type SerializeTuple = Bytes;
    type SerializeTupleStruct = Rejected;
    type SerializeTupleVariant = Rejected;
    type SerializeMap = Rejected;
    type SerializeStruct = Rejected;
    type SerializeStructVariant = Rejected;

    integers!(serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    integers!(serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);

    fn serialize_bool(self, value: bool) -> Result<Value, Error> {
        Ok(Value::Boolean(value))
    }

    fn serialize_f32(self, value: f32) -> Result<Value, Error> {
        Ok(Value::Real(value.into()))
    }

    fn serialize_f64(self, value: f64) -> Result<Value, Error> {
        Ok(Value::Real(value))
    }

    fn serialize_char(self, value: char) -> Result<Value, Error> {
        Ok(Value::Text(value.into()))
    }

    fn serialize_str(self, value: &str) -> Result<Value, Error> {
        Ok(Value::Text(value.into()))
    }

    fn collect_str<T: std::fmt::Display + ?Sized>(self, value: &T) -> Result<Value, Error> {
        Ok(Value::Text(timestamps::to_sql::<T>(value.to_string())))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Value, Error> {
        Ok(Value::Blob(value.into()))
    }

    fn serialize_none(self) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Value, Error> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<Value, Error> {
        Ok(Value::Null)
    }

    fn serialize_unit_struct(self, _: &str) -> Result<Value, Error> {
        compound()
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<Value, Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Result<Value, Error> {
        if name == JSON_NAME {
            serde_json::to_string(value)
                .map(Value::Text)
                .map_err(Error::custom)
        } else {
            value.serialize(self)
        }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: &T,
    ) -> Result<Value, Error> {
        compound()
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Bytes, Error> {
        Ok(Bytes(Vec::with_capacity(len.unwrap_or_default())))
    }

    fn serialize_tuple(self, len: usize) -> Result<Bytes, Error> {
        self.serialize_seq(Some(len))
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Rejected, Error> {
        compound()
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, _: &str, _: usize) -> Result<Rejected, Error> {
        compound()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Rejected, Error> {
        compound()
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Rejected, Error> {
        compound()
    }

    fn serialize_struct_variant(self, _: &str, _: u32, _: &str, _: usize) -> Result<Rejected, Error> {
        compound()
    }
}

/// Collects a blob, because serde writes a `Vec<u8>` or an array of bytes like any other list.
pub(super) struct Bytes(Vec<u8>);

impl SerializeSeq for Bytes {
    type Ok = Value;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
        // A list of other integers must not become a blob just because its numbers are small.
        let is_byte = std::any::type_name::<T>().trim_start_matches('&') == "u8";
        match element.serialize(Param)? {
            Value::Integer(byte) if is_byte => self.0.push(byte as u8),
            _ => return compound(),
        }
        Ok(())
    }

    fn end(self) -> Result<Value, Error> {
        Ok(Value::Blob(self.0))
    }
}

impl SerializeTuple for Bytes {
    type Ok = Value;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Error> {
        SerializeSeq::serialize_element(self, element)
    }

    fn end(self) -> Result<Value, Error> {
        SerializeSeq::end(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    #[serde(rename_all = "lowercase")]
    enum State {
        Paid,
    }

    #[derive(Serialize)]
    struct RoomId(u32);

    #[test]
    fn ordinary_values_become_parameters() {
        let params = (
            true,
            RoomId(7),
            1.5,
            "é",
            None::<u8>,
            State::Paid,
            vec![0_u8, 255],
            b"ab",
            Json(["a"]),
        );
        let expected = [
            Value::Boolean(true),
            Value::Integer(7),
            Value::Real(1.5),
            Value::Text("é".into()),
            Value::Null,
            Value::Text("paid".into()),
            Value::Blob(vec![0, 255]),
            Value::Blob(b"ab".into()),
            Value::Text(r#"["a"]"#.into()),
        ];
        assert_eq!(params.into_values().unwrap(), expected);
        assert_eq!(expected.clone().into_values().unwrap(), expected);
    }

    #[test]
    fn a_value_that_sql_would_alter_is_rejected_with_its_number() {
        for converted in [
            (1, u64::MAX).into_values(),
            (1, vec![1_i64]).into_values(),
            (1, ["a"]).into_values(),
        ] {
            let error = converted.unwrap_err().to_string();
            assert!(error.starts_with("the parameter $2 is invalid"), "{error}");
        }
    }
}
