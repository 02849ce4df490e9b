//! The commands for projects. Builds copy finished guests here; the README's test compiles a project in Rust, `sdk.rs`
//! compiles a project in TypeScript, `languages.rs` compiles projects in Go and C, and `cargo xtask soak --only templates`
//! compiles a project in each language.

mod callees;
mod dev;
mod files;
mod inputs;
mod languages;
mod providers;
mod reports;
mod rust;
mod sdk;
mod sqlalchemy;
mod telemetry;
mod test;
mod workers;

use std::fs;

use tempfile::TempDir;

use crate::support::terminal::Terminal;
use crate::support::{assert_has, guest, guests};

/// A project whose actor is the guest that the file `src/guest` names.
const APP: &str = "
apiVersion: weft/v1
name: app
actors:
  web:
    component: web.wasm
    build: name=$(cat src/guest); . ./src/step; cp $GUESTS/$name.wasm web.wasm
    sources: [src]
    links: { wasi:keyvalue: { provider: keys } }
providers:
  keys: { capability: key-value, backend: redb }
routes: [{ actor: web }]
";

struct Folder(TempDir);

impl Folder {
    fn empty() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn of(name: &str) -> Self {
        guest(name);
        let folder = Self::empty();
        folder.write("app.yaml", APP);
        folder.write("src/guest", name);
        folder.write("src/step", "");
        folder
    }

    /// Saves a file in one step.
    fn write(&self, file: &str, text: &str) {
        let (path, new) = (self.0.path().join(file), self.0.path().join(".new"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&new, text).unwrap();
        fs::rename(new, path).unwrap();
    }

    fn open(&self, command: &str) -> Terminal {
        Terminal::open(self.0.path(), &format!("exec {command}"))
    }

    fn run(&self, commands: &str) -> String {
        Terminal::run(self.0.path(), commands).unwrap_or_else(|output| panic!("{commands}\n{output}"))
    }

    fn fails(&self, commands: &str) -> String {
        Terminal::run(self.0.path(), commands).unwrap_err()
    }
}

#[test]
fn only_what_has_changed_is_built_and_then_checked() {
    let project = Folder::of(guests::HELLO);
    assert_has(&project.fails("weft validate app.yaml"), "run `weft build`");
    for (act, builds) in [
        (":", true),
        ("touch src/guest src/guest~ other; cd src", false),
        ("echo >> src/step", true),
        ("rm web.wasm", true),
        ("cp $GUESTS/kv.wasm web.wasm", true),
        ("sed -i 's/cp /cp -f /' app.yaml", true),
    ] {
        let told = project.run(&format!("{act}; weft build"));
        assert_eq!(told.contains("building web"), builds, "{act}: {told}");
    }
    project.write("src/guest", guests::CALLER);
    assert_has(
        &project.fails("weft build"),
        "app.yaml:5:3: actor `web` imports test:call/echo",
    );
    project.write("src/step", "echo line 7: no such name; false");
    assert_has(
        &project.fails("weft build"),
        "line 7: no such name\nweft: the build of web failed",
    );
}

#[test]
fn commands_wait_for_a_running_build_and_use_its_result() {
    let project = Folder::of(guests::HELLO);
    // A second build fails, because the folder exists.
    project.write(
        "src/step",
        "mkdir once; echo compiling; until test -e go; do sleep 0.05; done",
    );
    let mut first = project.open("weft build");
    first.wait_for("compiling");
    let [build, test, mut dev, interrupted] = ["weft build", "weft test -- true", "weft dev", "weft build"]
        .map(|command| {
            let mut terminal = project.open(command);
            terminal.wait_for("waiting for another command that is building this project");
            terminal
        });
    assert_has(&interrupted.interrupt().unwrap_err(), "interrupted");
    project.write("go", "");
    for terminal in [first, build, test] {
        terminal.end().unwrap();
    }
    dev.served();
}

#[test]
fn a_waiting_build_reads_the_manifest_after_its_wait() {
    let (project, outer) = (Folder::of(guests::HELLO), Folder::of(guests::HELLO));
    project.write(
        "src/step",
        "echo compiling; until test -e go; do sleep 0.05; done",
    );
    let mut first = project.open("weft build");
    first.wait_for("compiling");
    // The lock of another project does not count for this one.
    let nested = format!("weft build --file '{}/app.yaml'", project.0.path().display());
    outer.write("src/step", &nested);
    let mut second = outer.open("weft build");
    second.wait_for("waiting for another command");
    project.write("app.yaml", &APP.replace("cp $GUESTS", "touch edited; cp $GUESTS"));
    project.write("go", "");
    for terminal in [first, second] {
        terminal.end().unwrap();
    }
    project.run("test -e edited");
}

#[test]
fn a_build_command_can_build_another_manifest_of_its_folder() {
    let project = Folder::of(guests::HELLO);
    let inner = APP
        .replace("web.wasm", "inner.wasm")
        .replace(". ./src/step; ", "");
    project.write("inner.yaml", &inner);
    project.write("src/step", "weft build --file inner.yaml");
    project.run("weft build; test -e inner.wasm");
}
