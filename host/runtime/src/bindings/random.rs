//! Gives a guest random numbers without creating its WASI context, which costs more than all other calls of a small request.
//!
//! A [tape](crate::tape) records the generators of the context, so an invocation with a tape still uses those.

use wasmtime::component::Linker;
use wasmtime_wasi::p2::bindings::random::{insecure, random};
use wasmtime_wasi::random::WasiRandomView as _;

use super::context::RANDOM_LEN_MAX;
use super::function::Context;
use crate::store::InstanceState;

fn has_tape(context: &Context<'_>) -> bool {
    context.data().call().active_tape().is_some()
}

/// The versions in this module are the versions that wasmtime links.
pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    linker.instance("wasi:random/random@0.2.12")?.func_wrap(
        "get-random-u64",
        |mut context: Context<'_>, (): ()| {
            if has_tape(&context) {
                return Ok((random::Host::get_random_u64(context.data_mut().random())?,));
            }
            Ok((rand::random::<u64>(),))
        },
    )?;
    linker.instance("wasi:random/insecure@0.2.12")?.func_wrap(
        "get-insecure-random-bytes",
        |mut context: Context<'_>, (len,): (u64,)| {
            // The context also rejects a length beyond the limit.
            if has_tape(&context) || len > RANDOM_LEN_MAX {
                return Ok((insecure::Host::get_insecure_random_bytes(
                    context.data_mut().random(),
                    len,
                )?,));
            }
            let mut bytes = vec![0_u8; usize::try_from(len)?];
            rand::fill(&mut bytes[..]);
            Ok((bytes,))
        },
    )
}
