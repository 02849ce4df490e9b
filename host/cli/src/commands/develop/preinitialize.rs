//! `weft preinitialize`: the step of the Python SDK's build that loads an app into a cached interpreter.

use std::fs;
use std::path::PathBuf;

use weft_engine::component::preinitialize::interpreter::preinitialize;

use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

#[derive(Debug, clap::Args)]
pub(crate) struct Preinitialize {
    /// Component that exports `weft-load`.
    interpreter: PathBuf,
    /// File whose bytes are the argument of `weft-load`.
    input: PathBuf,
    /// File to write the new component to.
    component: PathBuf,
}

pub(crate) fn run(args: &Preinitialize) -> Result<(), Failure> {
    let read = |file: &PathBuf| fs::read(file).map_err(Failure::io("read", file));
    let loaded = preinitialize(&read(&args.interpreter)?, &read(&args.input)?)
        .map_err(|error| Failure::text(Exit::Input, format!("{error:#}")))?;
    if !loaded.output.is_empty() {
        print_stderr(loaded.output.trim_end());
    }
    fs::write(&args.component, loaded.component).map_err(Failure::io("write", &args.component))
}
