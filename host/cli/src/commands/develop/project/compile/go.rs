//! Compiles an actor with the standard Go toolchain.
//!
//! The SDK is the Go module `weft`, which the project's `go.mod` finds in `.weft-sdk/go`. The generated bindings are
//! packages of that module. The exports must be in the actor's package `main`, so an overlay adds them there without
//! writing into the actor's folder.

use std::fs;
use std::process::Command;

use heck::ToUpperCamelCase as _;
use serde_json::json;
use wit_bindgen_go::{Format, Opts};

use super::super::sdk::{self, write};
use super::super::wit::WASI;
use super::Job;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

const REMEDY: &str = "Go 1.25 or newer is missing: install it from https://go.dev/dl/, or with \
    `micromamba install -c conda-forge go-nocgo`";
/// The generator's file with the exports of a world.
const EXPORTS: &str = "wit_exports/wit_exports.go";

/// The remedy if Go is missing or too old.
pub(in super::super) fn missing() -> Option<&'static str> {
    let minor = || {
        let output = Command::new("go").args(["env", "GOVERSION"]).output().ok()?;
        let version = String::from_utf8(output.stdout).ok()?;
        let (_, rest) = version.split_once("go1.")?;
        rest.split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse::<u32>()
            .ok()
    };
    // From 1.21 on, Go downloads the version that `go.mod` requires.
    minor().is_none_or(|minor| minor < 21).then_some(REMEDY)
}

pub(super) fn compile(job: &Job<'_>) -> Result<(), Failure> {
    if let Some(remedy) = missing() {
        return Err(Failure::text(Exit::Environment, remedy));
    }
    sdk::copy(job.project, "go")?;
    let of_sdk = job
        .worlds
        .bindings(generator("weft/internal/wit", Format::False), job.worlds.sdk)?;
    write_packages(job, "internal/wit", &of_sdk)?;
    let folder = format!("actors/{}", job.actor);
    let own = job
        .worlds
        .own_bindings(generator(&format!("weft/{folder}"), Format::True))?;
    // The packages of removed imports must not stay usable.
    let _ = fs::remove_dir_all(job.project.path(format!(".weft-sdk/go/{folder}")));
    write_packages(job, &folder, &own)?;

    let exports = own
        .iter()
        .find(|(path, text)| path == EXPORTS && text.contains("//go:wasmexport"));
    let exports = exports.map(|(_, text)| ("weft_exports.go", in_package_main(&with_own_support(text))));
    // Go runs the `init` functions of a package in the order of their files' names.
    let added = exports
        .into_iter()
        .chain([("zz_weft.go", start_file(job.worlds.serves_http))]);
    let mut overlay = serde_json::Map::new();
    for (name, text) in added {
        let file = format!("{}/{name}", job.scratch);
        write(&job.project.path(&file), &text)?;
        overlay.insert(format!("{}/{name}", job.actor), file.into());
    }
    let overlay_file = format!("{}/overlay.json", job.scratch);
    write(
        &job.project.path(&overlay_file),
        &json!({ "Replace": overlay }).to_string(),
    )?;
    warn_about_servers(job);

    let mut go = Command::new("go");
    go.env("GOOS", "wasip1")
        .env("GOARCH", "wasm")
        .env("CGO_ENABLED", "0");
    // Without the commit in the binary, equal sources give an equal component. The SDK reseeds the runtime through its internals.
    go.args([
        "build",
        "-buildmode=c-shared",
        "-buildvcs=false",
        "-trimpath",
        "-ldflags=-checklinkname=0 -s -w",
    ]);
    go.args(["-overlay", &overlay_file, "-o", &job.module()])
        .args(job.flags);
    job.run(go.arg(format!("./{}", job.actor)))
}

fn generator(module: &str, format: Format) -> Box<dyn wit_bindgen_core::WorldGenerator> {
    Opts {
        format,
        pkg_name: Some(module.to_owned()),
        ..Opts::default()
    }
    .build()
}

/// Writes the packages with the imports and types of a world into `folder` of the SDK.
fn write_packages(job: &Job<'_>, folder: &str, files: &[(String, String)]) -> Result<(), Failure> {
    if files.iter().any(|(_, text)| text.contains("/wit/async\"")) {
        let text = "actors in Go cannot use `async`, `stream` or `future` in their WIT: use plain functions and lists";
        return Err(Failure::text(Exit::Input, text));
    }
    for (path, text) in files
        .iter()
        .filter(|(path, _)| path != EXPORTS && !path.starts_with("export_"))
    {
        write(
            &job.project.path(format!(".weft-sdk/go/{folder}/{path}")),
            &with_own_support(text),
        )?;
    }
    Ok(())
}

/// Replaces the module that generated code imports by the SDK's packages, so that a build downloads nothing.
fn with_own_support(code: &str) -> String {
    code.replace("go.bytecodealliance.org/pkg/wit/types", "weft/wit")
        .replace("go.bytecodealliance.org/pkg/wit/runtime", "weft/wit/runtime")
}

/// Changes the generated exports so that they call the functions of the package `main`, instead of one package for each
/// interface. `export_a_b_c.Greet(name)` becomes `weftBegin(Greet)(name)`. If the interface is exported in several versions,
/// the function is named after its package, as in `AB100CGreet`.
fn in_package_main(exports: &str) -> String {
    let mut code = exports.replace("package wit_exports", "package main");
    let imports = || exports.lines().filter(|line| line.contains("/export_"));
    let without_version =
        |line: &str| String::from_iter(line.split('_').filter(|word| word.parse::<u64>().is_err()));
    for line in imports() {
        let has_versions =
            imports().any(|other| other != line && without_version(other) == without_version(line));
        let package = line
            .trim()
            .trim_matches('"')
            .rsplit('/')
            .next()
            .unwrap_or_default();
        let prefix = if has_versions {
            package.trim_start_matches("export_").to_upper_camel_case()
        } else {
            String::new()
        };
        code = code.replacen(line, "", 1);
        while let Some((before, after)) = code.split_once(&format!("{package}.")) {
            let (function, rest) = after.split_at(after.find('(').unwrap_or_default());
            code = format!("{before}weftBegin({prefix}{function}){rest}");
        }
    }
    code
}

/// The file that runs the actor's `main` at the start, and exports its handler of HTTP.
fn start_file(serves_http: bool) -> String {
    let mut code = "package main\n\nimport weftInvocation \"weft/invocation\"\n".to_owned();
    if serves_http {
        code += &format!(
            "import weftWeb \"weft/web\"\n\n//go:wasmexport wasi:http/incoming-handler@{WASI}#handle\n\
             func weftHandle(request, response int32) {{ weftBegin(weftWeb.Respond)(request, response) }}\n"
        );
    }
    code + "\nfunc init() { main() }\n\nfunc weftBegin[F any](function F) F {\n\tweftInvocation.Begin()\n\treturn function\n}\n"
}

/// In an actor, `ListenAndServe` waits indefinitely on a network that exists only inside the instance.
fn warn_about_servers(job: &Job<'_>) {
    for file in job.sources(job.actor, &["go"]) {
        let text = fs::read_to_string(job.project.path(&file)).unwrap_or_default();
        let is_call = |line: &str| {
            line.split("//")
                .next()
                .is_some_and(|code| code.contains(".ListenAndServe"))
        };
        if let Some(at) = text.lines().position(is_call) {
            print_stderr(&format!(
                "{}:{}: warning: an actor cannot listen on a port: replace ListenAndServe with `web.Serve(handler)` from \
                 the package weft/web, and let `main` return",
                file.display(),
                at + 1
            ));
        }
    }
}
