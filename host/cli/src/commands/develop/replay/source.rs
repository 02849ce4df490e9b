//! Reads recordings and their components, from files or from a host. A host is asked only for what the files lack.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value as Json;
use weft_api::{RecordedArtifactQuery, RecordingFile, RecordingQuery, ops};
use weft_capabilities::error_chain;
use weft_compose::ActorRecord;
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_operations::recording::hidden;
use weft_operations::recording::sealed::{self, SealedFile};
use weft_project::app::files;
use weft_secrets::Keyring;
use weft_values::recording::format::{Credentials, Recording};

use crate::client::admin::{AdminClient, Answer, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;
use crate::table::text;

/// The end of the name of a saved or downloaded recording.
pub(super) const SUFFIX: &str = ".recording.json";
/// The folder with the components. It is in a download, or beside the folder `recordings` of a host.
pub(super) const ARTIFACTS: &str = "artifacts";
const STOPPED_HOST: &str =
    "\nif the host has stopped, pass a file from the folder `recordings` in its data folder instead of an id";
/// A host stores a recording shortly after it has sent the response.
const RETRIES: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_millis(500),
    Duration::from_secs(1),
];

pub(super) struct Source<'a> {
    host: Option<&'a HostArgs>,
    client: Option<AdminClient>,
    /// The folders of the files that were read.
    folders: BTreeSet<PathBuf>,
    provided: HashMap<Digest, ComponentBytes>,
    /// The keys of `--root-key`.
    keys: Option<Keyring>,
    /// The files in which the hosts of sealed files had their keys.
    key_files: BTreeSet<PathBuf>,
    /// The ids of the recordings from the folder of a host of Weft 0.3.
    unsealed_ids: HashSet<String>,
}

/// The saved recordings in a project's folder of tests, which also contains the files of other tools.
pub(crate) fn saved_in(folder: &Path) -> Vec<PathBuf> {
    let own = files_in(folder, is_saved).map(|file| match file? {
        file if is_foreign(&file) => Err(format!("{} is not a recording of Weft", file.display())),
        file => Ok(file),
    });
    let warn = |reason: String| print_stderr(&text(&format!("weft: warning: not replayed: {reason}")));
    own.filter_map(|file| file.map_err(warn).ok()).collect()
}

/// Whether a file is intact JSON of another kind. A damaged recording must fail its test.
fn is_foreign(file: &Path) -> bool {
    let fits = file
        .metadata()
        .is_ok_and(|metadata| metadata.len() <= files::FILE_LEN_MAX);
    let content = fits.then(|| files::text_of("the file", file).ok()).flatten();
    let document = content.and_then(|content| serde_json::from_str::<Json>(&content).ok());
    document.is_some_and(|document| !(document["version"].is_u64() && document["recordings"].is_array()))
}

/// A browser names a second download `ID.recording (1).json`.
fn is_saved(name: &str) -> bool {
    name.contains(".recording") && name.ends_with(".json")
}

fn files_in(folder: &Path, is_wanted: fn(&str) -> bool) -> impl Iterator<Item = Result<PathBuf, String>> {
    let entries = folder
        .is_dir()
        .then(|| walkdir::WalkDir::new(folder).sort_by_file_name());
    entries
        .into_iter()
        .flatten()
        .filter_map(move |entry| match entry {
            Ok(entry) => {
                let name = entry.file_name().to_string_lossy().to_lowercase();
                // macOS adds a file `._NAME` to each file in an archive.
                (is_wanted(&name) && !name.starts_with('.')).then(|| Ok(entry.into_path()))
            }
            Err(error) => Some(Err(error_chain(&error))),
        })
}

fn is_id(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

impl<'a> Source<'a> {
    pub(super) fn new(host: Option<&'a HostArgs>) -> Self {
        Self {
            host,
            client: None,
            folders: BTreeSet::new(),
            provided: HashMap::new(),
            keys: None,
            key_files: BTreeSet::new(),
            unsealed_ids: HashSet::new(),
        }
    }

    /// Opens sealed files and credentials with the keys in `file`, instead of asking a host.
    pub(super) fn use_keys(&mut self, file: &Path) -> Result<(), Failure> {
        file.metadata().map_err(Failure::io("read", file))?;
        self.keys = Some(Keyring::read(file).map_err(|error| Failure::new(Exit::Input, &error))?);
        Ok(())
    }

    /// The keys beside the folders that were read. The folder `recordings` of a host is beside its keys, unless a sealed
    /// file names another place.
    fn keys_beside(&self) -> Vec<Keyring> {
        let files = self
            .folders
            .iter()
            .flat_map(|folder| ["../root.key", "../recordings.key"].map(|name| folder.join(name)));
        let is_small = |file: &PathBuf| {
            file.metadata()
                .is_ok_and(|found| found.is_file() && found.len() < 1 << 20)
        };
        let files = files.chain(self.key_files.iter().cloned()).filter(is_small);
        Vec::from_iter(files.filter_map(|file| Keyring::read(&file).ok()))
    }

    /// Returns the content of a file that a host has sealed.
    fn unsealed(&mut self, file: &SealedFile) -> Result<Json, String> {
        self.key_files.insert(file.key_file.clone());
        let keyrings = self.keys_beside();
        let opened = file.open(self.keys.iter().chain(&keyrings)).ok_or_else(|| {
            format!(
                "it is damaged, or sealed with the key {}, which the host had in {}: pass that file with --root-key, or \
                 get the recording from a running host by its id",
                file.key,
                file.key_file.display()
            )
        })?;
        serde_json::from_slice(&opened).map_err(|error| error.to_string())
    }

    fn client(&mut self) -> Result<&AdminClient, Failure> {
        let client = match (self.client.take(), self.host) {
            (Some(client), _) => client,
            (None, Some(host)) => host.client()?,
            (None, None) => return Err(Failure::text(Exit::Input, "it is not part of the project")),
        };
        Ok(self.client.insert(client))
    }

    /// Reads the recordings that `targets` name. With `opens`, a host opens their credentials.
    pub(super) fn read(&mut self, targets: &[PathBuf], opens: bool) -> Result<Vec<Recording>, Failure> {
        let mut recordings = Vec::new();
        for target in targets {
            let count = recordings.len();
            if let Some(id) = target
                .to_str()
                .map(str::trim)
                .filter(|id| is_id(id) && !target.exists())
            {
                recordings.extend(self.fetch(id, opens, &RETRIES).map_err(|mut failure| {
                    if failure.exit == Exit::Unreachable {
                        failure.message += STOPPED_HOST;
                    }
                    failure
                })?);
            } else if target.is_dir() {
                let is_recording =
                    |name: &str| is_saved(name) || name.strip_suffix(".jsonl").is_some_and(is_id);
                for file in files_in(target, is_recording) {
                    let file = file.map_err(|reason| Failure::text(Exit::Input, reason))?;
                    recordings.extend(self.read_file(&file)?);
                }
            } else {
                recordings.extend(self.read_file(target)?);
            }

            if recordings.len() == count {
                return Err(Failure::text(
                    Exit::Input,
                    format!(
                        "{} contains no recording: their names end in {SUFFIX}",
                        target.display()
                    ),
                ));
            }
        }

        Ok(recordings)
    }

    fn fetch(
        &mut self,
        id: &str,
        credentials: bool,
        retries: &[Duration],
    ) -> Result<Vec<Recording>, Failure> {
        let request = ops::GET_RECORDING.query(&RecordingQuery {
            id: id.to_owned(),
            credentials,
        });
        let answer = self.client()?.send(&request);
        match (answer.map(|file: Answer<_>| file.json), retries) {
            (
                Err(Failure {
                    exit: Exit::Input, ..
                }),
                [pause, rest @ ..],
            ) => {
                sleep(*pause);
                self.fetch(id, credentials, rest)
            }
            (file, _) => parse(file?).map_err(|reason| {
                Failure::text(Exit::Input, format!("failed to read the recording: {reason}"))
            }),
        }
    }

    fn read_file(&mut self, file: &Path) -> Result<Vec<Recording>, Failure> {
        let refused = |reason: String| {
            Failure::text(
                Exit::Input,
                text(&format!(
                    "failed to read the recording {}: {reason}",
                    file.display()
                )),
            )
        };

        if file
            .metadata()
            .is_ok_and(|metadata| metadata.len() > files::FILE_LEN_MAX)
        {
            return Err(refused(format!(
                "it is larger than {} MiB",
                files::FILE_LEN_MAX >> 20
            )));
        }
        if file.extension().is_some_and(|extension| {
            ["gz", "tgz", "zip", "zst", "xz"]
                .iter()
                .any(|packed| extension.eq_ignore_ascii_case(packed))
        }) {
            return Err(refused("it is compressed: unpack it first".to_owned()));
        }

        self.folders.extend(file.parent().map(Path::to_owned));
        let content = files::text_of("the recording", file)?;

        let mut recordings = Vec::new();
        for document in
            serde_json::Deserializer::from_str(content.trim_start_matches('\u{feff}')).into_iter::<Json>()
        {
            let document = document.map_err(|error| refused(format!("{error}: download it again")))?;
            // The file of a host begins with a summary.
            if document.get("trace_id").is_some() {
                self.unsealed_ids
                    .extend(document["id"].as_str().map(str::to_owned));
                continue;
            }

            let document = match SealedFile::of(&document) {
                Some(sealed) => {
                    self.unsealed_ids.remove(&sealed.id);
                    self.unsealed(&sealed).map_err(refused)?
                }
                None => document,
            };
            recordings.extend(parse(document).map_err(refused)?);
        }

        if recordings.is_empty() {
            return Err(refused("it is empty: download it again".to_owned()));
        }
        Ok(recordings)
    }

    /// Opens the credentials that are still sealed, with the given keys or else through a host.
    pub(super) fn open_credentials(&mut self, recordings: &mut [Recording]) {
        let beside = self.keys_beside();
        let mut reasons = HashSet::new();
        for recording in recordings
            .iter_mut()
            .filter(|recording| matches!(recording.credentials, Some(Credentials::Sealed { .. })))
        {
            let opened = match &self.keys {
                _ if beside.iter().any(|keys| hidden::open(recording, keys)) => Ok(()),
                Some(keys) => hidden::open(recording, keys)
                    .then_some(())
                    .ok_or_else(|| Failure::text(Exit::Input, "they were sealed with another key")),
                None => self
                    .fetch(&recording.id, true, &[])
                    .map(|mut fetched| recording.credentials = fetched.pop().and_then(|one| one.credentials)),
            };
            if let Err(Failure { exit, message, .. }) = opened {
                if reasons.insert(message.clone()) {
                    print_stderr(&format!(
                        "weft: warning: failed to open the credentials, which takes a host of the lattice or its --root-key: {message}"
                    ));
                }
                if exit != Exit::Input {
                    break;
                }
            }
        }
    }

    /// Searches the recordings from the folder of a host of Weft 0.3, which has searched only their HTTP calls. Without `opens`,
    /// the credentials that this finds are dropped.
    pub(super) fn search_unsealed(&self, recordings: &mut [Recording], opens: bool) {
        for recording in recordings
            .iter_mut()
            .filter(|recording| self.unsealed_ids.contains(&recording.id))
        {
            let before = recording.credentials.clone();
            hidden::take_credentials(recording);
            if !opens || matches!(before, Some(Credentials::Sealed { .. })) {
                recording.credentials = before;
            }
        }
    }

    /// Adds components that the user has named.
    pub(super) fn provide(&mut self, components: Vec<ComponentBytes>) {
        self.provided.extend(
            components
                .into_iter()
                .map(|component| (component.digest, component)),
        );
    }

    /// Returns the component or the files of `actor`.
    pub(super) fn artifact(
        &mut self,
        actor: &ActorRecord,
        digest: Digest,
    ) -> Result<ComponentBytes, Failure> {
        let name = format!("{}.wasm", digest.to_hex());
        let files = self
            .folders
            .iter()
            .flat_map(|folder| [".", ".."].map(|up| folder.join(up).join(ARTIFACTS).join(&name)));

        if let Some(provided) = self.provided.remove(&digest) {
            return Ok(provided);
        }
        for file in files.filter(|file| file.exists()) {
            match ComponentBytes::read(&file) {
                Ok(stored) if stored.digest == digest => return Ok(stored),
                _ => print_stderr(&format!(
                    "weft: warning: {} is damaged or unreadable: download the recording again",
                    file.display()
                )),
            }
        }

        let request = ops::GET_RECORDED_ARTIFACT.query(&RecordedArtifactQuery {
            app: actor.name.app_name().to_string(),
            digest: digest.to_string(),
        });
        let fetched = self.client().and_then(|client| {
            client.component(&request).or_else(|failure| {
                client
                    .component(&ops::GET_ARTIFACT.request().at(digest))
                    .map_err(|_| failure)
            })
        });
        let bytes = fetched.map_err(|Failure { exit, message, .. }| {
            Failure::text(exit, format!("failed to get the recorded component of {}: {message}\nto run your own build instead, add `--with app.yaml`", actor.name))
        })?;

        Ok(ComponentBytes {
            path: actor.name.name().into(),
            digest: Digest::of(&bytes),
            bytes: bytes.into(),
        })
    }
}

/// The artifacts that a recording needs, each with its actor.
pub(super) fn artifacts_of(recording: &Recording) -> impl Iterator<Item = (&ActorRecord, Digest)> {
    // The replay reports a malformed digest.
    recording.actors.values().flat_map(|setup| {
        setup
            .actor
            .artifacts()
            .filter_map(|digest| Some((&setup.actor, digest.parse().ok()?)))
    })
}

fn parse(document: Json) -> Result<Vec<Recording>, String> {
    if let Some(version) = document["version"]
        .as_u64()
        .filter(|version| *version > sealed::VERSION.into())
    {
        return Err(format!(
            "it has format version {version}, and this build reads up to version {}: upgrade weft",
            sealed::VERSION
        ));
    }
    let malformed = |error: serde_json::Error| {
        format!(
            "it is not a recording of Weft ({})",
            weft_compose::text::one_line(&error.to_string(), 120)
        )
    };
    let file: RecordingFile = serde_json::from_value(document).map_err(malformed)?;
    let recordings: Vec<Recording> = serde_json::from_value(file.recordings.into()).map_err(malformed)?;
    // An id becomes the name of a file.
    if recordings.iter().all(|recording| is_id(&recording.id)) {
        Ok(recordings)
    } else {
        Err("its id is not hexadecimal".to_owned())
    }
}
