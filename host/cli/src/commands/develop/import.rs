//! `weft import`: converts the manifest of another platform.

use std::path::PathBuf;

use serde_json::json;
use weft_compose::{spin, wadm};

use crate::app::files;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};
use crate::table::text;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft import spin.toml > app.yaml\n  weft import wadm.yaml > app.yaml\n\nPrints the manifest; save it beside the original, as paths of components stay relative. What is\nleft to do, and what behaves differently, is listed on stderr and in comments."
)]
pub(crate) struct Import {
    /// Manifest of Spin (.toml) or of wadm.
    file: PathBuf,
}

pub(crate) fn run(import: &Import, output: Output) -> Result<(), Failure> {
    let (file, source) = (import.file.to_string_lossy(), files::text(&import.file)?);
    let is_toml = import
        .file
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
    let convert = if is_toml { spin::convert } else { wadm::convert };
    let (manifest, notes) =
        convert(&file, &source).map_err(|faults| Failure::text(Exit::Input, faults.render(&source)))?;
    if output == Output::Json {
        return print_json(&json!({ "manifest": manifest.to_yaml(), "notes": notes }));
    }
    let mut comments = String::new();
    for note in &notes {
        let line = text(&format!("{file}:{note}"));
        print_stderr(&line);
        comments += &format!("# {line}\n");
    }
    print((comments + &manifest.to_yaml()).trim_end())
}
