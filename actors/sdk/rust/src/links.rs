//! Links that the manifest names, such as `weft:sql#reports`.
//!
//! ```no_run
//! use weft_sdk::{links, sql};
//!
//! let total: i64 = links::with("reports", links::SQL, || sql::query_one("SELECT count(*) FROM sales", ()))??;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

use std::cell::RefCell;

use crate::host::wasmcloud::bus::lattice::{self, CallTargetInterface};
use crate::{StoreError, host};

/// The interfaces that [`crate::sql`] uses.
pub const SQL: &[&str] = &["weft:sql/database"];
/// The interfaces that [`crate::kv`] uses.
pub const KEY_VALUE: &[&str] = &[
    "wasi:keyvalue/store",
    "wasi:keyvalue/atomics",
    "wasi:keyvalue/batch",
];
/// The interfaces that [`crate::blobs`] uses.
pub const BLOBS: &[&str] = &[
    "wasi:blobstore/blobstore",
    "wasi:blobstore/container",
    "wasi:blobstore/types",
];
/// The interfaces that [`crate::messages`] uses.
pub const MESSAGES: &[&str] = &["wasmcloud:messaging/consumer"];

thread_local! {
    /// The interfaces and the link names of the calls of [`with`] that are running, the innermost last.
    static SELECTED: RefCell<Vec<(String, String)>> = const { RefCell::new(Vec::new()) };
}

/// Runs `action` while `interfaces`, such as `app:shop/pricing`, lead to the link `name`. Fails if there is no such link.
pub fn with<T>(name: &str, interfaces: &[&str], action: impl FnOnce() -> T) -> Result<T, StoreError> {
    host::require()?;
    select(name, interfaces)?;
    let outer_len = SELECTED.with_borrow(Vec::len);
    SELECTED.with_borrow_mut(|all| {
        all.extend(
            interfaces
                .iter()
                .map(|interface| (interface.to_string(), name.to_owned())),
        )
    });
    let result = action();
    SELECTED.with_borrow_mut(|all| {
        all.truncate(outer_len);
        interfaces.iter().try_for_each(|interface| {
            let outer = all.iter().rfind(|(own, _)| own == interface);
            select(outer.map_or("default", |(_, name)| name), &[interface])
        })
    })?;
    Ok(result)
}

fn select(name: &str, interfaces: &[&str]) -> Result<(), StoreError> {
    let target = |interface: &&str| match interface.split([':', '/', '@']).collect::<Vec<_>>()[..] {
        [namespace, package, name, ..] => Ok(CallTargetInterface::new(namespace, package, name)),
        _ => Err(StoreError::other(format_args!(
            "`{interface}` must have the form NAMESPACE:PACKAGE/INTERFACE"
        ))),
    };
    let targets = interfaces.iter().map(target).collect::<Result<_, _>>()?;
    lattice::set_link_name(name, targets).map_err(StoreError::other)
}
