//! Prepares the package, the system image and the app for the drills in `production/`, which run pages of the manual.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::ensure;
use weft_servers::Nats;
use xtask::cache::{self, Cache};
use xtask::project::Project;
use xtask::setup::Tool;
use xtask::{actors, package, setup, sh};

const LIMIT: Duration = Duration::from_secs(60 * 60);
const PACKAGES: &str = "ca-certificates,curl,dbus,pebble,postgresql,sudo,systemd-sysv";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Drill {
    /// The page "Go to production".
    Production,
    /// An upgrade from the last release, and then the pages on recovery.
    Recovery,
}

pub(super) fn run(project: &Project, args: &super::Args, drill: Drill) -> anyhow::Result<ExitCode> {
    let is_root = sh::read(LIMIT, Command::new("id").arg("-u"))?.trim() == "0";
    ensure!(
        is_root
            && ["debootstrap", "ip", "systemd-nspawn"]
                .iter()
                .all(|name| sh::which(name).is_some()),
        "run this part as root, after `apt-get install debootstrap iproute2 systemd-container`"
    );

    let weft = super::prepare(project, args)?.weft;
    let image = system_image()?;
    let scratch = project.root().join("target/faults-production");
    setup::run(project, &[Tool::S3])?;
    // An upgrade begins with the apps that the last release has built.
    let first = match drill {
        Drill::Production => weft.clone(),
        Drill::Recovery => {
            setup::run(project, &[Tool::Releases])?;
            weft_servers::program("releases", "weft-released")
        }
    };
    build_apps(project, &first, &scratch.join("app"))?;

    // Setup starts an unpacked program through a script, which works only in its own folder.
    let nats = Some(Nats::program().with_extension("program")).filter(|unpacked| unpacked.exists());
    let write_package = |weft: &Path, version: &str, folder: &str| {
        cache::remove(&scratch.join(folder))?;
        let nats = nats.clone().unwrap_or_else(Nats::program);
        package::write_deb(project, weft, version, &nats, &scratch.join(folder))
    };
    write_package(&weft, &env!("CARGO_PKG_VERSION").replace('-', "~"), "package")?;

    let script = match drill {
        Drill::Production => "drill.py",
        Drill::Recovery => {
            write_package(&first, "0.6.0", "package/released")?;
            "recovery.py"
        }
    };

    // These namespaces have no way out, and all of their processes and mounts end with the script.
    let mut python = Command::new("unshare");
    python.args(["--net", "--pid", "--mount-proc", "--kill-child", "python3", "-uB"]);
    python
        .arg(format!("xtask/lab/src/faults/production/{script}"))
        .arg("docs/operate");
    python
        .args([image, scratch, weft_servers::program("s3", "s3s-fs")])
        .args(&args.args);
    Ok(sh::exit_code(sh::foreground(
        LIMIT,
        python.current_dir(project.root()),
    )?))
}

fn system_image() -> anyhow::Result<PathBuf> {
    Cache::open()?.entry("debian/system", |folder| {
        let mut debootstrap = Command::new("unshare");
        debootstrap
            .args([
                "--mount",
                "debootstrap",
                "--variant=minbase",
                &format!("--include={PACKAGES}"),
                "bookworm",
            ])
            .arg(folder);
        sh::run(
            "Installing Debian for the containers, once",
            LIMIT,
            &mut debootstrap,
        )
    })
}

/// Builds the example checkout with the address of the drill's payment API, and puts the guest `kv` beside it.
fn build_apps(project: &Project, weft: &Path, folder: &Path) -> anyhow::Result<()> {
    const BUILD: &str =
        r#"cp -Rp "$2"/. . && sed -i s/127.0.0.1/10.0.0.254/ app.yaml tests/payments.js && "$1" build"#;
    actors::run(project, &["kv"])?;
    fs::create_dir_all(folder)?;
    fs::copy(project.guests().join("kv.wasm"), folder.join("kv.wasm"))?;

    let script = setup::wasm::ensure(&Cache::open()?)?.shell_lines() + BUILD;
    let mut shell = Command::new("bash");
    actors::clear_cargo_env(&mut shell);
    shell
        .args(["-ec", &script, "build"])
        .arg(weft)
        .arg(project.actors().join("examples/checkout"));
    shell.env(
        "CARGO_BUILD_BUILD_DIR",
        project.root().join("target/tmp/project-build"),
    );
    sh::run("Building the example checkout", LIMIT, shell.current_dir(folder))
}
