//! The mesh between hosts.
//!
//! Owns how hosts reach each other ([`transport`], [`subject`]), their messages ([`envelope`], [`codec`]), calls and
//! streams ([`rpc`], [`stream`]), bytes by digest ([`artifact`]), [`membership`], and the store of the desired state
//! ([`control`]). Must know neither Wasm nor manifests: values have their own [`codec::Type`], and the control store
//! holds bytes under keys.
//!
//! `lattice/wire.md` documents this for authors of providers in other languages.

pub mod artifact;
pub mod codec;
pub mod control;
pub mod envelope;
pub mod membership;
pub mod rpc;
pub mod stream;
pub mod subject;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
pub mod transport;
