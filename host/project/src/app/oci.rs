//! Pulls components from OCI registries and pushes them there.
//!
//! The format is the CNCF's layout for Wasm: a manifest, a configuration of the type
//! `application/vnd.wasm.config.v0+json`, and one layer of the type `application/wasm`. Only the CLI uses registries,
//! never a host, so a tag is resolved once, when an app is deployed.
//!
//! [`reference`] parses names, [`credentials`] finds users and passwords, and [`registry`] sends the requests of the
//! distribution specification. They use Weft's own HTTP client, because the crate oci-client would add reqwest and
//! about 35 crates for six requests.

pub mod credentials;
pub mod reference;
mod registry;
pub mod signatures;
mod trust;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::json;
use weft_engine::component::ComponentBytes;
use weft_engine::component::inspect::inspect;
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_http::HttpError;

pub use self::credentials::Credentials;
pub use self::reference::{Reference, ReferenceError};
use self::registry::Registry;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.wasm.config.v0+json";
const LAYER: &str = "application/wasm";
/// The types of layers that tools wrote before the layout was standardized. The second is wasmCloud's.
const LEGACY_LAYERS: [&str; 2] = [
    "application/vnd.wasm.content.layer.v1+wasm",
    "application/vnd.module.wasm.content.layer.v1+wasm",
];
/// The media types other than [`MANIFEST`] that a tag may refer to.
const OTHER_MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json";
/// The maximum size of a manifest, in bytes. Registries reject larger manifests.
const MANIFEST_LEN_MAX: usize = 4 << 20;

/// The settings for registries.
#[derive(Debug, Clone, Default)]
pub struct Registries {
    /// Users and passwords.
    pub credentials: Credentials,
    /// Registries that are used without TLS, besides those on this machine.
    pub plain: Vec<String>,
    /// A PEM file with further certificate authorities.
    pub ca_file: Option<PathBuf>,
}

/// A failed pull or push of a component. The message names the reference and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("failed to {act} {reference}: {problem}")]
pub struct OciError {
    act: &'static str,
    reference: Box<Reference>,
    #[source]
    problem: Problem,
}

/// The cause of an [`OciError`].
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("the registry can't be reached: {0}; check its address, and that it supports {1}")]
    Http(HttpError, &'static str),
    #[error(
        "the registry can't be reached: {error}; if it does not use TLS, add --plain-http {registry}, or set \
         WEFT_PLAIN_HTTP={registry} for commands without that flag"
    )]
    NoTls { error: HttpError, registry: String },
    #[error("{0}; if a private CA issued the certificate, set --registry-ca or WEFT_REGISTRY_CA")]
    Untrusted(HttpError),
    #[error("the registry answered {status}{said}; {remedy}")]
    Answer {
        status: http::StatusCode,
        said: String,
        remedy: &'static str,
    },
    #[error("the registry's response does not follow the OCI distribution specification: {0}")]
    Unexpected(String),
    #[error("the registry returned {found} in place of {wanted}: the content is damaged or was replaced")]
    Digest { wanted: String, found: Digest },
    #[error(
        "the OCI artifact is not a WebAssembly component: {0}; expected one layer of the type {LAYER}, which `weft \
         push --to` creates"
    )]
    Layout(String),
    #[error(
        "the reference points to an OCI index with {0} manifests for Wasm: select a single manifest with \
        @sha256:DIGEST"
    )]
    Index(usize),
    #[error(transparent)]
    Tls(#[from] weft_tls::TlsError),
    #[error(
        "the component is {len} bytes long, but components are limited to {} bytes; WEFT_MAX_ARTIFACT_SIZE raises the limit",
        artifact_len_max()
    )]
    TooLarge { len: u64 },
    #[error(
        "the target reference contains a digest, but the content determines the digest: remove `@sha256:...` and \
        use only a tag"
    )]
    Pinned,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    schema_version: u32,
    #[serde(default)]
    media_type: String,
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
    /// The listed manifests, if this is an index.
    #[serde(default, skip_serializing)]
    manifests: Vec<Listed>,
    /// The manifest as the registry returned it.
    #[serde(skip)]
    text: String,
}

#[derive(Deserialize)]
struct Listed {
    digest: String,
    #[serde(default)]
    platform: serde_json::Value,
}

impl Manifest {
    async fn fetch(registry: &Registry<'_>, tag: &str, digest: Option<&str>) -> Result<Self, Problem> {
        let accept = format!("{MANIFEST}, {OTHER_MANIFESTS}");
        let text = registry.manifest(digest.unwrap_or(tag), &accept).await?;
        if let Some(wanted) = digest {
            check(wanted, &text)?;
        }
        let parsed = serde_json::from_slice(&text);
        let parsed = parsed
            .map_err(|error| Problem::Unexpected(format!("the OCI manifest can't be parsed ({error})")))?;
        Ok(Self {
            text: String::from_utf8_lossy(&text).into_owned(),
            ..parsed
        })
    }

    /// Returns the digest of the Wasm manifest in an index. If there are several, chooses the manifest for `wasip2`.
    fn chosen(&self) -> Result<String, Problem> {
        let is_wasm =
            |listed: &&Listed| listed.platform.is_null() || listed.platform["architecture"] == "wasm";
        let all: Vec<_> = self.manifests.iter().filter(is_wasm).collect();
        let for_components: Vec<_> = all
            .iter()
            .copied()
            .filter(|listed| listed.platform["os"] == "wasip2")
            .collect();
        let (([listed], _) | (_, [listed])) = (&all[..], &for_components[..]) else {
            return Err(match all.len() {
                0 => Problem::Layout("its index lists no manifest for WebAssembly".to_owned()),
                count => Problem::Index(count),
            });
        };
        // Validate the digest, because it becomes part of a URL.
        let digest = listed.digest.parse::<Digest>();
        digest
            .map(|digest| digest.to_string())
            .map_err(|error| Problem::Unexpected(error.to_string()))
    }
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    size: u64,
}

impl Descriptor {
    fn of(media_type: &str, bytes: &[u8]) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest: Digest::of(bytes).to_string(),
            size: bytes.len() as u64,
        }
    }
}

/// Pulls the component that `reference` names. Verifies the component's digest, and also the manifest's digest if the
/// reference contains one.
///
/// # Errors
/// The registry is unreachable, rejects the request, or returns something other than the expected component.
pub async fn pull(reference: &Reference, registries: &Registries) -> Result<ComponentBytes, OciError> {
    let pulled = try_pull(reference, registries).await;
    pulled.map_err(|problem| OciError {
        act: "pull",
        reference: Box::new(reference.clone()),
        problem,
    })
}

async fn try_pull(reference: &Reference, registries: &Registries) -> Result<ComponentBytes, Problem> {
    let registry = Registry::new(reference, registries, "pull")?;
    let mut manifest = Manifest::fetch(&registry, &reference.tag, reference.digest.as_deref()).await?;
    if !manifest.manifests.is_empty() {
        manifest = Manifest::fetch(&registry, "", Some(&manifest.chosen()?)).await?;
    }

    let is_wasm =
        |layer: &&Descriptor| layer.media_type == LAYER || LEGACY_LAYERS.contains(&layer.media_type.as_str());
    let wasm: Vec<_> = manifest.layers.iter().filter(is_wasm).collect();
    let [layer] = wasm[..] else {
        let types: Vec<_> = manifest
            .layers
            .iter()
            .map(|layer| layer.media_type.as_str())
            .collect();
        return Err(Problem::Layout(match (&types[..], wasm.len()) {
            ([], _) => format!(
                "it has no layers, and its media type is `{}`",
                manifest.media_type
            ),
            (_, 0) => format!("its layers have the types {}", types.join(", ")),
            (_, count) => format!("it has {count} layers with components"),
        }));
    };

    if layer.size > artifact_len_max() {
        return Err(Problem::TooLarge { len: layer.size });
    }
    // Validate the digest, because it becomes part of a URL.
    if let Err(error) = layer.digest.parse::<Digest>() {
        return Err(Problem::Unexpected(error.to_string()));
    }

    let size = usize::try_from(layer.size).unwrap_or(usize::MAX);
    let bytes = registry.blob(&layer.digest, size).await?;
    let digest = check(&layer.digest, &bytes)?;

    let path = reference.to_string().into();
    let component = ComponentBytes { path, bytes, digest }.within_limits();
    component.map_err(|error| Problem::Unexpected(error.to_string()))
}

fn check(wanted: &str, bytes: &[u8]) -> Result<Digest, Problem> {
    let found = Digest::of(bytes);
    if found.to_string() == wanted {
        return Ok(found);
    }
    let wanted = wanted.to_owned();
    Err(Problem::Digest { wanted, found })
}

/// Pushes a component to `reference`. Returns the reference with the digest of the manifest, which permanently
/// identifies this component. Pushing a component again produces an identical digest.
///
/// # Errors
/// The reference already contains a digest, or the registry is unreachable or rejects the upload.
pub async fn push(
    component: &ComponentBytes,
    reference: &Reference,
    registries: &Registries,
) -> Result<Reference, OciError> {
    let pushed = try_push(component, reference, registries).await;
    let digest = pushed.map_err(|problem| OciError {
        act: "push to",
        reference: Box::new(reference.clone()),
        problem,
    })?;
    Ok(Reference {
        digest: Some(digest.to_string()),
        ..reference.clone()
    })
}

async fn try_push(
    component: &ComponentBytes,
    reference: &Reference,
    registries: &Registries,
) -> Result<Digest, Problem> {
    if reference.digest.is_some() {
        return Err(Problem::Pinned);
    }
    let registry = Registry::new(reference, registries, "pull,push")?;
    let config = config(component).to_string().into_bytes();
    let manifest = Manifest {
        schema_version: 2,
        media_type: MANIFEST.to_owned(),
        config: Some(Descriptor::of(CONFIG, &config)),
        layers: vec![Descriptor::of(LAYER, &component.bytes)],
        manifests: Vec::new(),
        text: String::new(),
    };
    let manifest = serde_json::to_vec(&manifest)
        .map_err(|error| Problem::Unexpected(format!("the OCI manifest can't be serialized ({error})")))?;
    registry.put_blob(component.bytes.clone().into()).await?;
    registry.put_blob(config.into()).await?;
    let digest = Digest::of(&manifest);
    registry.put_manifest(MANIFEST, manifest.into()).await?;
    Ok(digest)
}

/// Returns the OCI configuration that describes the component. Readers require the `created` time. It is a constant, so
/// that a component always produces the same digest.
fn config(component: &ComponentBytes) -> serde_json::Value {
    let (imports, exports) = inspect(component).map_or_else(
        |_| (Vec::new(), Vec::new()),
        |told| {
            (
                told.imports.into_iter().map(|import| import.name).collect(),
                told.exports,
            )
        },
    );
    json!({
        "created": "1970-01-01T00:00:00Z",
        "architecture": "wasm",
        "os": "wasip2",
        "layerDigests": [component.digest],
        "component": { "exports": exports, "imports": imports, "target": null },
    })
}

#[cfg(test)]
mod tests;
