//! Remembers which files of machine code this process has verified, so that each is hashed only once.
//!
//! A file counts as unchanged while its inode, its size and its change time are the same. No process can set a change time. That time has a
//! limited resolution, so a file is remembered only if a further change would have to get a later time.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

/// Twice the longest tick of the clock from which Linux takes the times of files.
const RESOLUTION: Duration = Duration::from_millis(20);
/// The resolution on file systems that store no fractions of a second.
const COARSE_RESOLUTION: Duration = Duration::from_secs(2);
/// Shorter files are hashed in less than a millisecond.
const SETTLED_LEN_MIN: u64 = 1 << 20;
/// All files are forgotten at this number, which takes some megabytes. Deleted files stay listed until then.
const FILES_MAX: usize = 1 << 15;

#[derive(Default)]
pub(super) struct VerifiedFiles(Mutex<HashMap<PathBuf, Version>>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    device: u64,
    inode: u64,
    len: u64,
    /// The change time, since 1970.
    changed: Duration,
}

impl Version {
    fn of(file: &File) -> io::Result<Self> {
        let about = file.metadata()?;
        let seconds = u64::try_from(about.ctime()).unwrap_or_default();
        Ok(Self {
            device: about.dev(),
            inode: about.ino(),
            len: about.len(),
            changed: Duration::new(seconds, u32::try_from(about.ctime_nsec()).unwrap_or_default()),
        })
    }

    fn is_settled(&self) -> bool {
        let resolution = if self.changed.subsec_nanos() == 0 {
            COARSE_RESOLUTION
        } else {
            RESOLUTION
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        now.saturating_sub(self.changed) >= resolution
    }
}

impl VerifiedFiles {
    /// Checks that `file`, which was opened at `path`, is authentic. Calls `is_authentic` unless that is known.
    pub(super) fn verify(
        &self,
        path: &Path,
        file: &File,
        is_authentic: impl FnOnce() -> io::Result<bool>,
    ) -> io::Result<()> {
        let version = Version::of(file)?;
        if self.0.lock().get(path) == Some(&version) {
            return Ok(());
        }

        let is_settled = version.is_settled();
        if !is_authentic()? {
            return Err(io::ErrorKind::InvalidData.into());
        }

        let mut files = self.0.lock();
        if files.len() >= FILES_MAX {
            files.clear();
        }
        if is_settled {
            files.insert(path.to_owned(), version);
        }
        Ok(())
    }
}

/// Waits until a new file of `len` bytes can be remembered, if that saves time.
pub(super) async fn let_settle(len: u64) {
    if len >= SETTLED_LEN_MIN {
        tokio::time::sleep(RESOLUTION).await;
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn file_is_hashed_once_and_again_after_any_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("code");
        let other = folder.path().join("other");
        let files = VerifiedFiles::default();
        let is_hashed = || {
            let file = File::open(&path).unwrap();
            while !Version::of(&file).unwrap().is_settled() {
                std::thread::sleep(RESOLUTION);
            }

            let mut is_hashed = false;
            files
                .verify(&path, &file, || Ok(!std::mem::replace(&mut is_hashed, true)))
                .unwrap();
            is_hashed
        };

        fs::write(&path, "code").unwrap();
        assert_eq!([is_hashed(), is_hashed()], [true, false]);

        let modified = path.metadata().unwrap().modified().unwrap();
        fs::write(&path, "coda").unwrap();
        File::open(&path).unwrap().set_modified(modified).unwrap();
        assert_eq!([is_hashed(), is_hashed()], [true, false]);

        fs::write(&other, "coda").unwrap();
        fs::rename(&other, &path).unwrap();
        assert_eq!([is_hashed(), is_hashed()], [true, false]);
    }

    #[test]
    fn file_that_failed_is_not_remembered() {
        let file = File::open(".").unwrap();
        let files = VerifiedFiles::default();

        for _ in 0..2 {
            assert!(files.verify(Path::new("."), &file, || Ok(false)).is_err());
        }
    }
}
