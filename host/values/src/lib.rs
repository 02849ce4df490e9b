//! The forms of the values that guests exchange. The crate's root converts component values to and from the values of the
//! lattice's codec.
//!
//! wasmtime's reflected types and the types of [`weft_lattice::codec`] both mirror the component model. Resources,
//! streams and futures belong to one instance, so converting them is an error. [`wire`] handles the bytes, [`abi`]
//! passes values to guests, and [`recording`] writes them into recordings. This crate must not know callers or callees.

pub mod abi;
pub mod recording;
#[cfg(test)]
mod tests;
pub mod wire;

use wasmtime::component::Val;
use wasmtime::component::types::{ComponentFunc, Type as ValType};
use weft_lattice::codec::{Fields, Names, Type, TypeError, Value};

/// A type or value cannot be serialized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The type is meaningful only inside one instance, or the wire format does not support it.
    #[error("{0} can't be passed from one actor to another: pass plain values instead")]
    Unsupported(&'static str),
    /// The type is not valid in a component.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// A value does not have the type that was given with it.
    #[error("a value does not match its type; it may be meant for another function")]
    Mismatch,
}

/// Returns the parameter types and the result type of a function.
///
/// # Errors
/// [`ValueError::Unsupported`] for the first type that has no form on the wire.
pub fn signature_of(function: &ComponentFunc) -> Result<(Vec<Type>, Option<Type>), ValueError> {
    let params = function
        .params()
        .map(|(_, ty)| type_of(&ty))
        .collect::<Result<_, _>>()?;
    let result = function.results().next().map(|ty| type_of(&ty)).transpose()?;
    Ok((params, result))
}

/// Converts a type to one of the lattice's codec.
///
/// # Errors
/// [`ValueError::Unsupported`] if it contains a resource, a stream, a future or the like.
pub(crate) fn type_of(ty: &ValType) -> Result<Type, ValueError> {
    let boxed = |ty: ValType| type_of(&ty).map(Box::new);
    let names = |names: &mut dyn Iterator<Item = &str>| Names::new(names.map(str::to_owned));
    Ok(match ty {
        ValType::Bool => Type::Bool,
        ValType::S8 => Type::S8,
        ValType::U8 => Type::U8,
        ValType::S16 => Type::S16,
        ValType::U16 => Type::U16,
        ValType::S32 => Type::S32,
        ValType::U32 => Type::U32,
        ValType::S64 => Type::S64,
        ValType::U64 => Type::U64,
        ValType::Float32 => Type::F32,
        ValType::Float64 => Type::F64,
        ValType::Char => Type::Char,
        ValType::String => Type::String,
        ValType::List(list) => Type::list(type_of(&list.ty())?),
        ValType::Map(map) => Type::Map(boxed(map.key())?, boxed(map.value())?),
        ValType::Record(record) => {
            let fields = record.fields().map(|field| Ok((field.name, type_of(&field.ty)?)));
            Type::Record(Fields::new(fields.collect::<Result<Vec<_>, ValueError>>()?)?)
        }
        ValType::Tuple(tuple) => Type::Tuple(tuple.types().map(|ty| type_of(&ty)).collect::<Result<_, _>>()?),
        ValType::Variant(variant) => {
            let cases = variant
                .cases()
                .map(|case| Ok((case.name, case.ty.map(|ty| type_of(&ty)).transpose()?)));
            Type::Variant(Fields::new(cases.collect::<Result<Vec<_>, ValueError>>()?)?)
        }
        ValType::Enum(cases) => Type::Enum(names(&mut cases.names())?),
        ValType::Flags(flags) => Type::Flags(names(&mut flags.names())?),
        ValType::Option(option) => Type::Option(boxed(option.ty())?),
        ValType::Result(result) => Type::Result {
            ok: result.ok().map(boxed).transpose()?,
            err: result.err().map(boxed).transpose()?,
        },
        ValType::Own(_) | ValType::Borrow(_) => return Err(ValueError::Unsupported("a resource")),
        ValType::Future(_) => return Err(ValueError::Unsupported("a future")),
        ValType::Stream(_) => return Err(ValueError::Unsupported("a stream")),
        ValType::ErrorContext => return Err(ValueError::Unsupported("an error context")),
        ValType::FixedLengthList(_) => return Err(ValueError::Unsupported("a list of fixed length")),
    })
}

/// Converts a codec value to a wasmtime value. Decoding has already checked that it has the callee's type. A byte list
/// becomes 40 times as large, so calls between actors do not use this.
pub fn val_of(value: Value) -> Val {
    let boxed = |value: Option<Box<Value>>| value.map(|value| Box::new(val_of(*value)));
    match value {
        Value::Bool(value) => Val::Bool(value),
        Value::S8(value) => Val::S8(value),
        Value::U8(value) => Val::U8(value),
        Value::S16(value) => Val::S16(value),
        Value::U16(value) => Val::U16(value),
        Value::S32(value) => Val::S32(value),
        Value::U32(value) => Val::U32(value),
        Value::S64(value) => Val::S64(value),
        Value::U64(value) => Val::U64(value),
        Value::F32(value) => Val::Float32(value),
        Value::F64(value) => Val::Float64(value),
        Value::Char(value) => Val::Char(value),
        Value::String(value) => Val::String(value),
        Value::Bytes(bytes) => Val::List(bytes.into_iter().map(Val::U8).collect()),
        Value::List(values) => Val::List(values.into_iter().map(val_of).collect()),
        Value::Record(fields) => Val::Record(
            fields
                .into_iter()
                .map(|(name, value)| (name, val_of(value)))
                .collect(),
        ),
        Value::Tuple(values) => Val::Tuple(values.into_iter().map(val_of).collect()),
        Value::Variant(case, value) => Val::Variant(case, boxed(value)),
        Value::Enum(case) => Val::Enum(case),
        Value::Option(value) => Val::Option(boxed(value)),
        Value::Result(result) => Val::Result(result.map(boxed).map_err(boxed)),
        Value::Flags(set) => Val::Flags(set),
        Value::Map(pairs) => Val::Map(pairs.into_iter().map(|(k, v)| (val_of(k), val_of(v))).collect()),
    }
}
