//! Installs the tools that check and test the console: packages from npm, and Chromium.

use std::path::PathBuf;

use anyhow::Context as _;

use super::{debian, js};
use crate::cache::Cache;
use crate::project::Project;
use crate::sh;

/// Installs the packages of the lock file, and returns the console's folder.
pub fn packages(project: &Project) -> anyhow::Result<PathBuf> {
    js::locked_packages(
        "the console's tools",
        project.root().join("observability/console"),
    )
}

pub(super) fn chromium(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(named) = std::env::var_os("WEFT_CHROMIUM").filter(|named| !named.is_empty()) {
        return sh::named_program(&named).context("WEFT_CHROMIUM names no browser");
    }
    if let Some(program) = sh::which("chromium") {
        return Ok(program);
    }
    let folder = cache.entry("chromium", |folder| {
        let packages = ["chromium-headless-shell", "fonts-liberation"];
        debian::unpack_missing("Chromium", &packages, &cache.path("apt-chromium"), folder)?;
        // Debian 12 has some libraries outside of /usr.
        let own = debian::library_folder()?;
        let libraries = format!("$usr/lib/{own}:$usr/lib/{own}/pulseaudio:$usr/../lib/{own}");
        let script = format!(
            "#!/bin/sh\n\
             usr=\"${{0%/*}}/usr\"\n\
             export LD_LIBRARY_PATH=\"{libraries}\" XDG_DATA_HOME=\"$usr/share\"\n\
             exec \"$usr/lib/chromium/chromium-headless-shell\" \"$@\"\n"
        );
        sh::write_script(&folder.join("chromium"), &script)
    });
    let remedy =
        "Chromium is missing. Install it (Debian: apt-get install chromium), or name it in WEFT_CHROMIUM";
    Ok(folder.context(remedy)?.join("chromium"))
}
