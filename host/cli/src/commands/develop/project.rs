//! The commands for a project: a folder with a manifest and the sources of its actors.
//!
//! `new`, `add` and `wit` write the project's files through a [`draft`]. `build` runs the manifest's build commands.
//! It also keeps the project's copy of the [`sdk`] current. [`compile`] is the build command of several languages.
//! `dev` and `test` also start a [`host`], and use it through the admin API like any other client.
//! For a project that contains an external [`provider`], they also start a [`lattice`].

mod add;
mod answers;
mod build;
mod build_lock;
mod compile;
mod databases;
mod dev;
mod draft;
mod fakes;
mod host;
mod inputs;
mod language;
mod lattice;
mod log;
mod new;
mod package;
mod process;
mod provider;
mod requests;
mod sdk;
mod sources;
mod test;
mod wit;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(crate) use self::build::warn_of_newer_sources;
pub(super) use self::host::secrets_of_worker;
use crate::failure::{Exit, Failure};
use crate::output::Output;

const MANIFEST: &str = "app.yaml";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a project that contains an app with one actor and a test.
    ///
    /// An actor is a WebAssembly component that is deployed under a name. The project's manifest, app.yaml, declares
    /// the app: its actors, stores and routes.
    New(new::New),
    /// Add an actor or an external provider to the project.
    Add(add::Add),
    /// List the WIT interfaces that Weft offers, or add an interface of Weft or of another app to an actor.
    ///
    /// WIT is the language that describes the imports and exports of a WebAssembly component. Actors import these
    /// interfaces to use stores and services.
    #[command(subcommand)]
    Wit(wit::Command),
    /// Build the actors and providers whose sources changed, and validate the app.
    Build(build::Build),
    /// Compile one actor in Go, C, C++ or Zig to a component, or build one external provider.
    Compile(compile::Compile),
    /// Build and serve the project, and rebuild it when a file changes.
    Dev(dev::Dev),
    /// Run the project's tests against a host with empty stores.
    Test(test::Test),
}

pub(crate) fn run(command: &Command, output: Output) -> Result<ExitCode, Failure> {
    match command {
        Command::New(new) => new::run(new, output)?,
        Command::Add(add) => add::run(add, output)?,
        Command::Wit(wit) => wit::run(wit, output)?,
        Command::Build(build) => build::run(build, output)?,
        Command::Compile(compile) => compile::run(compile)?,
        Command::Dev(dev) => dev::run(dev, output)?,
        Command::Test(test) => return test::run(test, output),
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, clap::Args)]
pub(crate) struct ProjectArgs {
    /// Manifest of the project. Defaults to app.yaml in the current folder or the nearest parent folder.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl ProjectArgs {
    fn find(&self) -> Result<Project, Failure> {
        let depth = std::env::current_dir().map_or(1, |folder| folder.ancestors().count());
        let mut candidates = (0..depth).map(|up| PathBuf::from("../".repeat(up) + MANIFEST));
        let found = self
            .file
            .clone()
            .or_else(|| candidates.find(|file| file.is_file()));
        found.map(|manifest| Project { manifest }).ok_or_else(|| {
            let text = format!("there is no {MANIFEST} in this folder or above it: go to a project, or create one with `weft new`");
            Failure::text(Exit::Usage, text)
        })
    }
}

/// The variables in the `.env` file of the project with this manifest, or else of the current project, if there is one.
pub(super) fn local_variables(manifest: Option<&Path>) -> Result<BTreeMap<String, String>, Failure> {
    let found = ProjectArgs {
        file: manifest.map(Path::to_owned),
    }
    .find();
    host::read_env(&found.unwrap_or_else(|_| Project {
        manifest: MANIFEST.into(),
    }))
}

struct Project {
    manifest: PathBuf,
}

impl Project {
    /// Resolves a path that is relative to the manifest.
    fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        let path = self.manifest.parent().unwrap_or(Path::new("")).join(relative);
        let is_named = |part: &std::path::Component<'_>| *part != std::path::Component::CurDir;
        let path: PathBuf = path.components().filter(is_named).collect();
        if path.as_os_str().is_empty() {
            ".".into()
        } else {
            path
        }
    }
}
