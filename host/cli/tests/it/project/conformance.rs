//! Runs the actors of `actors/sdk/tests/conformance`: each SDK passes [`values`] unchanged, and three SDKs make [`awaited`] calls.

mod awaited;
mod values;

use std::path::{Path, PathBuf};

use super::Folder;
use crate::support::guests::RELAY;
use crate::support::{AppFile, Weft, assert_has, guest};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../actors/sdk/tests/conformance");
const BUILD_OF_TYPESCRIPT: &str = "node .weft-sdk/js/build.js in-ts";

/// An app in which `caller`, `hasty` and `callee` run `component`. `last` is the guest in Rust, which returns each value.
fn manifest(component: &Path) -> String {
    let relay = guest(RELAY);
    let actor = |component: &Path, steps: &str, more: &str| {
        let of_rust = "app:conformance/circumstances: { actor: last, queue: db },";
        format!(
            "{{ component: {component:?}, {more} limits: {{ timeout: 2m, cpuTime: 1m }}, links: {{ {}
            app:conformance/values: {{ actor: last }}, app:conformance/steps: {{ actor: callee, {steps} }},
            app:conformance/steps#other: {{ actor: last }}, weft:sql: {{ provider: db }}, wasi:keyvalue: {{ provider: keys }},
            wasi:http/outgoing-handler: {{ allow: ['http://127.0.0.1:*'] }} }} }}",
            if component == relay { of_rust } else { "" }
        )
    };

    format!(
        "apiVersion: weft/v1
name: conformance
record: 100%
providers: {{ db: {{ capability: sql, backend: sqlite }}, keys: {{ capability: key-value, backend: memory }} }}
actors:
  caller: {}
  hasty: {}
  callee: {}
  last: {}
",
        actor(component, "", ""),
        actor(component, "timeout: 500ms, onFailure: error", ""),
        actor(component, "", ""),
        actor(&relay, "", "env: { LAST: 'yes' },"),
    )
}

fn start(manifest: &str) -> Weft {
    Weft::app(&AppFile::new(manifest), &[])
}

/// Calls a function such as `values.echo-u8`. Returns its result, or else the error of the command.
async fn call(host: &Weft, actor: &str, function: &str, args: &[&str]) -> String {
    let function = format!("app:conformance/{function}");
    // With the space, a negative number does not look like an option.
    let args = format!(" {}", args.join(", "));
    let output = host.try_cli(&["call", actor, &function, &args]).await;

    let text = if output.status.success() {
        output.stdout
    } else {
        output.stderr
    };
    String::from_utf8(text).unwrap().trim_end().to_owned()
}

/// Copies the sources into a project that builds one actor. Returns the project and the path of its component.
fn project(actor: &str, build: &str) -> (Folder, PathBuf) {
    let project = Folder::empty();
    project.run(&format!(
        "cp -r '{SOURCES}/.' .; mkdir in-cpp; cp in-c/main.c in-cpp/main.cpp"
    ));

    let file = format!("build/{actor}.wasm");
    let built = format!("caller: {{ build: {build}, sources: [{actor}, wit],");
    project.write(
        "app.yaml",
        &manifest(Path::new(&file)).replace("caller: {", &built),
    );
    let component = project.0.path().join(file);
    (project, component)
}

#[tokio::test]
async fn rust_passes_values_unchanged() {
    let host = start(&manifest(&guest(RELAY)));
    assert_eq!(values::changed(&host).await, [""; 0]);
    values::check_integers(&host).await;
}

mod languages {
    use super::*;

    async fn check_interpreter(actor: &str, build: &str) {
        let (project, component) = project(actor, build);
        project.run("weft build");

        let host = start(&manifest(&component));
        awaited::check_on_one_host(host).await;
        awaited::check_across_hosts(&component).await;

        let host = start(&manifest(&component));
        assert_eq!(values::changed(&host).await, [""; 0]);
        values::check_integers(&host).await;
        values::check_misfits(&host).await;

        let unrelated = "weft wit add wasi:blobstore --to callee; echo '// A comment.' >>wit/calls.wit
            echo 'interface other { f: func(); } world other-actor { import wasi:blobstore/blobstore@0.2.0-draft; }' >wit/a.wit";
        let output = project.run(&format!(
            "cp app.yaml kept; {unrelated}; mv kept app.yaml; weft build"
        ));
        assert!(
            output.contains("built caller") && !output.contains("preparing"),
            "{output}"
        );

        project.write("wit/a.wit", "interface other { f: func(from: string); }");
        assert_has(&project.fails("weft build"), "wit/a.wit:1:27");
    }

    #[tokio::test]
    async fn typescript_passes_values_unchanged_and_awaits_calls() {
        check_interpreter("in-ts", BUILD_OF_TYPESCRIPT).await;
    }

    #[tokio::test]
    async fn python_passes_values_unchanged_and_awaits_calls() {
        check_interpreter("in-python", "python3 .weft-sdk/python/build.py in-python").await;
    }

    async fn check_compiled(language: &str) {
        let build = format!("weft compile in-{language} --lang {language}");
        let (project, component) = project(&format!("in-{language}"), &build);
        project.run(&build);

        let others = manifest(&guest(RELAY)).replace("caller:", "unused:");
        let host = start(&format!(
            "{others}  caller: {{ component: {component:?}, preinitialize: {}, links: {{ app:conformance/values: {{ actor: last }} }} }}",
            ["go", "zig"].contains(&language)
        ));
        assert_eq!(values::changed(&host).await, [""; 0], "{language}");
    }

    #[tokio::test]
    async fn go_passes_values_unchanged() {
        check_compiled("go").await;
    }

    #[tokio::test]
    async fn c_passes_values_unchanged() {
        check_compiled("c").await;
    }

    #[tokio::test]
    #[ignore = "compiles two standard libraries: `cargo xtask soak --only languages` runs it"]
    async fn cpp_and_zig_pass_values_unchanged() {
        check_compiled("cpp").await;
        check_compiled("zig").await;
    }
}
