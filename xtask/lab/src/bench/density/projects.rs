//! Builds projects of `weft new`, and makes many different apps from one build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use xtask::{cache, sh};

use crate::bench::Subjects;

const BUILD_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Lets a project in TypeScript read `REGION` at its top, and put it before its answer.
pub(super) const TS_SETTING: &str = r#"sed -i 's|^const app = .*|const region = process.env.REGION ?? "";\n&|; s|c.text(text|c.text(region + text|' api/app.ts"#;

/// A project of `weft new`, with one edit.
#[derive(Clone, Copy)]
pub(super) struct Build<'a> {
    /// The options of `weft new`.
    pub(super) options: &'a str,
    /// A script that runs in the project's folder.
    pub(super) edit: &'a str,
}

impl Build<'_> {
    /// Builds the project, and returns its component.
    pub(super) fn run(self, subjects: &Subjects) -> anyhow::Result<Vec<u8>> {
        let Self { options, edit } = self;
        let parent = subjects.scratch.join("density-project");
        cache::remove(&parent)?;
        fs::create_dir_all(&parent)?;

        let script = format!(
            r#". "$1"; "$0" new shop {options}; cd shop; {edit}; "$0" build --set actors.api.env.REGION=eu"#
        );
        let mut command = Command::new("sh");
        command.args(["-ec", &script]).arg(&subjects.weft);
        command
            .arg(subjects.guests.join("rust-tools.sh"))
            .current_dir(&parent);
        sh::run(
            &format!("Building a project with {options}"),
            BUILD_LIMIT,
            &mut command,
        )?;

        let places = ["build/api.wasm", "target/wasm32-wasip2/release/api.wasm"];
        let built = places
            .iter()
            .find_map(|place| fs::read(parent.join("shop").join(place)).ok());
        built.context("the build has left no component")
    }
}

/// Returns a component with other data, in which the first five bytes of `text` are replaced with `number`.
pub(super) fn tenant(component: &[u8], text: &str, number: usize) -> anyhow::Result<Vec<u8>> {
    let mut tenant = component.to_vec();
    let mut found = memchr::memmem::find_iter(component, text).peekable();
    found
        .peek()
        .with_context(|| format!("the component lacks the text `{text}`"))?;

    for at in found {
        tenant[at..at + 5].copy_from_slice(format!("{number:05}").as_bytes());
    }
    Ok(tenant)
}

/// Writes an app that serves `component` at `/NAME`, and whose setting is its name. `more` has further keys of its actor.
pub(super) fn write_app(folder: &Path, name: &str, component: &[u8], more: &str) -> anyhow::Result<PathBuf> {
    let manifest = folder.join("app.yaml");
    fs::create_dir_all(folder)?;
    fs::write(folder.join("api.wasm"), component)?;
    fs::write(
        &manifest,
        format!(
            "apiVersion: weft/v1\nname: {name}\nroutes: [{{ actor: api, path: /{name} }}]\n\
             actors:\n  api:\n    component: api.wasm\n    env: {{ REGION: {name} }}\n{more}"
        ),
    )?;
    Ok(manifest)
}
