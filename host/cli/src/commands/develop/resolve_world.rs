//! `weft resolve-world`: reads the types of an actor's world for the SDKs' builds, or says where its WIT is invalid.

use std::path::PathBuf;

use weft_project::app::wit_limits;
use wit_parser::Resolve;

use crate::failure::{Exit, Failure};
use crate::output::print_json;

#[derive(Debug, clap::Args)]
pub(crate) struct ResolveWorld {
    /// Folder with the WIT files.
    folder: PathBuf,
    /// Name of the world.
    world: String,
}

pub(crate) fn run(args: &ResolveWorld) -> Result<(), Failure> {
    let mut resolve = Resolve::new();
    let described = wit_limits::push(&mut resolve, &args.folder).and_then(|package| {
        let world = resolve.select_world(&[package], Some(&args.world))?;
        wit_limits::check_world(&resolve, world)?;
        weft_project::world::describe(&resolve, world)
    });

    print_json(&described.map_err(|error| Failure::text(Exit::Input, resolve.render_error(&error)))?)
}
