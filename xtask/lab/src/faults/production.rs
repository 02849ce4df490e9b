//! Prepares the package, the system image and the app for `production/drill.py`, which runs the page "Go to production".

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::ensure;
use weft_servers::Nats;
use xtask::cache::{self, Cache};
use xtask::project::Project;
use xtask::{actors, package, setup, sh};

const LIMIT: Duration = Duration::from_secs(60 * 60);
const PACKAGES: &str = "ca-certificates,curl,dbus,pebble,postgresql,sudo,systemd-sysv";

pub(super) fn run(project: &Project, args: &super::Args) -> anyhow::Result<ExitCode> {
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
    build_apps(project, &weft, &scratch.join("app"))?;

    // Setup starts an unpacked program through a script, which works only in its own folder.
    let nats = Some(Nats::program().with_extension("program")).filter(|unpacked| unpacked.exists());
    cache::remove(&scratch.join("package"))?;
    package::write_deb(
        project,
        &weft,
        &nats.unwrap_or_else(Nats::program),
        &scratch.join("package"),
    )?;

    // These namespaces have no way out, and all of their processes and mounts end with the script.
    let mut drill = Command::new("unshare");
    drill.args(["--net", "--pid", "--mount-proc", "--kill-child", "python3", "-uB"]);
    drill
        .args([
            "xtask/lab/src/faults/production/drill.py",
            "docs/operate/production.md",
        ])
        .args([image, scratch]);
    Ok(sh::exit_code(sh::foreground(
        LIMIT,
        drill.current_dir(project.root()),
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
