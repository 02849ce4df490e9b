//! The usual libraries of Rust, in a project that is built as users build it.

use std::sync::Arc;

use serde_json::json;
use weft_servers::Postgres;

use super::Folder;
use crate::support::{Weft, assert_has};

const API: &str = r##"
use std::time::Duration;

use axum::{Json, Router, http::StatusCode, routing::get};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::sleep;
use weft_sdk::{Result, sql};

weft_sdk::serve!(start: app);

#[derive(serde::Deserialize, serde::Serialize)]
struct Tenant {
    settings: Value,
    revoked_at: Option<String>,
}

async fn tenants() -> Result<Json<Value>> {
    const QUERY: &str = r#"SELECT '{"paid": true}'::jsonb AS settings, NULL AS revoked_at"#;
    let of_batch = sql::Batch::new().query(QUERY, ()).run()?.rows::<Tenant>(0)?;
    let forgotten = sql::query::<Tenant>("SELECT '1'::json AS settings", ()).err();
    Ok(Json(json!([sql::query::<Tenant>(QUERY, ())?, of_batch, forgotten.map(|error| error.to_string())])))
}

/// Each task needs the other, so they end only if they overlap.
async fn tasks() -> Result<String> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let waiting = tokio::spawn(receiver);
    tokio::spawn(async move {
        sleep(Duration::from_millis(5)).await;
        weft_sdk::time::sleep(Duration::from_millis(5)).await;
        sender.send("overlapped")
    });
    Ok(waiting.await??.to_owned())
}

async fn choices() -> String {
    let mut all = String::new();
    for _ in 0..64 {
        all.push(tokio::select! { letter = async { 'a' } => letter, letter = async { 'b' } => letter });
    }
    all
}

static CONSTRUCTED: std::sync::OnceLock<()> = std::sync::OnceLock::new();

extern "C" fn construct() {
    CONSTRUCTED.get_or_init(|| ());
}

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCT: extern "C" fn() = construct;

fn app() -> Router {
    CONSTRUCTED.get().expect("the constructors of a program run before its start-up");
    let (queue, mut queued) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(text) = queued.recv().await {
            sleep(Duration::from_millis(50)).await;
            log::info!("the worker has got {text}");
        }
    });
    if std::env::var("MODE").is_ok_and(|mode| mode == "periodic") {
        tokio::spawn(async { loop { sleep(Duration::from_secs(60)).await } });
    }
    if std::env::var("MODE").is_ok_and(|mode| mode == "logger") {
        log::set_logger(log::logger()).map_err(|error| error.to_string()).unwrap();
    }

    let limit = |millis| tower_http::timeout::TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_millis(millis));
    Router::new()
        .route("/hangs", get(std::future::pending::<()>).layer(limit(20)))
        .route("/tasks", get(tasks))
        .route("/choices", get(choices))
        .route("/spawned-choices", get(async || tokio::spawn(choices()).await.unwrap()))
        .route("/queue", get(async move || queue.send("a visit").unwrap()))
        .route("/endless", get(async || drop(tokio::spawn(sleep(Duration::from_secs(3600))))))
        .route("/tenants", get(tenants))
        .layer(limit(3_600_000))
}

#[test]
fn timers_work_in_a_unit_test() {
    assert_eq!(weft_sdk::block_on(tasks()).unwrap(), "overlapped");
}
"##;

const CHECKED: &str = r#"
weft_sdk::start!(|| std::env::var("WEBHOOK_URL").map(drop));
"#;

/// Deploys the project with these changes. Returns the error, if the deploy is rejected.
async fn rejection(weft: &Weft, project: &Folder, changes: &[&str]) -> Option<String> {
    let manifest = project.0.path().join("app.yaml");
    let mut arguments = vec!["deploy", manifest.to_str().unwrap()];
    arguments.extend(changes.iter().flat_map(|change| ["--set", change]));

    let output = weft.try_cli(&arguments).await;
    (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
}

mod languages {
    use super::*;

    #[test]
    fn project_with_a_backend_passes_its_test_on_that_backend() {
        let project = Folder::empty();
        let tested = project.run("weft new . --lang rust --with backend; weft test");
        assert!(
            !tested.contains("warning") && !tested.contains("instead of actor"),
            "{tested}"
        );

        let broken = project.fails(
            r#"sed -i 's/Ok(setup::Features::empty())/Err("no store".into())/' store/src/lib.rs; weft test"#,
        );
        assert_has(&broken, "no store");
    }

    #[tokio::test]
    async fn tokio_rows_and_start_ups_give_right_values_or_say_what_to_do() {
        let project = Folder::empty();
        project.run("weft new . --lang rust --with sql; weft add hooks --called-by api; rm -r tests/*; echo >tests/none.rs");
        project.write("api/src/main.rs", API);
        project.write("checked.rs", CHECKED);
        let without_feature = project.run(
            r#"cat checked.rs >>hooks/src/lib.rs
            printf '%s\n' 'serde_json = "1"' 'tokio = { version = "1", features = ["macros", "rt", "sync", "time"] }' \
                'tower-http = { version = "0.7", features = ["timeout"] }' >>api/Cargo.toml
            weft build"#,
        );
        assert_eq!(
            without_feature.matches(r#"features = ["tokio"]"#).count(),
            1,
            "{without_feature}"
        );

        let with_feature = project.run(
            r#"sed -i 's/rust-actor"/&, features = ["tokio"]/' Cargo.toml; weft build; cargo test --package api"#,
        );
        assert!(!with_feature.contains("warning"), "{with_feature}");
        assert_has(&with_feature, "1 passed");

        let postgres = Postgres::start();
        let weft = Weft::up(&[], &[], &[], Arc::new(tempfile::tempdir().unwrap()));
        let backend = format!("backend: postgres, config: {{ url: '{}' }} }}", postgres.url());
        project.run(&format!("sed -i \"s|backend: sqlite.*|{backend}|\" app.yaml"));

        let right = ["actors.hooks.env.WEBHOOK_URL=set"];
        assert_has(
            &rejection(&weft, &project, &[]).await.unwrap(),
            "environment variable not found",
        );
        for (mode, advice) in [
            ("periodic", "`schedules`"),
            ("logger", "default-features = false"),
        ] {
            let mode = format!("actors.api.env.MODE={mode}");
            assert_has(
                &rejection(&weft, &project, &[&right[..], &[&mode]].concat())
                    .await
                    .unwrap(),
                advice,
            );
        }
        assert_eq!(rejection(&weft, &project, &right).await, None);

        assert_eq!(weft.get("/hangs").await.status, 408);
        assert_eq!(weft.get("/tasks").await.text(), "overlapped");
        assert_eq!(weft.get("/endless").await.status, 200);
        assert_eq!(weft.get("/queue").await.status, 200);
        weft.wait_for_log("the worker has got a visit").await;
        for path in ["/choices", "/spawned-choices"] {
            assert_ne!(weft.get(path).await.text(), weft.get(path).await.text());
        }

        let tenants = weft.get("/tenants").await.json();
        let expected = json!([{ "settings": { "paid": true }, "revoked_at": null }]);
        assert_eq!([&tenants[0], &tenants[1]], [&expected, &expected]);
        assert_has(
            tenants[2].as_str().unwrap(),
            "no column for the field `revoked_at`",
        );
    }
}
