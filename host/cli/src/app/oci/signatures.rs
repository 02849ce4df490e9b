//! Finds the signatures that cosign has stored beside a component. The host verifies them.
//!
//! cosign 2 stores signatures under the tag `sha256-DIGEST.sig`. cosign 3 stores Sigstore bundles that refer to the signed
//! manifest. A registry lists those through its referrers API, or else cosign maintains the list under `sha256-DIGEST`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde_json::Value;
use weft_api::Signature;
use weft_engine::digest::Digest;

use super::registry::Registry;
use super::{MANIFEST, Manifest, OTHER_MANIFESTS, OciError, Problem, Reference, Registries};

/// The most signatures of one manifest that are fetched in each format.
const SIGNATURES_MAX: usize = 8;
/// The size limit for a statement or a bundle. Larger layers are attestations.
const BLOB_LEN_MAX: u64 = 32 << 10;
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";

/// Fetches the signatures of `reference`, from which `component` was pulled.
pub(crate) async fn fetch(
    reference: &Reference,
    component: Digest,
    registries: &Registries,
) -> Result<Vec<Signature>, OciError> {
    let fetched = async {
        let registry = Registry::new(reference, registries, "pull")?;
        let first = Manifest::fetch(&registry, &reference.tag, reference.digest.as_deref()).await?;
        let mut manifests = vec![first.text.clone()];
        if !first.manifests.is_empty() {
            manifests.push(Manifest::fetch(&registry, "", Some(&first.chosen()?)).await?.text);
        }
        let mut all = Vec::new();
        for start in 0..manifests.len() {
            let digest = Digest::of(manifests[start].as_bytes()).to_string();
            let found = [
                tagged(&registry, &digest).await?,
                bundled(&registry, &digest).await?,
            ]
            .concat();
            all.extend(
                found
                    .into_iter()
                    .map(|(payload, payload_type, signature)| Signature {
                        component: component.to_string(),
                        manifests: manifests[start..].to_vec(),
                        payload,
                        payload_type,
                        signature,
                    }),
            );
        }
        Ok(all)
    };
    fetched.await.map_err(|problem| OciError {
        act: "fetch the signatures of",
        reference: reference.clone(),
        problem,
    })
}

/// A statement in base64, its type if it has one, and its signature in base64.
type Signed = (String, Option<String>, String);

async fn tagged(registry: &Registry<'_>, digest: &str) -> Result<Vec<Signed>, Problem> {
    let manifest = document(registry, &format!("manifests/{}.sig", digest.replace(':', "-"))).await?;
    let mut found = Vec::new();
    for layer in newest(&manifest["layers"]) {
        if let Some(signature) = layer["annotations"]["dev.cosignproject.cosign/signature"].as_str()
            && let Some(payload) = blob(registry, layer).await?
        {
            found.push((STANDARD.encode(payload), None, signature.to_owned()));
        }
    }
    Ok(found)
}

async fn bundled(registry: &Registry<'_>, digest: &str) -> Result<Vec<Signed>, Problem> {
    let mut index = document(registry, &format!("referrers/{digest}"))
        .await
        .unwrap_or_default();
    if index["manifests"].as_array().is_none_or(Vec::is_empty) {
        index = document(registry, &format!("manifests/{}", digest.replace(':', "-"))).await?;
    }
    let mut found = Vec::new();
    for referrer in newest(&index["manifests"]).filter_map(digest_of) {
        let layer = &document(registry, &format!("manifests/{referrer}")).await?["layers"][0];
        if layer["mediaType"]
            .as_str()
            .is_some_and(|kind| kind.starts_with(BUNDLE))
            && let Some(bundle) = blob(registry, layer).await?
        {
            let envelope = &serde_json::from_slice::<Value>(&bundle).unwrap_or_default()["dsseEnvelope"];
            let parts = [
                &envelope["payload"],
                &envelope["payloadType"],
                &envelope["signatures"][0]["sig"],
            ];
            if let [Some(payload), Some(kind), Some(signature)] = parts.map(Value::as_str) {
                found.push((payload.to_owned(), Some(kind.to_owned()), signature.to_owned()));
            }
        }
    }
    Ok(found)
}

fn newest(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten().rev().take(SIGNATURES_MAX)
}

/// The digest of a descriptor. It is validated, because it becomes part of a URL.
fn digest_of(descriptor: &Value) -> Option<Digest> {
    descriptor["digest"].as_str()?.parse().ok()
}

/// Fetches a JSON document. Returns null if it does not exist.
async fn document(registry: &Registry<'_>, path: &str) -> Result<Value, Problem> {
    match registry
        .document(path, &format!("{MANIFEST}, {OTHER_MANIFESTS}"))
        .await
    {
        Ok(text) => Ok(serde_json::from_slice(&text).unwrap_or_default()),
        Err(Problem::Answer {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Ok(Value::Null),
        Err(problem) => Err(problem),
    }
}

async fn blob(registry: &Registry<'_>, layer: &Value) -> Result<Option<Vec<u8>>, Problem> {
    let size = layer["size"]
        .as_u64()
        .filter(|size| *size <= BLOB_LEN_MAX)
        .and_then(|size| usize::try_from(size).ok());
    match digest_of(layer).zip(size) {
        Some((digest, size)) => registry.blob(&digest.to_string(), size).await.map(Some),
        None => Ok(None),
    }
}
