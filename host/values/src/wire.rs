//! Encodes and decodes the arguments and the result of a function for calls between hosts.
//!
//! The codec needs its own form of the function's types, which is created at first use.

use std::sync::OnceLock;

use bytes::Bytes;
use wasmtime::component::types::ComponentFunc;
use weft_lattice::codec::{CodecError, Type, UnknownValues, Value, decode_converted, encode_all};
use weft_observability::metrics::ActorMetrics;

use super::{ValueError, abi, signature_of};

/// The types of a function, in the form of the lattice's codec.
pub struct Signature {
    params: Vec<Type>,
    result: Option<Type>,
    /// The number of core values of the result.
    pub result_len: usize,
}

/// A [`Signature`] that is created at first use, because many functions are never called.
pub struct LazySignature {
    ty: ComponentFunc,
    known: OnceLock<Result<Signature, ValueError>>,
}

impl LazySignature {
    /// Creates the lazy signature of a function of type `ty`.
    pub fn new(ty: ComponentFunc) -> Self {
        Self {
            ty,
            known: OnceLock::new(),
        }
    }

    /// The types.
    ///
    /// # Errors
    /// If one of them has no form on the wire.
    pub fn get(&self) -> Result<&Signature, ValueError> {
        let made = self.known.get_or_init(|| {
            let (params, result) = signature_of(&self.ty)?;
            Ok(Signature::new(params, result))
        });
        made.as_ref().map_err(Clone::clone)
    }
}

impl Signature {
    pub fn new(params: Vec<Type>, result: Option<Type>) -> Self {
        Self {
            result_len: result.as_ref().map_or(0, abi::flat_len),
            params,
            result,
        }
    }

    /// The types of the parameters.
    pub fn params(&self) -> &[Type] {
        &self.params
    }

    /// The type of the result, if there is one.
    pub fn result(&self) -> Option<&Type> {
        self.result.as_ref()
    }

    /// The type of the result, as a list.
    pub fn results(&self) -> &[Type] {
        self.result.as_slice()
    }

    /// Encodes arguments.
    ///
    /// # Errors
    /// If the values have other types.
    pub fn encode_args(&self, args: &[Value]) -> Result<Bytes, CodecError> {
        Ok(encode_all("args", &self.params, args)?.into())
    }

    /// Decodes arguments, and converts them to these types. `receiver` counts the dropped values.
    ///
    /// # Errors
    /// If the bytes do not fit these types.
    pub fn decode_args(
        &self,
        bytes: &[u8],
        unknown: UnknownValues,
        receiver: &ActorMetrics,
    ) -> Result<Vec<Value>, CodecError> {
        let args = decode_converted("args", &self.params, bytes, unknown)?;
        receiver.count_dropped_values(args.dropped);
        Ok(args.values)
    }

    /// Encodes a result.
    ///
    /// # Errors
    /// If the value has another type.
    pub fn encode_result(&self, result: &[Value]) -> Result<Bytes, CodecError> {
        Ok(encode_all("result", self.results(), result)?.into())
    }

    /// Decodes a result, and converts it to this type. `receiver` counts the dropped values.
    ///
    /// # Errors
    /// If the bytes do not fit this type.
    pub fn decode_result(&self, bytes: &[u8], receiver: &ActorMetrics) -> Result<Vec<Value>, CodecError> {
        let result = decode_converted("result", self.results(), bytes, UnknownValues::Drop)?;
        receiver.count_dropped_values(result.dropped);
        Ok(result.values)
    }
}
