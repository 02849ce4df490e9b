//! Reconstruction of a deployed app's manifest, and retention of earlier revisions.

use std::collections::BTreeMap;

use proptest::prelude::*;
use weft_compose::deploy::{Claims, difference, plan, retain};
use weft_compose::manifest::Provider;
use weft_compose::revision::manifest_of;
use weft_compose::{CurrentApp, Manifest, RevisionRecord, parse};

use crate::deploys::{apply, deploy, digests};
use crate::good::{SHOP, manifests};

const DIGEST: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn deployed(manifest: &Manifest) -> CurrentApp {
    let mut current = CurrentApp::new(manifest.app.value.clone());
    let home = |(name, provider): (&String, &Provider)| Some((name.clone(), provider.home.host.clone()?));
    let homes = manifest.providers.iter().filter_map(home).collect();
    let digests = digests(manifest, DIGEST);
    let change = plan(
        manifest,
        &digests,
        &homes,
        &current,
        &Claims::new(),
        "someone",
        "",
    );
    apply(&mut current, &change.unwrap());
    current
}

fn records(current: &CurrentApp) -> Vec<RevisionRecord> {
    let records: BTreeMap<_, _> = retain(current).into_iter().collect();
    records.into_values().collect()
}

proptest! {
    #[test]
    fn records_of_a_manifest_give_the_same_manifest(manifest in manifests()) {
        let current = deployed(&manifest);
        let wanted = manifest.resolved(&digests(&manifest, DIGEST)).to_yaml();
        prop_assert_eq!(current.manifest().unwrap().to_yaml(), wanted.clone());
        prop_assert_eq!(manifest_of(&records(&current)), Some(wanted));
        prop_assert_eq!(difference(&current, &manifest, &digests(&manifest, DIGEST)), "");
    }
}

#[test]
fn difference_shows_changed_lines_and_no_secrets() {
    let mut current = CurrentApp::new("default/shop".parse().unwrap());
    deploy(&mut current, SHOP, DIGEST);
    let text = "\
name: shop
apiVersion: weft/v1
actors: { catalog: { component: a.wasm, limits: { timeout: 7s } } }
providers: { goods: { capability: key-value, backend: redis, config: { url: 'redis://:hunter2@db' } } }";
    let manifest = parse("app.yaml", text).unwrap();
    let shown = difference(&current, &manifest, &digests(&manifest, DIGEST));
    assert!(shown.contains("\n+      timeout: 7s\n"), "{shown}");
    assert!(
        shown.contains("redis://:***@db") && !shown.contains("hunter2"),
        "{shown}"
    );
    assert!(shown.contains("\n-"), "{shown}");
}

#[test]
fn a_revision_that_is_longer_than_a_value_is_retained_in_parts() {
    let mut manifest = parse("app.yaml", SHOP).unwrap();
    let actor = manifest.actors.values_mut().next().unwrap();
    // Generate pseudo-random digits, which compress poorly.
    let mut state = 1_u64;
    let digits = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from_digit(u32::try_from(state >> 60).unwrap(), 16).unwrap()
    });
    let noise: String = digits.take(300_000).collect();
    actor.config.insert("noise".to_owned(), noise);
    let current = deployed(&manifest);
    let mut parts = records(&current);
    assert!(parts.len() > 2, "{} parts", parts.len());
    for part in &parts {
        assert!(serde_json::to_vec(part).unwrap().len() < 64 << 10);
    }
    assert_eq!(manifest_of(&parts), Some(current.manifest().unwrap().to_yaml()));
    parts.pop();
    assert_eq!(manifest_of(&parts), None);
    assert_eq!(manifest_of(&parts[1..]), None);
}
