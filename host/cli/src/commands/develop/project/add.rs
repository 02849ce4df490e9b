//! `weft add`: adds an actor or a provider to the project.

use weft_project::add::{self, NewCallee, name};
use weft_project::language::Language;

use super::ProjectArgs;
use super::choices::{LANGUAGES, one_of};
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft add codes --called-by api\n  weft add ranking --called-by api,codes --lang python\n  weft add mail --provider --called-by api --lang python\n\n\
        Creates the actor's source files and its interface, wit/NAME.wit. Each actor in --called-by gets\n\
        an import of that interface and a link to the new actor."
)]
pub(crate) struct Add {
    /// Name of the actor and of its interface.
    #[arg(value_parser = name)]
    name: String,
    /// Existing actors that will call the new actor, separated by commas.
    #[arg(long, value_name = "ACTOR", value_delimiter = ',')]
    called_by: Vec<String>,
    /// Language of the new actor. Defaults to the language of its first caller.
    #[arg(long, value_parser = one_of(LANGUAGES), ignore_case = true)]
    lang: Option<Language>,
    /// Add an external provider instead of an actor. It is a native program in Rust or Python.
    #[arg(long)]
    provider: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) fn run(args: &Add, output: Output) -> Result<(), Failure> {
    let callee = NewCallee {
        name: &args.name,
        called_by: &args.called_by,
        lang: args.lang,
        provider: args.provider,
    };
    super::save(add::draft(args.project.find()?, &callee)?, output)
}
