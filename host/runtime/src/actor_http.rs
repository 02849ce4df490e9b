//! The seam through which an actor's HTTP request reaches another actor.
//!
//! The host implements it, because the host owns the threads on which handlers run.

use futures::future::BoxFuture;
use http::Request;
use wasmtime_wasi_http::WasiBody;
use weft_observability::trace::Span;

use crate::callee::Callee;
use crate::error::CallError;
use crate::invocation::Invocation;
use crate::link::hosts::HostChoice;

/// Delivers the requests of actors to other actors.
pub trait ActorHttp: Send + Sync {
    /// Calls the handler of `callee` with a request of `caller`, within `span`. Dropping the future cancels the callee.
    ///
    /// The callee has its own deadline, because a link's timeout does not apply to the work after the response's head.
    fn send<'a>(
        &'a self,
        caller: &'a Invocation,
        callee: Callee,
        span: &'a Span,
        request: Request<WasiBody>,
        hosts: Option<&'a mut HostChoice<'_>>,
    ) -> BoxFuture<'a, Result<http::Response<WasiBody>, CallError>>;
}
