//! Finds the signatures that cosign has stored beside a component. The host verifies them.
//!
//! cosign 2 stores signatures under the tag `sha256-DIGEST.sig`. cosign 3 stores Sigstore bundles that refer to the signed
//! manifest. A registry lists those through its referrers API, or else cosign maintains the list under `sha256-DIGEST`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use serde_json::Value;
use weft_api::Signature;
use weft_checks::signature::SIGNED;
use weft_engine::digest::Digest;

use super::registry::Registry;
use super::{MANIFEST, Manifest, OTHER_MANIFESTS, OciError, Problem, Reference, Registries};
use crate::terminal::print_stderr;

/// The most signatures of one manifest that are sent in each format. Attestations do not count.
const SIGNATURES_MAX: usize = 64;
/// How many referrers are fetched at once.
const FETCHES_MAX: usize = 8;
/// The annotation in which cosign names the kind of a bundle's statement.
const KIND: &str = "dev.sigstore.bundle.predicateType";
/// The size limit for a statement or a bundle. Larger layers are attestations.
const BLOB_LEN_MAX: u64 = 32 << 10;
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";

/// Fetches the signatures of `reference`, from which `component` was pulled.
pub async fn fetch(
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
        reference: Box::new(reference.clone()),
        problem,
    })
}

/// A statement in base64, its type if it has one, and its signature in base64.
type Signed = (String, Option<String>, String);

async fn tagged(registry: &Registry<'_>, digest: &str) -> Result<Vec<Signed>, Problem> {
    let manifest = document(registry, &format!("manifests/{}.sig", digest.replace(':', "-"))).await?;
    let mut found = Vec::new();
    for layer in at_most(
        manifest["layers"]
            .as_array()
            .into_iter()
            .flatten()
            .rev()
            .collect(),
        digest,
    ) {
        if let Some(signature) = layer["annotations"]["dev.cosignproject.cosign/signature"].as_str()
            && let Some(payload) = blob(registry, layer).await?
        {
            found.push((STANDARD.encode(payload), None, signature.to_owned()));
        }
    }
    Ok(found)
}

async fn bundled(registry: &Registry<'_>, digest: &str) -> Result<Vec<Signed>, Problem> {
    let pages = registry
        .pages(
            &format!("referrers/{digest}"),
            &format!("{MANIFEST}, {OTHER_MANIFESTS}"),
        )
        .await;
    let mut pages = Vec::from_iter(
        pages
            .unwrap_or_default()
            .iter()
            .filter_map(|page| serde_json::from_slice::<Value>(page).ok()),
    );
    if pages.iter().all(|page| page["manifests"][0].is_null()) {
        pages = vec![document(registry, &format!("manifests/{}", digest.replace(':', "-"))).await?];
    }
    let referrers = pages
        .iter()
        .filter_map(|page| page["manifests"].as_array())
        .flatten();
    let referrers = Vec::from_iter(
        referrers
            .filter(|referrer| may_be_signature(referrer))
            .filter_map(digest_of),
    );
    let fetched = stream::iter(referrers).map(|referrer| signature_in(registry, referrer));
    let found: Vec<_> = fetched.buffered(FETCHES_MAX).try_collect().await?;
    Ok(at_most(found.into_iter().flatten().rev().collect(), digest))
}

/// Whether a referrer or its descriptor may be a signature. Not every registry and version of cosign names the kind there.
fn may_be_signature(referrer: &Value) -> bool {
    referrer["annotations"][KIND]
        .as_str()
        .is_none_or(|kind| kind == SIGNED)
}

/// The signature in a referrer, unless that is an attestation or any other artifact.
async fn signature_in(registry: &Registry<'_>, referrer: Digest) -> Result<Option<Signed>, Problem> {
    let manifest = document(registry, &format!("manifests/{referrer}")).await?;
    let layer = &manifest["layers"][0];
    if !may_be_signature(&manifest)
        || !layer["mediaType"]
            .as_str()
            .is_some_and(|kind| kind.starts_with(BUNDLE))
    {
        return Ok(None);
    }
    let bundle = blob(registry, layer).await?.unwrap_or_default();
    let envelope = &serde_json::from_slice::<Value>(&bundle).unwrap_or_default()["dsseEnvelope"];
    let parts = [
        &envelope["payload"],
        &envelope["payloadType"],
        &envelope["signatures"][0]["sig"],
    ];
    let [Some(payload), Some(kind), Some(signature)] = parts.map(Value::as_str) else {
        return Ok(None);
    };
    let statement: Value =
        serde_json::from_slice(&STANDARD.decode(payload).unwrap_or_default()).unwrap_or_default();
    Ok((statement["predicateType"] == SIGNED)
        .then(|| (payload.to_owned(), Some(kind.to_owned()), signature.to_owned())))
}

fn at_most<T>(mut signatures: Vec<T>, digest: &str) -> Vec<T> {
    if signatures.len() > SIGNATURES_MAX {
        print_stderr(&format!(
            "weft: warning: {digest} has {} signatures, of which only {SIGNATURES_MAX} are checked: delete the outdated ones",
            signatures.len()
        ));
        signatures.truncate(SIGNATURES_MAX);
    }
    signatures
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
