//! Finds the program `nats-server`.

use std::path::PathBuf;
use std::process::Command;

use crate::error::{Error, Result};

/// The environment variable that names the program.
pub const PROGRAM_VARIABLE: &str = "WEFT_NATS_SERVER";
const NAME: &str = "nats-server";
/// The first version that can move all replicas off a server.
const VERSION_MIN: [u32; 2] = [2, 15];

/// The program that was installed together with `weft`.
pub fn bundled_program() -> Option<PathBuf> {
    let weft = std::env::current_exe().ok()?;
    let program = weft.parent()?.parent()?.join("libexec/weft").join(NAME);
    program.is_file().then_some(program)
}

/// The program that the variable names, or else the bundled one, or else the one in `PATH`. It need not exist.
pub fn program() -> PathBuf {
    let named = std::env::var_os(PROGRAM_VARIABLE).filter(|named| !named.is_empty());
    let program = named
        .map(PathBuf::from)
        .or_else(bundled_program)
        .unwrap_or(NAME.into());
    if program.components().count() > 1 {
        return std::path::absolute(&program).unwrap_or(program);
    }

    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&folders)
        .map(|folder| folder.join(&program))
        .find(|path| path.is_file());
    found
        .and_then(|path| std::path::absolute(path).ok())
        .unwrap_or(program)
}

/// Like [`program`], but checks that a server can use it.
pub fn find_program() -> Result<PathBuf> {
    let program = program();
    let problem = match Command::new(&program).arg("--version").output() {
        Err(error) => format!("cannot be run ({error})"),
        Ok(output) => match String::from_utf8_lossy(&output.stdout).trim() {
            version if is_supported(version) => return Ok(program),
            version => format!("reports `{version:.60}`"),
        },
    };

    let [major, minor] = VERSION_MIN;
    Err(Error::Machine(format!(
        "a server needs nats-server {major}.{minor} or later, but `{}` {problem}: install a package of Weft, which contains it, or \
         download it from https://nats.io/download, and put it into PATH or name it in {PROGRAM_VARIABLE}",
        program.display()
    )))
}

fn is_supported(version: &str) -> bool {
    let numbers = version.trim_start_matches("nats-server: v").split('.');
    numbers
        .map_while(|number| number.parse::<u32>().ok())
        .ge(VERSION_MIN)
}

#[cfg(test)]
mod tests {
    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, expected) in [
            ("2.15.0-RC.1", true),
            ("3.0.0", true),
            ("2.9.25", false),
            ("", false),
        ] {
            assert_eq!(
                super::is_supported(&format!("nats-server: v{version}")),
                expected,
                "{version}"
            );
        }
    }
}
