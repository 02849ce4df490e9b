//! Writes recordings to files, for `--save` and `--download`.

use std::collections::HashMap;
use std::io::Write as _;
use std::path::Path;

use serde_json::{Value as Json, json};
use weft_host::recording::hidden::placeholder;
use weft_host::recording::verdict::Verdict;
use weft_runtime::tape::format::{Credentials, Recording, VERSION};
use weft_runtime::tape::json::{bytes_of, json_of};

use super::player::Player;
use super::show;
use super::source::{ARTIFACTS, SUFFIX, Source, artifacts_of};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json};

/// Writes recordings together with their components.
pub(super) fn download(
    recordings: &[Recording],
    source: &mut Source<'_>,
    folder: &Path,
    output: Output,
) -> Result<(), Failure> {
    let artifacts: HashMap<_, _> = recordings
        .iter()
        .flat_map(artifacts_of)
        .map(|(actor, digest)| (digest, actor))
        .collect();
    let files = write_recordings(recordings, folder)?;
    if output == Output::Text {
        files
            .iter()
            .try_for_each(|file| print(&format!("wrote {file}")))?;
    }
    for (digest, actor) in artifacts {
        write(
            &folder.join(ARTIFACTS),
            &format!("{}.wasm", digest.to_hex()),
            &source.artifact(actor, digest)?.bytes,
        )?;
    }
    match output {
        Output::Json => print_json(&json!({ "saved": files })),
        Output::Text => print(&format!(
            "wrote the components to {}",
            folder.join(ARTIFACTS).display()
        )),
    }
}

/// Writes recordings as tests, with placeholders for the credentials that are not kept. Returns the names of the files.
///
/// Nothing is written unless each test reproduces its original. A test whose request is rejected for a wrong credential would
/// otherwise pass without any fix.
pub(super) fn as_tests(
    mut recordings: Vec<Recording>,
    player: &mut Player<'_>,
    folder: &Path,
    is_kept: impl Fn(&Json) -> bool,
) -> Result<Vec<String>, Failure> {
    let mut check = |recording: &Recording, problem: &str| match player.replay(recording)? {
        report if report.verdict == Verdict::Same => Ok(()),
        report => Err(Failure::text(
            Exit::Input,
            format!(
                "nothing was saved, because {problem}\n{}",
                show::conclusion(&report)
            ),
        )),
    };
    for recording in &mut recordings {
        check(
            recording,
            "the recorded components do not reproduce the original here",
        )?;
        if let Some(Credentials::Open(credentials)) = &mut recording.credentials {
            for (position, credential) in credentials
                .iter_mut()
                .enumerate()
                .filter(|(_, credential)| !is_kept(credential))
            {
                *credential = json_of(&placeholder(
                    position,
                    bytes_of(credential).unwrap_or_default().len(),
                ));
            }
            check(
                recording,
                "the result depends on the credentials: give a credential for tests with --header, or add \
                --keep-credentials if everyone who can read the file may know them",
            )?;
        }
    }
    write_recordings(&recordings, folder)
}

fn write_recordings(recordings: &[Recording], folder: &Path) -> Result<Vec<String>, Failure> {
    let written = recordings.iter().map(|recording| {
        let content = format!("{:#}\n", json!({ "version": VERSION, "recordings": [recording] }));
        write(folder, &format!("{}{SUFFIX}", recording.id), content.as_bytes())
    });
    written.collect()
}

/// Writes a whole file that only its owner can read, and returns its path.
fn write(folder: &Path, name: &str, content: &[u8]) -> Result<String, Failure> {
    let path = folder.join(name);
    let written = std::fs::create_dir_all(folder).and_then(|()| {
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        Ok(file.persist(&path)?)
    });
    written
        .map(|_| path.display().to_string())
        .map_err(Failure::io("write", &path))
}
