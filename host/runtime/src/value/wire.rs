//! Encodes and decodes the arguments and the result of a function for calls between hosts.
//!
//! The codec needs its own form of the function's types, which is created at first use.

use std::sync::OnceLock;

use bytes::Bytes;
use wasmtime::component::types::ComponentFunc;
use weft_lattice::codec::{CodecError, Limits, Type, Value, decode_all, encode_all};

use super::{ValueError, signature_of};

/// The types of a function, in the form of the lattice's codec.
pub struct Signature {
    params: Vec<Type>,
    result: Vec<Type>,
}

/// A [`Signature`] that is created at first use, because most functions are never called from another host.
pub struct LazySignature {
    ty: ComponentFunc,
    known: OnceLock<Result<Signature, ValueError>>,
}

/// Values can't be passed to another actor.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// Their types have no form on the wire.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// The values do not match their types, or the bytes are invalid.
    #[error(transparent)]
    Codec(#[from] CodecError),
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
            let result = result.into_iter().collect();
            Ok(Signature { params, result })
        });
        made.as_ref().map_err(Clone::clone)
    }
}

impl Signature {
    /// The types of the parameters.
    pub fn params(&self) -> &[Type] {
        &self.params
    }

    /// The type of the result, if there is one.
    pub fn result(&self) -> Option<&Type> {
        self.result.first()
    }

    /// Encodes arguments.
    ///
    /// # Errors
    /// [`WireError::Codec`]
    pub(crate) fn encode_args(&self, args: &[Value]) -> Result<Bytes, WireError> {
        Ok(encode_all("args", &self.params, args)?.into())
    }

    /// Decodes arguments.
    ///
    /// # Errors
    /// [`WireError::Codec`]
    pub fn decode_args(&self, bytes: &[u8]) -> Result<Vec<Value>, WireError> {
        Ok(decode_all("args", &self.params, bytes, &Limits::default())?)
    }

    /// Encodes a result.
    ///
    /// # Errors
    /// [`WireError::Codec`]
    pub fn encode_result(&self, result: &[Value]) -> Result<Bytes, WireError> {
        Ok(encode_all("result", &self.result, result)?.into())
    }

    /// Decodes a result.
    ///
    /// # Errors
    /// [`WireError::Codec`]
    pub(crate) fn decode_result(&self, bytes: &[u8]) -> Result<Option<Value>, WireError> {
        Ok(decode_all("result", &self.result, bytes, &Limits::default())?.pop())
    }
}
