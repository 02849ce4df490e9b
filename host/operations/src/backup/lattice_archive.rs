//! The format of the files that `weft controller export` and `weft lattice backup` write.
//!
//! The file is a tar archive. It begins with `lattice.json`, which describes the contents. Next is `records.jsonl`,
//! with one record per line in key order, and then `components/SHA256.wasm` for each component. [`Archive::open`]
//! verifies all of it. This module knows nothing about hosts or the meaning of records.
//!
//! A backup begins with `sealed.json`, which names the recovery key, and has `keys.json` after the records. Each of its other files is
//! sealed to that key as a secret is, under the file's name and the backup's random id.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weft_api::{StoredRecord, StoredRecords};
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_secrets::{Context, OVERHEAD, Recipient, RecoveryKey};

use super::lattice_records::{RECORDS_LEN_MAX, entries_of};

/// The version of the format. Adding a field does not require a new version, but adding another kind of file does.
const FORMAT: u32 = 1;
/// The file that describes the archive. It is the first one, so that a newer format is noticed at once.
const ABOUT: &str = "lattice.json";
/// The maximum size of `lattice.json`, in bytes. It normally takes a few hundred.
const ABOUT_LEN_MAX: u64 = 64 << 10;
/// The file with the records.
const RECORDS: &str = "records.jsonl";
/// The first file of a backup, which is its only file that is not sealed.
const SEAL: &str = "sealed.json";
/// The file of a backup with the authority, the roster and the root keys.
const KEYS: &str = "keys.json";
const KEYS_LEN_MAX: u64 = 16 << 20;
/// The maximum number of components. Hosts store up to roughly 10,000.
const COMPONENTS_MAX: usize = 100_000;

/// The contents of `lattice.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// [`FORMAT`].
    pub format: u32,
    /// The version of Weft that wrote the archive.
    pub weft: String,
    /// The id of the control store.
    pub store: String,
    /// The index at which its records were read.
    pub index: u64,
    /// The time of the export, as in RFC 3339.
    pub at: String,
    /// The number of records.
    pub records: usize,
    /// The sha256 of the store's id, the index and `records.jsonl`.
    pub records_digest: Digest,
    /// The number of components.
    pub components: usize,
}

/// The first fields of any version's `lattice.json`.
#[derive(Deserialize)]
struct Version {
    format: u32,
    weft: String,
}

/// The contents of `sealed.json`.
#[derive(Serialize, Deserialize)]
struct Seal {
    format: u32,
    weft: String,
    /// The id of the recovery key.
    key: String,
    /// A random number, which keeps the files of two backups apart.
    id: u32,
}

/// Why a file can't be imported.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file can't be opened.
    #[error("failed to open the file")]
    Open(#[source] io::Error),
    /// The file is not an exported archive.
    #[error("the file is not an archive from `weft controller export`: {0}")]
    Foreign(String),
    /// The file was written by a later version of Weft.
    #[error(
        "the archive's format is {found}, but this version of weft reads only formats up to {FORMAT}: use weft \
        {weft} or later"
    )]
    Newer { found: u32, weft: String },
    /// A component exceeds the size limit of this process. The hosts may have a higher limit.
    #[error(
        "{name} has {len} bytes, but components are limited to {len_max} bytes: set WEFT_MAX_ARTIFACT_SIZE for this \
        command to the value that the hosts use"
    )]
    TooLarge { name: String, len: u64, len_max: u64 },
    /// The file is a backup, and no key was given.
    #[error("the archive is sealed to the recovery key {0}: name the file of that key with --recovery-key")]
    Sealed(String),
    /// The file is a backup for another key.
    #[error(
        "the archive is sealed to the recovery key {wanted}, but the given key is {given}: use the key that the lattice had at that time"
    )]
    OtherKey { wanted: String, given: String },
    /// The file is incomplete or was modified.
    #[error("the archive is damaged: {0}; use another copy, or export again")]
    Damaged(String),
}

fn damaged(what: impl Into<String>) -> ArchiveError {
    ArchiveError::Damaged(what.into())
}

/// An archive that is being written.
pub struct Writer {
    tar: tar::Builder<BufWriter<File>>,
    unfinished: Unfinished,
    path: PathBuf,
    at: Timestamp,
}

/// A temporary file that is removed on drop, unless it was renamed.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        // Ignore the error, because the file no longer exists if it was renamed.
        let _ = fs::remove_file(&self.0);
    }
}

impl Writer {
    /// Begins an archive with all records of a store. `components` is the number of components that will be added. An
    /// existing file at `path` is kept until the archive is finished.
    ///
    /// # Errors
    /// If the file can't be written, or the records are too long to be imported again.
    pub fn create(path: &Path, all: &StoredRecords, components: usize) -> io::Result<Self> {
        let now = Timestamp::now();
        let head = head(all, components, now)?;

        let unfinished = Unfinished(path.with_added_extension(format!("{}.part", std::process::id())));
        // Remove any file that a killed process left behind, because it may be readable by others.
        let _ = fs::remove_file(&unfinished.0);
        // Only the owner may read the file, because records may contain passwords.
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&unfinished.0)?;

        let mut writer = Self {
            tar: tar::Builder::new(BufWriter::new(file)),
            unfinished,
            path: path.to_owned(),
            at: now,
        };
        for (name, bytes) in head {
            append(&mut writer.tar, name, &bytes, now)?;
        }
        Ok(writer)
    }

    /// Adds a component.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn add(&mut self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        append(&mut self.tar, &file_of(digest), bytes, self.at)
    }

    /// Completes the archive, syncs it to disk, and renames it to its final name. Returns its length in bytes.
    ///
    /// # Errors
    /// If the file can't be written or renamed.
    pub fn finish(self) -> io::Result<u64> {
        let file = self.tar.into_inner()?.into_inner()?;
        file.sync_all()?;
        let len = file.metadata()?.len();
        fs::rename(&self.unfinished.0, &self.path)?;
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()?;
        Ok(len)
    }
}

/// A backup that is being written. Each method returns the next bytes of the file.
pub(super) struct SealedWriter {
    recipient: Recipient,
    id: u32,
    at: Timestamp,
}

impl SealedWriter {
    pub(super) fn new(recipient: Recipient, at: Timestamp) -> Self {
        Self {
            recipient,
            id: rand::random(),
            at,
        }
    }

    /// The files that precede the components, of which `components` will follow.
    pub(super) fn begin(&self, all: &StoredRecords, keys: &str, components: usize) -> io::Result<Vec<u8>> {
        let seal = Seal {
            format: FORMAT,
            weft: env!("CARGO_PKG_VERSION").to_owned(),
            key: self.recipient.id(),
            id: self.id,
        };

        let mut bytes = self.entry(SEAL, &serde_json::to_vec_pretty(&seal)?)?;
        for (name, content) in head(all, components, self.at)? {
            bytes.extend(self.sealed_entry(name, &content)?);
        }
        bytes.extend(self.sealed_entry(KEYS, keys.as_bytes())?);
        Ok(bytes)
    }

    pub(super) fn add(&self, component: &ComponentBytes) -> io::Result<Vec<u8>> {
        self.sealed_entry(&file_of(component.digest), &component.bytes)
    }

    /// The marker of the end.
    pub(super) fn finish() -> io::Result<Vec<u8>> {
        tar::Builder::new(Vec::new()).into_inner()
    }

    fn sealed_entry(&self, name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
        let sealed = self.recipient.seal_binary(&context(name, self.id), content);
        self.entry(name, &sealed.map_err(io::Error::other)?)
    }

    fn entry(&self, name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
        let mut tar = tar::Builder::new(Vec::new());
        append(&mut tar, name, content, self.at)?;
        Ok(std::mem::take(tar.get_mut()))
    }
}

fn context(name: &str, id: u32) -> Context<'_> {
    Context {
        name,
        version: id.into(),
    }
}

/// The names and contents of the files that describe an archive and contain its records.
fn head(all: &StoredRecords, components: usize, at: Timestamp) -> io::Result<[(&'static str, Vec<u8>); 2]> {
    let mut lines = Vec::new();
    for record in &all.records {
        serde_json::to_writer(&mut lines, record)?;
        lines.push(b'\n');
    }
    if lines.len() as u64 > RECORDS_LEN_MAX {
        let text = format!(
            "the control store's records take {} bytes, but an archive is limited to {RECORDS_LEN_MAX} bytes of \
             records: instead, stop the controller and copy control.redb from its data folder",
            lines.len()
        );
        return Err(io::Error::other(text));
    }

    let about = About {
        format: FORMAT,
        weft: env!("CARGO_PKG_VERSION").to_owned(),
        store: all.store.clone(),
        index: all.index,
        at: at.to_string(),
        records: all.records.len(),
        records_digest: digest_of_records(&all.store, all.index, &lines),
        components,
    };
    let about = [&serde_json::to_vec_pretty(&about)?[..], b"\n"].concat();
    Ok([(ABOUT, about), (RECORDS, lines)])
}

fn append(tar: &mut tar::Builder<impl Write>, name: &str, bytes: &[u8], at: Timestamp) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_mtime(u64::try_from(at.as_second()).unwrap_or_default());
    header.set_size(bytes.len() as u64);
    tar.append_data(&mut header, name, bytes)
}

/// Returns the digest of the records together with the store's id and index, which determine whether hosts accept the
/// records.
fn digest_of_records(store: &str, index: u64, lines: &[u8]) -> Digest {
    Digest::of(&[format!("{store}\n{index}\n").as_bytes(), lines].concat())
}

/// The name of a component in the archive.
fn file_of(digest: Digest) -> String {
    format!("components/{}.wasm", digest.to_hex())
}

/// Parses the digest from the name of a component in the archive.
fn digest_of(name: &str) -> Option<Digest> {
    let digits = name.strip_circumfix("components/", ".wasm")?;
    format!("sha256:{digits}").parse().ok()
}

/// A complete archive.
pub struct Archive {
    /// Its description.
    pub about: About,
    /// Its records, in the order of their keys.
    pub records: Vec<StoredRecord>,
    /// The authority, the roster and the root keys, if the archive is a backup.
    pub keys: Option<Vec<u8>>,
    /// The position and the stored length of each component, by the text of its digest.
    components: BTreeMap<String, (u64, usize)>,
    opener: Opener,
    file: File,
}

/// Reads the files of an archive. For a backup, it has the key and the backup's id.
#[derive(Default)]
struct Opener(Option<(RecoveryKey, u32)>);

impl Archive {
    /// Reads and verifies an archive. A backup needs its `key`.
    ///
    /// # Errors
    /// The file can't be opened, is not an archive, has a newer format, is sealed to another key, or is damaged.
    pub fn open(path: &Path, key: Option<RecoveryKey>) -> Result<Self, ArchiveError> {
        let file = File::open(path).map_err(ArchiveError::Open)?;
        let mut tar = tar::Archive::new(BufReader::new(&file));
        let foreign = |error: io::Error| ArchiveError::Foreign(error.to_string());
        // Use raw entries, because tar would otherwise read names of unlimited length into memory.
        let mut files = tar.entries().map_err(foreign)?.raw(true);

        let mut first = files.next().transpose().map_err(foreign)?;
        let mut opener = Opener::default();
        if let Some(mut seal) = first.take_if(|file| name_of(file) == SEAL) {
            opener = Opener::of(&opener.content(&mut seal, ABOUT_LEN_MAX)?, key)?;
            first = Some(next_file(&mut files, ABOUT)?);
        }
        let first = first.filter(|file| name_of(file) == ABOUT);
        let mut first =
            first.ok_or_else(|| ArchiveError::Foreign(format!("it does not begin with {ABOUT}")))?;
        let about = about_of(&opener.content(&mut first, ABOUT_LEN_MAX)?)?;

        let lines = opener.content(&mut next_file(&mut files, RECORDS)?, RECORDS_LEN_MAX)?;
        let records = records_of(&lines, &about)?;
        let keys = match opener.0 {
            Some(_) => Some(opener.content(&mut next_file(&mut files, KEYS)?, KEYS_LEN_MAX)?),
            None => None,
        };
        let components = components_of(files, &about, &opener)?;

        Ok(Self {
            about,
            records,
            keys,
            components,
            opener,
            file,
        })
    }

    /// Whether the file at `path` begins as a backup does.
    pub fn is_sealed(path: &Path) -> bool {
        let mut name = [0; SEAL.len() + 1];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut name, 0));
        read.is_ok() && name.strip_suffix(&[0]) == Some(SEAL.as_bytes())
    }

    /// The digests of the components, as text.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.components.keys().map(String::as_str)
    }

    /// Whether the archive has a component.
    pub fn has(&self, digest: &str) -> bool {
        self.components.contains_key(digest)
    }

    /// Reads a component; `None` if the archive lacks it.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn component(&self, digest: &str) -> io::Result<Option<ComponentBytes>> {
        let Some((at, len)) = self.components.get(digest) else {
            return Ok(None);
        };
        let mut bytes = vec![0; *len];
        self.file.read_exact_at(&mut bytes, *at)?;
        let name = digest.parse().map(file_of).map_err(io::Error::other)?;
        let bytes = self.opener.open(&name, bytes).map_err(io::Error::other)?;

        let digest = Digest::of(&bytes);
        Ok(Some(ComponentBytes {
            path: file_of(digest).into(),
            bytes,
            digest,
        }))
    }
}

fn next_file<'a, R: Read>(
    files: &mut tar::Entries<'a, R>,
    name: &str,
) -> Result<tar::Entry<'a, R>, ArchiveError> {
    let next = files
        .next()
        .transpose()
        .map_err(|error| damaged(error.to_string()))?;
    next.filter(|file| name_of(file) == name)
        .ok_or_else(|| damaged(format!("{name} is missing")))
}

fn records_of(lines: &[u8], about: &About) -> Result<Vec<StoredRecord>, ArchiveError> {
    if digest_of_records(&about.store, about.index, lines) != about.records_digest {
        return Err(damaged(format!(
            "{RECORDS} does not match the checksum in {ABOUT}"
        )));
    }

    let records = serde_json::Deserializer::from_slice(lines).into_iter::<StoredRecord>();
    let records = records
        .collect::<Result<Vec<_>, serde_json::Error>>()
        // Omit the error's text, because it may quote a record.
        .map_err(|error| damaged(format!("line {} of {RECORDS} is not a record", error.line())))?;
    entries_of(&about.store, about.index, &records).map_err(|error| damaged(error.to_string()))?;
    if records.len() != about.records {
        let found = records.len();
        let expected = about.records;
        return Err(damaged(format!("it has {found} of {expected} records")));
    }
    Ok(records)
}

/// Verifies the remaining files, and returns the position and the stored length of each.
fn components_of(
    files: tar::Entries<'_, impl Read>,
    about: &About,
    opener: &Opener,
) -> Result<BTreeMap<String, (u64, usize)>, ArchiveError> {
    let mut components = BTreeMap::new();
    for file in files {
        let mut file = file.map_err(|error| damaged(error.to_string()))?;
        let name = name_of(&file);
        let digest = digest_of(&name).ok_or_else(|| damaged(format!("it has an unknown file, {name}")))?;
        let at = file.raw_file_position();
        let len = file.size().saturating_sub(opener.overhead() as u64);
        let len_max = artifact_len_max();
        if len > len_max {
            return Err(ArchiveError::TooLarge { name, len, len_max });
        }

        let bytes = opener.content(&mut file, len_max)?;
        if Digest::of(&bytes) != digest {
            return Err(damaged(format!("{name} does not match the sha256 in its name")));
        }
        let before = components.insert(digest.to_string(), (at, bytes.len() + opener.overhead()));
        if before.is_some() || components.len() > about.components {
            return Err(damaged(format!(
                "{name} is a duplicate, or exceeds the number of components that {ABOUT} \
                declares"
            )));
        }
    }

    if components.len() < about.components {
        let found = components.len();
        let expected = about.components;
        return Err(damaged(format!("it has {found} of {expected} components")));
    }
    Ok(components)
}

/// Parses the file `name`, unless it belongs to a later format.
fn parse_known<T: DeserializeOwned>(name: &str, text: &[u8]) -> Result<T, ArchiveError> {
    let unreadable = |error: serde_json::Error| damaged(format!("{name} can't be read: {error}"));
    let version: Version = serde_json::from_slice(text).map_err(unreadable)?;
    if version.format > FORMAT {
        let Version { format: found, weft } = version;
        return Err(ArchiveError::Newer { found, weft });
    }
    serde_json::from_slice(text).map_err(unreadable)
}

fn about_of(text: &[u8]) -> Result<About, ArchiveError> {
    let about: About = parse_known(ABOUT, text)?;
    if about.components > COMPONENTS_MAX {
        let count = about.components;
        return Err(damaged(format!(
            "{ABOUT} declares {count} components, which is more than a lattice can have"
        )));
    }
    Ok(about)
}

fn name_of(file: &tar::Entry<'_, impl Read>) -> String {
    String::from_utf8_lossy(&file.path_bytes()).into_owned()
}

impl Opener {
    fn of(seal: &[u8], key: Option<RecoveryKey>) -> Result<Self, ArchiveError> {
        let Seal { key: wanted, id, .. } = parse_known(SEAL, seal)?;
        let wanted = format!("{:.16}", wanted.escape_default().to_string());
        let Some(key) = key else {
            return Err(ArchiveError::Sealed(wanted));
        };

        let given = key.recipient().id();
        if given != wanted {
            return Err(ArchiveError::OtherKey { wanted, given });
        }
        Ok(Self(Some((key, id))))
    }

    /// The bytes by which a stored file is longer than its content.
    fn overhead(&self) -> usize {
        if self.0.is_some() { OVERHEAD } else { 0 }
    }

    /// Reads a file from the archive, and fails if its content is longer than `len_max` bytes.
    fn content(&self, file: &mut tar::Entry<'_, impl Read>, len_max: u64) -> Result<Vec<u8>, ArchiveError> {
        let name = name_of(file);
        let len = file.size();
        if !file.header().entry_type().is_file() || len > len_max.saturating_add(self.overhead() as u64) {
            return Err(damaged(format!(
                "{name} is not a file of at most {len_max} bytes"
            )));
        }

        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)
            .map_err(|error| damaged(format!("{name} can't be read: {error}")))?;
        if bytes.len() as u64 != len {
            return Err(damaged(format!("it is cut off in the middle of {name}")));
        }
        self.open(&name, bytes)
    }

    fn open(&self, name: &str, stored: Vec<u8>) -> Result<Vec<u8>, ArchiveError> {
        let Some((key, id)) = &self.0 else {
            return Ok(stored);
        };
        key.open(&context(name, *id), &stored)
            .map_err(|_| damaged(format!("{name} was changed after it was sealed")))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tempfile::TempDir;

    use super::*;

    const COMPONENTS: [&[u8]; 2] = [b"one", b"another"];

    /// Writes an archive with three records and two components. Also returns its length without the end marker.
    fn written(folder: &TempDir) -> (PathBuf, StoredRecords, usize) {
        let record = |key: &str, value: &str| StoredRecord {
            key: key.to_owned(),
            value: value.to_owned(),
            base64: false,
            modified: 5,
        };
        let all = StoredRecords {
            store: "4f".to_owned(),
            index: 7,
            records: vec![record("a", "{\"v\":1}"), record("b", "\n"), record("c", "[]")],
            more: false,
        };
        let path = folder.path().join("lattice.tar");
        let mut writer = Writer::create(&path, &all, COMPONENTS.len()).unwrap();
        for bytes in COMPONENTS {
            writer.add(Digest::of(bytes), bytes).unwrap();
        }
        assert!(
            !path.exists(),
            "an unfinished archive has the name of a finished one"
        );
        let len = writer.finish().unwrap();
        (path, all, usize::try_from(len).unwrap() - 1_024)
    }

    /// Returns everything that an import would take from an archive.
    fn imported(archive: &Archive) -> (Vec<StoredRecord>, Vec<Vec<u8>>) {
        let components = archive.components();
        let components = components.map(|digest| archive.component(digest).unwrap().unwrap().bytes);
        (archive.records.clone(), components.collect())
    }

    fn refusal(path: &Path) -> String {
        let refused = Archive::open(path, None).err().expect("it was opened");
        weft_capabilities::error_chain(&refused)
    }

    #[test]
    fn an_archive_has_what_was_written_and_only_its_owner_can_read_it() {
        let folder = tempfile::tempdir().unwrap();
        let (path, all, _) = written(&folder);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        let archive = Archive::open(&path, None).unwrap();
        assert_eq!((&*archive.about.store, archive.about.index), ("4f", 7));
        assert_eq!(archive.records, all.records);
        for bytes in COMPONENTS {
            let digest = Digest::of(bytes).to_string();
            assert_eq!(archive.component(&digest).unwrap().unwrap().bytes, bytes);
        }
        assert!(archive.component("sha256:0").unwrap().is_none());
    }

    fn new_key() -> RecoveryKey {
        RecoveryKey::parse(&RecoveryKey::generate().unwrap()).unwrap()
    }

    /// A backup of the same content as [`written`], without its end marker.
    fn sealed(all: &StoredRecords, key: &RecoveryKey) -> Vec<u8> {
        let writer = SealedWriter::new(key.recipient().clone(), Timestamp::now());
        let mut bytes = writer.begin(all, "the authority", COMPONENTS.len()).unwrap();
        for content in COMPONENTS {
            let component = ComponentBytes {
                path: PathBuf::new(),
                bytes: content.to_vec(),
                digest: Digest::of(content),
            };
            bytes.extend(writer.add(&component).unwrap());
        }
        bytes
    }

    #[test]
    fn a_backup_opens_only_with_its_key_and_shows_nothing_without_it() {
        let folder = tempfile::tempdir().unwrap();
        let (path, all, _) = written(&folder);
        let exported = imported(&Archive::open(&path, None).unwrap());
        assert!(!Archive::is_sealed(&path));

        let key = new_key();
        let bytes = [sealed(&all, &key), SealedWriter::finish().unwrap()].concat();
        fs::write(&path, &bytes).unwrap();
        let archive = Archive::open(&path, Some(key)).unwrap();
        assert_eq!(imported(&archive), exported);
        assert_eq!(archive.keys.as_deref(), Some(&b"the authority"[..]));

        assert!(Archive::is_sealed(&path));
        assert!(refusal(&path).contains("--recovery-key"));
        assert!(matches!(
            Archive::open(&path, Some(new_key())),
            Err(ArchiveError::OtherKey { .. })
        ));
        for hidden in ["the authority", "another", "modified"] {
            assert!(
                memchr::memmem::find(&bytes, hidden.as_bytes()).is_none(),
                "{hidden}"
            );
        }
    }

    #[test]
    fn a_backup_that_is_cut_changed_or_mixed_with_another_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (path, all, _) = written(&folder);
        let key = new_key();
        let [whole, other] = [(); 2].map(|()| sealed(&all, &key));
        let opens = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            Archive::open(&path, Some(key.clone())).is_ok()
        };
        assert!(opens(&whole));

        // Each file of this backup has one block for its header and one for its content.
        for at in (0..whole.len()).step_by(512) {
            let mut changed = whole.clone();
            changed[at + 3] ^= 1;
            assert!(!opens(&changed), "{at}");
            assert!(!opens(&whole[..at]) && !opens(&whole[..at + 20]), "{at}");
            assert!(
                at < 1_024 || !opens(&[&whole[..at], &other[at..]].concat()),
                "{at}"
            );
        }
    }

    #[test]
    fn an_export_that_fails_leaves_the_previous_archive_and_no_other_file() {
        let folder = tempfile::tempdir().unwrap();
        let (path, all, _) = written(&folder);
        drop(Writer::create(&path, &all, 1).unwrap());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert!(Archive::open(&path, None).is_ok());
    }

    #[test]
    fn an_archive_that_is_cut_short_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (path, _, len) = written(&folder);
        let whole = fs::read(&path).unwrap();
        for cut in 0..len {
            fs::write(&path, &whole[..cut]).unwrap();
            assert!(
                Archive::open(&path, None).is_err(),
                "it was opened after {cut} of {len} bytes"
            );
        }
        fs::write(&path, &whole[..len]).unwrap();
        assert!(
            Archive::open(&path, None).is_ok(),
            "the test does not cut off all that it could"
        );
    }

    #[test]
    fn a_component_above_the_size_limit_names_the_setting_instead_of_damage() {
        let folder = tempfile::tempdir().unwrap();
        let (path, _, len) = written(&folder);
        let mut header = tar::Header::new_gnu();
        header
            .set_path(format!("components/{}.wasm", "0".repeat(64)))
            .unwrap();
        header.set_size(artifact_len_max() + 1);
        header.set_cksum();
        fs::write(
            &path,
            [&fs::read(&path).unwrap()[..len], header.as_bytes()].concat(),
        )
        .unwrap();
        let refused = refusal(&path);
        assert!(
            refused.contains("set WEFT_MAX_ARTIFACT_SIZE") && !refused.contains("damaged"),
            "{refused}"
        );
    }

    #[test]
    fn what_is_wrong_with_a_file_is_said_with_the_remedy() {
        let folder = tempfile::tempdir().unwrap();
        let (path, ..) = written(&folder);
        let whole = fs::read(&path).unwrap();
        let with = |from: &str, to: &str| {
            assert_eq!(from.len(), to.len());
            let found = whole
                .windows(from.len())
                .position(|bytes| bytes == from.as_bytes());
            let mut changed = whole.clone();
            changed[found.unwrap()..][..to.len()].copy_from_slice(to.as_bytes());
            fs::write(&path, &changed).unwrap();
            refusal(&path)
        };
        let newer = with("\"format\": 1", "\"format\": 2");
        assert!(
            newer.contains("archive's format is 2") && newer.contains("or later"),
            "{newer}"
        );
        for (from, to, expected) in [
            ("another", "Another", "does not match the sha256 in its name"),
            (
                "[]",
                "{}",
                "records.jsonl does not match the checksum in lattice.json",
            ),
            (
                "\"components\": 2",
                "\"components\": 3",
                "it has 2 of 3 components",
            ),
            (
                "\"components\": 2",
                "\"components\": 1",
                "exceeds the number of components",
            ),
        ] {
            let told = with(from, to);
            assert!(told.contains(expected) && told.contains("export again"), "{told}");
        }

        fs::write(&path, "no archive at all").unwrap();
        assert!(refusal(&path).contains("not an archive from `weft controller export`"));
        assert!(refusal(&folder.path().join("none")).contains("failed to open the file"));
        let mut other = tar::Builder::new(File::create(&path).unwrap());
        let mut header = tar::Header::new_ustar();
        header.set_size(0);
        other.append_data(&mut header, "a/file", io::empty()).unwrap();
        other.finish().unwrap();
        assert!(refusal(&path).contains("does not begin with lattice.json"));
    }

    mod slow {
        use super::*;

        #[test]
        fn no_damaged_byte_changes_what_is_imported() {
            let folder = tempfile::tempdir().unwrap();
            let (path, ..) = written(&folder);
            let whole = fs::read(&path).unwrap();
            let expected = imported(&Archive::open(&path, None).unwrap());
            for at in 0..whole.len() {
                let mut changed = whole.clone();
                changed[at] ^= 1;
                fs::write(&path, &changed).unwrap();
                // Some bytes, such as the timestamps of files, do not affect the import.
                if let Ok(archive) = Archive::open(&path, None) {
                    assert_eq!(imported(&archive), expected, "byte {at}");
                }
            }
        }
    }
}
