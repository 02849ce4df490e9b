//! The commands for a project: a folder with a manifest and the sources of its actors.
//!
//! [`weft_project`] writes and builds the project's files.
//! `dev` and `test` also start a [`host`], and use it through the admin API like any other client.
//! For a project that contains an external provider, they also start a [`lattice`].

mod add;
mod build;
mod choices;
mod compile;
mod databases;
mod dev;
mod fakes;
mod host;
mod lattice;
mod log;
mod new;
mod requests;
mod test;
mod wit;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use weft_project::draft::{Draft, Saved};
use weft_project::{MANIFEST, Project};

pub(super) use self::host::secrets_of_worker;
use crate::failure::Failure;
use crate::output::{Output, print, print_json};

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
        Project::find(self.file.as_deref())
    }
}

/// The variables in the `.env` file of the project with this manifest, or else of the current project, if there is one.
pub(super) fn local_variables(manifest: Option<&Path>) -> Result<BTreeMap<String, String>, Failure> {
    let found = Project::find(manifest);
    host::read_env(&found.unwrap_or_else(|_| Project {
        manifest: MANIFEST.into(),
    }))
}

/// Writes the files of a draft, and lists them.
fn save(draft: Draft, output: Output) -> Result<(), Failure> {
    let Saved { files, lines, hints } = draft.save()?;
    match output {
        Output::Json => {
            let files: Vec<_> = files.iter().map(|path| path.to_string_lossy()).collect();
            print_json(&serde_json::json!({ "files": files, "hints": hints }))
        }
        Output::Text => print(format!("{}\n\n{}", lines.join("\n"), hints.join("\n")).trim()),
    }
}
