//! `weft compile`: builds one actor in Go, C, C++ or Zig, or one external provider.

use std::ffi::OsString;
use std::path::PathBuf;

use weft_project::compile::{self, Source};
use weft_project::provider;

use super::ProjectArgs;
use super::choices::{COMPILED_LANGUAGES, PROVIDER_LANGUAGES, one_of};
use crate::failure::Failure;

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
    #[arg(value_parser = weft_project::add::label)]
    actor: String,
    /// Language of the actor's sources.
    #[arg(long, value_parser = one_of(COMPILED_LANGUAGES), ignore_case = true)]
    lang: Option<Source>,
    /// Core module that another compiler has built for the actor's world. It is only converted to a component.
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Build an external provider in this language instead of an actor.
    #[arg(long, value_parser = one_of(PROVIDER_LANGUAGES), value_name = "LANG", ignore_case = true)]
    provider: Option<provider::Source>,
    /// Further arguments for the compiler.
    #[arg(last = true, conflicts_with = "module")]
    flags: Vec<OsString>,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) fn run(args: &Compile) -> Result<(), Failure> {
    let project = args.project.find()?;
    match args.provider {
        Some(language) => provider::build(&project, &args.actor, language, &args.flags),
        None => compile::actor(&project, &args.actor, args.lang, args.module.clone(), &args.flags),
    }
}
