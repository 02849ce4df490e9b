//! Compiling while serving: many components at once, and compile processes that are killed.

use std::process::{Command, Output};
use std::sync::Arc;

use weft_servers::eventually;

use super::{Arena, handmade};
use crate::support::guests::{HELLO, HELLO_JS};
use crate::support::{AppFile, Weft, guest};

/// `cargo xtask bench --only compile` deploys 200.
const COMPONENTS: usize = 24;

#[tokio::test]
async fn deploying_many_components_fails_no_request() {
    let mut arena = Arena::open().await;
    // The machine code of each loaded component stays open as a file.
    arena.files += COMPONENTS;
    let mut actors = String::new();
    let mut routes = String::new();
    let app = AppFile::new("");
    for number in 0..COMPONENTS {
        // The components differ, so that each is compiled.
        let bytes = handmade::component(&format!(
            r#"(core module $module (func (export "handle") (param i32 i32) (drop (i32.const {number})) unreachable))
               (core instance $main (instantiate $module))"#
        ));
        let path = app.beside(&format!("part-{number}.wasm"), bytes);
        actors.push_str(&format!("  part-{number}: {{ component: {} }}\n", path.display()));
        routes.push_str(&format!("  - {{ actor: part-{number}, path: /part-{number} }}\n"));
    }
    app.write(&format!(
        "apiVersion: weft/v1\nname: parts\nactors:\n{actors}routes:\n{routes}"
    ));
    arena
        .beside(arena.weft.cli(&["deploy", app.path().to_str().unwrap()]))
        .await;
    for number in 0..COMPONENTS {
        assert_eq!(
            arena.weft.get(&format!("/part-{number}")).await.problem().1,
            "trap"
        );
    }
}

/// Starts to deploy a component that takes long to compile, applies `harm` to the compile process, and returns the
/// output of the deploy. The host must serve meanwhile and afterwards.
async fn deploy_and(weft: &Weft, harm: impl Fn(u32)) -> Output {
    let component = guest(HELLO_JS).display().to_string();
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: slow\nactors:\n  slow: {{ component: {component} }}\nroutes:\n  - {{ actor: slow, path: /slow }}\n"
    ));
    let path = app.path();
    let arguments = ["deploy", path.to_str().unwrap()];
    let has_ended = std::cell::Cell::new(false);
    let deploying = async {
        let output = weft.try_cli(&arguments).await;
        has_ended.set(true);
        output
    };
    let harming = async {
        eventually("a process compiles", async || {
            !weft.children("compile-child").is_empty()
        })
        .await;
        let mut harmed = std::collections::BTreeSet::new();
        let mut harm_new_processes = || {
            let processes = weft.children("compile-child").into_iter();
            processes.filter(|pid| harmed.insert(*pid)).for_each(&harm);
        };

        harm_new_processes();
        for _ in 0..20 {
            assert_eq!(weft.get("/plain").await.status, 200);
        }

        // On a busy machine, the host starts another process at normal priority.
        while !has_ended.get() {
            harm_new_processes();
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    let (output, ()) = tokio::join!(deploying, harming);
    assert_eq!(weft.get("/plain").await.status, 200);
    eventually("no process compiles", async || {
        weft.children("compile-child").is_empty()
    })
    .await;
    output
}

fn run(command: &str, arguments: &[&str]) {
    assert!(Command::new(command).args(arguments).status().unwrap().success());
}

mod languages {
    use super::*;

    #[tokio::test]
    async fn killed_or_starved_compile_process_fails_only_its_deploy() {
        // Use an empty cache, so that the component has to be compiled.
        let cache = tempfile::tempdir().unwrap();
        let env = [("WEFT_CACHE_DIR", cache.path().to_str().unwrap())];
        let weft = Weft::start_with(&[HELLO], &[], &env, Arc::new(tempfile::tempdir().unwrap()));
        let killed = deploy_and(&weft, |pid| run("kill", &["-KILL", &pid.to_string()])).await;
        let error = String::from_utf8(killed.stderr).unwrap();
        assert!(
            !killed.status.success() && error.contains("the compile process was terminated"),
            "{error}"
        );
        assert!(error.contains("signal: 9"), "{error}");

        let starved = deploy_and(&weft, |pid| {
            run("prlimit", &["--pid", &pid.to_string(), "--as=100000000"]);
        })
        .await;
        let error = String::from_utf8(starved.stderr).unwrap();
        // Some allocations report that memory ran out, others end the process.
        let told = [
            "the compile process was terminated",
            "the compile process failed: out of memory",
        ];
        assert!(
            !starved.status.success() && told.iter().any(|told| error.contains(told)),
            "{error}"
        );
        // No incomplete file is left that could be loaded.
        let left = std::fs::read_dir(weft.data.path().join("aot")).unwrap().flatten();
        let left = left.flat_map(|engine| std::fs::read_dir(engine.path()).unwrap().flatten());
        let names: Vec<_> = left.map(|file| file.file_name().into_string().unwrap()).collect();
        assert!(names.iter().all(|name| !name.ends_with(".new")), "{names:?}");
    }
}
