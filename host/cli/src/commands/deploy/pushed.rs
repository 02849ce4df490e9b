//! The components that this user has pushed last, against which the next deploy sends a patch.
//!
//! They are in the folder `pushed` of the user's cache. Apps in one language have an interpreter in common, so a component is stored as a
//! patch against another one, its *root*, if that halves its size. The file is `DIGEST.zst` for a root, and otherwise `DIGEST.ROOT.zst`.
//! Any failure only means that a whole component is sent.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

use weft_engine::component::ComponentBytes;
use weft_engine::component::shared::user_cache_folder;
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_os::files::{make_folder, write_whole};
use weft_runtime::artifact::patch;

/// The size limit of the folder. More than a hundred TypeScript apps fit.
const BYTES_MAX: u64 = 256 << 20;
/// The number of recent roots that are tried, each in a fraction of a second.
const ROOTS_TRIED: usize = 2;

pub(super) struct PushedComponents {
    folder: PathBuf,
    bytes_max: u64,
}

struct Entry {
    path: PathBuf,
    len: u64,
    used: SystemTime,
    /// `None` for a file that a killed command has left.
    digest: Option<Digest>,
    root: Option<Digest>,
}

impl PushedComponents {
    pub(super) fn of_user() -> Option<Self> {
        Some(Self {
            folder: user_cache_folder()?.join("pushed"),
            bytes_max: BYTES_MAX,
        })
    }

    /// Returns the component if it is stored and intact.
    pub(super) fn get(&self, digest: Digest) -> Option<Vec<u8>> {
        let entries = self.entries();
        let entry = entries.iter().find(|entry| entry.digest == Some(digest))?;
        let root = match entry.root {
            Some(root) => self.get_root(root)?,
            None => Vec::new(),
        };
        read(&entry.path, &root, digest)
    }

    fn get_root(&self, digest: Digest) -> Option<Vec<u8>> {
        read(&self.path(digest, None), &[], digest)
    }

    /// Stores a component, and evicts the least recently used ones beyond the limit.
    pub(super) fn put(&self, component: &ComponentBytes) -> io::Result<()> {
        let entries = self.entries();
        if entries.iter().any(|entry| entry.digest == Some(component.digest)) {
            return Ok(());
        }

        let mut roots = entries
            .iter()
            .filter(|entry| entry.root.is_none())
            .take(ROOTS_TRIED);
        let against_root = roots.find_map(|root| {
            let patch = patch::between(&self.get_root(root.digest?)?, &component.bytes).ok()?;
            let is_small = patch.len() as u64 <= root.len.min(component.bytes.len() as u64 / 2) / 2;
            is_small.then_some((root.digest, patch))
        });
        let (root, bytes) = match against_root {
            Some(found) => found,
            None => (
                None,
                patch::between(&[], &component.bytes).map_err(io::Error::other)?,
            ),
        };

        make_folder(&self.folder)?;
        write_whole(&self.path(component.digest, root), &bytes)?;
        self.trim();
        Ok(())
    }

    fn trim(&self) {
        let mut bytes = 0;
        for entry in self.entries() {
            bytes += entry.len;
            if bytes > self.bytes_max {
                let _ = fs::remove_file(entry.path);
            }
        }
    }

    fn path(&self, digest: Digest, root: Option<Digest>) -> PathBuf {
        let root = root.map(|root| format!(".{}", root.to_hex())).unwrap_or_default();
        self.folder.join(format!("{}{root}.zst", digest.to_hex()))
    }

    /// The files, most recently used first.
    fn entries(&self) -> Vec<Entry> {
        let entry = |file: fs::DirEntry| {
            let metadata = file.metadata().ok()?;
            let name = file.file_name().into_string().ok()?;
            let digests = name.strip_suffix(".zst").unwrap_or_default().split('.');
            let mut digests = digests.map_while(|hex| format!("sha256:{hex}").parse().ok());

            Some(Entry {
                path: file.path(),
                len: metadata.len(),
                used: metadata.modified().ok()?,
                digest: digests.next(),
                root: digests.next(),
            })
        };

        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let mut entries = Vec::from_iter(files.filter_map(entry));
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.used));
        entries
    }
}

/// Reads a stored component, and marks it as used. A damaged file is removed.
fn read(path: &std::path::Path, root: &[u8], digest: Digest) -> Option<Vec<u8>> {
    let component = patch::apply(root, &fs::read(path).ok()?, artifact_len_max()).ok();
    let component = component.filter(|bytes| Digest::of(bytes) == digest);

    let _ = match component {
        Some(_) => File::open(path).and_then(|file| file.set_modified(SystemTime::now())),
        None => fs::remove_file(path),
    };
    component
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: usize = 100_000;

    /// Bytes that do not compress, which are equal for one `interpreter` except at their end.
    fn component(interpreter: u8, app: u8) -> ComponentBytes {
        let blocks = std::iter::successors(Some(Digest::of(&[interpreter])), |last| {
            Some(Digest::of(&last.to_bytes()))
        });
        let bytes = Vec::from_iter(blocks.flat_map(Digest::to_bytes).take(LEN).chain([app]));
        ComponentBytes {
            path: PathBuf::new(),
            digest: Digest::of(&bytes),
            bytes,
        }
    }

    #[test]
    fn similar_components_share_their_space_and_the_cache_keeps_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let cache = PushedComponents {
            folder: folder.path().join("pushed"),
            bytes_max: LEN as u64 * 5 / 2,
        };
        let size = || cache.entries().iter().map(|entry| entry.len).sum::<u64>();

        let apps =
            [(1, 1), (2, 1), (1, 2), (2, 2), (1, 3)].map(|(interpreter, app)| component(interpreter, app));
        apps.iter().for_each(|app| cache.put(app).unwrap());
        assert!(
            apps.iter()
                .all(|app| cache.get(app.digest).as_ref() == Some(&app.bytes))
        );

        cache.put(&component(3, 1)).unwrap();
        assert!(size() <= cache.bytes_max, "{}", size());
    }

    #[test]
    fn damaged_component_is_never_returned() {
        let folder = tempfile::tempdir().unwrap();
        let cache = PushedComponents {
            folder: folder.path().to_owned(),
            bytes_max: BYTES_MAX,
        };
        let apps = [component(1, 1), component(1, 2)];
        apps.iter().for_each(|app| cache.put(app).unwrap());

        let other = patch::between(&[], &component(2, 1).bytes).unwrap();
        fs::write(cache.path(apps[0].digest, None), other).unwrap();
        assert!(apps.iter().all(|app| cache.get(app.digest).is_none()));
    }
}
