//! Converts the values of typed functions to and from values of the lattice's codec.

use weft_lattice::codec::{Type, Value};

/// Arguments or results that convert to a list of values.
pub(super) trait CodecValues: Clone {
    /// Their types.
    fn types() -> Vec<Type>;
    /// Converts them to values.
    fn into_values(self) -> Vec<Value>;
    /// Converts values back, if they have these types.
    fn of_values(values: Vec<Value>) -> Option<Self>;
    /// Whether this is the `err` case of a `result`.
    fn is_err(&self) -> bool {
        false
    }
}

/// A single argument or result.
trait CodecValue: Clone {
    fn ty() -> Type;
    fn into_value(self) -> Value;
    fn of_value(value: Value) -> Option<Self>;
    /// Whether this is the `err` case of a `result`.
    fn is_err(&self) -> bool {
        false
    }
}

impl<A: CodecValue> CodecValues for (A,) {
    fn is_err(&self) -> bool {
        self.0.is_err()
    }

    fn types() -> Vec<Type> {
        vec![A::ty()]
    }

    fn into_values(self) -> Vec<Value> {
        vec![self.0.into_value()]
    }

    fn of_values(values: Vec<Value>) -> Option<Self> {
        let [a] = values.try_into().ok()?;
        Some((A::of_value(a)?,))
    }
}

impl<A: CodecValue, B: CodecValue> CodecValues for (A, B) {
    fn types() -> Vec<Type> {
        vec![A::ty(), B::ty()]
    }

    fn into_values(self) -> Vec<Value> {
        vec![self.0.into_value(), self.1.into_value()]
    }

    fn of_values(values: Vec<Value>) -> Option<Self> {
        let [a, b] = values.try_into().ok()?;
        Some((A::of_value(a)?, B::of_value(b)?))
    }
}

impl CodecValue for String {
    fn ty() -> Type {
        Type::String
    }

    fn into_value(self) -> Value {
        Value::String(self)
    }

    fn of_value(value: Value) -> Option<Self> {
        match value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }
}

impl CodecValue for Vec<u8> {
    fn ty() -> Type {
        Type::Bytes
    }

    fn into_value(self) -> Value {
        Value::Bytes(self)
    }

    fn of_value(value: Value) -> Option<Self> {
        match value {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }
}

impl CodecValue for u32 {
    fn ty() -> Type {
        Type::U32
    }

    fn into_value(self) -> Value {
        Value::U32(self)
    }

    fn of_value(value: Value) -> Option<Self> {
        match value {
            Value::U32(number) => Some(number),
            _ => None,
        }
    }
}

impl<T: CodecValue> CodecValue for Option<T> {
    fn ty() -> Type {
        Type::Option(Box::new(T::ty()))
    }

    fn into_value(self) -> Value {
        Value::Option(self.map(|some| Box::new(some.into_value())))
    }

    fn of_value(value: Value) -> Option<Self> {
        match value {
            Value::Option(None) => Some(None),
            Value::Option(Some(some)) => T::of_value(*some).map(Some),
            _ => None,
        }
    }
}

impl<T: CodecValue, E: CodecValue> CodecValue for Result<T, E> {
    fn is_err(&self) -> bool {
        Result::is_err(self)
    }

    fn ty() -> Type {
        let (ok, err) = (Some(Box::new(T::ty())), Some(Box::new(E::ty())));
        Type::Result { ok, err }
    }

    fn into_value(self) -> Value {
        Value::Result(match self {
            Ok(ok) => Ok(Some(Box::new(ok.into_value()))),
            Err(err) => Err(Some(Box::new(err.into_value()))),
        })
    }

    fn of_value(value: Value) -> Option<Self> {
        match value {
            Value::Result(Ok(Some(ok))) => T::of_value(*ok).map(Ok),
            Value::Result(Err(Some(err))) => E::of_value(*err).map(Err),
            _ => None,
        }
    }
}
