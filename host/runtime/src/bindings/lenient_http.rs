//! Accepts three things in `wasi:http` 0.2 that deployed components do, although wasmtime's own functions reject them.

use http::StatusCode;
use http::uri::Authority;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi_http::WasiHttpView as _;
use wasmtime_wasi_http::p2::bindings::http::types::HostIncomingRequest;
use wasmtime_wasi_http::p2::types::{HostOutgoingRequest, HostOutgoingResponse};

use super::function::Context;
use super::request_parts::{NAME_LEN_MAX, exceeds};
use crate::store::InstanceState;

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut types = linker.instance("wasi:http/types@0.2.12")?;

    // The headers are no child of their request, so that a guest may drop the request first.
    types.func_wrap(
        "[method]incoming-request.headers",
        |mut context: Context<'_>, (request,)| {
            let mut http = context.data_mut().http();
            let child = HostIncomingRequest::headers(&mut http, request)?;
            let headers = http.table.delete(child)?;
            Ok((http.table.push(headers)?,))
        },
    )?;

    types.func_wrap("[method]outgoing-response.set-status-code", set_status)?;
    types.func_wrap("[method]outgoing-request.set-authority", set_authority)
}

/// Accepts a status up to 999.
fn set_status(
    mut context: Context<'_>,
    (response, status): (Resource<HostOutgoingResponse>, u16),
) -> wasmtime::Result<(Result<(), ()>,)> {
    let response = context.data_mut().table().get_mut(&response)?;
    let set = StatusCode::from_u16(status).map(|status| response.status = status);
    Ok((set.map_err(drop),))
}

/// Accepts a user and an empty port. The target of the link decides whether it can send such a request.
fn set_authority(
    mut context: Context<'_>,
    (request, authority): (Resource<HostOutgoingRequest>, Option<String>),
) -> wasmtime::Result<(Result<(), ()>,)> {
    let request = context.data_mut().table().get_mut(&request)?;
    if exceeds(&authority, NAME_LEN_MAX)
        || authority
            .as_deref()
            .is_some_and(|text| Authority::try_from(text).is_err())
    {
        return Ok((Err(()),));
    }

    request.authority = authority;
    Ok((Ok(()),))
}
