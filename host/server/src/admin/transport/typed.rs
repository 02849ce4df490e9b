//! Lets the compiler check that a handler returns the response that its operation declares.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use weft_api::Empty;

use super::problem::Problem;

/// A handler with these `Arguments` whose response is an `R`.
pub(crate) trait Serves<R, Arguments> {}

/// The result of a handler whose response is an `R`.
trait Responds<R> {}

impl<R> Responds<R> for Json<R> {}
impl Responds<Empty> for StatusCode {}
impl<R, T: Responds<R>> Responds<R> for Result<T, Problem> {}
/// A stream, or a response that another host has sent, has no type to check.
impl<R> Responds<R> for Response {}

macro_rules! serves {
    ($(($($argument:ident),*))+) => {$(
        impl<Handler, Answer, R, $($argument),*> Serves<R, ($($argument,)*)> for Handler
        where
            Handler: FnOnce($($argument),*) -> Answer,
            Answer: Future<Output: Responds<R>>,
        {
        }
    )+};
}

serves! { () (A) (A, B) (A, B, C) (A, B, C, D) (A, B, C, D, E) (A, B, C, D, E, F) (A, B, C, D, E, F, G) }
