//! Secrets: values that are never printed, root keys, and the encryption of values at rest.
//!
//! Owns the file of root keys and the format of a sealed value. It must not know which actors get a secret, nor where
//! sealed values are stored.
//!
//! A value is sealed by HPKE (RFC 9180, base mode: X25519, HKDF-SHA256, ChaCha20-Poly1305) with the public half of a
//! root key. That half is all that a client needs to seal a value; the host stores the result unchanged. Only hosts
//! have the private half. A sealed value is bound to its name and version, and can't be opened as any other.

mod keyring;
mod recovery;
mod redaction;
mod seal;
mod value;

pub use crate::keyring::{KeyFileError, Keyring};
pub use crate::recovery::RecoveryKey;
pub use crate::redaction::Redaction;
pub use crate::seal::{Context, OVERHEAD, Recipient, RecipientError, RootKey, SealError, Sealed};
pub use crate::value::{SECRET_LEN_MAX, Secret, TooLong};
