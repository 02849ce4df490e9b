//! Reads its settings in a start-up, and returns them over HTTP. The variable `MODE` adds a step to the start-up.

use std::collections::HashSet;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Method, Uri};
use axum::routing::{any, get};
use weft_sdk::{Result, config, kv, secrets, sql, task, time};

// Bindings must not add a constructor to a library, which would prevent an image of its start-up.
weft_sdk::bindings!({ inline: "package weft:started; world empty {}" });
weft_sdk::serve!(start: app);

fn app() -> Result<Router> {
    let color = std::env::var("COLOR")?;
    let key = secrets::get("key")?;
    let settings = format!("{color} {key} {}", config::get("size")?.unwrap_or_default());
    println!("starting with {key}");
    let stored = add_step(&std::env::var("MODE").unwrap_or_default(), &key)?;

    let began = Instant::now();
    let began_at = SystemTime::now();
    let boot = format!("{began_at:?}");
    let numbers = HashSet::<u32>::from_iter(0..40);
    let known = numbers.clone();
    let number = fastrand::u64(..);
    Ok(Router::new()
        .route("/", get(settings))
        .route("/stored", get(stored))
        .route("/boot", get(boot))
        .route("/calls", get(calls))
        .route("/later", get(async move || (Instant::now() > began).to_string()))
        .route("/age", get(async move || age(began, began_at)))
        .route(
            "/minutes",
            get(async move || (began.elapsed().as_secs() / 60).to_string()),
        )
        .route("/clock", get(async || format!("{:?}", Instant::now())))
        .route("/hash", get(async || RandomState::new().hash_one(0).to_string()))
        .route(
            "/fastrand",
            get(async move || format!("{number} {}", fastrand::u64(..))),
        )
        .route("/lookup", get(async move || known.contains(&7).to_string()))
        .route("/broken", get(broken))
        .route("/forgotten", get(async || drop(task::spawn(async {}))))
        .route("/timeout", get(timeouts))
        .route("/order", get(async move || format!("{numbers:?}")))
        .route("/print", get(async || println!("a line from a handler")))
        .route("/random", get(async || format!("{:?}", random(16))))
        .route("/echo/{*rest}", any(echo))
        .route("/mirror", any(async |body: Body| body))
        .route("/stream", get(stream))
        .route("/spawn", get(spawn))
        .route(
            "/wrong-length",
            get(async || ([("content-length", "2")], "three")),
        ))
}

fn add_step(mode: &str, key: &str) -> Result<String> {
    match mode {
        "fail" => return Err(std::io::Error::other(format!("{key} is not valid")).into()),
        "check" if key.starts_with("invalid") => return add_step("fail", key),
        "random" => return Ok(format!("{:?}", random(8))),
        "read" => return Ok(format!("{:?}", sql::query::<String>("SELECT 'a row'", ())?)),
        "set" => kv::open("default")?.set("key", b"value")?,
        "create" => drop(sql::execute("CREATE TABLE IF NOT EXISTS notes (text TEXT)", ())?),
        "random-and-fail" => return add_step("fail", &format!("{key} {:?}", random(1).len())),
        "batch" => {
            let mut batch = sql::Batch::new();
            batch
                .query("SELECT $1", ("DROP",))
                .execute("DELETE FROM notes", ());
            batch.run()?;
        }
        "post" => drop(weft_sdk::block_on(
            weft_sdk::http::post("http://127.0.0.1:9").send(),
        )?),
        "read-and-create" => {
            sql::query::<u8>("SELECT 1", ())?;
            // The host must notice the write although the guest ignores its error.
            let _ = sql::execute("CREATE TABLE notes (text TEXT)", ());
        }
        "tables" => {
            return Ok(format!(
                "{:?}",
                sql::query::<String>("SELECT name FROM sqlite_master", ())?
            ));
        }
        "large" => return Ok(vec![1_u8; 6 << 20].leak().len().to_string()),
        _ => {}
    }
    Ok(String::new())
}

fn random(len: u64) -> Vec<u8> {
    wasip2::random::random::get_random_bytes(len)
}

async fn calls() -> String {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    (CALLS.fetch_add(1, Ordering::Relaxed) + 1).to_string()
}

/// Describes the head of the request, and appends its body.
async fn echo(method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Vec<u8> {
    let is_given = |name: &str| name == "host" || name == "connection" || name.starts_with("x-test");
    let headers = headers.iter().filter(|(name, _)| is_given(name.as_str()));
    let mut lines = Vec::from_iter(headers.map(|(name, value)| format!("{name}={value:?}")));
    lines.sort();

    [format!("{method} {uri} {}\n", lines.join(" ")).as_bytes(), &body].concat()
}

async fn stream() -> Body {
    Body::from_stream(futures::stream::iter(["one ", "two"].map(Ok::<_, Infallible>)))
}

/// The task outlasts every test, so the response arrives only if it does not wait for the task.
async fn spawn() -> &'static str {
    task::spawn(time::sleep(Duration::from_secs(3600))).detach();
    "spawned"
}

/// Returns the seconds since the start-up, by the monotonic clock and by the wall clock.
fn age(began: Instant, began_at: SystemTime) -> String {
    let by_wall = began_at.elapsed().unwrap_or_default();
    format!("[{}, {}]", began.elapsed().as_secs_f64(), by_wall.as_secs_f64())
}

async fn broken() -> Body {
    Body::from_stream(futures::stream::iter([
        Ok("one "),
        Err("the second page is missing"),
    ]))
}

async fn timeouts() -> String {
    let late = time::timeout(Duration::from_millis(5), time::sleep(Duration::MAX)).await;
    let early = time::timeout(Duration::MAX, time::sleep(Duration::from_millis(5))).await;
    format!("{} {}", late.is_err(), early.is_ok())
}
