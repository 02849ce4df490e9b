//! `weft blob put` and `weft blob get`: copy files and folders into and out of a blob store.

use std::collections::HashSet;
use std::fs::File;
use std::io::Write as _;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use serde_json::json;
use weft_api::{ObjectQuery, StoreOperation, StoreRequest, StoreResult, ops};

use super::{Store, r2};
use crate::client::admin::AdminClient;
use crate::client::content::Content;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};
use crate::table::text;

#[derive(Debug, clap::Args)]
pub(crate) struct Put {
    #[command(flatten)]
    target: Target,
    /// The file or the folder to upload.
    path: PathBuf,
    /// Name of the object, or of the folder that gets the files. By default, a file keeps its name, and the files of a folder are
    /// named by their paths within that folder.
    name: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Get {
    #[command(flatten)]
    target: Target,
    /// Name of the object. A name that ends with `/` selects all objects in that folder, and `/` alone selects all objects.
    name: String,
    /// The file or the folder to write.
    #[arg(default_value = ".")]
    path: PathBuf,
}

#[derive(Debug, clap::Args)]
struct Target {
    #[command(flatten)]
    store: Store,
    /// Container to use, if the app has several.
    #[arg(long, visible_alias = "bucket", value_name = "NAME")]
    container: Option<String>,
    /// Treat the container as the R2 bucket of an imported Worker, which keeps an index beside its objects.
    #[arg(long, requires = "container")]
    r2: bool,
}

/// A container that a command uses.
pub(super) struct Container<'a> {
    client: AdminClient,
    target: &'a Target,
}

impl Put {
    pub(super) fn run(&self, output: Output) -> Result<(), Failure> {
        let files = self.files()?;
        let container = Container::open(&self.target)?;
        // A container that does not exist cannot be listed.
        if !container.page("", None).is_ok_and(|page| !page.names.is_empty()) {
            print_stderr(
                "weft: note: the container has no objects yet, so check that the actor opens it by this name. An imported Worker \
                 needs --r2, and the `bucket_name` of its binding as the container",
            );
        }

        for (name, path) in &files {
            print_stderr(&format!("uploading {}", text(name)));
            let file = File::open(path).map_err(|error| of_file(path, error))?;
            let len = file.metadata().map_err(|error| of_file(path, error))?.len();
            if self.target.r2 {
                r2::put(&container, name, file, len)?;
            } else {
                container.put(name, Content::of_file(file, len, Bytes::new()))?;
            }
        }
        print_count("uploaded", files.len(), output)
    }

    /// Returns each file with the name of its object. It checks all files, so that a refused folder changes nothing.
    fn files(&self) -> Result<Vec<(String, PathBuf)>, Failure> {
        let mut files = Vec::new();
        for entry in walkdir::WalkDir::new(&self.path)
            .follow_links(true)
            .sort_by_file_name()
        {
            let entry = entry.map_err(|error| Failure::new(Exit::Input, &error))?;
            let metadata = entry
                .metadata()
                .map_err(|error| Failure::new(Exit::Input, &error))?;
            if metadata.is_dir() {
                continue;
            }

            if !metadata.is_file() {
                return Err(of_file(entry.path(), "this command uploads only regular files"));
            }
            let name = self
                .name_of(entry.path())
                .ok_or_else(|| of_file(entry.path(), "its name is not UTF-8: rename it"))?;
            files.push((name, entry.into_path()));
        }
        Ok(files)
    }

    fn name_of(&self, file: &Path) -> Option<String> {
        let within = file.strip_prefix(&self.path).ok()?.to_str()?;
        let given = self.name.as_deref().unwrap_or_default();
        let is_single = within.is_empty();
        if is_single && !given.is_empty() && !given.ends_with('/') {
            return Some(given.to_owned());
        }

        let own = if is_single {
            file.file_name()?.to_str()?
        } else {
            within
        };
        Some(match given.trim_end_matches('/') {
            "" => own.to_owned(),
            folder => format!("{folder}/{own}"),
        })
    }
}

impl Get {
    pub(super) fn run(&self, output: Output) -> Result<(), Failure> {
        let container = Container::open(&self.target)?;
        let files = self.files(&container)?;

        for (name, path) in &files {
            print_stderr(&format!("downloading {}", text(name)));
            self.download(&container, name, path)?;
        }
        print_count("downloaded", files.len(), output)
    }

    /// Returns each object with the path of its file.
    fn files(&self, container: &Container<'_>) -> Result<Vec<(String, PathBuf)>, Failure> {
        if !self.name.ends_with('/') {
            let own = self.name.rsplit('/').next().unwrap_or_default();
            let path = if self.path.is_dir() || self.path.as_os_str().as_encoded_bytes().ends_with(b"/") {
                self.path.join(below(&self.name, own)?)
            } else {
                self.path.clone()
            };
            return Ok(vec![(self.name.clone(), path)]);
        }

        let prefix = if self.name == "/" { "" } else { &self.name };
        let names = if self.target.r2 {
            r2::keys(container)?
        } else {
            all_pages(|cursor| container.page(prefix, cursor))?
        };
        // Some tools create an empty object for each folder.
        let names = names.iter().filter(|name| !name.ends_with('/'));
        let files = names.filter_map(|name| {
            let path = below(name, name.strip_prefix(prefix)?);
            Some(path.map(|path| (name.clone(), self.path.join(path))))
        });

        let files: Vec<_> = files.collect::<Result<_, _>>()?;
        if files.is_empty() {
            let reason = format!(
                "the container has no object in the folder `{}`: see `weft blob ls`",
                self.name
            );
            return Err(Failure::text(Exit::Input, reason));
        }

        let folders =
            HashSet::<&Path>::from_iter(files.iter().flat_map(|(_, path)| path.ancestors().skip(1)));
        if let Some((name, _)) = files.iter().find(|(_, path)| folders.contains(&**path)) {
            let reason = format!(
                "`{0}` is both an object and a folder: download `{0}` and `{0}/` separately",
                text(name)
            );
            return Err(Failure::text(Exit::Input, reason));
        }
        Ok(files)
    }

    /// Replaces the file only when the whole object has arrived.
    fn download(&self, container: &Container<'_>, name: &str, path: &Path) -> Result<(), Failure> {
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder).map_err(|error| of_file(folder, error))?;
        let partial = folder.join(format!(".weft-{:016x}", rand::random::<u64>()));
        let mut file = File::create_new(&partial).map_err(|error| of_file(path, error))?;

        let write = |piece: &[u8]| file.write_all(piece).map_err(|error| of_file(path, error));
        let received = if self.target.r2 {
            r2::get(container, name, write)
        } else {
            container.get(name, write)
        };
        let renamed =
            received.and_then(|()| std::fs::rename(&partial, path).map_err(|error| of_file(path, error)));
        renamed.inspect_err(|_| drop(std::fs::remove_file(&partial)))
    }
}

/// Returns `part` of an object's name as a path. Actors choose those names, so a name must not lead out of the folder, or to the
/// file of another name.
fn below<'a>(name: &str, part: &'a str) -> Result<&'a Path, Failure> {
    let is_plain = |step: &str| {
        matches!(Path::new(step).components().next(), Some(Component::Normal(_))) && !step.contains('\0')
    };
    part.split('/').all(is_plain).then(|| Path::new(part)).ok_or_else(|| {
        let reason = format!("the name of the object `{}` is not a path within a folder: download that object alone, and name its file", text(name));
        Failure::text(Exit::Input, reason)
    })
}

impl<'a> Container<'a> {
    fn open(target: &'a Target) -> Result<Self, Failure> {
        let client = target.store.host.client()?;
        let container = Self { client, target };

        // Most apps have no key-value store with such an index.
        let index = || container.on_index(StoreOperation::ListKeys { cursor: None });
        if !target.r2 && target.container.is_some() && index().is_ok_and(|keys| !keys.names.is_empty()) {
            let reason = "the container is the R2 bucket of a Worker, which keeps its objects in its own format: add --r2";
            return Err(Failure::text(Exit::Input, reason));
        }
        Ok(container)
    }

    fn query(&self, name: &str) -> ObjectQuery {
        ObjectQuery {
            app: self.target.store.app.clone(),
            provider: self.target.store.provider.clone(),
            container: self.target.container.clone(),
            name: name.to_owned(),
        }
    }

    pub(super) fn put(&self, name: &str, content: Content) -> Result<(), Failure> {
        let request = ops::WRITE_OBJECT.bytes(&self.query(name), Bytes::new());
        self.client.upload::<_, StoreResult>(&request, content).map(drop)
    }

    pub(super) fn get(
        &self,
        name: &str,
        write: impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.client
            .download(&ops::READ_OBJECT.query(&self.query(name)), write)
    }

    /// Runs an operation on the key-value bucket in which a Worker keeps the index of this container.
    pub(super) fn on_index(&self, operation: StoreOperation) -> Result<StoreResult, Failure> {
        let bucket = self.target.container.as_ref().map(|name| format!("r2.{name}"));
        self.operate(None, bucket, operation)
    }

    fn operate(
        &self,
        provider: Option<String>,
        bucket: Option<String>,
        operation: StoreOperation,
    ) -> Result<StoreResult, Failure> {
        let app = self.target.store.app.clone();
        self.client.send(&ops::ACCESS_STORE.body(&StoreRequest {
            app,
            provider,
            bucket,
            operation,
        }))
    }

    fn page(&self, prefix: &str, cursor: Option<String>) -> Result<StoreResult, Failure> {
        let Target { store, container, .. } = self.target;
        let prefix = prefix.to_owned();
        self.operate(
            store.provider.clone(),
            container.clone(),
            StoreOperation::ListObjects { prefix, cursor },
        )
    }
}

pub(super) fn all_pages(
    page: impl Fn(Option<String>) -> Result<StoreResult, Failure>,
) -> Result<Vec<String>, Failure> {
    let mut found = page(None)?;
    while let Some(cursor) = found.cursor.take() {
        let next = page(Some(cursor))?;
        found.names.extend(next.names);
        found.cursor = next.cursor;
    }

    found.names.sort();
    found.names.dedup();
    Ok(found.names)
}

fn of_file(path: &Path, reason: impl std::fmt::Display) -> Failure {
    Failure::text(Exit::Input, format!("{}: {reason}", path.display()))
}

fn print_count(verb: &str, count: usize, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(&json!({ "objects": count })),
        Output::Text => print(&format!(
            "{verb} {count} object{}",
            if count == 1 { "" } else { "s" }
        )),
    }
}
