//! Converts WASI preview 1 modules to components, as Spin does when it starts an app that was built for
//! `wasm32-wasip1`.

use std::path::Path;

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER,
    WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasmparser::{Parser, Payload};
use weft_engine::component::{ComponentBytes, ComponentError};
use weft_engine::digest::Digest;
use wit_component::ComponentEncoder;

/// Reads a component. A core module is converted if it is a command or if it embeds a description of its interfaces.
pub fn read(path: &Path) -> Result<ComponentBytes, ComponentError> {
    ComponentBytes::read(path)
        .and_then(ComponentBytes::within_limits)
        .or_else(|error| match error {
            ComponentError::CoreModule { .. } => adapted(path).ok_or(error),
            error => Err(error),
        })
}

fn adapted(path: &Path) -> Option<ComponentBytes> {
    let module = super::files::read_within(path, weft_engine::settings::artifact_len_max()).ok()??;
    let adapter =
        Parser::new(0)
            .parse_all(&module)
            .map_while(Result::ok)
            .find_map(|payload| match payload {
                Payload::ExportSection(exports) => exports
                    .into_iter()
                    .map_while(Result::ok)
                    .any(|export| export.name == "_start")
                    .then_some(WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER),
                Payload::CustomSection(section) => section
                    .name()
                    .starts_with("component-type")
                    .then_some(WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER),
                _ => None,
            })?;
    let bytes = ComponentEncoder::default()
        .module(&module)
        .ok()?
        .adapter(WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, adapter)
        .ok()?
        .encode()
        .ok()?;
    Some(ComponentBytes {
        path: path.to_owned(),
        digest: Digest::of(&bytes),
        bytes,
    })
}
