//! The SDKs for actors in Rust, JavaScript, Python, Go and C, and for providers in Python and Rust, which this binary contains.
//!
//! A project has a generated copy of each SDK that its `build` commands name. The copy is in a folder of its own, so updating it
//! never overwrites a file that belongs to the user.

use std::fs;
use std::path::Path;

use weft_engine::digest::Digest;

use crate::failure::Failure;
use crate::{Project, wit};

/// The folder of the copies in a project.
pub const FOLDER: &str = ".weft-sdk";
/// The SDKs that have their own build scripts, which need the WIT of the platform.
const WITH_SCRIPTS: [&str; 2] = ["js", "python"];
/// The folder of the crate `weft-sdk`, which `Cargo.toml` names instead of a `build` command.
pub(crate) const RUST_ACTOR: &str = "rust-actor";
/// Lists the files that were written, so that a later version can remove those that it no longer has.
const LIST: &str = ".files";

/// The files below `actors/sdk`, with their paths. The crates for providers have paths below `rust/`, and the crate
/// for actors has paths below [`RUST_ACTOR`].
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/sdk.rs"));

/// Brings the copies that `command` names up to date. Returns a digest of their files, which is empty if there are none.
pub fn update(project: &Project, command: &str) -> Result<String, Failure> {
    let mut digests = String::new();
    for language in WITH_SCRIPTS {
        if command.contains(&format!("{FOLDER}/{language}/")) {
            digests += &copy(project, language)?.to_hex();
        }
    }
    digests += &update_rust(project)?
        .filter(|_| command.contains("cargo "))
        .map(|digest| digest.to_hex())
        .unwrap_or_default();
    if command.contains("weft compile ") {
        // That command makes its own copies, and another version of it may generate other bindings.
        let commit = weft_api::build::commit();
        let texts = FILES.iter().map(|(_, text)| *text).chain(commit.as_deref());
        digests += &Digest::of(texts.collect::<String>().as_bytes()).to_hex();
    }
    Ok(digests)
}

/// Brings the crate `weft-sdk` up to date if the project's workspace uses it, and returns a digest of its files.
pub fn update_rust(project: &Project) -> Result<Option<Digest>, Failure> {
    let workspace = fs::read_to_string(project.path("Cargo.toml")).unwrap_or_default();
    let is_used = workspace.contains(&format!("{FOLDER}/{RUST_ACTOR}"));
    is_used.then(|| copy(project, RUST_ACTOR)).transpose()
}

/// Brings the copy of one SDK up to date, and returns a digest of its files.
pub fn copy(project: &Project, language: &str) -> Result<Digest, Failure> {
    let own = FILES.iter().filter_map(|(path, text)| {
        Some((
            path.strip_prefix(language)?.strip_prefix('/')?,
            for_users(path, text),
        ))
    });
    let wit = wit::files_for_sdk().filter(|_| WITH_SCRIPTS.contains(&language));
    let files: Vec<_> = own.chain(wit).collect();
    write(&project.path(FOLDER).join(".gitignore"), "*\n")?;
    let folder = project.path(FOLDER).join(language);
    let before = fs::read_to_string(folder.join(LIST)).unwrap_or_default();
    let is_gone = |old: &&str| {
        files.iter().all(|(path, _)| path != old) && !old.contains("..") && !old.starts_with('/')
    };
    for old in before.lines().filter(is_gone) {
        // The user may have removed it already.
        let _ = fs::remove_file(folder.join(old));
    }
    let mut list = String::new();
    let mut all = String::new();
    for (path, text) in &files {
        write(&folder.join(path), text)?;
        list.extend([path, "\n"]);
        all.extend([*path, text.as_str()]);
    }
    write(&folder.join(LIST), &list)?;
    Ok(Digest::of(all.as_bytes()))
}

/// Removes other members and the tests from Weft's Cargo manifests, because a copy contains only some crates and their sources.
fn for_users(path: &str, text: &str) -> String {
    if !path.ends_with("/Cargo.toml") {
        return text.to_owned();
    }
    // With this line break, the first section is split off like all other sections.
    let text = format!("\n{text}");
    let sections = text
        .split("\n[")
        .filter(|section| !section.starts_with("dev-dependencies]") && !section.starts_with('['));
    let text = sections.collect::<Vec<_>>().join("\n[");
    text.split_inclusive('\n')
        .map(|line| {
            if line.starts_with("members = ") {
                "members = [\"capabilities/provider\"]\n"
            } else {
                line
            }
        })
        .collect()
}

/// Writes a file unless it has this text, so that editors and tools see no needless change.
pub fn write(path: &Path, text: &str) -> Result<(), Failure> {
    if fs::read(path).is_ok_and(|before| before == text.as_bytes()) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| fs::write(path, text))
        .map_err(Failure::io("write", path))
}
