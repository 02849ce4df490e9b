//! Builds weft and starts a host that serves the example shop or the given files, or with `--hosts` a lattice of
//! several hosts.

use std::ffi::OsString;
use std::io::PipeWriter;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};

use crate::actors;
use crate::project::Project;
use crate::setup::{self, Tool};
use crate::sh;

/// The first build takes minutes on most machines; even a slow one stays below this limit.
const BUILD_LIMIT: Duration = Duration::from_secs(2 * 60 * 60);
/// The script that starts a lattice on this machine.
const LATTICE: &str = include_str!("up/lattice.sh");
/// The script that starts a console for the shop, and prints their addresses.
const WELCOME: &str = include_str!("up/welcome.sh");
/// Each host takes some 30 MiB and a port.
const HOSTS_MAX: u32 = 20;
/// The default data folder of `weft up`.
const DATA: &str = ".weft";

/// Replaces this process by the host, and returns only if that fails. With `release` the build is
/// optimized.
pub fn run(project: &Project, release: bool, args: &[String]) -> anyhow::Result<ExitCode> {
    let hosts = hosts_of(args)?;
    let serves_shop = !args.iter().any(|arg| is_file_to_serve(arg));

    // A missing tool must show before minutes of compiling.
    let tools = [serves_shop.then_some(Tool::Wasm), hosts.map(|_| Tool::Nats)];
    setup::run(project, tools.iter().flatten())?;

    let built = std::thread::scope(|scope| {
        let shop = serves_shop.then(|| scope.spawn(build_shop));
        let built = build_weft(project, release)?;
        if let Some(shop) = shop {
            shop.join()
                .map_err(|_| anyhow!("the build of the shop panicked"))??;
        }
        anyhow::Ok(built)
    })?;
    if !built.success() {
        return Ok(sh::exit_code(built));
    }

    let folder = if release { "release" } else { "debug" };
    let weft = project.target_dir()?.join(folder).join("weft");
    if let Some(hosts) = hosts {
        return lattice(project, &weft, hosts);
    }

    let mut up = Command::new(&weft);
    up.arg("up");
    if serves_shop {
        up.arg(project.shop().join("app.yaml"));
        up.stdout(start_welcome(&weft, args)?);
    }
    // The host replaces this process, so it receives the signals that are sent to xtask.
    let error = up.args(args).exec();
    Err(anyhow!(error).context(format!("failed to start {}", weft.display())))
}

fn build_weft(project: &Project, release: bool) -> anyhow::Result<ExitStatus> {
    let mut cargo = project.cargo();
    cargo.args(["build", "--workspace", "--bin", "weft"]);
    if release {
        cargo.arg("--release");
    } else {
        // xtask/examples/features.rs explains this.
        cargo.args(["--example", "features"]);
        eprintln!(
            "Building weft and the shop for development, which takes 8 to 25 minutes on two cores the first time. `cargo xtask up --release` \
             builds weft for production: slower to build, several times as fast"
        );
    }

    sh::foreground(BUILD_LIMIT, &mut cargo)
}

/// Builds the shop's actors at a low priority, so that they use the processors that are idle while the host's last crates compile.
fn build_shop() -> anyhow::Result<()> {
    let mut xtask = Command::new("nice");
    xtask
        .arg(std::env::current_exe()?)
        .arg("actors")
        .args(actors::SHOP);

    sh::read(BUILD_LIMIT, &mut xtask).context("failed to build the shop")?;
    Ok(())
}

/// Starts [`WELCOME`], and returns the pipe for the host's output. The script ends when that pipe is closed.
fn start_welcome(weft: &Path, args: &[String]) -> anyhow::Result<PipeWriter> {
    let data = data_of(args)
        .map(OsString::from)
        .or_else(|| std::env::var_os("WEFT_DATA"));
    let (reader, writer) = std::io::pipe()?;

    let mut script = Command::new("sh");
    script.args(["-c", WELCOME, "welcome.sh"]);
    script.arg(weft).arg(data.unwrap_or_else(|| DATA.into()));
    script.stdin(reader).spawn().context("failed to start sh")?;
    Ok(writer)
}

/// Replaces this process by a script that starts three NATS servers and `hosts` hosts, and places the shop's actors on them.
fn lattice(project: &Project, weft: &Path, hosts: u32) -> anyhow::Result<ExitCode> {
    let server = std::fs::read_link(project.tools().join("nats-server"))?;
    let mut script = Command::new("sh");
    script.args(["-c", LATTICE, "lattice.sh"]);
    script.arg(weft).arg(server).arg(hosts.to_string());
    script.arg(project.shop().join("app.yaml")).arg(".weft-lattice");
    let error = script.exec();
    Err(anyhow!(error).context("failed to start sh"))
}

/// The value of `--hosts`, which allows no other arguments: hosts of a lattice get their settings from `weft host`.
fn hosts_of(args: &[String]) -> anyhow::Result<Option<u32>> {
    let value = match args {
        [flag, value] if flag == "--hosts" => value,
        [one] if one.starts_with("--hosts=") => &one["--hosts=".len()..],
        _ if args.iter().any(|arg| arg.starts_with("--hosts")) => {
            bail!("--hosts takes a number and stands alone: `cargo xtask up --hosts 3`")
        }
        _ => return Ok(None),
    };
    let hosts = value.parse().ok().filter(|hosts| (1..=HOSTS_MAX).contains(hosts));
    let hosts = hosts.with_context(|| format!("--hosts {value}: expected 1 to {HOSTS_MAX}"))?;
    Ok(Some(hosts))
}

/// Whether an argument is a component or a manifest. No option of `weft up` has a value with such an extension.
fn is_file_to_serve(arg: &str) -> bool {
    let extension = Path::new(arg)
        .extension()
        .and_then(|extension| extension.to_str());
    !arg.starts_with('-') && matches!(extension, Some("wasm" | "yaml" | "yml"))
}

/// The value of `--data`.
fn data_of(args: &[String]) -> Option<&str> {
    args.iter()
        .enumerate()
        .find_map(|(at, arg)| match arg.strip_prefix("--data")? {
            "" => args.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_or_a_manifest_takes_the_place_of_the_shop() {
        for file in ["app.yaml", "../x.yml", "target/guests/hello.wasm"] {
            assert!(is_file_to_serve(file), "{file}");
        }
        for other in ["--data", "/tmp/data", "127.0.0.1:0", "--x=app.yaml", "yaml"] {
            assert!(!is_file_to_serve(other), "{other}");
        }
    }

    #[test]
    fn hosts_flag_cannot_be_combined_with_other_arguments() {
        let hosts = |args: &[&str]| {
            let args: Vec<_> = args.iter().map(|arg| (*arg).to_owned()).collect();
            hosts_of(&args).map_err(|error| error.to_string())
        };
        assert_eq!(hosts(&["--hosts", "3"]), Ok(Some(3)));
        assert_eq!(hosts(&["--hosts=3"]), Ok(Some(3)));
        assert_eq!(hosts(&["--data", "d"]), Ok(None));
        for wrong in [
            &["--hosts", "0"][..],
            &["--hosts"],
            &["--hosts", "3", "--data", "d"],
        ] {
            assert!(hosts(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn console_uses_the_data_folder_of_the_host() {
        let data = |args: &[&str]| {
            let args: Vec<_> = args.iter().map(|arg| (*arg).to_owned()).collect();
            data_of(&args).map(str::to_owned)
        };
        assert_eq!(data(&["--http", "[::]:80", "--data", "d"]).unwrap(), "d");
        assert_eq!(data(&["--data=d"]).unwrap(), "d");
        assert_eq!(data(&["--database", "e", "--data=d"]).unwrap(), "d");
        assert_eq!(data(&["--database", "e"]), None);
        assert_eq!(data(&["--data"]), None);
    }
}
