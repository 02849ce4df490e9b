//! Many actors on one host: components are loaded by their first call and unloaded when they are idle.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::join_all;
use tempfile::TempDir;
use weft_servers::{eventually, when};

use crate::support::guests::{CALLEE, CALLER, CONFIG, FAULT, HELLO};
use crate::support::{AppFile, WAIT_MAX, Weft, get, guest};

/// The value of the series at `/metrics` whose name and attributes begin with `series`.
async fn metric(weft: &Weft, series: &str) -> u64 {
    let text = get(weft.monitor, "/metrics").await;
    let line = text.text().lines().find(|line| line.starts_with(series));
    let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("{series} is not in\n{}", text.text()))
}

const LOADED: &str = "weft_component_loaded ";
const LOADS: &str = "weft_component_loads_total{weft_outcome=\"ok\"} ";
const FAILED: &str = "weft_component_loads_total{weft_outcome=\"failed\"} ";
const EVICTED_IDLE: &str = "weft_component_evictions_total{weft_reason=\"idle\"} ";
const EVICTED_BOUND: &str = "weft_component_evictions_total{weft_reason=\"bound\"} ";

async fn wait_for_metric(weft: &Weft, series: &str, wanted: impl Fn(u64) -> bool) {
    eventually(series, async || {
        when(metric(weft, series).await, |value| wanted(*value))
    })
    .await;
}

/// Starts a host that serves what is already deployed in a data folder.
fn again(data: Arc<TempDir>, args: &[&str]) -> Weft {
    Weft::up(&[], args, &[], data)
}

/// A data folder in which a stopped host has deployed these guests, each below its name.
fn deployed(guests: &[&str]) -> Arc<TempDir> {
    let actor = |name: &&str| format!("  {name}: {{ component: {} }}\n", guest(name).display());
    let route = |name: &&str| format!("  - {{ actor: {name}, path: /{name}, stripPrefix: true }}\n");
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: app\nactors:\n{}routes:\n{}",
        guests.iter().map(actor).collect::<String>(),
        guests.iter().map(route).collect::<String>(),
    ));
    Weft::app(&app, &[]).stop()
}

/// The files with this extension in a subfolder of the data folder, searched recursively.
fn files(data: &TempDir, folder: &str, extension: &str) -> Vec<PathBuf> {
    let list = |folder: PathBuf| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let below = list(data.path().join(folder)).flat_map(|path| {
        if path.is_dir() {
            list(path).collect()
        } else {
            vec![path]
        }
    });
    below
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .collect()
}

#[tokio::test]
async fn components_are_loaded_once_by_their_first_calls_and_not_at_start() {
    let weft = again(deployed(&[HELLO]), &[]);
    assert_eq!((metric(&weft, LOADED).await, metric(&weft, LOADS).await), (0, 0));
    let shown = weft.cli(&["get", "actors", "--output", "json"]).await;
    assert!(shown.contains("\"loaded\": false"), "{shown}");
    let replies = join_all((0..50).map(|_| weft.get("/hello/plain"))).await;
    assert!(replies.iter().all(|reply| reply.status == 200));
    assert_eq!((metric(&weft, LOADED).await, metric(&weft, LOADS).await), (1, 1));
}

#[tokio::test]
async fn the_least_recently_called_component_is_unloaded_when_too_many_are_loaded() {
    let weft = again(
        deployed(&[HELLO, CONFIG, FAULT]),
        &["--loaded-components", "2", "--unload-after", "1h"],
    );
    for path in ["/hello/plain", "/config/", "/fault/ok"] {
        assert_eq!(weft.get(path).await.status, 200, "{path}");
    }
    assert_eq!(metric(&weft, LOADED).await, 2);
    assert_eq!(metric(&weft, EVICTED_BOUND).await, 1);
    assert_eq!(weft.get("/hello/plain").await.status, 200);
    assert_eq!((metric(&weft, LOADED).await, metric(&weft, LOADS).await), (2, 4));
}

#[tokio::test]
async fn component_that_fails_to_load_is_unavailable_until_it_is_repaired() {
    let data = deployed(&[HELLO]);
    let taken = tempfile::tempdir().unwrap();
    let wasm = files(&data, "artifacts", "wasm");
    fs::copy(&wasm[0], taken.path().join("kept")).unwrap();
    let code = files(&data, "aot", "cwasm");
    let weft = again(data, &[]);
    wasm.iter()
        .chain(&code)
        .for_each(|path| fs::remove_file(path).unwrap());

    assert_eq!(
        weft.get("/hello/plain").await.problem(),
        (503, "unavailable".to_owned())
    );
    weft.wait_for_log("failed to load a component").await;
    weft.wait_for_log("failed to read the component").await;
    let conditions = weft.cli(&["get", "conditions"]).await;
    assert!(
        conditions.contains("failed to read the component"),
        "{conditions}"
    );
    let failed = metric(&weft, FAILED).await;
    let replies = join_all((0..20).map(|_| weft.get("/hello/plain"))).await;
    assert!(replies.iter().all(|reply| reply.status == 503));
    assert!(
        metric(&weft, FAILED).await <= failed + 5,
        "each call tried to load it again"
    );
    fs::copy(taken.path().join("kept"), &wasm[0]).unwrap();
    let mended = async {
        eventually("the actor answers", async || {
            weft.get("/hello/plain").await.status == 200
        })
        .await;
    };
    tokio::time::timeout(WAIT_MAX, mended).await.unwrap();
    assert!(!weft.cli(&["get", "conditions"]).await.contains("hello"));
}

#[tokio::test]
async fn host_is_ready_although_it_cannot_compile_a_component_and_compiles_it_after_a_repair() {
    let data = deployed(&[HELLO]);
    let wasm = files(&data, "artifacts", "wasm").remove(0);
    fs::remove_file(&wasm).unwrap();
    fs::remove_dir_all(data.path().join("aot")).unwrap();

    let weft = again(data, &[]);
    assert_eq!(crate::support::get(weft.monitor, "/ready").await.status, 200);
    assert_eq!(
        weft.get("/hello/plain").await.problem(),
        (503, "unavailable".to_owned())
    );
    weft.cli_until(&["get", "conditions"], "failed to read the component")
        .await;

    fs::copy(guest(HELLO), wasm).unwrap();
    weft_servers::eventually("it serves", async || weft.get("/hello/plain").await.status == 200).await;
}

#[tokio::test]
async fn links_are_resolved_from_stored_descriptions_without_loading_components() {
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  front:
    component: {}
    links:
      test:call: {{ actor: back }}
  back:
    component: {}
    links:
      test:call: {{ actor: back }}
routes:
  - actor: front
",
        guest(CALLER).display(),
        guest(CALLEE).display(),
    ));
    let data = Weft::app(&app, &[]).stop();
    let weft = again(data, &[]);
    assert_eq!(metric(&weft, LOADED).await, 0);
    assert_eq!(metric(&weft, "weft_condition_count ").await, 0);
    assert_eq!(
        weft.send("POST", "/text", "over the link").await.text(),
        "over the link\n"
    );
    assert_eq!(metric(&weft, LOADED).await, 2);

    let data = weft.stop();
    for path in files(&data, "artifacts", "json") {
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace("\"v\":1", "\"v\":1 ")).unwrap();
    }
    let weft = again(data, &[]);
    weft.wait_for_log("cached metadata failed its integrity check")
        .await;
    assert_eq!(metric(&weft, "weft_condition_count ").await, 0);
    assert_eq!(weft.send("POST", "/text", "again").await.text(), "again\n");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_idle_component_is_unloaded_while_a_call_still_runs_and_loaded_by_the_next_one() {
        let weft = again(deployed(&[FAULT]), &["--unload-after", "40ms"]);
        let running = weft.get("/fault/sleep?ms=2000");
        let cold = wait_for_metric(&weft, EVICTED_IDLE, |evicted| evicted > 0);
        let (reply, ()) = tokio::join!(running, cold);
        assert_eq!(reply.status, 200);
        wait_for_metric(&weft, LOADED, |loaded| loaded == 0).await;
        assert_eq!(weft.get("/fault/ok").await.status, 200);
        assert!(metric(&weft, LOADS).await >= 2);
    }

    #[tokio::test]
    async fn memory_of_unused_slots_is_released_after_a_peak_and_the_component_stays_loaded() {
        let weft = again(deployed(&[FAULT]), &["--no-instance-restore"]);
        let peak = join_all((0..900).map(|_| weft.get("/fault/sleep?ms=8000&kib=60")));
        let (replies, ()) = tokio::join!(peak, weft.wait_until_live(900));
        assert!(replies.iter().all(|reply| reply.status == 200));

        // The peak has moved the component into a larger pool.
        let loads = metric(&weft, LOADS).await;
        wait_for_metric(&weft, "weft_pool_memories_warm_size_bytes ", |bytes| bytes == 0).await;

        assert_eq!(weft.get("/fault/ok").await.status, 200);
        assert_eq!(metric(&weft, LOADS).await, loads);
    }

    #[tokio::test]
    async fn memory_of_unused_slots_is_reused_and_released_when_the_component_is_unloaded() {
        const HELD: &str = "weft_pool_memories_warm_size_bytes ";
        let data = deployed(&[HELLO]);
        for (unload_after, goes) in [("1h", false), ("40ms", true)] {
            let weft = again(data.clone(), &["--unload-after", unload_after]);
            let replies = join_all((0..50).map(|_| weft.get("/hello/plain"))).await;
            assert!(replies.iter().all(|reply| reply.status == 200));
            if goes {
                wait_for_metric(&weft, LOADED, |loaded| loaded == 0).await;
            }
            wait_for_metric(&weft, HELD, |bytes| (bytes == 0) == goes).await;
            weft.stop();
        }
    }
}
