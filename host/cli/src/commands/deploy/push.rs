//! `weft push`: sends a component to a running host, to be deployed by its digest, or to a registry.

use std::path::Path;

use serde_json::json;
use weft_api::ops;
use weft_compose::mount::Mount;
use weft_engine::component::ComponentBytes;
use weft_project::app::packing;
use weft_project::app::source::{self};

use crate::app_args::RegistryArgs;
use crate::args::show_bytes;
use crate::client::admin::{AdminClient, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, with_progress};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft push hello.wasm             prints its digest, for `component` in a manifest\n  weft push hello.wasm --to oci://ghcr.io/me/hello:1.0\n  weft push oci://ghcr.io/me/hello:1.0\n\n\
        The host validates and compiles the component before the command returns, so every stored\n\
        component can run. The host deletes unused components when they take too much space; see `weft\n\
        artifacts`."
)]
pub(crate) struct Push {
    /// Component to push: a file, or oci://REGISTRY/REPOSITORY:TAG. A folder is packed into an artifact that `files` in
    /// a manifest can refer to.
    #[arg(value_name = "FILE")]
    source: String,
    /// Push to this OCI registry reference instead of to a host, and print the reference with its digest.
    #[arg(long, value_name = "oci://REGISTRY/REPOSITORY:TAG")]
    to: Option<String>,
    #[command(flatten)]
    registries: RegistryArgs,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(push: &Push, output: Output) -> Result<(), Failure> {
    // When copying between two registries, `--registry-user` applies to the destination.
    let user_at = push.to.as_deref().unwrap_or(&push.source);
    let registries = push.registries.settings().registries([user_at])?;
    let source = Path::new(&push.source);
    let component = if source.is_dir() {
        let all = Mount::Source {
            source: ".".to_owned(),
            path: None,
        };
        packing::pack(source, &[all.into()], &registries)
            .map_err(|error| Failure::text(Exit::Input, error.reason))?
    } else {
        source::component(source, &registries)?
    };
    if let Some(to) = &push.to {
        component.validate()?;
        let reference = source::push(&component, to, &registries)?;
        return match output {
            Output::Text => print(&reference.to_string()),
            Output::Json => {
                print_json(&json!({ "reference": reference.to_string(), "component": component.digest }))
            }
        };
    }
    let client = push.host.client()?;
    let (digest, len) = (component.digest, component.bytes.len());
    send(&client, component, output)?;
    match output {
        Output::Text => print(&digest.to_string()),
        Output::Json => print_json(&json!({ "component": digest, "component_bytes": len })),
    }
}

/// Sends a component to the host, unless the host already has it.
pub(crate) fn send(client: &AdminClient, component: ComponentBytes, output: Output) -> Result<(), Failure> {
    if client.has(&ops::HAS_ARTIFACT.request().at(component.digest))? {
        return Ok(());
    }
    let what = format!(
        "sending {} ({}) to the host, which compiles it",
        component.path.display(),
        show_bytes(component.bytes.len() as u64)
    );
    let upload = ops::PUT_ARTIFACT
        .component(component.bytes.into())
        .at(component.digest);
    let pushed = with_progress(&what, output, || client.put(&upload));
    pushed.map(drop).map_err(|failure| {
        let text = format!("failed to push {}: {}", component.path.display(), failure.message);
        Failure::text(failure.exit, text)
    })
}
