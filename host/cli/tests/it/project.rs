//! The commands for projects. Builds copy finished guests here; the README's test compiles a project in Rust, `sdk.rs`
//! compiles a project in TypeScript, `languages.rs` compiles projects in Go and C, and `cargo xtask soak --only templates`
//! compiles a project in each language.

mod build_lock;
mod callees;
mod checkout;
mod conformance;
mod databases;
mod deploying;
mod dev;
mod existing;
mod files;
mod first_app;
mod inputs;
mod languages;
mod providers;
mod reports;
mod rules;
mod rust;
mod rust_libraries;
mod sdk;
mod sqlalchemy;
mod start_up;
mod streams;
mod telemetry;
mod test;
mod tutorial;
mod welcome;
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
        let path = self.0.path().join(file);
        let new = self.0.path().join(".new");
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
