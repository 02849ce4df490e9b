//! `weft new`: creates a project from the templates in this binary.

use std::path::PathBuf;

use weft_compose::name::label_from;
use weft_compose::schema::json_schema;

use super::draft::Draft;
use super::language::{Language, Values, template};
use super::package::PackageName;
use super::{MANIFEST, Project, provider, wit};
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft new shop --lang rust\n  weft new shop --lang python --with key-value,sql\n  weft new shop --lang go\n  weft new post --provider --lang python\n  weft new . --lang ts\n\n\
        This command needs no network and overwrites no files. The first build downloads the packages that\n\
        the language needs."
)]
pub(crate) struct New {
    /// Folder to create the project in. The app is named after this folder.
    folder: PathBuf,
    /// Language of the first actor.
    #[arg(long, value_enum, ignore_case = true)]
    lang: Language,
    /// Capabilities (stores or messaging) to set up for the actor, separated by commas.
    #[arg(long, value_name = "CAPABILITY", value_delimiter = ',', value_parser = ["key-value", "sql", "blob-store", "messaging"])]
    with: Vec<String>,
    /// Also create an external provider, which the actor calls. Its language must be Rust or Python.
    #[arg(long)]
    provider: bool,
}

pub(super) fn run(new: &New, output: Output) -> Result<(), Failure> {
    let folder = new.folder.canonicalize().unwrap_or_else(|_| new.folder.clone());
    let app = label_from(&folder.file_name().unwrap_or_default().to_string_lossy());
    let flags = new
        .with
        .iter()
        .map(String::as_str)
        .chain(["http"])
        .chain(new.provider.then_some("provider"))
        .collect();
    let values = Values {
        package: PackageName::of_app(&app),
        app: &app,
        actor: "api",
        flags,
    };
    // Normalize the manifest's path in the same way as the paths of all other files.
    let manifest = Project {
        manifest: new.folder.join(MANIFEST),
    }
    .path(MANIFEST);
    let mut draft = Draft::new(Project { manifest });
    for (file, template) in [(MANIFEST, template!("app.yaml")), new.lang.test()]
        .iter()
        .chain(new.lang.shared_files())
    {
        draft.create(file, values.fill(template))?;
    }
    draft.create("app.schema.json", format!("{:#}\n", json_schema()))?;
    draft.provide("README.md", values.fill(template!("README.md")));
    draft.provide(".gitignore", String::new());
    draft.edit(
        ".gitignore",
        "add .env and .weft to .gitignore".to_owned(),
        |text| Some(format!("{}{text}", template!("gitignore"))),
    );
    if values.flags.contains(&"sql") {
        draft.create("migrations/0001_visits.sql", values.fill(template!("visits.sql")))?;
    }
    new.lang.add_actor(&mut draft, values)?;
    if new.provider {
        provider::add(&mut draft, "greeter", new.lang)?;
        draft.link("api", "greeter", "provider")?;
    }
    for capability in &new.with {
        wit::find(capability)?.add(&mut draft, "api")?;
    }
    draft
        .hints
        .push(format!("next, in {}: weft dev", new.folder.display()));
    draft.save(output)
}
