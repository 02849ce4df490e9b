//! Installs sets of packages from PyPI, each into a separate Python environment.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::actors::stamp::Stamp;
use crate::cache::{self, Cache};
use crate::project::Project;
use crate::sh;

const INSTALL_LIMIT: Duration = Duration::from_secs(10 * 60);
const START_LIMIT: Duration = Duration::from_secs(60);
const REMEDY: &str =
    "Install Python 3.10 or later with its venv module (Debian: apt-get install python3 python3-venv)";

/// A set of packages.
pub struct Environment {
    /// The start of its folder's name in the cache.
    name: &'static str,
    /// The packages, for progress messages.
    what: &'static str,
    /// The file with their versions, relative to the project's root.
    requirements: &'static str,
    /// The modules that a working environment can import.
    modules: &'static str,
}

/// Builds components from Python.
pub const COMPONENTIZE: Environment = Environment {
    name: "python",
    what: "componentize-py",
    requirements: "actors/examples/hello-python/requirements.txt",
    modules: "componentize_py",
};
/// Runs the example of an external provider.
pub const PROVIDER: Environment = Environment {
    name: "provider-python",
    what: "nats-py, cbor2 and aiosmtpd",
    requirements: "capabilities/provider/examples/requirements.txt",
    modules: "aiosmtpd, cbor2, nats",
};
/// The second client with which WebSockets are tested.
pub const WEBSOCKETS: Environment = Environment {
    name: "websockets-python",
    what: "websockets",
    requirements: "host/cli/tests/clients/requirements.txt",
    modules: "websockets",
};
/// Checks the Python SDK.
pub const SDK_CHECKS: Environment = Environment {
    name: "sdk-checks",
    what: "ruff and mypy",
    requirements: "actors/sdk/requirements.txt",
    modules: "mypy, ruff",
};
/// Checks new files in shell, C and C++.
pub const LINTERS: Environment = Environment {
    name: "linters",
    what: "ShellCheck, clang-format and clang-tidy",
    requirements: "xtask/src/lint/requirements.txt",
    modules: "clang_format, clang_tidy",
};
/// The baseline for Python actors.
pub const FASTAPI: Environment = Environment {
    name: "fastapi",
    what: "FastAPI and uvicorn",
    requirements: "xtask/bench/interpreters/requirements.txt",
    modules: "fastapi, uvicorn",
};
/// Writes the wheel, and tries it.
pub const PACKAGING: Environment = Environment {
    name: "packaging",
    what: "wheel, pipx and uv",
    requirements: "host/packaging/python/requirements.txt",
    modules: "pipx, uv, wheel",
};
/// Compiles C code for macOS.
pub const ZIG: Environment = Environment {
    name: "zig",
    what: "Zig and cargo-zigbuild",
    requirements: "host/packaging/macos/requirements.txt",
    modules: "ziglang",
};
/// Compiles actors in C, C++ and Zig.
pub const ZIG_FOR_ACTORS: Environment = Environment {
    name: "zig-actors",
    what: "Zig",
    requirements: "actors/sdk/c/requirements.txt",
    modules: "ziglang",
};
/// Tests the example `search`.
pub const SEARCH: Environment = Environment {
    name: "search",
    what: "onnxruntime, tokenizers and pytest",
    requirements: "actors/examples/search/requirements.txt",
    modules: "onnxruntime, pytest, tokenizers",
};

/// The name of the environment's folder in the cache, which changes with its requirements.
pub fn version(environment: &Environment, project: &Project) -> anyhow::Result<String> {
    let mut stamp = Stamp::new();
    stamp.file(&project.root().join(environment.requirements))?;
    Ok(format!("{}-{stamp}", environment.name))
}

/// The path of the environment's Python. The scripts that pip has written beside it do not work, because they contain the
/// path that the folder had during the installation.
pub fn ensure(cache: &Cache, environment: &Environment, project: &Project) -> anyhow::Result<PathBuf> {
    let name = version(environment, project)?;
    let python = cache.path(&name).join("bin/python");
    let mut import = Command::new(&python);
    import.args(["-c", &format!("import {}", environment.modules)]);
    // The environment stops working when the machine's Python is replaced.
    if sh::read(START_LIMIT, &mut import).is_err() {
        cache::remove(&cache.path(&name))?;
        let requirements = project.root().join(environment.requirements);
        cache.entry(&name, |folder| install(environment.what, folder, &requirements))?;
    }
    Ok(python)
}

fn install(what: &str, folder: &Path, requirements: &Path) -> anyhow::Result<()> {
    ensure!(
        sh::which("python3").is_some(),
        "{what} needs python3, which is not installed. {REMEDY}"
    );
    let mut venv = Command::new("python3");
    venv.args(["-m", "venv"]).arg(folder);
    sh::run("Making a Python environment", INSTALL_LIMIT, &mut venv).context(REMEDY)?;
    let mut pip = Command::new(folder.join("bin/python"));
    pip.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "-r",
    ])
    .arg(requirements);
    sh::run(&format!("Installing {what} from PyPI"), INSTALL_LIMIT, &mut pip)
}
