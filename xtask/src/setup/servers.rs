//! Installs the servers that tests use: Redis, Postgres, PgBouncer, Mosquitto, Prometheus, a proxy and an OCI registry from
//! Debian packages if the machine has none, an S3 server compiled by cargo, an Azure server from npm, and an OTLP
//! receiver from conda-forge.
//!
//! `xtask/servers` finds them again; it lists the paths where it looks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use crate::cache::{self, Cache};
use crate::sh;

use super::debian::{self, Packages};
use super::js;

/// The folder in which Debian's packages put each version of Postgres.
const POSTGRES_VERSIONS: &str = "usr/lib/postgresql";
/// The version of s3s-fs, the S3 server. It is not a dependency of the workspace, because it would change the features
/// with which wasmtime's dependencies are compiled.
const S3: &str = "0.14.1";
/// The version of Azurite, the Azure server. Its lock file has old versions of packages that it loads but does not use
/// here, for telemetry and SQL Server; the versions that it asks for take 280 MB.
const AZURITE: &str = "3.37.0";
const OTEL_TUI: &str = "otel-tui=0.7.1";
/// The files that define an installation.
const AZURITE_FILES: [(&str, &str); 3] = [
    ("package.json", include_str!("../../servers/azurite/package.json")),
    (
        "package-lock.json",
        include_str!("../../servers/azurite/package-lock.json"),
    ),
    (".npmrc", include_str!("../../servers/azurite/.npmrc")),
];
/// Compiling takes a quarter of an hour on a slow machine.
const COMPILE_LIMIT: Duration = Duration::from_secs(30 * 60);
/// The programs that a test needs: one creates a data folder, the other serves it.
const POSTGRES_PROGRAMS: [&str; 2] = ["initdb", "postgres"];

#[derive(Clone, Copy)]
pub(crate) enum Server {
    Azure,
    Collector,
    Mosquitto,
    PgBouncer,
    Postgres,
    Prometheus,
    Redis,
    Registry,
    S3,
    Tinyproxy,
}

/// Returns the path of the server's executable. For Azurite, which runs in Node.js, returns its folder.
pub(crate) fn ensure(cache: &Cache, server: Server) -> anyhow::Result<PathBuf> {
    match server {
        Server::Azure => azure(cache).context("Azurite is missing"),
        Server::Collector => {
            collector(cache).context("otel-tui is missing. Put otel-tui or micromamba into PATH")
        }
        Server::Mosquitto => single(cache, "mosquitto", "usr/sbin/mosquitto", &["mosquitto"])
            .context("Mosquitto is missing. Install it (Debian: apt-get install mosquitto)"),
        Server::PgBouncer => single(
            cache,
            "pgbouncer",
            "usr/sbin/pgbouncer",
            &[
                "libcares2",
                "libevent-2.1-7t64",
                "libldap2",
                "libpam0g",
                "libssl3t64",
                "libsystemd0",
            ],
        )
        .context("PgBouncer is missing. Install it (Debian: apt-get install pgbouncer)"),
        Server::Tinyproxy => single(cache, "tinyproxy-bin", "usr/bin/tinyproxy", &["libc6"])
            .context("Tinyproxy is missing. Install it (Debian: apt-get install tinyproxy-bin)"),
        Server::Postgres => {
            postgres(cache).context("Postgres is missing. Install it (Debian: apt-get install postgresql)")
        }
        Server::Prometheus => {
            prometheus(cache).context("Put prometheus 3, promtool and victoria-metrics into PATH")
        }
        Server::Redis => {
            redis(cache).context("Redis is missing. Install it (Debian: apt-get install redis-server)")
        }
        Server::Registry => single(cache, "docker-registry", "usr/bin/docker-registry", &["libc6"])
            .context("docker-registry is missing. Install it (Debian: apt-get install docker-registry)"),
        Server::S3 => {
            s3(cache).context("s3s-fs is missing. Install it (cargo install s3s-fs --features binary)")
        }
    }
}

fn azure(cache: &Cache) -> anyhow::Result<PathBuf> {
    js::check_node()?;
    cache.entry(&format!("tools/azurite-{AZURITE}"), |folder| {
        for (file, text) in AZURITE_FILES {
            fs::write(folder.join(file), text).with_context(|| format!("failed to write {file}"))?;
        }
        js::install("Azurite", folder, &["--omit=optional", "--omit=peer"])
    })
}

fn collector(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("otel-tui") {
        return Ok(program);
    }
    let folder = cache.entry("otel-tui", |folder| {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "--yes",
            "--channel",
            "conda-forge",
            OTEL_TUI,
            "--prefix",
        ]);
        sh::run(
            "Getting otel-tui from conda-forge",
            COMPILE_LIMIT,
            micromamba.arg(folder.join("root")),
        )
    })?;
    Ok(folder.join("root/bin/otel-tui"))
}

fn s3(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("s3s-fs") {
        return Ok(program);
    }
    let root = cache.path(format!("tools/s3s-fs-{S3}-hashes"));
    let program = root.join("bin/s3s-fs");
    // Cargo moves the program there only when it is complete, so a cache entry is not needed.
    if program.exists() {
        return Ok(program);
    }
    // An interrupted build resumes from this folder. An unoptimized build takes a third of the time. Only the hash
    // functions are optimized, because each byte of an object passes through two of them.
    let build = cache.path("tools/s3s-fs-build");
    let mut cargo = Command::new("cargo");
    crate::actors::clear_cargo_env(&mut cargo);
    cargo.args([
        "install",
        "s3s-fs",
        "--version",
        S3,
        "--features",
        "binary",
        "--locked",
        "--debug",
        "--config",
        "profile.dev.debug-assertions=false",
    ]);
    for digest in ["sha2", "md-5", "hybrid-array"] {
        cargo.args(["--config", &format!("profile.dev.package.{digest}.opt-level=3")]);
    }
    cargo.arg("--root").arg(&root);
    // Outside of the project, so that its cargo configuration does not apply.
    cargo.env("CARGO_TARGET_DIR", &build).current_dir(cache.path(""));
    sh::run(&format!("Compiling s3s-fs {S3}, once"), COMPILE_LIMIT, &mut cargo)?;
    cache::remove(&build)?;
    Ok(program)
}

fn redis(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("redis-server") {
        return Ok(program);
    }
    let packages = Packages {
        with_dependencies: &["redis-server"],
        alone: &[],
    };
    let folder = cache.entry("redis", |folder| {
        debian::unpack("Redis", &packages, &cache.path("apt"), &folder.join("root"))?;
        for program in ["redis-server", "redis-cli"] {
            let inside = format!("usr/bin/{program}");
            debian::write_starter(&folder.join(program), "root", &inside)?;
        }
        Ok(())
    })?;
    Ok(folder.join("redis-server"))
}

fn prometheus(cache: &Cache) -> anyhow::Result<PathBuf> {
    let programs = ["prometheus", "promtool", "victoria-metrics"];
    if let [Some(program), Some(_), Some(_)] = programs.map(sh::which) {
        return Ok(program);
    }
    let packages = Packages {
        with_dependencies: &["libzstd1"],
        alone: &programs,
    };
    let folder = cache.entry("prometheus", |folder| {
        debian::unpack("Prometheus", &packages, &cache.path("apt"), &folder.join("root"))?;
        let start = |program: &&str| {
            debian::write_starter(&folder.join(program), "root", &format!("usr/bin/{program}"))
        };
        packages.alone.iter().try_for_each(start)
    })?;
    Ok(folder.join("prometheus"))
}

/// The program at `path` in `package`. It needs only `libraries`; the package's other dependencies are for a system service.
fn single(cache: &Cache, package: &str, path: &str, libraries: &[&str]) -> anyhow::Result<PathBuf> {
    let name = path.rsplit('/').next().unwrap_or(path);
    if let Some(program) = sh::which(name) {
        return Ok(program);
    }
    let packages = Packages {
        with_dependencies: libraries,
        alone: &[package],
    };
    let folder = cache.entry(name, |folder| {
        debian::unpack(name, &packages, &cache.path("apt"), &folder.join("root"))?;
        // Some packages leave the links to their libraries to ldconfig.
        let libraries = folder.join("root/usr/lib").join(debian::library_folder()?);
        sh::read(
            COMPILE_LIMIT,
            Command::new("/sbin/ldconfig").arg("-n").arg(libraries),
        )?;
        debian::write_starter(&folder.join(name), "root", path)
    })?;
    Ok(folder.join(name))
}

fn postgres(cache: &Cache) -> anyhow::Result<PathBuf> {
    if let Some(program) = sh::which("initdb").or_else(|| newest_initdb(Path::new("/"))) {
        return Ok(program);
    }
    let packages = Packages {
        with_dependencies: &["postgresql"],
        alone: &[],
    };
    let folder = cache.entry("postgres", |folder| {
        let root = folder.join("root");
        debian::unpack("Postgres", &packages, &cache.path("apt"), &root)?;
        let initdb = newest_initdb(&root).context("the packages have no initdb")?;
        let bin = initdb.parent().context("a program is in a folder")?;
        let relative = bin.strip_prefix(folder).context("it was unpacked there")?;
        // Each program finds the other by its own path, so each is replaced by a script that starts it.
        for program in POSTGRES_PROGRAMS {
            let moved = format!("{program}.program");
            fs::rename(bin.join(program), bin.join(&moved)).context("failed to rename a program")?;
            let above = "../".repeat(relative.components().count() - 1);
            let inside = relative.strip_prefix("root").context("it is below the root")?;
            let target = inside.join(&moved);
            let root = above.trim_end_matches('/');
            debian::write_starter(&bin.join(program), root, &target.display().to_string())?;
        }
        std::os::unix::fs::symlink(relative, folder.join("bin")).context("failed to link the programs")
    })?;
    Ok(folder.join("bin/initdb"))
}

/// The path of the newest `initdb` that Debian's packages have installed below `root`.
fn newest_initdb(root: &Path) -> Option<PathBuf> {
    let versions = fs::read_dir(root.join(POSTGRES_VERSIONS)).ok()?;
    let version = |entry: fs::DirEntry| entry.file_name().to_str()?.parse::<u32>().ok();
    let newest = versions
        .filter_map(|entry| version(entry.ok()?))
        .filter(|version| bin(root, *version).join("initdb").is_file())
        .max()?;
    Some(bin(root, newest).join("initdb"))
}

fn bin(root: &Path, version: u32) -> PathBuf {
    root.join(POSTGRES_VERSIONS).join(version.to_string()).join("bin")
}
