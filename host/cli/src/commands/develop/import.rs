//! `weft import`: converts the manifest of another platform.

use std::path::PathBuf;

use serde_json::json;
use weft_compose::{spin, wadm};

use crate::app::files;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_json, print_stderr, print_verbatim};
use crate::table::text;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft import spin.toml > app.yaml\n  weft import wadm.yaml > app.yaml\n\n\
        The command prints the Weft manifest. Save it in the same folder as the original, because\n\
        component paths stay relative. Remaining manual steps and differences in behavior are listed on\n\
        stderr, and as comments in the output."
)]
pub(crate) struct Import {
    /// Spin manifest (.toml) or wasmCloud wadm manifest (.yaml).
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
    print_verbatim((comments + &manifest.to_yaml()).trim_end())
}
