//! Converts between Rust values and WIT values. Only generated bindings use this module.

pub use weft_lattice::codec::{Fields, Names, Type, Value};
use weft_lattice::codec::{UnknownValues, decode_converted, encode_all};

use crate::Outcome;

/// A Rust type that represents a WIT type.
pub trait Wit: Sized + Send + 'static {
    fn ty() -> Type;
    fn into_value(self) -> Value;
    fn from_value(value: Value) -> Option<Self>;

    /// Converts a list of this type. `u8` overrides this method, because its lists are byte strings.
    fn list_into_value(list: Vec<Self>) -> Value {
        Value::List(list.into_iter().map(Self::into_value).collect())
    }

    fn list_from_value(value: Value) -> Option<Vec<Self>> {
        let Value::List(items) = value else { return None };
        items.into_iter().map(Self::from_value).collect()
    }
}

/// A value, or `()` where WIT has no value: in a case of a variant or a result, and as the result of a function.
pub trait Payload: Sized + Send + 'static {
    fn payload_ty() -> Option<Type>;
    fn into_payload(self) -> Option<Box<Value>>;
    fn from_payload(value: Option<Box<Value>>) -> Option<Self>;
}

impl Payload for () {
    fn payload_ty() -> Option<Type> {
        None
    }
    fn into_payload(self) -> Option<Box<Value>> {
        None
    }
    fn from_payload(value: Option<Box<Value>>) -> Option<Self> {
        value.is_none().then_some(())
    }
}

impl<T: Wit> Payload for T {
    fn payload_ty() -> Option<Type> {
        Some(T::ty())
    }
    fn into_payload(self) -> Option<Box<Value>> {
        Some(Box::new(self.into_value()))
    }
    fn from_payload(value: Option<Box<Value>>) -> Option<Self> {
        T::from_value(*value?)
    }
}

/// The arguments of a function as a tuple, or `()`.
pub(crate) fn parameter_types<A: Payload>() -> Vec<Type> {
    match A::payload_ty() {
        Some(Type::Tuple(types)) => types,
        _ => Vec::new(),
    }
}

pub(crate) fn encode_args<A: Payload>(args: A) -> Outcome<Vec<u8>> {
    let values = match args.into_payload().map(|value| *value) {
        Some(Value::Tuple(values)) => values,
        _ => Vec::new(),
    };
    Ok(encode_all("args", &parameter_types::<A>(), &values)?)
}

pub(crate) fn decode_args<A: Payload>(types: &[Type], bytes: &[u8]) -> Outcome<A> {
    // This process keeps serving while the program with the deployed types fails to start.
    let values = decode_converted("args", types, bytes, UnknownValues::Drop)?.values;
    converted((!values.is_empty()).then_some(Value::Tuple(values)))
}

pub(crate) fn encode_result<R: Payload>(types: &[Type], result: R) -> Outcome<Vec<u8>> {
    Ok(encode_all(
        "result",
        types,
        result.into_payload().map(|value| *value).as_slice(),
    )?)
}

pub(crate) fn decode_result<R: Payload>(bytes: &[u8]) -> Outcome<R> {
    converted(
        decode_converted("result", R::payload_ty().as_slice(), bytes, UnknownValues::Drop)?
            .values
            .pop(),
    )
}

fn converted<T: Payload>(value: Option<Value>) -> Outcome<T> {
    T::from_payload(value.map(Box::new))
        .ok_or_else(|| anyhow::anyhow!("the bindings do not match their own types"))
}

macro_rules! scalars {
    ($($rust:ty => $wit:ident $({ $($more:item)* })?),*) => {$(
        impl Wit for $rust {
            fn ty() -> Type {
                Type::$wit
            }

            fn into_value(self) -> Value {
                Value::$wit(self)
            }

            fn from_value(value: Value) -> Option<Self> {
                let Value::$wit(value) = value else { return None };
                Some(value)
            }

            $($($more)*)?
        }
    )*};
}

scalars! {
    bool => Bool, i8 => S8, i16 => S16, u16 => U16, i32 => S32, u32 => U32, i64 => S64, u64 => U64, f32 => F32, f64 => F64,
    char => Char, String => String,
    u8 => U8 {
        fn list_into_value(list: Vec<Self>) -> Value {
            Value::Bytes(list)
        }

        fn list_from_value(value: Value) -> Option<Vec<Self>> {
            let Value::Bytes(bytes) = value else { return None };
            Some(bytes)
        }
    }
}

impl<T: Wit> Wit for Vec<T> {
    fn ty() -> Type {
        Type::list(T::ty())
    }
    fn into_value(self) -> Value {
        T::list_into_value(self)
    }
    fn from_value(value: Value) -> Option<Self> {
        T::list_from_value(value)
    }
}

impl<T: Wit> Wit for Option<T> {
    fn ty() -> Type {
        Type::Option(Box::new(T::ty()))
    }
    fn into_value(self) -> Value {
        Value::Option(self.and_then(T::into_payload))
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Option(None) => Some(None),
            Value::Option(value) => T::from_payload(value).map(Some),
            _ => None,
        }
    }
}

impl<T: Payload, E: Payload> Wit for Result<T, E> {
    fn ty() -> Type {
        Type::Result {
            ok: T::payload_ty().map(Box::new),
            err: E::payload_ty().map(Box::new),
        }
    }
    fn into_value(self) -> Value {
        Value::Result(self.map(T::into_payload).map_err(E::into_payload))
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Result(Ok(value)) => T::from_payload(value).map(Ok),
            Value::Result(Err(value)) => E::from_payload(value).map(Err),
            _ => None,
        }
    }
}

/// Implements [`Wit`] for the tuple of all given types, and for each shorter tuple.
macro_rules! tuples {
    () => {};
    ($First:ident $first:ident $($Rest:ident $rest:ident)*) => {
        impl<$First: Wit, $($Rest: Wit),*> Wit for ($First, $($Rest),*) {
            fn ty() -> Type {
                Type::Tuple(vec![$First::ty(), $($Rest::ty()),*])
            }

            fn into_value(self) -> Value {
                let ($first, $($rest),*) = self;
                Value::Tuple(vec![$first.into_value(), $($rest.into_value()),*])
            }

            fn from_value(value: Value) -> Option<Self> {
                let Value::Tuple(items) = value else { return None };
                let mut items = items.into_iter();
                Some(($First::from_value(items.next()?)?, $($Rest::from_value(items.next()?)?),*))
            }
        }
        tuples!($($Rest $rest)*);
    };
}

tuples!(A a B b C c D d E e F f G g H h I i J j K k L l M m N n O o P p);

/// Implements [`Wit`] for a record, flags, an enum or a variant. Paths are written in full, because WIT may define types
/// with names such as `Option`.
#[doc(hidden)]
#[macro_export]
macro_rules! wit_type {
    (record $name:ident { $($wit:literal $field:ident: $ty:ty),* }) => {
        impl $crate::wit::Wit for $name {
            fn ty() -> $crate::wit::Type {
                let fields = [$(($wit, <$ty as $crate::wit::Wit>::ty())),*];
                $crate::wit::Type::Record($crate::wit::Fields::new(fields).expect("names in WIT are unique"))
            }

            fn into_value(self) -> $crate::wit::Value {
                $crate::wit::Value::Record(vec![$(($wit.into(), $crate::wit::Wit::into_value(self.$field))),*])
            }

            fn from_value(value: $crate::wit::Value) -> ::std::option::Option<Self> {
                let $crate::wit::Value::Record(fields) = value else { return None };
                let mut fields = fields.into_iter();
                Some(Self { $($field: $crate::wit::Wit::from_value(fields.next()?.1)?),* })
            }
        }
    };
    (flags $name:ident { $($wit:literal $field:ident),* }) => {
        impl $crate::wit::Wit for $name {
            fn ty() -> $crate::wit::Type {
                $crate::wit::Type::Flags($crate::wit::Names::new([$($wit),*]).expect("names in WIT are unique"))
            }

            fn into_value(self) -> $crate::wit::Value {
                $crate::wit::Value::Flags([$(self.$field.then(|| $wit.into())),*].into_iter().flatten().collect())
            }

            fn from_value(value: $crate::wit::Value) -> ::std::option::Option<Self> {
                let $crate::wit::Value::Flags(set) = value else { return None };
                Some(Self { $($field: set.iter().any(|name| name == $wit)),* })
            }
        }
    };
    (enum $name:ident { $($wit:literal $case:ident),* }) => {
        impl $crate::wit::Wit for $name {
            fn ty() -> $crate::wit::Type {
                $crate::wit::Type::Enum($crate::wit::Names::new([$($wit),*]).expect("names in WIT are unique"))
            }

            fn into_value(self) -> $crate::wit::Value {
                $crate::wit::Value::Enum(match self { $(Self::$case => $wit.into()),* })
            }

            fn from_value(value: $crate::wit::Value) -> ::std::option::Option<Self> {
                match value {
                    $($crate::wit::Value::Enum(case) if case == $wit => Some(Self::$case),)*
                    _ => None,
                }
            }
        }
    };
    (variant $name:ident { $($wit:literal $case:ident $(($payload:ident: $ty:ty))?),* }) => {
        impl $crate::wit::Wit for $name {
            fn ty() -> $crate::wit::Type {
                let cases = [$(($wit, <($($ty)?) as $crate::wit::Payload>::payload_ty())),*];
                $crate::wit::Type::Variant($crate::wit::Fields::new(cases).expect("names in WIT are unique"))
            }

            fn into_value(self) -> $crate::wit::Value {
                match self {$(
                    Self::$case $(($payload))? => {
                        $crate::wit::Value::Variant($wit.into(), $crate::wit::Payload::into_payload(($($payload)?)))
                    }
                )*}
            }

            fn from_value(value: $crate::wit::Value) -> ::std::option::Option<Self> {
                let $crate::wit::Value::Variant(case, _payload) = value else { return None };
                match case.as_str() {
                    $($wit => Some(Self::$case $((<$ty as $crate::wit::Payload>::from_payload(_payload)?))?),)*
                    _ => None,
                }
            }
        }
    };
}
