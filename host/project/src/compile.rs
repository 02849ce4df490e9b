//! Builds the component of an actor in Go, C, C++ or Zig.
//!
//! The compilers of these languages produce a core module for WASI preview 1. This module generates the bindings of the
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
use crate::Project;
use crate::failure::{Exit, Failure};

pub(crate) use self::go::missing as missing_go;
pub(crate) use self::zig::missing as missing_zig;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Go,
    C,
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

/// Compiles the sources of `actor` in the language `lang`, or takes a finished core `module`, and writes the component.
pub fn actor(
    project: &Project,
    actor: &str,
    lang: Option<Source>,
    module: Option<PathBuf>,
    flags: &[OsString],
) -> Result<(), Failure> {
    let is_go = lang == Some(Source::Go);
    let job = Job {
        project,
        actor,
        flags,
        worlds: Worlds::read(project, actor, is_go)?,
        scratch: format!("build/.cache/{actor}"),
    };
    let scratch = project.path(&job.scratch);
    fs::create_dir_all(&scratch).map_err(Failure::io("create", &scratch))?;
    match lang {
        Some(Source::Go) => go::compile(&job)?,
        Some(language) => zig::compile(&job, language)?,
        None => {}
    }
    let file = module.unwrap_or_else(|| project.path(job.module()));
    let module = fs::read(&file).map_err(Failure::io("read", &file))?;
    let component = if is_go {
        component_of_go(&module, &job.worlds)
    } else {
        component(&module, &job.worlds)
    };
    let component = component.map_err(|reason| {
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

fn text(error: impl std::fmt::Display) -> String {
    format!("{error:#}")
}

/// Like [`component`], for a module whose initialization becomes the start-up.
fn component_of_go(module: &[u8], worlds: &Worlds) -> Result<Vec<u8>, String> {
    let module = go::start_up::of_module(module).map_err(text)?;
    go::start_up::of_adapter(&component(&module, worlds)?).map_err(text)
}

/// Wraps a core module into a component. Removes the debug information, except for the names of functions, which the
/// host's backtraces show.
fn component(module: &[u8], worlds: &Worlds) -> Result<Vec<u8>, String> {
    if !Parser::is_core_wasm(module) {
        return Err("the file is not a core WebAssembly module".to_owned());
    }

    let mut stripped = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.map_err(text)?;
        let is_debug =
            matches!(&payload, Payload::CustomSection(section) if section.name().starts_with(".debug_"));
        let section = payload.as_section().filter(|_| !is_debug);
        if let Some((id, data)) =
            section.and_then(|(id, range)| Some((id, module.get(range.start as usize..range.end as usize)?)))
        {
            stripped.section(&RawSection { id, data });
        }
    }

    let mut module = stripped.finish();
    embed_component_metadata(
        &mut module,
        &worlds.resolve,
        worlds.with_sdk,
        StringEncoding::UTF8,
        false,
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
        .and_then(|encoder| encoder.encode())
        .map_err(|error| text(error.root_cause()))
}
