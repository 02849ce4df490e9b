//! The runtime of generated bindings, which is wit-bindgen's except for the function that each export calls first.

pub use wit_bindgen::rt::*;

/// Installs the SDK's logger, and runs the static constructors before the first call of an instance.
///
/// Rust runs constructors during the instantiation only for a library. Most actors are programs, and for those wit-bindgen 0.64 would
/// never run them.
#[cfg(target_family = "wasm")]
pub fn run_ctors_once() {
    unsafe extern "C" {
        fn __wasm_call_ctors();
    }
    static ONCE: std::sync::Once = std::sync::Once::new();

    ONCE.call_once(|| {
        crate::logs::install();
        // SAFETY: the linker defines this function without parameters. Constructors for WebAssembly must allow repeated calls,
        // because the linker calls them before each export of a module that does not name this function.
        unsafe { __wasm_call_ctors() };
    });
}
