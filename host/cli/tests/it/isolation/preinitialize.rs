//! `preinitialize: true`: an actor's initialization runs once, and all instances start from its result.

use crate::support::guests::{HELLO, HELLO_ASYNC, INITIALIZED};
use crate::support::{AppFile, Weft, assert_has, get, guest};

/// An app whose actor has the file `model.txt` and these `keys`.
pub(crate) fn app(keys: &str) -> AppFile {
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1
name: app
actors:
  model: {{ component: {}, preinitialize: true, files: [model.txt], {keys} }}
routes: [{{ actor: model }}]",
        guest(INITIALIZED).display()
    ));
    app.beside("model.txt", "first");
    app
}

async fn text(weft: &Weft, path: &str) -> String {
    let reply = weft.get(path).await;
    assert_eq!(reply.status, 200, "{path}: {}", weft.log());
    reply.text().to_owned()
}

/// The output and the warnings of a command.
async fn printed(weft: &Weft, arguments: &[&str]) -> String {
    let output = weft.try_cli(arguments).await;
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn instances_start_from_the_initialized_state_and_keep_nothing_of_each_other() {
        for args in [&["--verify-restore"][..], &["--no-instance-restore"]] {
            let app = app("config: { mode: fast }, env: { LANG: en }");
            let mut weft = Weft::app(&app, args);
            let seed = text(&weft, "/seed").await;
            for _ in 0..3 {
                for (path, expected) in [
                    ("/", "first fast LANG=en"),
                    ("/seed", &seed),
                    ("/calls", "1"),
                    ("/table", "true"),
                    ("/later", "true"),
                    // The standard library uses the handles that it opened during the initialization.
                    ("/file", "first"),
                    ("/print", ""),
                ] {
                    assert_eq!(text(&weft, path).await, expected, "{path} with {args:?}");
                }
            }
            assert_ne!(text(&weft, "/random").await, text(&weft, "/random").await);
            weft.wait_for_log("a line from a handler").await;
            let metrics = get(weft.monitor, "/metrics").await;
            let is_restored =
                |line: &str| line.starts_with("weft_instance_restored_total{") && !line.ends_with(" 0");
            assert_eq!(
                metrics.text().lines().any(is_restored),
                args == ["--verify-restore"]
            );
            assert!(!weft.final_log().contains("differs from the memory"));
        }
    }

    #[tokio::test]
    async fn reused_instance_of_a_preinitialized_actor_can_print_and_read_files() {
        let weft = Weft::app(&app("limits: { reuse: 100 }"), &[]);
        for _ in 0..5 {
            assert_eq!(text(&weft, "/file").await, "first");
            text(&weft, "/print").await;
        }
    }

    #[tokio::test]
    async fn initialization_runs_again_only_when_an_input_changes() {
        let app = app("config: { mode: fast }, env: { LANG: en }");
        let weft = Weft::app(&app, &[]);
        let manifest = app.arg();
        let mut seed = text(&weft, "/seed").await;
        let mut arguments = vec!["deploy", &manifest];
        for (change, inputs, is_new) in [
            ("actors.model.limits.timeout=9s", "first fast LANG=en", false),
            ("actors.model.config.mode=slow", "first slow LANG=en", true),
            ("actors.model.env.LANG=de", "first slow LANG=de", true),
        ] {
            arguments.extend(["--set", change]);
            assert!(!weft.cli(&arguments).await.contains("rollout"), "{change}");
            assert_eq!(text(&weft, "/").await, inputs);
            let before = std::mem::replace(&mut seed, text(&weft, "/seed").await);
            assert_eq!(before != seed, is_new, "{change}");
        }
        app.beside("model.txt", "second");
        weft.cli(&arguments).await;
        assert_eq!(text(&weft, "/").await, "second slow LANG=de");

        let seed = text(&weft, "/seed").await;
        let weft = Weft::up(&[], &[], &[], weft.stop());
        assert_eq!(text(&weft, "/seed").await, seed);

        arguments.extend(["--set", "actors.model.preinitialize=false"]);
        assert_has(
            &printed(&weft, &arguments).await,
            "only if the actor sets `preinitialize: true`",
        );
        assert_eq!(text(&weft, "/").await, "not initialized");
    }

    #[tokio::test]
    async fn initialization_that_would_miss_a_secret_is_refused() {
        let app = app(r#"env: { LANG: en, TOKEN: "${env:WEFT_SECRET_TOKEN}" }"#);
        let data = tempfile::tempdir().unwrap().into();
        let weft = Weft::start_with(&[], &[], &[("WEFT_SECRET_TOKEN", "hunter2")], data);
        assert_has(
            &weft.cli_fails(3, &["deploy", &app.arg()]).await,
            "would see TOKEN as unset",
        );
    }

    #[tokio::test]
    async fn failed_initialization_rejects_the_deploy_and_says_why() {
        let app = app("config: { mode: fast, fault: none }, limits: { memory: 64MiB }");
        let weft = Weft::app(&app, &[]);
        for (fault, reason) in [
            ("panic", "the model is \u{fffd}[1mdamaged"),
            ("exit", "an initialization must return"),
            ("link", "it calls wasi:http/types"),
            ("socket", "Err(PermissionDenied)"),
            ("open", "close everything that the initialization opens"),
            ("memory", "raise `limits.memory`"),
        ] {
            let change = format!("actors.model.config.fault={fault}");
            let output = weft.try_cli(&["deploy", &app.arg(), "--set", &change]).await;
            let error = String::from_utf8(output.stderr).unwrap();
            for part in [
                &*format!("--set {change}:1:13"),
                "the initialization of `model` failed",
                "the model is loading",
                reason,
            ] {
                assert_has(&error, part);
            }
            assert_eq!(text(&weft, "/").await, "first fast ");
        }
    }

    #[tokio::test]
    async fn actor_without_an_initialization_answers_as_before() {
        let weft = Weft::start(&[], &[]);
        for name in [HELLO, HELLO_ASYNC] {
            let app = AppFile::new(&format!(
                "apiVersion: weft/v1\nname: app\nactors: {{ hello: {{ component: {} }} }}\nroutes: [{{ actor: hello }}]",
                guest(name).display()
            ));
            weft.cli(&["deploy", &app.arg()]).await;
            let before = text(&weft, "/").await;
            weft.cli(&["deploy", &app.arg(), "--set", "actors.hello.preinitialize=true"])
                .await;
            assert_eq!(text(&weft, "/").await, before, "{name}");
        }
    }
}
