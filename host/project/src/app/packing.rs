//! Packs the files that the `files` of an actor or of a route name into one artifact. Identical files produce an identical
//! digest on any machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobMatcher};
use walkdir::WalkDir;
use wasm_encoder::{ComponentSection as _, CustomSection};
use weft_capabilities::error_chain;
use weft_compose::fault::{Span, Spanned};
use weft_compose::manifest::decode_text;
use weft_compose::mount::Mount;
use weft_compose::text::listed_up_to;
use weft_compose::trigger::route::options::Files;
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_engine::settings::artifact_len_max;
use weft_runtime::artifact::files::{FILES_MAX, PATH_LEN_MAX, SECTION, entries};
use weft_web::files::{Compiled, Immutable, RuleFile, is_hidden};

use super::oci::Registries;
use super::source::{self, is_reference};
use crate::terminal::print_stderr;

/// The longest chain of symbolic links that Linux follows.
const LINKS_MAX: usize = 40;
/// The most files that a warning names, and the most lines of one file that get a warning.
const NAMED_MAX: usize = 50;

/// Whether a file or folder typically contains secrets or history. It is then packed only if an entry names it
/// explicitly.
fn is_private(name: &str) -> bool {
    [".env", ".git", ".spin", ".weft"].contains(&name)
        || name.starts_with(".env.")
        || name.starts_with(".dev.vars")
}

#[derive(Default)]
struct Packer {
    excluded: Vec<GlobMatcher>,
    /// The contents, keyed by the path that the actor sees. A file from a later entry replaces a file from an earlier
    /// entry.
    files: BTreeMap<String, Vec<u8>>,
    len: u64,
    /// Whether clients can read the files. Hidden files are then left out, and no link may leave their folder.
    is_public: bool,
    /// The local files that were found, if they are only listed and not read.
    listed: Option<Vec<PathBuf>>,
    /// The symbolic links that lead out of the folder of their entry.
    leaving: BTreeSet<PathBuf>,
    /// The names in the sources of all entries, which are packed even if they are private.
    named: BTreeSet<String>,
    /// The files and folders that were left out because of their names.
    left_out: BTreeSet<String>,
}

/// The files of an actor can't be packed.
pub struct PackError {
    /// The position of the entry in the manifest.
    pub span: Span,
    pub reason: String,
}

/// Packs `mounts`, whose sources are relative to `folder`.
pub fn pack(
    folder: &Path,
    mounts: &[Spanned<Mount>],
    registries: &Registries,
) -> Result<ComponentBytes, PackError> {
    let mut packer = Packer::default();
    for Spanned { value, span } in mounts {
        if let Mount::Source { source, .. } = value {
            packer.named.extend(source.split('/').map(str::to_owned));
        }
        if let Mount::Exclude(pattern) = value {
            packer
                .excluded
                .push(matcher(&joined([pattern])).map_err(|reason| PackError { span: *span, reason })?);
        }
    }

    for Spanned { value, span } in mounts {
        let Mount::Source { source, path } = value else {
            continue;
        };
        let added = if is_reference(source) {
            packer.add_artifact(source, path.as_deref().unwrap_or_default(), registries)
        } else {
            packer.add_local(&Path::new(".").join(folder), source, path.as_deref())
        };
        added.map_err(|text| PackError {
            span: *span,
            reason: format!("failed to pack {source}: {text}"),
        })?;
    }

    for link in &packer.leaving {
        let target = std::fs::read_link(link).unwrap_or_default();
        print_stderr(&crate::terminal::text(&format!(
            "weft: warning: the symbolic link {} leads out of its folder to {}, which the actor can then read",
            link.display(),
            target.display()
        )));
    }

    packer.finish().map_err(|reason| PackError {
        span: mounts.first().map(|mount| mount.span).unwrap_or_default(),
        reason,
    })
}

/// The entry that selects the static files of a route.
pub fn mount_of(files: &Files) -> Mount {
    match files.digest() {
        Some(digest) => Mount::Stored(digest.clone()),
        None => Mount::Source {
            source: files.source.clone(),
            path: Some(String::new()),
        },
    }
}

/// Packs the static files of a route, whose source is relative to `folder`. Adds what has no effect to `warnings`.
pub fn pack_static(
    folder: &Path,
    files: &Files,
    registries: &Registries,
    warnings: &mut Vec<String>,
) -> Result<ComponentBytes, String> {
    let mut packer = Packer {
        is_public: true,
        ..Packer::default()
    };
    let source = &files.source;
    packer.named.extend(source.split('/').map(str::to_owned));

    let added = if is_reference(source) {
        packer.add_artifact(source, "", registries)
    } else if folder.join(source).is_dir() {
        packer.add_local(&Path::new(".").join(folder), source, Some(""))
    } else {
        return Err(format!(
            "there is no folder {source}: build your front end first, or correct the path, which is relative to the manifest"
        ));
    };
    added.map_err(|text| format!("failed to pack {source}: {text}"))?;

    // An artifact from a registry may contain hidden files.
    packer
        .left_out
        .extend(packer.files.keys().filter(|path| is_hidden(path)).cloned());
    if !packer.left_out.is_empty() {
        let names = listed_up_to(&Vec::from_iter(&packer.left_out), NAMED_MAX);
        warnings.push(format!(
            "{source}: these files and folders are not served, because their names begin with a dot: {names}"
        ));
    }

    for file in RuleFile::ALL {
        let shown = format!("{}/{}", source.trim_end_matches('/'), file.name());
        packer.compile_rules(file, &shown)?;
    }

    files
        .check_fallback(|path| packer.files.contains_key(path))
        .map_err(|error| error.to_string())?;
    Immutable::new(files.immutable.as_deref()).map_err(|error| error.to_string())?;
    packer.finish()
}

/// Lists the local files that [`pack`] would read. Errors are ignored, because `pack` reports them.
pub fn local_files(folder: &Path, mounts: &[Spanned<Mount>]) -> Vec<PathBuf> {
    let excluded = mounts.iter().filter_map(|mount| match &mount.value {
        Mount::Exclude(pattern) => matcher(&joined([pattern])).ok(),
        Mount::Source { .. } | Mount::Stored(_) => None,
    });
    let mut packer = Packer {
        excluded: excluded.collect(),
        listed: Some(Vec::new()),
        ..Packer::default()
    };
    for mount in mounts {
        if let Mount::Source { source, path } = &mount.value
            && !is_reference(source)
        {
            let _ = packer.add_local(&Path::new(".").join(folder), source, path.as_deref());
        }
    }
    packer.listed.unwrap_or_default()
}

/// Splits a source into its leading path without wildcards and the pattern below that path.
fn split<'a>(folder: &Path, source: &'a str) -> (&'a str, &'a str) {
    match source
        .find(['*', '?', '[', '{'])
        .filter(|_| !folder.join(source).exists())
    {
        Some(at) => source.split_at(source[..at].rfind('/').map_or(0, |slash| slash + 1)),
        None => (source, "**"),
    }
}

fn matcher(pattern: &str) -> Result<GlobMatcher, String> {
    let glob = GlobBuilder::new(pattern).literal_separator(true).build();
    Ok(glob.map_err(|error| error.to_string())?.compile_matcher())
}

fn joined<const N: usize>(parts: [&str; N]) -> String {
    let names = parts
        .iter()
        .flat_map(|part| part.split('/'))
        .filter(|name| !matches!(*name, "" | "."));
    names.collect::<Vec<_>>().join("/")
}

impl Packer {
    /// Replaces a file of rules, which messages call `shown`, with its compiled form.
    fn compile_rules(&mut self, file: RuleFile, shown: &str) -> Result<(), String> {
        self.files.remove(file.stored_path());
        let Some(bytes) = self.files.remove(file.name()) else {
            return Ok(());
        };

        let text = decode_text(bytes)
            .ok_or_else(|| format!("{shown} is neither UTF-8 nor UTF-16: save it as UTF-8"))?;
        if text.len() > RuleFile::LEN_MAX {
            return Err(format!(
                "{shown} is larger than the limit of {} MiB: remove some rules",
                RuleFile::LEN_MAX >> 20
            ));
        }

        let Compiled { text, problems } = file.compile(&text);
        if !problems.is_empty() {
            let named = problems.iter().take(NAMED_MAX);
            let lines =
                String::from_iter(named.map(|(line, reason)| format!("\n  {shown}:{line}: {reason}")));
            return Err(format!(
                "these lines would have no effect, so correct or remove them:{lines}"
            ));
        }

        self.files
            .insert(file.stored_path().to_owned(), text.into_bytes());
        Ok(())
    }

    fn finish(self) -> Result<ComponentBytes, String> {
        let mut bytes = wasm_encoder::Component::HEADER.to_vec();
        for (path, content) in self.files {
            CustomSection {
                name: format!("{SECTION}{path}").into(),
                data: content.into(),
            }
            .append_to_component(&mut bytes);
        }
        if entries(&bytes).is_none() {
            let text = format!(
                "failed to pack `files`: expected at most {FILES_MAX} files and folders, with paths of 1 to \
             {PATH_LEN_MAX} bytes, and no path that is both a file and a folder"
            );
            return Err(text);
        }
        Ok(ComponentBytes {
            path: "the files".into(),
            digest: Digest::of(&bytes),
            bytes,
        })
    }

    fn add_local(&mut self, folder: &Path, source: &str, to: Option<&str>) -> Result<(), String> {
        let (base, pattern) = split(folder, source);
        let real = |path: &Path| path.canonicalize().map_err(|error| error.to_string());
        let root = folder.join(base);
        let wanted = matcher(pattern)?;
        let allowed = [real(folder)?, real(&root)?];

        let depth = if pattern.contains("**") {
            usize::MAX
        } else {
            pattern.split('/').count()
        };
        let walk = WalkDir::new(&root)
            .follow_links(true)
            .max_depth(depth)
            .into_iter();

        let is_left_out: fn(&str) -> bool = if self.is_public { is_hidden } else { is_private };
        let mut left_out = Vec::new();
        let walk = walk.filter_entry(|entry| {
            let is_kept = entry.depth() == 0 || !is_left_out(&entry.file_name().to_string_lossy());
            let below = entry.path().strip_prefix(&root).ok().filter(|_| !is_kept);
            left_out.extend(below.map(|below| below.to_string_lossy().into_owned()));
            is_kept
        });

        let mut has_found = false;
        for entry in walk {
            // Check exclusions before errors, because an excluded folder may contain broken symbolic links.
            let path = entry
                .as_ref()
                .map_or_else(walkdir::Error::path, |entry| Some(entry.path()));
            let below = path.and_then(|path| path.strip_prefix(&root).ok());
            if below.is_some_and(|below| self.excludes(&joined([base, &below.to_string_lossy()]))) {
                has_found = true;
                continue;
            }

            let entry = entry.map_err(|error| error_chain(&error))?;
            let file = entry.path();
            let shown = file.display();
            let below = file
                .strip_prefix(&root)
                .ok()
                .and_then(Path::to_str)
                .ok_or_else(|| format!("the path {shown} is not UTF-8: rename the file or folder"))?;
            if !entry.file_type().is_file() || !wanted.is_match(below) {
                continue;
            }

            has_found = true;
            if let Some(listed) = self.listed.as_mut().filter(|listed| listed.len() < FILES_MAX) {
                listed.push(file.to_owned());
                continue;
            }

            self.check_target(folder, file, &allowed)?;
            self.add_file(&entry, joined([to.unwrap_or(base), below]))?;
        }

        self.left_out.extend(left_out);
        has_found
            .then_some(())
            .ok_or_else(|| "no file matches: correct or remove this entry of `files`".to_owned())
    }

    /// Checks that `file` leads to a file that may be packed, given the real paths of the app's folder and of the entry.
    fn check_target(&mut self, folder: &Path, file: &Path, allowed: &[PathBuf; 2]) -> Result<(), String> {
        let target = file.canonicalize().map_err(|error| error.to_string())?;
        let shown = file.display();

        if self.is_public && !target.starts_with(&allowed[1]) {
            return Err(format!(
                "a symbolic link leads from {shown} out of the folder: replace the link with a copy if its target is meant to be public"
            ));
        }
        if !allowed.iter().any(|folder| target.starts_with(folder)) {
            return Err(format!(
                "a symbolic link leads from {shown} out of the app's folder: list its target in `files`, or \
             leave it out with `!`"
            ));
        }

        self.check_links(folder, file, &target, allowed)
    }

    /// Reads a local file, and packs it at `path`, or under its own name if `path` is empty.
    fn add_file(&mut self, entry: &walkdir::DirEntry, path: String) -> Result<(), String> {
        self.make_room(entry.metadata().map_or(0, |about| about.len()))?;
        let file = entry.path();
        let content = std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;

        let path = if path.is_empty() {
            entry.file_name().to_string_lossy().into_owned()
        } else {
            path
        };
        self.files.insert(path, content);
        Ok(())
    }

    /// Checks the symbolic links between the app's `folder` and `file`, whose real path is `target`. `app` and `entry` are the
    /// real paths of that folder and of the entry.
    fn check_links(
        &mut self,
        folder: &Path,
        file: &Path,
        target: &Path,
        [app, entry]: &[PathBuf; 2],
    ) -> Result<(), String> {
        let own = file
            .ancestors()
            .take_while(|path| *path != folder && path.starts_with(folder));
        let links = Vec::from_iter(own.filter(|path| path.is_symlink()));
        let Some(outermost) = links.last() else {
            return Ok(());
        };

        // A link may lead to a private file that is a link itself, so each step counts.
        let next = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
        let steps = links.iter().flat_map(|link| {
            std::iter::successors(Some(link.to_path_buf()), next)
                .skip(1)
                .take(LINKS_MAX)
        });
        let mut names = Vec::from_iter(steps.filter_map(|step| step.file_name().map(ToOwned::to_owned)));
        let shared_len = std::iter::zip(target, app)
            .take_while(|(own, app)| own == app)
            .count();
        names.extend(target.iter().skip(shared_len).map(ToOwned::to_owned));

        let in_app = target.strip_prefix(app).ok();
        let names_entry = |name: &str| entry.iter().any(|own| own == name);
        let is_skipped = names.iter().map(|name| name.to_string_lossy()).find(|name| {
            // Kubernetes mounts files as links into the folder `..data`.
            let is_hidden =
                self.is_public && is_hidden(name) && !name.starts_with("..") && !names_entry(name);
            (is_private(name) || is_hidden) && !self.named.contains(&**name)
        });
        let is_excluded = in_app.filter(|path| self.excludes(&path.to_string_lossy()));
        if let Some(skipped) = is_skipped.or(is_excluded.map(Path::to_string_lossy)) {
            return Err(format!(
                "a symbolic link leads from {} to {skipped}, which is left out of `files`: remove the link, or leave it out with `!`",
                file.display()
            ));
        }

        if !target.starts_with(entry) {
            self.leaving.insert(links[0].to_path_buf());
        } else if in_app.is_none() && outermost.canonicalize().is_ok_and(|real| !real.starts_with(app)) {
            self.leaving.insert(outermost.to_path_buf());
        }
        Ok(())
    }

    fn add_artifact(&mut self, reference: &str, to: &str, registries: &Registries) -> Result<(), String> {
        let artifact = source::pull(reference, registries).map_err(|failure| failure.message)?;
        for (path, content) in entries(&artifact.bytes).ok_or(
            "the OCI artifact has no files: publish a folder with `weft push FOLDER \
                --to oci://...`",
        )? {
            if !self.excludes(path) {
                self.make_room(content.len() as u64)?;
                self.files.insert(joined([to, path]), content.to_vec());
            }
        }
        Ok(())
    }

    fn excludes(&self, path: &str) -> bool {
        Path::new(path)
            .ancestors()
            .any(|path| self.excluded.iter().any(|pattern| pattern.is_match(path)))
    }

    fn make_room(&mut self, len: u64) -> Result<(), String> {
        self.len += len;
        if self.len <= artifact_len_max() && self.files.len() < FILES_MAX && self.listed.is_none() {
            Ok(())
        } else {
            Err(format!(
                "an actor or a route is limited to {FILES_MAX} files and {} MiB in total: use a blob store for more, or raise the size limit with \
                 WEFT_MAX_ARTIFACT_SIZE",
                artifact_len_max() >> 20
            ))
        }
    }
}
