//! The host interfaces that guests import.
//!
//! This module builds the linker, and a component can reach only the functions in the linker. Each submodule adapts one
//! guest interface to the platform. No submodule may make decisions about permissions.

mod awaited;
pub mod blob_store;
pub mod config;
pub mod context;
mod descriptors;
mod directories;
pub(crate) mod function;
pub mod http_body;
pub(crate) mod http_client;
mod jobs;
pub mod key_value;
pub mod lattice;
mod lenient_http;
pub mod logging;
pub mod messaging;
pub mod operation;
pub(crate) mod otel;
mod passwords;
pub mod postgres;
pub(crate) mod request_parts;
pub(crate) mod sealed;
pub mod secrets;
mod sockets;
pub(crate) mod spin;
pub mod sql;
pub(crate) mod stdio;
pub(crate) mod tls;
mod waits;
mod without_context;

use std::borrow::Cow;
use std::sync::Arc;

use wasmtime::component::{HasData, Linker, Resource, ResourceTable, types};
use wasmtime_wasi::p2::bindings::io;
use weft_engine::component::inspect::{LABELLED_SECRET, Provision, provision};
use weft_engine::engine::Abi;

use crate::store::InstanceState;

/// A linker with the interfaces that many components of WASI 0.2 import. [`add_imported`] adds others.
///
/// # Errors
/// Only if two interfaces claim the same name.
pub fn linker(engine: &wasmtime::Engine) -> wasmtime::Result<Linker<InstanceState>> {
    let mut linker = Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    io_without_context(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    http_body::add_to_linker(&mut linker)?;
    logging::add_to_linker(&mut linker)?;
    config::add_to_linker(&mut linker)?;
    key_value::add_to_linker(&mut linker)?;
    sql::add_to_linker(&mut linker)?;
    blob_store::add_to_linker(&mut linker)?;
    messaging::add_to_linker(&mut linker)?;
    lattice::add_to_linker(&mut linker)?;
    postgres::add_to_linker(&mut linker)?;
    linker.allow_shadowing(true);
    sockets::add_to_linker(&mut linker)?;
    descriptors::add_to_linker(&mut linker)?;
    directories::add_to_linker(&mut linker)?;
    without_context::add_to_linker(&mut linker)?;
    request_parts::add_to_linker(&mut linker)?;
    lenient_http::add_to_linker(&mut linker)?;
    waits::add_to_linker(&mut linker)?;
    linker.allow_shadowing(false);
    Ok(linker)
}

/// Like [`linker`], but also with the interfaces of WASI 0.3.
pub(crate) fn async_linker(engine: &wasmtime::Engine) -> wasmtime::Result<Linker<InstanceState>> {
    let mut linker = linker(engine)?;
    wasmtime_wasi::p3::add_to_linker(&mut linker)?;
    wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
    linker.allow_shadowing(true);
    http_client::add_to_async_linker(&mut linker)?;
    sockets::add_to_async_linker(&mut linker)?;
    descriptors::add_to_async_linker(&mut linker)?;
    directories::add_to_async_linker(&mut linker)?;
    request_parts::add_to_async_linker(&mut linker)?;
    stdio::shared::add_to_async_linker(&mut linker)?;
    waits::add_to_async_linker(&mut linker)?;
    linker.allow_shadowing(false);
    Ok(linker)
}

/// Adds the less common interfaces that a component imports, in the imported versions. Adding them on demand keeps
/// other components fast to load, because those need no copy of the linker.
pub(crate) fn add_imported(
    linker: &mut Cow<'_, Linker<InstanceState>>,
    component: &types::Component,
    abi: Abi,
) -> wasmtime::Result<()> {
    let engine = linker.engine().clone();
    for (name, import) in component.imports(&engine) {
        let types::ComponentItem::ComponentInstance(ty) = &import.ty else {
            continue;
        };

        let (interface, version) = name.split_once('@').unwrap_or((name, ""));
        let (package, interface) = interface.split_once('/').unwrap_or_default();
        match package {
            _ if import.implements == Some(LABELLED_SECRET) => {
                secrets::add_labelled(&mut linker.to_mut().instance(name)?, name)?
            }
            _ if matches!(provision(name), Provision::Actor | Provision::Missing) => {}
            "wasi:keyvalue" if interface == "batch" => {
                key_value::add_batch_of_spin(linker.to_mut(), name, ty)?
            }
            "wasi:otel" => otel::add(&mut linker.to_mut().instance(name)?, interface)?,
            "wasi:tls" => tls::add_to_linker(linker.to_mut())?,
            "weft:awaited" => awaited::add(&mut linker.to_mut().instance(name)?)?,
            "weft:calls" if interface == "jobs" => jobs::add(&mut linker.to_mut().instance(name)?)?,
            "weft:keyvalue" => key_value::expiry::add(&mut linker.to_mut().instance(name)?)?,
            "weft:passwords" => passwords::add(&mut linker.to_mut().instance(name)?)?,
            "weft:sql-batch" => sql::batch::add(&mut linker.to_mut().instance(name)?, interface)?,
            "weft:sql-errors" => sql::server_errors::add(&mut linker.to_mut().instance(name)?)?,
            "weft:sql-timeout" => sql::timeout::add(&mut linker.to_mut().instance(name)?)?,
            "wasmcloud:secrets" => secrets::add(&mut linker.to_mut().instance(name)?, interface, version)?,
            "wasmcloud:messaging" if version == "0.3.0" => {
                messaging::add(&mut linker.to_mut().instance(name)?, interface)?
            }
            _ if weft_compose::platform::is_for_spin(package) => {
                if spin::is_refused(interface) {
                    spin::add_refused(
                        &mut linker.to_mut().instance(name)?,
                        name,
                        ty.exports(&engine).map(|(name, item)| (name, item.ty)),
                    )?
                } else {
                    spin::add(&mut linker.to_mut().instance(name)?, interface, version, abi)?
                }
            }
            _ => {}
        }
    }

    Ok(())
}

/// Replaces `wasi:io` with an implementation that uses the resource table directly. wasmtime's implementation creates
/// the whole WASI context, including random seeds, for each request that writes a body. That takes 3 % of the time of a
/// simple request.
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

/// Implements `wasi:io/error` with messages that are safe for guests. wasmtime's messages include the messages of all
/// lower layers, and the host's backtrace if the environment enables backtraces.
struct Errors<'a>(&'a mut ResourceTable);

impl io::error::Host for Errors<'_> {}

impl io::error::HostError for Errors<'_> {
    fn to_debug_string(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<String> {
        use wasmtime_wasi_http::Error::{Connect, Hyper, Tls};
        let error = self.0.get(&error)?;
        // The error of a body is shared with its trailers.
        let shared = error
            .downcast_ref::<Arc<wasmtime_wasi_http::Error>>()
            .map(Arc::as_ref);
        Ok(match shared.or_else(|| error.downcast_ref()) {
            Some(Hyper(_) | Connect(_) | Tls(_)) => "the connection failed".to_owned(),
            _ => error.to_string(),
        })
    }

    fn drop(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<()> {
        self.0.delete(error)?;
        Ok(())
    }
}
