//! Serves this host's artifacts to other hosts, and stores the artifacts that it fetches from them.
//!
//! This module manages partly written files, and runs disk work on blocking threads. It must not know the hosts (see
//! [`weft_lattice::artifact`]).

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use sha2::{Digest as _, Sha256};
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_lattice::artifact::{ArtifactDigest, FetchError, Part, SourceError, Store, Stored};
use weft_os::files::sync_folder;

use super::{ArtifactError, Components, FetchFailure};

/// Bytes of a file that are hashed at once.
const HASH_STEP: usize = 1 << 20;

/// Runs `work` on a thread that may block on the disk.
fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> BoxFuture<'static, io::Result<T>> {
    async { tokio::task::spawn_blocking(work).await? }.boxed()
}

/// The error for a fetch that failed. Pushing an artifact again does not help if it is too large for this host.
pub(super) fn fetch_error(digest: Digest, source: FetchFailure) -> ArtifactError {
    if let Some(FetchError::Sources { sources, .. }) = source.downcast_ref() {
        for (_, error) in sources.iter() {
            if let SourceError::TooLarge { size, .. } = *error {
                return ArtifactError::TooLarge { digest, len: size };
            }
        }
    }
    ArtifactError::Fetch { digest, source }
}

impl Store for Components {
    fn has(&self, digest: ArtifactDigest) -> bool {
        Self::has(self, Digest::from_bytes(digest.0))
    }

    fn read(
        &self,
        digest: ArtifactDigest,
        offset: u64,
        len: usize,
    ) -> BoxFuture<'static, io::Result<Option<Stored>>> {
        let path = self.path(Digest::from_bytes(digest.0), "wasm");
        on_disk(move || {
            let file = match File::open(path) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error),
            };
            let size = file.metadata()?.len();
            let left = usize::try_from(size.saturating_sub(offset)).unwrap_or(usize::MAX);
            let mut data = vec![0; len.min(left)];
            file.read_exact_at(&mut data, offset)?;
            let data = data.into();
            Ok(Some(Stored { size, data }))
        })
    }

    fn begin(&self, digest: ArtifactDigest) -> BoxFuture<'static, io::Result<Box<dyn Part>>> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let whole = self.path(Digest::from_bytes(digest.0), "wasm");
        let path = whole.with_added_extension(format!("fetch-{number}.part"));
        let Some(components) = self.this.upgrade() else {
            return future::err(io::Error::other("the host is stopping")).boxed();
        };
        on_disk(move || {
            let file = Arc::new(File::create(&path)?);
            let (digest, len) = (Digest::from_bytes(digest.0), 0);
            Ok(Box::new(PartFile {
                components,
                digest,
                whole,
                path,
                file,
                len,
            }) as Box<dyn Part>)
        })
    }

    fn verify(&self, digest: ArtifactDigest) -> BoxFuture<'static, bool> {
        let path = self.path(Digest::from_bytes(digest.0), "wasm");
        let components = self.this.clone();
        let verified = on_disk(move || {
            let whole = hash(&path)? == digest.0;
            if !whole && let Some(components) = components.upgrade() {
                components.remove(Digest::from_bytes(digest.0));
            }
            Ok(whole)
        });
        // A component that can't be read counts as missing.
        verified.map(|verified| verified.unwrap_or(false)).boxed()
    }

    fn len_max(&self) -> u64 {
        artifact_len_max()
    }
}

fn hash(path: &Path) -> io::Result<[u8; 32]> {
    use std::io::Read as _;
    let mut file = File::open(path)?;
    let (mut hash, mut bytes) = (Sha256::new(), vec![0; HASH_STEP]);
    loop {
        match file.read(&mut bytes)? {
            0 => return Ok(hash.finalize().into()),
            len => hash.update(&bytes[..len]),
        }
    }
}

/// An artifact that is being fetched; its file is removed unless it is finished.
struct PartFile {
    components: Arc<Components>,
    digest: Digest,
    whole: PathBuf,
    path: PathBuf,
    file: Arc<File>,
    len: u64,
}

impl Part for PartFile {
    fn append(&mut self, data: Bytes) -> BoxFuture<'_, io::Result<()>> {
        let (file, at) = (self.file.clone(), self.len);
        self.len += data.len() as u64;
        on_disk(move || file.write_all_at(&data, at))
    }

    fn restart(&mut self) -> BoxFuture<'_, io::Result<()>> {
        let file = self.file.clone();
        self.len = 0;
        on_disk(move || file.set_len(0))
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        on_disk(move || {
            self.file.sync_all()?;
            fs::rename(&self.path, &self.whole)?;
            sync_folder(&self.whole)?;
            self.components.enforce_limit(self.digest);
            Ok(())
        })
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        // A finished file has already been renamed. A file that cannot be removed now is removed at the next start.
        let _ = fs::remove_file(&self.path);
    }
}
