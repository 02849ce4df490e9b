//! Compiles an actor with the standard Go toolchain.
//!
//! The SDK is the Go module `weft`, which the project's `go.mod` finds in `.weft-sdk/go`. The generated bindings are
//! packages of that module. The exports must be in the actor's package `main`, so an overlay adds them there without
//! writing into the actor's folder.

mod randomness;
pub(super) mod start_up;
mod timers;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use heck::ToUpperCamelCase as _;
use serde_json::{Value, json};
use wit_bindgen_go::{Format, Opts};

use super::super::inputs;
use super::super::sdk::{self, write};
use super::super::wit::WASI;
use super::Job;
use crate::failure::{Exit, Failure};
use crate::terminal::print_stderr;

const REMEDY: &str = "Go 1.25 or newer is missing: install it from https://go.dev/dl/, or with \
    `micromamba install -c conda-forge go-nocgo`";
/// The generator's file with the exports of a world.
const EXPORTS: &str = "wit_exports/wit_exports.go";

/// The remedy if Go is missing or too old.
pub(crate) fn missing() -> Option<&'static str> {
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

    let packages = packages(job);
    let uses_slog = packages.iter().any(|package| package["ImportPath"] == "log/slog");
    let exports = own
        .iter()
        .find(|(path, text)| path == EXPORTS && text.contains("//go:wasmexport"));
    let exports = exports.map(|(_, text)| ("weft_exports.go", in_package_main(&with_own_support(text))));
    // Go runs the `init` functions of a package in the order of their files' names.
    let added = exports
        .into_iter()
        .chain([("zz_weft.go", start_file(job.worlds.serves_http, uses_slog))]);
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
    check_sources(job, &packages)?;

    let mut go = go_for_wasm();
    // Without the commit in the binary, equal sources give an equal component. The SDK reseeds the runtime through its internals.
    go.args(["build", "-buildmode=c-shared", "-buildvcs=false", "-trimpath"]);
    // Go lists the actor's own package last.
    let module = packages.last().and_then(|own| own["Module"]["Path"].as_str());
    go.arg(format!(
        "-ldflags=-checklinkname=0 -s -w -X weft/invocation.Module={}",
        module.unwrap_or_default()
    ));
    go.args(["-overlay", &overlay_file, "-o", &job.module()])
        .args(job.flags);
    job.run(go.arg(format!("./{}", job.actor)))?;
    let output = job.project.path(format!("build/{}.wasm", job.actor));
    inputs::write(&output, &Vec::from_iter(packages.iter().flat_map(inputs_of)))
}

fn go_for_wasm() -> Command {
    let mut go = Command::new("go");
    go.env("GOOS", "wasip1")
        .env("GOARCH", "wasm")
        .env("CGO_ENABLED", "0");
    go
}

/// Asks Go for the actor's package and all of its dependencies. The compiler reports any errors afterwards.
fn packages(job: &Job<'_>) -> Vec<Value> {
    let mut list = go_for_wasm();
    list.args(["list", "-e", "-deps", "-buildvcs=false"])
        .arg("-json=ImportPath,Dir,Module,GoFiles,SFiles,EmbedFiles,EmbedPatterns")
        .args(job.flags)
        .arg(format!("./{}", job.actor));
    let output = list.current_dir(job.project.path(".")).output();
    let json = output.map(|output| output.stdout).unwrap_or_default();
    serde_json::Deserializer::from_slice(&json)
        .into_iter()
        .map_while(Result::ok)
        .collect()
}

/// The folder and the files of a package that the user can edit. The standard library and downloaded modules have none.
fn inputs_of(package: &Value) -> Vec<PathBuf> {
    let own = &package["Module"];
    let module = own.get("Replace").unwrap_or(own);
    let is_downloaded = module["Version"].is_string() && module["Dir"].is_string();
    let Some(folder) = package["Dir"]
        .as_str()
        .filter(|_| module.is_object() && !is_downloaded)
    else {
        return Vec::new();
    };
    let lists = ["GoFiles", "SFiles", "EmbedFiles"].map(|kind| package[kind].as_array());
    let names = lists.into_iter().flatten().flatten().filter_map(Value::as_str);
    let mut files = Vec::from_iter(names.map(|name| PathBuf::from(folder).join(name)));
    files.push(folder.into());
    let patterns = package["EmbedPatterns"].as_array().into_iter().flatten();
    for pattern in patterns.filter_map(Value::as_str) {
        let pattern = pattern.trim_prefix("all:");
        files.push(PathBuf::from_iter([folder, pattern, inputs::ALL_BELOW]));
    }
    if let Some(root) = module["Dir"].as_str().map(PathBuf::from) {
        files.extend(["go.mod", "go.sum"].map(|name| root.join(name)));
        files.extend(root.ancestors().map(|above| above.join("go.work")));
    }
    files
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
        let file = job.project.path(format!(".weft-sdk/go/{folder}/{path}"));
        write(&file, &with_own_support(text))?;
        for (name, stubs) in native_stubs(text).into_iter().flatten() {
            write(&file.with_file_name(name), &stubs)?;
        }
    }
    Ok(())
}

/// Defines the imports of a generated package for other targets than Wasm, so that `go test` can link an actor's unit tests.
/// Returns a file in Go and a file in Go's assembly language, whose `JMP` exists on every processor.
fn native_stubs(code: &str) -> Option<[(&'static str, String); 2]> {
    const NATIVE: &str = "//go:build !wasm\n\n";
    let package = code.lines().find(|line| line.starts_with("package "))?;
    let mut jumps = String::new();
    for import in code.split("//go:wasmimport ").skip(1) {
        let name = import.split_once("func ")?.1.split_once('(')?.0;
        jumps += &format!("TEXT ·{name}(SB),4,$0\n\tJMP ·noHost(SB)\n");
    }
    let no_host =
        r#"func noHost() { panic("a unit test has no host: test stores and calls through WEFT_URL") }"#;
    (!jumps.is_empty()).then(|| {
        [
            ("weft_native.go", format!("{NATIVE}{package}\n\n{no_host}\n")),
            ("weft_native.s", format!("{NATIVE}{jumps}")),
        ]
    })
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

    let reported = code
        .split("//go:wasmexport ")
        .enumerate()
        .map(|(at, function)| match at {
            0 => function.to_owned(),
            _ => function.replacen("{\n", "{\n\tdefer weftEnd(weftBeforeReturn)\n", 1),
        });
    Vec::from_iter(reported).join("//go:wasmexport ")
}

/// The file that runs the actor's `main` at the start, and exports its handler of HTTP.
fn start_file(serves_http: bool, uses_slog: bool) -> String {
    let mut code =
        "package main\n\nimport weftTime \"time\"\nimport weftInvocation \"weft/invocation\"\n".to_owned();
    // The handler would make the component of an actor without `log/slog` larger.
    if uses_slog {
        code += "import _ \"weft/logs\"\n";
    }
    if serves_http {
        code += &format!(
            "import weftWeb \"weft/web\"\n\n//go:wasmexport wasi:http/incoming-handler@{WASI}#handle\n\
             func weftHandle(request, response int32) {{ defer weftEnd(weftInvocation.AfterResponse); weftBegin(weftWeb.Respond)(request, response) }}\n"
        );
    }
    code + r"
const weftBeforeReturn = weftInvocation.BeforeReturn

func weftEnd(waitMax weftTime.Duration) {
	if value := recover(); value != nil {
		weftInvocation.Crash(value)
	}
	weftInvocation.Finish(waitMax)
}

func init() {
	main()
	weftInvocation.EndStartUp()
}

// The wrapper of the first export that is called runs the initialization.
//
//go:wasmexport weft-start
func weftStart() {}

func weftBegin[F any](function F) F {
	weftInvocation.Begin()
	return function
}
"
}

/// Checks the code of all packages that the user can edit.
fn check_sources(job: &Job<'_>, packages: &[Value]) -> Result<(), Failure> {
    let root = job.project.path(".");
    let root = root.canonicalize().unwrap_or(root);
    let own = packages
        .iter()
        .filter(|package| package["Module"]["Path"] != "weft");
    let files = own
        .flat_map(inputs_of)
        .filter(|file| file.extension().is_some_and(|extension| extension == "go"));

    let sources = Vec::from_iter(files.map(|file| {
        let text = fs::read_to_string(&file).unwrap_or_default();
        (
            file.strip_prefix(&root).unwrap_or(&file).display().to_string(),
            text,
        )
    }));

    if let Some(place) = timers::too_late(&sources) {
        let text = format!(
            "{place}: this timer would never fire, because an invocation waits only for the timers that are due within a minute: \
             use a job with a delay, or a key with a TTL"
        );
        return Err(Failure::text(Exit::Input, text));
    }

    randomness::at_start(&sources).map_or(Ok(()), |call| {
        let text = format!(
            "{call} runs before the first request, so all requests would get the same random values: read keys from secrets, and \
             move other random values into a handler"
        );
        Err(Failure::text(Exit::Input, text))
    })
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
