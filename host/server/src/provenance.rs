//! Tells whether a data folder is a copy, whose original may still be running.
//!
//! The file `fingerprint` holds facts that a copy does not keep: the inode and the creation time of the file `host-id`, and
//! the id of the machine. They stay the same if the folder is renamed, or if a container mounts it again.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use weft_runtime::digest::Digest;
use weft_runtime::files::write_whole;

const FILE_NAME: &str = "fingerprint";

/// What is known about the origin of a data folder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// The lattice has run in this folder.
    #[default]
    Original,
    /// The folder was copied, or its disk is on another machine.
    Copied,
    /// The folder has records but no fingerprint, because an older version has written it.
    Unknown,
}

/// The provenance of this host's data folder. The default is for hosts whose data is disposable.
#[derive(Clone, Default)]
pub(crate) struct FolderProvenance {
    folder: PathBuf,
    state: Arc<Mutex<Provenance>>,
}

impl FolderProvenance {
    /// Compares `folder` with its fingerprint. A folder without records is new, and gets one.
    pub(crate) fn read(folder: &Path, has_records: bool) -> Self {
        let state = match (fs::read_to_string(folder.join(FILE_NAME)), fingerprint(folder)) {
            (Ok(stored), Ok(actual)) if stored == actual => Provenance::Original,
            (Ok(_), Ok(_)) => Provenance::Copied,
            _ => Provenance::Unknown,
        };
        let provenance = Self {
            folder: folder.to_owned(),
            state: Arc::new(Mutex::new(state)),
        };
        if !has_records && state != Provenance::Original {
            provenance.adopt();
        }
        provenance
    }

    pub(crate) fn get(&self) -> Provenance {
        *self.state.lock()
    }

    /// Makes the folder count as an original from now on. Blocks.
    pub(crate) fn adopt(&self) {
        let path = self.folder.join(FILE_NAME);
        if let Err(error) = fingerprint(&self.folder).and_then(|text| write_whole(&path, text.as_bytes())) {
            tracing::warn!(path = %path.display(), %error, "failed to write the fingerprint of the data folder");
        }
        *self.state.lock() = Provenance::Original;
    }
}

fn fingerprint(folder: &Path) -> io::Result<String> {
    let file = folder.join("host-id").metadata()?;
    let created = file
        .created()
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    // Containers and macOS have no such file. Its content is confidential, so only a digest is stored.
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let facts = format!(
        "{} {} {}",
        file.ino(),
        created.unwrap_or_default().as_nanos(),
        machine.trim()
    );
    Ok(Digest::of(facts.as_bytes()).to_string())
}
