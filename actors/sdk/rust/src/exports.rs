//! The bindings of the exports that only hosts of Weft call.

#![allow(missing_docs, reason = "wit-bindgen generates the items")]

/// The export `weft-start`.
pub mod start_up {
    wit_bindgen::generate!({
        world: "weft:rust-sdk/start-up",
        runtime_path: "crate::generated_runtime",
        pub_export_macro: true,
        export_macro_name: "export_start_up",
    });
}

/// The export `weft:http/packed-handler`.
#[cfg(feature = "axum")]
pub mod packed {
    wit_bindgen::generate!({
        world: "weft:rust-sdk/packed",
        with: {
            "wasi:clocks/monotonic-clock@0.2.12": wasip2::clocks::monotonic_clock,
            "wasi:http/types@0.2.12": wasip2::http::types,
            "wasi:io/error@0.2.12": wasip2::io::error,
            "wasi:io/poll@0.2.12": wasip2::io::poll,
            "wasi:io/streams@0.2.12": wasip2::io::streams,
        },
        runtime_path: "crate::generated_runtime",
        pub_export_macro: true,
        export_macro_name: "export_packed",
    });
}
