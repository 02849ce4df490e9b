//! Verifies the signatures that cosign makes with a key.
//!
//! cosign signs the digest of an OCI manifest. Hosts never contact a registry, so the client sends the signature together
//! with the manifests that lead from that digest to the component. No transparency log is consulted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use serde_json::Value;
use weft_api::Signature;
use weft_compose::policy::{Kind, PolicyRecord, signer_point};
use weft_engine::digest::Digest;

/// The kind of statement by which `cosign sign` signs an artifact. Attestations, such as a failed scan, have other kinds.
pub const SIGNED: &str = "https://sigstore.dev/cosign/sign/v1";
/// The most signatures that are examined in one request.
const SIGNATURES_MAX: usize = 1_000;

/// Whether one of `signatures` was made for `component` by a signer of `policy`.
pub fn is_signed(component: Digest, signatures: &[Signature], policy: &PolicyRecord) -> bool {
    let mut of_component = signatures
        .iter()
        .take(SIGNATURES_MAX)
        .filter(|signature| signature.component == component.to_string());
    of_component.any(|signature| verify(signature, policy).is_some())
}

fn verify(signature: &Signature, policy: &PolicyRecord) -> Option<()> {
    let payload = STANDARD.decode(&signature.payload).ok()?;
    let message = match &signature.payload_type {
        Some(kind) => [
            format!("DSSEv1 {} {kind} {} ", kind.len(), payload.len()).as_bytes(),
            &payload,
        ]
        .concat(),
        None => payload.clone(),
    };
    let signed = STANDARD.decode(&signature.signature).ok()?;
    let mut keys = policy.rules(Kind::Signer).filter_map(signer_point);
    keys.find(|key| {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key)
            .verify(&message, &signed)
            .is_ok()
    })?;

    let statement: Value = serde_json::from_slice(&payload).ok()?;
    let mut digests = match signature.payload_type {
        None => vec![
            statement["critical"]["image"]["docker-manifest-digest"]
                .as_str()?
                .to_owned(),
        ],
        Some(_) if statement["predicateType"] == SIGNED => {
            let subjects = statement["subject"].as_array()?.iter();
            subjects
                .filter_map(|subject| Some(format!("sha256:{}", subject["digest"]["sha256"].as_str()?)))
                .collect()
        }
        Some(_) => return None,
    };
    for manifest in &signature.manifests {
        digests
            .contains(&Digest::of(manifest.as_bytes()).to_string())
            .then_some(())?;
        let manifest: Value = serde_json::from_str(manifest).ok()?;
        let listed = ["manifests", "layers"]
            .into_iter()
            .filter_map(|list| manifest[list].as_array())
            .flatten();
        digests = listed
            .filter_map(|entry| Some(entry["digest"].as_str()?.to_owned()))
            .collect();
    }
    digests.contains(&signature.component).then_some(())
}
