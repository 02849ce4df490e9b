//! `weft add`: adds an actor or a provider with an interface, and links its callers to it.

use weft_compose::Manifest;

use super::draft::Draft;
use super::language::{Language, Values};
use super::package::RESERVED;
use super::{ProjectArgs, provider};
use crate::failure::{Exit, Failure};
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
    #[arg(long, value_enum, ignore_case = true)]
    lang: Option<Language>,
    /// Add an external provider instead of an actor. It is a native program in Rust or Python.
    #[arg(long)]
    provider: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

/// Accepts a name that is valid for an actor and in WIT.
pub(super) fn label(text: &str) -> Result<String, &'static str> {
    let is_word = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_lowercase())
            && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit())
    };
    if !text.split('-').all(is_word) {
        return Err(
            "expected lower-case words that begin with a letter, with hyphens between them, such as short-codes",
        );
    }
    Ok(text.to_owned())
}

fn name(text: &str) -> Result<String, &'static str> {
    let name = label(text)?;
    if RESERVED.split(' ').any(|word| word == text) {
        return Err("this name is a keyword or is reserved: choose another name");
    }
    Ok(name)
}

pub(super) fn run(add: &Add, output: Output) -> Result<(), Failure> {
    let (mut draft, actor) = (Draft::new(add.project.find()?), &add.name);
    let manifest = draft.manifest()?;
    if manifest.actors.contains_key(actor) {
        return Err(Failure::text(
            Exit::Input,
            format!("the app has an actor `{actor}` already: choose another name"),
        ));
    }
    if add.provider && manifest.providers.contains_key(actor) {
        return Err(Failure::text(
            Exit::Input,
            format!("the app has a provider `{actor}` already: choose another name"),
        ));
    }
    let kind = if add.provider { "provider" } else { "actor" };
    let mut others = add.called_by.iter().chain(manifest.actors.keys());
    let language = add
        .lang
        .or_else(|| others.find_map(|other| Language::of_actor(&draft, other)));
    let language =
        language.ok_or_else(|| Failure::text(Exit::Usage, "choose the actor's language with --lang"))?;
    let own = draft.package();
    let mut packages = draft
        .wit_files()
        .into_values()
        .filter_map(|text| super::package::PackageName::declared_in(&text));
    let has_versions = packages.any(|other| other.name == own.name && other != own);
    let values = Values {
        package: own,
        app: manifest.app.value.app(),
        actor,
        flags: [if add.provider { "provider" } else { "callee" }]
            .into_iter()
            .chain(has_versions.then_some("versions"))
            .collect(),
    };
    for caller in &add.called_by {
        check_actor(&manifest, caller)?;
        draft.link(caller, actor, kind)?;
        let call = Language::of_actor(&draft, caller)
            .map(|language| values.fill(language.call()).replace("{{caller}}", caller));
        draft
            .hints
            .extend(call.map(|call| format!("to call the new {kind}, add this code to {caller}:\n{call}")));
    }
    if add.provider {
        provider::add(&mut draft, actor, language)?;
    } else {
        language.add_actor(&mut draft, values)?;
    }
    draft.save(output)
}

/// Fails if the app has no actor with this name.
pub(super) fn check_actor(manifest: &Manifest, actor: &str) -> Result<(), Failure> {
    let known: Vec<_> = manifest.actors.keys().map(String::as_str).collect();
    if known.contains(&actor) {
        Ok(())
    } else {
        Err(Failure::text(
            Exit::Input,
            format!(
                "the app has no actor `{actor}`: its actors are {}",
                known.join(", ")
            ),
        ))
    }
}
