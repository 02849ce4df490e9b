//! The interfaces that guests see.
//!
//! Owns the linker: a component can only reach what the linker holds. Each module below adapts one interface of guests
//! to the platform; none of them may decide on permissions.

pub mod blob_store;
pub mod config;
pub mod http_body;
pub(crate) mod http_client;
pub mod key_value;
pub mod lattice;
pub mod logging;
pub mod messaging;
pub mod operation;
pub mod postgres;
pub mod secrets;
pub mod sql;
pub(crate) mod stdio;

use wasmtime::component::{HasData, Linker, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::io;

use crate::engine::Engine;
use crate::store::InstanceState;

/// A linker with every interface of [`crate::component::inspect::provision`].
///
/// # Errors
/// Only if two interfaces claim the same name.
pub fn linker(engine: &Engine) -> wasmtime::Result<Linker<InstanceState>> {
    let mut linker = Linker::new(engine.wasmtime());
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    io_without_context(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    http_body::add_to_linker(&mut linker)?;
    logging::add_to_linker(&mut linker)?;
    config::add_to_linker(&mut linker)?;
    key_value::add_to_linker(&mut linker)?;
    sql::add_to_linker(&mut linker)?;
    blob_store::add_to_linker(&mut linker)?;
    secrets::add_to_linker(&mut linker)?;
    messaging::add_to_linker(&mut linker)?;
    lattice::add_to_linker(&mut linker)?;
    postgres::add_to_linker(&mut linker)?;
    Ok(linker)
}

/// Replaces `wasi:io` by one that uses the resource table directly. The library's creates the whole WASI context for
/// that, including random seeds, for each request that writes a body: 3 % of the time of a plain one.
fn io_without_context(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    struct Table;
    impl HasData for Table {
        type Data<'a> = &'a mut ResourceTable;
    }
    struct ErrorTable;
    impl HasData for ErrorTable {
        type Data<'a> = Errors<'a>;
    }
    linker.allow_shadowing(true);
    io::error::add_to_linker::<_, ErrorTable>(linker, |state| Errors(state.table()))?;
    io::poll::add_to_linker::<_, Table>(linker, InstanceState::table)?;
    io::streams::add_to_linker::<_, Table>(linker, InstanceState::table)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// `wasi:io/error` with texts for guests: the library's include this host's backtrace, if its environment enables one,
/// and the messages of all lower layers.
struct Errors<'a>(&'a mut ResourceTable);

impl io::error::Host for Errors<'_> {}

impl io::error::HostError for Errors<'_> {
    fn to_debug_string(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<String> {
        use wasmtime_wasi_http::Error::{Connect, Hyper, Tls};
        let error = self.0.get(&error)?;
        Ok(match error.downcast_ref::<wasmtime_wasi_http::Error>() {
            Some(Hyper(_) | Connect(_) | Tls(_)) => "the connection failed".to_owned(),
            _ => error.to_string(),
        })
    }

    fn drop(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<()> {
        self.0.delete(error)?;
        Ok(())
    }
}
