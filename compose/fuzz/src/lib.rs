//! Properties that must hold for any text that `weft-compose` parses.
//!
//! This file defines only the properties. The fuzz targets get their inputs from the fuzzer. `tests/it/fuzz.rs`
//! includes this file as a module and gets its inputs from proptest.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::str::FromStr;

use serde::Serialize;
use serde::de::DeserializeOwned;
use weft_compose::deploy::{Claims, CurrentApp, plan};
use weft_compose::encoding::{decode, encode};
use weft_compose::fault::FAULTS_MAX;
use weft_compose::key::{self, Key};
use weft_compose::trigger::route::Claim;
use weft_compose::trigger::{self, TriggerKind, subscription, watch};
use weft_compose::units::{duration_text, parse_duration, parse_size, size_text};
use weft_compose::{
    ActorName, ActorRecord, AllowPattern, AppName, AppRecord, InterfacePattern, LinkKey, LinkRecord,
    Manifest, ProviderName, ProviderRecord, RouteRecord, parse,
};

/// The longest report of faults, in bytes: it is sent to the client that deploys, and logged.
const REPORT_LEN_MAX: usize = 256 << 10;

/// The longest text of one error, in bytes.
const ERROR_LEN_MAX: usize = 1 << 10;

/// Parses `text` as a manifest. A rejected manifest must produce a report of bounded length. An accepted manifest must
/// survive a round trip through YAML, have keys that can be parsed, and be deployable as a new app.
pub fn manifest(text: &str) {
    let manifest = match parse("app.yaml", text) {
        Ok(manifest) => manifest,
        Err(faults) => {
            assert!((1..=FAULTS_MAX).contains(&faults.listed.len()));
            let report = faults.render(text);
            assert!(report.len() <= REPORT_LEN_MAX, "{} bytes", report.len());
            return;
        }
    };
    let written = manifest.to_yaml();
    let again = parse("app.yaml", &written).unwrap_or_else(|faults| panic!("{}", faults.render(&written)));
    assert_eq!(again, manifest, "written as\n{written}");
    assert_eq!(again.to_yaml(), written);
    for declared in &manifest.triggers {
        for key in declared.trigger.keys() {
            assert!(matches!(key::parse(&key), Some(Key::Trigger(..))), "{key}");
        }
    }
    deploys(&manifest);
}

/// Deploys a manifest twice. The second deploy must change nothing.
fn deploys(manifest: &Manifest) {
    let digests = manifest
        .actors
        .keys()
        .map(|actor| (actor.clone(), "sha256:0".to_owned()));
    let digests = digests.collect();
    let change_of = |current: &CurrentApp| {
        plan(
            manifest,
            &digests,
            &BTreeMap::new(),
            current,
            &Claims::new(),
            "someone",
            "2026-01-01T00:00:00Z",
        )
        .expect("all components are there, and no route is taken")
    };
    let name = &manifest.app.value;
    let change = change_of(&CurrentApp::new(name.clone()));
    let entries = change
        .puts
        .iter()
        .map(|(key, value)| (key.as_str(), 1, value.as_slice()));
    let (current, claims) = CurrentApp::read(name.clone(), entries).expect("what was written is read");
    assert!(claims.is_empty(), "{claims:?}");
    let again = change_of(&current);
    assert!(again.is_empty(), "{:?}", again.summary);
}

/// Parses `text` as each kind of name, pattern, unit, key and record. Every accepted value must survive a round trip
/// through its string form.
pub fn texts(text: &str) {
    reads_back::<ActorName>(text);
    reads_back::<ProviderName>(text);
    reads_back::<AppName>(text);
    reads_back::<InterfacePattern>(text);
    reads_back::<LinkKey>(text);
    reads_back::<weft_compose::SecretName>(text);
    reads_back::<weft_compose::SecretSource>(text);
    reads_back::<AllowPattern>(text);
    if let Ok(pattern) = text.parse::<AllowPattern>() {
        pattern.names_private();
        for host in ["a.example", "[::1]", "10.0.0.1", "]", ""] {
            pattern.matches("https", host, 443);
        }
    }
    if let Some(duration) = parse_duration(text) {
        // Durations are written in whole milliseconds.
        let written = parse_duration(&duration_text(duration));
        assert_eq!(
            written.map(|written| written.as_millis()),
            Some(duration.as_millis())
        );
    }
    if let Ok(size) = parse_size(text) {
        assert_eq!(parse_size(&size_text(size)), Ok(size));
    }
    reads_back::<weft_compose::call::ActorCall>(text);
    reads_back::<weft_compose::rollout::Percent>(text);
    reads_back::<weft_compose::token::Role>(text);
    match key::parse(text) {
        Some(Key::App(name)) => assert_eq!(key::app(&name), text),
        Some(Key::Verbosity(app)) => assert_eq!(key::verbosity(&app), text),
        Some(Key::Actor(name)) => assert_eq!(key::actor(&name), text),
        Some(Key::Provider(name)) => assert_eq!(key::provider(&name), text),
        Some(Key::Link(actor, interface)) => assert_eq!(key::link(&actor, &interface), text),
        Some(Key::Fault(actor, interface)) => assert_eq!(key::fault(&actor, &interface), text),
        Some(Key::Placement(actor, host)) => assert_eq!(key::placement(&actor, &host), text),
        Some(Key::Migration(provider)) => assert_eq!(key::migration(&provider), text),
        Some(Key::Home(provider)) => assert_eq!(key::home(&provider), text),
        Some(Key::HomeLabels(provider)) => assert_eq!(key::home_labels(&provider), text),
        Some(Key::Https) => assert_eq!(key::HTTPS, text),
        Some(Key::Certificate(name)) => assert_eq!(key::certificate(&name), text),
        Some(Key::Lattice) => assert_eq!(key::LATTICE, text),
        Some(Key::Store(provider)) => assert_eq!(key::store(&provider), text),
        Some(Key::Policy(namespace)) => assert_eq!(key::policy(&namespace), text),
        Some(Key::Backup(provider)) => assert_eq!(key::backup(&provider), text),
        Some(Key::Revision(app, revision, part)) => assert_eq!(key::revision(&app, revision, part), text),
        Some(Key::Quota(namespace)) => assert_eq!(key::quota(&namespace), text),
        Some(Key::Secret(name)) => assert_eq!(key::secret(&name), text),
        Some(Key::Rollout(name)) => assert_eq!(key::rollout(&name), text),
        Some(Key::Plan(name)) => assert_eq!(key::plan(&name), text),
        Some(Key::Cordon(name)) => assert_eq!(key::cordon(&name), text),
        Some(Key::Gone(name)) => assert_eq!(key::gone(&name), text),
        Some(Key::Token(name)) => assert_eq!(key::token(&name), text),
        Some(Key::Canary(app, part)) => assert_eq!(key::canary(&app, part), text),
        Some(Key::Trigger(kind, _)) => trigger_key(kind, text),
        None => {}
    }
    is_a_record::<AppRecord>(text);
    is_a_record::<ActorRecord>(text);
    is_a_record::<ProviderRecord>(text);
    is_a_record::<LinkRecord>(text);
    is_a_record::<RouteRecord>(text);
    is_a_record::<weft_compose::SubscriptionRecord>(text);
    is_a_record::<weft_compose::WatchRecord>(text);
    is_a_record::<weft_compose::record::PlacementRecord>(text);
    is_a_record::<weft_compose::MigrationRecord>(text);
    is_a_record::<weft_compose::ScheduleRecord>(text);
    is_a_record::<weft_compose::rollout::RolloutRecord>(text);
    is_a_record::<weft_compose::QuotaRecord>(text);
    is_a_record::<weft_compose::SecretRecord>(text);
}

fn trigger_key(kind: TriggerKind, text: &str) {
    let parts = || trigger::parse_key(text.split_once('/')?.1);
    match kind {
        TriggerKind::Route => {
            let claim = Claim::of_key(text).expect("a route's key is that of a claim");
            assert_eq!(Claim::of_key(&claim.key()), Some(claim));
        }
        TriggerKind::Subscription => {
            let (actor, provider, subject) = parts().expect("the key was parsed");
            assert_eq!(subscription::key(&actor, &provider, subject), text);
        }
        TriggerKind::Schedule => assert_eq!(text.matches('/').count(), 3),
        TriggerKind::Watch => {
            let (actor, provider, watched) = parts().expect("the key was parsed");
            let (bucket, keys) = watched.split_once('/').expect("it names a bucket");
            assert_eq!(watch::key(&actor, &provider, bucket, keys), text);
        }
    }
}

fn reads_back<T: FromStr<Err: Display> + Display + Debug + PartialEq>(text: &str) {
    match text.parse::<T>() {
        Ok(read) => {
            let written = read.to_string();
            let again = written.parse::<T>();
            assert!(
                again.as_ref().is_ok_and(|again| *again == read),
                "{read:?} is written as {written}"
            );
        }
        Err(error) => {
            let error = error.to_string();
            assert!(error.len() <= ERROR_LEN_MAX, "{} bytes", error.len());
        }
    }
}

fn is_a_record<T: Serialize + DeserializeOwned + Debug + PartialEq>(text: &str) {
    if let Ok(record) = decode::<T>("key", text.as_bytes()) {
        let again = decode::<T>("key", &encode(&record)).expect("what was written is read");
        assert_eq!(again, record);
    }
}
