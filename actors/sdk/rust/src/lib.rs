//! The SDK for Weft actors in Rust.
//!
//! ```no_run
//! use axum::{Json, Router, extract::Path, routing::get};
//! use weft_sdk::{Result, sql};
//!
//! #[derive(serde::Deserialize, serde::Serialize)]
//! struct Room {
//!     name: String,
//!     beds: u8,
//! }
//!
//! async fn rooms(Path(beds): Path<u8>) -> Result<Json<Vec<Room>>> {
//!     log::info!(beds; "searching rooms");
//!     Ok(Json(sql::query("SELECT name, beds FROM rooms WHERE beds >= $1", (beds,))?))
//! }
//!
//! fn app() -> Router {
//!     Router::new().route("/rooms/{beds}", get(rooms))
//! }
//!
//! weft_sdk::serve!(start: app);
//! # // This function is `main`: fn main() {}
//! ```
//!
//! The functions for stores block, because each request has its own instance. An actor imports only the interfaces whose
//! functions it calls. Under `cargo test` there is no host, so those functions fail with [`ErrorKind::Unavailable`].
//!
//! [`serve!`] and [`bindings!`] also send panics, and the records of `log` and `tracing`, to the host.

pub mod blobs;
pub mod calls;
pub mod config;
mod error;
mod event_loop;
mod exports;
#[doc(hidden)]
pub mod generated_runtime;
#[expect(
    missing_docs,
    reason = "the fields of `ServerError` have the names that Postgres gives them"
)]
mod host;
pub mod http;
pub mod jobs;
pub mod kv;
pub mod links;
mod logs;
pub mod messages;
pub mod push;
mod report;
pub mod secrets;
pub mod sql;
mod start_up;
pub mod task;
pub mod time;

pub use self::calls::CallError;
pub use self::error::{Constraint, Error, ErrorKind, Result, StoreError};
pub use self::event_loop::block_on;

/// The items that the macros of this crate use.
#[doc(hidden)]
pub mod internal {
    pub use {wasip2, wit_bindgen};

    pub use crate::calls::start;
    pub use crate::event_loop::enter;
    #[cfg(feature = "axum")]
    pub use crate::exports::packed;
    pub use crate::exports::start_up;
    pub use crate::http::server::respond;
    #[cfg(feature = "axum")]
    pub use crate::http::started::StartedRouter;
    pub use crate::logs::install;
    pub use crate::start_up::{outcome, run_start_up};
}

/// Generates a module for each import and export of a WIT world in the project's folder `wit/`.
///
/// Call it once, at the root of the crate. With options in braces instead of a name, it passes those options to
/// `wit_bindgen::generate!`.
///
/// ```
/// weft_sdk::bindings!({
///     inline: "package app:shop; interface prices { quote: func(item: string) -> u32; } world prices-actor { export prices; }",
/// });
///
/// struct Actor;
/// export!(Actor);
///
/// impl exports::app::shop::prices::Guest for Actor {
///     fn quote(item: String) -> u32 {
///         100 * item.len() as u32
///     }
/// }
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! bindings {
    ($world:literal) => {
        $crate::bindings!({ path: "../wit", world: $world });
    };
    ({ $($options:tt)* }) => {
        $crate::internal::wit_bindgen::generate!({
            runtime_path: "::weft_sdk::generated_runtime",
            bitflags_path: "::weft_sdk::internal::wit_bindgen::rt::bitflags",
            generate_all,
            $($options)*
        });
        $crate::install_at_start!();
    };
}

/// Answers the actor's HTTP requests, and defines `main`.
///
/// After `start:`, name a function that returns an axum `Router`, or a `Result` with one. Each host calls that function once,
/// with the actor's variables and secrets, and every request begins from the state that it has left.
///
/// ```no_run
/// use axum::{Router, extract::State, routing::get};
///
/// fn app() -> weft_sdk::Result<Router> {
///     let greeting = std::env::var("GREETING")?;
///     Ok(Router::new().route("/", get(async |State(greeting): State<String>| greeting)).with_state(greeting))
/// }
///
/// weft_sdk::serve!(start: app);
/// # // This function is `main`: fn main() {}
/// ```
///
/// Without `start:`, the argument is a [`Handler`](http::Handler). That expression is evaluated for each request.
///
/// ```no_run
/// use weft_sdk::http::{Body, Request, Response};
///
/// async fn hello(request: Request<Body>) -> weft_sdk::Result<Response<Body>> {
///     Ok(Response::new(format!("Hello from {}\n", request.uri().path()).into()))
/// }
///
/// weft_sdk::serve!(hello);
/// # // This function is `main`: fn main() {}
/// ```
#[macro_export]
macro_rules! serve {
    (start: $app:expr $(,)?) => {
        const _: () = {
            use $crate::internal::wasip2::http::types::{IncomingRequest, ResponseOutparam};
            use $crate::internal::{StartedRouter, packed, wasip2};

            struct WeftServer;

            fn weft_router() -> &'static StartedRouter {
                static WEFT_ROUTER: ::std::sync::OnceLock<StartedRouter> = ::std::sync::OnceLock::new();
                WEFT_ROUTER.get_or_init(|| $crate::internal::run_start_up(|| StartedRouter::new($app())))
            }

            impl wasip2::exports::http::incoming_handler::Guest for WeftServer {
                fn handle(request: IncomingRequest, out: ResponseOutparam) {
                    $crate::internal::respond(weft_router(), request, out);
                }
            }

            impl packed::exports::weft::http::packed_handler::Guest for WeftServer {
                fn handle(
                    packed: ::std::vec::Vec<u8>,
                    request: IncomingRequest,
                    out: ResponseOutparam,
                ) -> ::std::vec::Vec<u8> {
                    weft_router().respond_packed(packed, request, out)
                }
            }

    $crate::start!(@export weft_router());
    packed::export_packed!(WeftServer with_types_in packed);
    wasip2::http::proxy::export!(WeftServer with_types_in wasip2);
        };

        /// A binary must have this function, but hosts call the handler of requests instead.
        #[allow(dead_code)]
        fn main() {}
    };
    ($handler:expr $(,)?) => {
        const _: () = {
            use $crate::internal::wasip2;

            struct WeftServer;

            impl wasip2::exports::http::incoming_handler::Guest for WeftServer {
                fn handle(
                    request: wasip2::http::types::IncomingRequest,
                    out: wasip2::http::types::ResponseOutparam,
                ) {
                    $crate::internal::install();
                    let _entered = $crate::internal::enter();
                    $crate::internal::respond($handler, request, out);
                }
            }

    wasip2::http::proxy::export!(WeftServer with_types_in wasip2);
        };

        /// A binary must have this function, but hosts call the handler of requests instead.
        #[allow(dead_code)]
        fn main() {}
    };
}

/// Names the start-up of an actor that does not use [`serve!`] with `start:`.
///
/// Each host calls the function once, with the actor's variables and secrets, and every call begins from the state that it has
/// left. Keep that state in a `LazyLock`, because only hosts of Weft call the function. If the function returns an `Err`, or a
/// reference to one, the deploy is rejected. The function may be async.
///
/// ```
/// use std::sync::LazyLock;
///
/// static CURRENCY: LazyLock<String> = LazyLock::new(|| std::env::var("CURRENCY").unwrap_or_default());
///
/// weft_sdk::start!(|| LazyLock::force(&CURRENCY));
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! start {
    (@export $call:expr) => {
        const _: () = {
            use $crate::internal::start_up;

            struct WeftStartUp;

            impl start_up::Guest for WeftStartUp {
                fn weft_start() {
                    $call;
                }
            }

    start_up::export_start_up!(WeftStartUp with_types_in start_up);
        };
    };
    ($start_up:expr $(,)?) => {
        $crate::start!(@export $crate::internal::run_start_up(|| {
            use $crate::internal::outcome::*;

            let start_up = $start_up;
            let returned = (&mut &mut &mut Outcome(Some(start_up()))).weft_finish();
            (&mut &mut &mut &mut Outcome(Some(returned))).weft_check();
        }));
    };
}

/// Registers a constructor in a program, whose `main` or whose other bindings run it. A library gets none, because its component would
/// then have a start function, which prevents an image of its start-up.
#[doc(hidden)]
#[macro_export]
macro_rules! install_at_start {
    () => {
        #[cfg(target_family = "wasm")]
        const _: () = {
            extern "C" fn install() {
                $crate::internal::install();
            }

            // SAFETY: the linker calls each entry of this section as a function without parameters, and `install` is one.
            #[used]
            #[unsafe(link_section = ".init_array")]
            static INSTALL: [extern "C" fn(); option_env!("CARGO_BIN_NAME").is_some() as usize] =
                [install; _];
        };
    };
}
