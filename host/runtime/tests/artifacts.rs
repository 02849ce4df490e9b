//! The artifacts that hosts store and exchange.
//!
//! These tests reach the loader. As unit tests, they would make the compiler generate all interfaces of guests a second time.
#![cfg(test)]

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use weft_engine::component::aot::AotCache;
use weft_engine::component::compile::Compiler;
use weft_engine::digest::Digest;
use weft_engine::engine::{Engine, Profile};
use weft_engine::system::SystemFacts;
use weft_lattice::artifact::{ArtifactDigest, Store};
use weft_observability::HostMetrics;
use weft_runtime::artifact::{ArtifactError, Components, Fetch, FetchFailure, Residency};
use weft_runtime::loader::Loader;

fn open(folder: &Path) -> Arc<Components> {
    let metrics = HostMetrics::default();
    let engine = Engine::new(Profile::Fast, Some(4), &SystemFacts::read()).unwrap();
    let linker = wasmtime::component::Linker::new(&engine.wasmtime());
    let compiler = Compiler::new("/nowhere".into(), metrics.clone());
    let cache = AotCache::new(folder.join("aot"), [7; 32], compiler, metrics.clone());
    let loader = Loader::new(engine, linker, cache, metrics.clone());
    let residency = Residency {
        idle: Duration::from_secs(1),
        loaded_max: 1,
        images_len_max: 0,
    };
    Components::open(loader, folder.join("artifacts"), [7; 32], residency, metrics).unwrap()
}

async fn put(components: &Components, folder: &Path, bytes: &'static [u8], age_s: u64) -> Digest {
    let digest = Digest::of(bytes);
    let mut part = components.begin(ArtifactDigest(digest.to_bytes())).await.unwrap();
    part.append(Bytes::from_static(b"other")).await.unwrap();
    part.restart().await.unwrap();
    for byte in bytes.chunks(2) {
        part.append(Bytes::from_static(byte)).await.unwrap();
    }
    part.finish().await.unwrap();
    let file = File::open(file_of(folder, digest)).unwrap();
    let used = SystemTime::now() - Duration::from_secs(age_s);
    file.set_modified(used).unwrap();
    digest
}

fn file_of(folder: &Path, digest: Digest) -> PathBuf {
    folder
        .join("artifacts")
        .join(digest.to_hex())
        .with_extension("wasm")
}

fn files(folder: &Path) -> usize {
    fs::read_dir(folder.join("artifacts")).unwrap().count()
}

#[tokio::test]
async fn finished_uploads_are_stored_and_unfinished_ones_leave_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let components = open(folder.path());
    let digest = put(&components, folder.path(), b"abcde", 0).await;
    let part = Store::read(&*components, ArtifactDigest(digest.to_bytes()), 2, 100)
        .await
        .unwrap()
        .unwrap();
    assert_eq!((part.size, &part.data[..]), (5, &b"cde"[..]));
    let behind = Store::read(&*components, ArtifactDigest(digest.to_bytes()), 9, 100).await;
    assert!(behind.is_err() || behind.unwrap().unwrap().data.is_empty());
    let unknown = ArtifactDigest(Digest::of(b"unknown").to_bytes());
    assert_eq!(Store::read(&*components, unknown, 0, 1).await.unwrap(), None);

    let mut part = components.begin(unknown).await.unwrap();
    part.append(Bytes::from_static(b"x")).await.unwrap();
    assert_eq!(files(folder.path()), 2);
    drop(part);
    assert_eq!(files(folder.path()), 1);
    // The next start removes the partial file of a killed host.
    std::mem::forget(components.begin(unknown).await.unwrap());
    assert_eq!(files(folder.path()), 2);
    open(folder.path());
    assert_eq!(files(folder.path()), 1);
}

#[tokio::test]
async fn damaged_component_file_is_deleted_when_it_is_verified() {
    let folder = tempfile::tempdir().unwrap();
    let components = open(folder.path());
    let digest = put(&components, folder.path(), b"whole", 0).await;
    assert!(components.verify(ArtifactDigest(digest.to_bytes())).await);
    fs::write(file_of(folder.path(), digest), b"wholf").unwrap();
    assert!(!components.verify(ArtifactDigest(digest.to_bytes())).await && !components.has(digest));
}

#[tokio::test]
async fn undeployed_components_are_evicted_least_recently_used_first() {
    let folder = tempfile::tempdir().unwrap();
    let components = open(folder.path());
    let [pinned, oldest, older] = [
        put(&components, folder.path(), b"pinned", 9_000).await,
        put(&components, folder.path(), b"aaaa", 500).await,
        put(&components, folder.path(), b"bbbb", 400).await,
    ];
    let pins = Arc::new(Mutex::new(HashMap::from([(pinned, vec!["a/b/c".to_owned()])])));
    let shared = pins.clone();
    components.set_pins(move || shared.lock().clone());
    components.set_bytes_max(8);
    put(&components, folder.path(), b"cccc", 300).await;
    let there = |digest| components.has(digest);
    assert!(there(pinned) && !there(oldest) && there(older));
    // An artifact that alone exceeds the limit is kept until the next artifact is stored.
    let large = put(&components, folder.path(), b"large enough", 0).await;
    assert!(there(large) && !there(older) && there(pinned));
    // The artifact is no longer pinned, but it is not the oldest either.
    pins.lock().clear();
    components.set_bytes_max(20);
    put(&components, folder.path(), b"dd", 0).await;
    assert!(there(pinned) && there(large));

    let would: Vec<_> = components.collect(true).unwrap();
    assert_eq!((would.len(), there(large)), (3, true));
    assert_eq!(components.collect(false).unwrap().len(), 3);
    assert_eq!(components.artifacts().unwrap().len(), 0);
}

/// A fake remote host that serves only the artifacts in its list.
struct Other(Mutex<Vec<&'static [u8]>>, Arc<Components>, PathBuf);

impl Fetch for Other {
    fn fetch(&self, digest: Digest) -> BoxFuture<'static, Result<(), FetchFailure>> {
        let found = self
            .0
            .lock()
            .iter()
            .find(|bytes| Digest::of(bytes) == digest)
            .copied();
        let components = self.1.clone();
        let folder = self.2.clone();
        async move {
            let bytes = found.ok_or("nobody has it")?;
            put(&components, &folder, bytes, 0).await;
            Ok(())
        }
        .boxed()
    }
}

#[tokio::test]
async fn missing_or_damaged_component_is_fetched_from_another_host() {
    // A component header is enough, because only the compiler reads the rest.
    const BYTES: &[u8] = b"\0asm\x0d\0\x01\0 and more";
    let folder = tempfile::tempdir().unwrap();
    let components = open(folder.path());
    let digest = Digest::of(BYTES);
    let unread = components.bytes_of(digest).await.unwrap_err();
    assert!(matches!(unread, ArtifactError::Component(_)), "{unread}");
    let other = Arc::new(Other(
        Mutex::default(),
        components.clone(),
        folder.path().to_owned(),
    ));
    components.set_fetch(other.clone());
    let unread = components.bytes_of(digest).await.unwrap_err();
    assert!(matches!(unread, ArtifactError::Fetch { .. }), "{unread}");
    other.0.lock().push(BYTES);
    assert_eq!(components.bytes_of(digest).await.unwrap().bytes, BYTES);
    fs::write(file_of(folder.path(), digest), b"\0asm\x0d\0\x01\0 and less").unwrap();
    assert_eq!(components.bytes_of(digest).await.unwrap().bytes, BYTES);
}
