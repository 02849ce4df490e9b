//! `weft compile`: builds the component of an actor in Go, C, C++ or Zig.
//!
//! The compilers of these languages produce a core module for WASI preview 1. This command generates the bindings of the
//! actor's [`world`], runs the compiler with the SDK, and wraps the module into a component.

mod go;
mod world;
mod zig;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasm_encoder::RawSection;
use wasmparser::{Parser, Payload};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use self::world::Worlds;
use super::{Project, ProjectArgs, provider};
use crate::failure::{Exit, Failure};

pub(super) use self::go::missing as missing_go;
pub(super) use self::zig::missing as missing_zig;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft compile api --lang go\n  weft compile api --lang c -- -DNDEBUG -Ivendor/include\n  weft compile api --module build/core.wasm\n  weft compile mail --provider python\n\n\
        The templates for these languages use this command as their `build`, so you rarely run it yourself.\n\
        It reads the sources in the folder ACTOR and the world ACTOR-actor in wit/, and writes build/ACTOR.wasm.\n\
        For a provider, it generates the bindings of the provider's world, and writes the program into build/providers."
)]
#[command(group = clap::ArgGroup::new("input").required(true).args(["lang", "module", "provider"]))]
pub(crate) struct Compile {
    /// Name of the actor or provider.
    #[arg(value_parser = super::add::label)]
    actor: String,
    /// Language of the actor's sources.
    #[arg(long, value_enum, ignore_case = true)]
    lang: Option<Source>,
    /// Core module that another compiler has built for the actor's world. It is only converted to a component.
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Build an external provider in this language instead of an actor.
    #[arg(long, value_enum, value_name = "LANG", ignore_case = true)]
    provider: Option<provider::Source>,
    /// Further arguments for the compiler.
    #[arg(last = true, conflicts_with = "module")]
    flags: Vec<OsString>,
    #[command(flatten)]
    project: ProjectArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Source {
    Go,
    C,
    #[value(alias = "c++")]
    Cpp,
    Zig,
}

/// The build of one actor.
struct Job<'a> {
    project: &'a Project,
    actor: &'a str,
    flags: &'a [OsString],
    worlds: Worlds,
    /// A folder for intermediate files, relative to the project.
    scratch: String,
}

pub(super) fn run(compile: &Compile) -> Result<(), Failure> {
    let (project, actor) = (&compile.project.find()?, &compile.actor);
    if let Some(language) = compile.provider {
        return provider::build(project, actor, language, &compile.flags);
    }
    let job = Job {
        project,
        actor,
        flags: &compile.flags,
        worlds: Worlds::read(project, actor)?,
        scratch: format!("build/.cache/{actor}"),
    };
    let scratch = project.path(&job.scratch);
    fs::create_dir_all(&scratch).map_err(Failure::io("create", &scratch))?;
    match compile.lang {
        Some(Source::Go) => go::compile(&job)?,
        Some(language) => zig::compile(&job, language)?,
        None => {}
    }
    let file = compile
        .module
        .clone()
        .unwrap_or_else(|| project.path(job.module()));
    let module = fs::read(&file).map_err(Failure::io("read", &file))?;
    let component = component(&module, &job.worlds).map_err(|reason| {
        let text = format!("the code of {actor} does not match the world in wit/{actor}.wit: {reason}");
        Failure::text(Exit::Input, text)
    })?;
    let output = project.path(format!("build/{actor}.wasm"));
    fs::write(&output, component).map_err(Failure::io("write", &output))
}

impl Job<'_> {
    /// The compiler's output, relative to the project.
    fn module(&self) -> String {
        format!("{}/core.wasm", self.scratch)
    }

    /// The files below `folder` with one of `extensions`, relative to the project and sorted.
    fn sources(&self, folder: &str, extensions: &[&str]) -> Vec<PathBuf> {
        let root = self.project.path(folder);
        let entries = walkdir::WalkDir::new(&root)
            .follow_links(true)
            .sort_by_file_name()
            .into_iter();
        let visible = entries.filter_entry(|entry| {
            entry.depth() == 0 || !entry.file_name().as_encoded_bytes().starts_with(b".")
        });
        let has_extension = |path: &Path| {
            path.extension().is_some_and(|own| {
                extensions
                    .iter()
                    .any(|extension| own.eq_ignore_ascii_case(extension))
            })
        };
        let files = visible
            .flatten()
            .filter(|entry| entry.file_type().is_file() && has_extension(entry.path()));
        files
            .filter_map(|entry| Some(Path::new(folder).join(entry.path().strip_prefix(&root).ok()?)))
            .collect()
    }

    /// Runs a compiler in the project's folder, so that its errors have short paths.
    fn run(&self, compiler: &mut Command) -> Result<(), Failure> {
        let status = compiler.current_dir(self.project.path(".")).status();
        if status
            .map_err(Failure::io("run", Path::new(compiler.get_program())))?
            .success()
        {
            Ok(())
        } else {
            Err(Failure::text(
                Exit::Failed,
                format!("{} does not compile", self.actor),
            ))
        }
    }
}

/// Wraps a core module into a component. Removes the debug information, except for the names of functions, which the
/// host's backtraces show.
fn component(module: &[u8], worlds: &Worlds) -> Result<Vec<u8>, String> {
    fn text(error: impl std::fmt::Display) -> String {
        format!("{error:#}")
    }
    if !Parser::is_core_wasm(module) {
        return Err("the file is not a core WebAssembly module".to_owned());
    }
    let mut stripped = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.map_err(text)?;
        let is_debug =
            matches!(&payload, Payload::CustomSection(section) if section.name().starts_with(".debug_"));
        let section = payload.as_section().filter(|_| !is_debug);
        if let Some((id, data)) = section.and_then(|(id, range)| Some((id, module.get(range)?))) {
            stripped.section(&RawSection { id, data });
        }
    }
    let mut module = stripped.finish();
    embed_component_metadata(
        &mut module,
        &worlds.resolve,
        worlds.with_sdk,
        StringEncoding::UTF8,
    )
    .map_err(text)?;
    ComponentEncoder::default()
        .module(&module)
        .and_then(|encoder| {
            encoder.adapter(
                WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME,
                WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
            )
        })
        .and_then(|mut encoder| encoder.encode())
        .map_err(|error| text(error.root_cause()))
}
