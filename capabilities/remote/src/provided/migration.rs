//! The functions of `weft:host/migration`, which list a store's contents for the host that copies the store.

use weft_capabilities::{BlobStore, KeyValue};
use weft_lattice::envelope::Failure;

use super::Called;
use crate::MIGRATION;
use crate::cbor::encode;

/// The namespace and the name of an app; none for what apps share.
type Scope = Option<(String, String)>;

fn borrowed(scope: &Scope) -> Option<(&str, &str)> {
    let scope = scope.as_ref();
    scope.map(|(namespace, app)| (namespace.as_str(), app.as_str()))
}

pub(super) async fn of_keys(store: &dyn KeyValue, called: &Called<'_>) -> Result<Vec<u8>, Failure> {
    if called.function != "buckets" {
        return Err(called.unknown(MIGRATION));
    }
    let (scope,): (Scope,) = called.args()?;
    Ok(encode(&(store.buckets(borrowed(&scope)).await,)))
}

pub(super) async fn of_objects(store: &dyn BlobStore, called: &Called<'_>) -> Result<Vec<u8>, Failure> {
    if called.function != "containers" {
        return Err(called.unknown(MIGRATION));
    }
    let (scope,): (Scope,) = called.args()?;
    Ok(encode(&(store.containers(borrowed(&scope)).await,)))
}
