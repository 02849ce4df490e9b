//! Installs the compilers for actors in Go, C, C++ and Zig: Go from conda-forge or Debian unless the machine has it, and Zig from PyPI.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::debian::{self, Packages};
use super::{conda, venv};
use crate::cache::{self, Cache};
use crate::project::Project;
use crate::sh;

/// The oldest minor version of Go that the SDK supports.
const GO_MINOR_MIN: u32 = 25;
const START_LIMIT: Duration = Duration::from_secs(60);

/// Returns a folder for PATH with the programs `go`, `gofmt` and `zig`. Tests find it in `target/guests`.
pub fn ensure(project: &Project, cache: &Cache) -> anyhow::Result<PathBuf> {
    let go =
        go(cache).with_context(|| format!("Go is missing. Put Go 1.{GO_MINOR_MIN} or newer into PATH"))?;
    let python = venv::ensure(cache, &venv::ZIG_FOR_ACTORS, project)?;
    let mut where_is_zig = Command::new(python);
    where_is_zig.args(["-c", "import ziglang; print(ziglang.__path__[0])"]);
    let zig = PathBuf::from(sh::read(START_LIMIT, &mut where_is_zig)?.trim());
    let folder = project.guests().join("compilers");
    let programs =
        [("go", &go), ("gofmt", &go), ("zig", &zig)].map(|(name, at)| (folder.join(name), at.join(name)));
    // A test may be using the links, so they are replaced only if they change.
    if !programs
        .iter()
        .all(|(link, program)| fs::read_link(link).is_ok_and(|old| old == *program))
    {
        cache::remove(&folder)?;
        fs::create_dir_all(&folder)?;
        for (link, program) in &programs {
            symlink(program, link).with_context(|| format!("failed to make {}", link.display()))?;
        }
    }
    Ok(folder)
}

/// Returns the folder of Go's programs.
fn go(cache: &Cache) -> anyhow::Result<PathBuf> {
    let of_machine = sh::read(
        START_LIMIT,
        Command::new("go").args(["env", "GOVERSION", "GOROOT"]),
    );
    if let Some((version, root)) = of_machine.unwrap_or_default().trim().split_once('\n') {
        let minor = version
            .split('.')
            .nth(1)
            .and_then(|minor| minor.parse::<u32>().ok());
        if minor >= Some(GO_MINOR_MIN) {
            return Ok(PathBuf::from(root).join("bin"));
        }
    }
    if conda::installer().is_some() {
        return conda::ensure(cache, &format!("go-nocgo=1.{GO_MINOR_MIN}"));
    }

    // Other distributions have an older Go.
    debian::check_is_debian()?;
    let packages = Packages {
        with_dependencies: &["golang-go"],
        alone: &[],
    };
    let folder = cache.entry("go", |folder| {
        debian::unpack("Go", &packages, &cache.path("apt"), folder)
    })?;
    Ok(folder.join("usr/lib/go/bin"))
}
