//! Limits the method, the authority and the path of an outgoing request, which wasmtime would keep at any length, and measures
//! the heads of the HTTP messages that a guest holds.

use std::any::Any;

use wasmtime::component::Linker;
use wasmtime_wasi_http::p2::types::{HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse};
use wasmtime_wasi_http::{FieldMap, WasiHttpView as _, p2, p3};

use super::function::Context;
use crate::store::InstanceState;

/// The longest method or authority, in bytes.
pub(super) const NAME_LEN_MAX: usize = 1 << 10;
/// The longest path with its query, in bytes, which is the limit of a request's head.
const PATH_LEN_MAX: usize = 64 << 10;

/// The bytes of the headers and the path in a resource, if it is an HTTP message or a set of fields.
pub(crate) fn head_len(resource: &dyn Any) -> usize {
    let (fields, path): (&FieldMap, _) = if let Some(fields) = resource.downcast_ref::<FieldMap>() {
        (fields, None)
    } else if let Some(request) = resource.downcast_ref::<HostOutgoingRequest>() {
        (&request.headers, request.path_with_query.as_deref())
    } else if let Some(request) = resource.downcast_ref::<p3::Request>() {
        (
            &request.headers,
            request.path_with_query.as_ref().map(|path| path.as_str()),
        )
    } else if let Some(response) = resource.downcast_ref::<HostOutgoingResponse>() {
        (&response.headers, None)
    } else if let Some(response) = resource.downcast_ref::<HostIncomingResponse>() {
        (&response.headers, None)
    } else if let Some(response) = resource.downcast_ref::<p3::Response>() {
        (&response.headers, None)
    } else {
        return 0;
    };
    let lens = fields
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len());
    lens.sum::<usize>() + path.map_or(0, str::len)
}

/// Replaces the setters of a resource with ones that fail for a value that is too long.
macro_rules! limit_setters {
    ($types:expr, $resource:literal, $host:path, $method:path) => {{
        use {$host as Host, $method as Method};
        let mut types = $types;
        types.func_wrap(concat!("[method]", $resource, ".set-method"), |mut context: Context<'_>, (request, method)| {
            if matches!(&method, Method::Other(name) if name.len() > NAME_LEN_MAX) {
                return Ok((Err(()),));
            }
            Ok((Host::set_method(&mut context.data_mut().http(), request, method)?,))
        })?;
        types.func_wrap(concat!("[method]", $resource, ".set-authority"), |mut context: Context<'_>, (request, authority)| {
            if exceeds(&authority, NAME_LEN_MAX) {
                return Ok((Err(()),));
            }
            Ok((Host::set_authority(&mut context.data_mut().http(), request, authority)?,))
        })?;
        types.func_wrap(concat!("[method]", $resource, ".set-path-with-query"), |mut context: Context<'_>, (request, path)| {
            if exceeds(&path, PATH_LEN_MAX) {
                return Ok((Err(()),));
            }
            Ok((Host::set_path_with_query(&mut context.data_mut().http(), request, path)?,))
        })
    }};
}

pub(super) fn exceeds(text: &Option<String>, len_max: usize) -> bool {
    text.as_ref().is_some_and(|text| text.len() > len_max)
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    limit_setters!(
        linker.instance("wasi:http/types@0.2.12")?,
        "outgoing-request",
        p2::bindings::http::types::HostOutgoingRequest,
        p2::bindings::http::types::Method
    )
}

pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    limit_setters!(
        linker.instance("wasi:http/types@0.3.0")?,
        "request",
        p3::bindings::http::types::HostRequest,
        p3::bindings::http::types::Method
    )
}
