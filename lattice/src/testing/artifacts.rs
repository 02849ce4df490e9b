//! An artifact store in memory, which can return wrong data. Its patches are the bytes that follow the length of the base.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};

use crate::artifact::{ArtifactDigest, Part, Store, Stored};

/// The longest artifact that a [`MemoryStore`] accepts.
pub const LEN_MAX: u64 = 32 << 20;

/// Artifacts in memory. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    kept: BTreeMap<ArtifactDigest, Bytes>,
    bases: BTreeMap<ArtifactDigest, ArtifactDigest>,
    /// Parts that are being written.
    parts: usize,
    reads: u64,
    /// The error that is added to reported lengths, and the number of the first read that it affects.
    length_error: (i64, u64),
    on_read: Option<Arc<dyn Fn(u64) + Send + Sync>>,
}

/// The digest of `bytes`.
pub fn digest_of(bytes: &[u8]) -> ArtifactDigest {
    ArtifactDigest(Sha256::digest(bytes).into())
}

impl MemoryStore {
    /// Stores `bytes` under their digest.
    pub fn put(&self, bytes: impl Into<Bytes>) -> ArtifactDigest {
        let bytes = bytes.into();
        let digest = digest_of(&bytes);
        self.put_as(digest, bytes);
        digest
    }

    /// Stores `bytes` under any digest, to simulate a damaged disk.
    pub fn put_as(&self, digest: ArtifactDigest, bytes: impl Into<Bytes>) {
        self.lock().kept.insert(digest, bytes.into());
    }

    /// From the read `since` on, reports lengths that are greater by `longer`.
    pub fn misreport_length(&self, longer: i64, since: u64) {
        self.lock().length_error = (longer, since);
    }

    /// Calls `on_read` before each read, with its number.
    pub fn on_read(&self, on_read: impl Fn(u64) + Send + Sync + 'static) {
        self.lock().on_read = Some(Arc::new(on_read));
    }

    /// The bytes stored under `digest`.
    pub fn get(&self, digest: ArtifactDigest) -> Option<Bytes> {
        self.lock().kept.get(&digest).cloned()
    }

    /// Reads so far.
    pub fn reads(&self) -> u64 {
        self.lock().reads
    }

    /// The number of parts that are being written.
    pub fn parts(&self) -> usize {
        self.lock().parts
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

impl Store for MemoryStore {
    fn has(&self, digest: ArtifactDigest) -> bool {
        self.lock().kept.contains_key(&digest)
    }

    fn read(
        &self,
        digest: ArtifactDigest,
        offset: u64,
        len: usize,
    ) -> BoxFuture<'static, io::Result<Option<Stored>>> {
        let (number, on_read) = {
            let mut inner = self.lock();
            inner.reads += 1;
            (inner.reads, inner.on_read.clone())
        };
        if let Some(on_read) = on_read {
            on_read(number);
        }
        let inner = self.lock();
        let stored = inner.kept.get(&digest).map(|bytes| {
            let from = usize::try_from(offset).map_or(bytes.len(), |offset| offset.min(bytes.len()));
            let to = bytes.len().min(from.saturating_add(len));
            let longer = if number >= inner.length_error.1 {
                inner.length_error.0
            } else {
                0
            };
            Stored {
                size: (bytes.len() as u64).saturating_add_signed(longer),
                data: bytes.slice(from..to),
            }
        });
        future::ready(Ok(stored)).boxed()
    }

    fn begin(&self, digest: ArtifactDigest) -> BoxFuture<'static, io::Result<Box<dyn Part>>> {
        self.lock().parts += 1;
        let part = MemoryPart {
            store: self.clone(),
            digest,
            bytes: BytesMut::new(),
        };
        future::ready(Ok(Box::new(part) as Box<dyn Part>)).boxed()
    }

    fn base_of(&self, digest: ArtifactDigest) -> Option<ArtifactDigest> {
        let base = self.lock().bases.get(&digest).copied();
        base.filter(|base| self.has(*base))
    }

    fn note_base(&self, digest: ArtifactDigest, base: ArtifactDigest) {
        self.lock().bases.insert(digest, base);
    }

    fn patch(&self, digest: ArtifactDigest, base: ArtifactDigest) -> BoxFuture<'static, Option<Bytes>> {
        let both = self.get(digest).zip(self.get(base));
        future::ready(both.map(|(bytes, base)| bytes.slice(base.len().min(bytes.len())..))).boxed()
    }

    fn patched(&self, base: ArtifactDigest, patch: Bytes) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        let base = self.get(base).ok_or_else(|| io::ErrorKind::NotFound.into());
        future::ready(base.map(|base| [base, patch].concat())).boxed()
    }

    fn verify(&self, digest: ArtifactDigest) -> BoxFuture<'static, bool> {
        let mut inner = self.lock();
        let whole = inner
            .kept
            .get(&digest)
            .is_some_and(|bytes| digest_of(bytes) == digest);
        if !whole {
            inner.kept.remove(&digest);
        }
        future::ready(whole).boxed()
    }

    fn len_max(&self) -> u64 {
        LEN_MAX
    }
}

struct MemoryPart {
    store: MemoryStore,
    digest: ArtifactDigest,
    bytes: BytesMut,
}

impl Part for MemoryPart {
    fn append(&mut self, data: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.bytes.extend_from_slice(&data);
        future::ready(Ok(())).boxed()
    }

    fn restart(&mut self) -> BoxFuture<'_, io::Result<()>> {
        self.bytes.clear();
        future::ready(Ok(())).boxed()
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        let bytes = self.bytes.split().freeze();
        self.store.put_as(self.digest, bytes);
        future::ready(Ok(())).boxed()
    }
}

impl Drop for MemoryPart {
    fn drop(&mut self) {
        self.store.lock().parts -= 1;
    }
}
