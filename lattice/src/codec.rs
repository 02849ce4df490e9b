//! Encodes and decodes typed values as CBOR (RFC 8949).
//!
//! Owns the mapping that `lattice/wire.md` describes, and errors that name the position in a value. It must know no Wasm:
//! [`Type`] and [`Value`] mirror the component model one to one, and callers convert from their own values.
//!
//! The output is deterministic (RFC 8949, section 4.2.1): the shortest form of every number, definite lengths, the keys
//! of a record sorted by their encoded bytes, one NaN. Not every encoder can do that, so the decoder also accepts
//! numbers in any width, and record fields and flags in any order. It rejects everything else: indefinite lengths,
//! tags, unknown, missing or repeated fields, and trailing bytes.
//!
//! The sender of a call may have other types than its receiver. [`Fit`] decides whether they fit. The receiver then uses
//! [`decode_converted`] for bytes from another host, and [`convert`] for values from its own host.

mod convert;
mod decode;
mod encode;
mod error;
mod fit;
mod function;
mod value;

pub use self::convert::convert;
pub use self::decode::{Converted, Limits, UnknownValues, decode, decode_all, decode_converted};
pub use self::encode::{encode, encode_all};
pub use self::error::{CodecError, Problem};
pub use self::fit::{Conversion, Difference, DifferenceKind, Fit, Severity, Side};
pub use self::function::FunctionType;
pub use self::value::{Fields, Names, Type, TypeError, Value};

/// The name of a result's success case on the wire.
const OK: &str = "ok";
/// The name of a result's error case on the wire.
const ERR: &str = "err";
