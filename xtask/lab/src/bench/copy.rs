//! Copies a million rows from SQLite to Postgres, and a million keys from redb to Redis, while a client writes.
//!
//! The baseline is the build of `--before`. The pause is the longest time that one of the client's writes has taken.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use weft_servers::{Postgres, Process};
use xtask::{cache, sh};

use super::process::{Kind, Server, memory_kib, send};
use super::{Row, Subjects, measured, median};
use crate::hosts::free_address;

/// The number of rounds. A copy takes too long for more.
const ROUNDS: usize = 3;
/// The number of rows or keys that one request adds.
const BATCH_LEN: u32 = 500;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const COPY_LIMIT: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Rows,
    Keys,
}

/// The figures of one copy.
struct Outcome {
    seconds: f64,
    pause_ms: f64,
    /// The largest amount by which the host's own memory has grown.
    growth_mib: f64,
    is_complete: bool,
}

pub(super) fn measure(subjects: &Subjects, rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    let before = subjects
        .before
        .as_ref()
        .context("the part `copy` needs --before")?;
    let (count, rounds) = if subjects.quick {
        (50_000, 1)
    } else {
        (1_000_000, ROUNDS)
    };
    let mut raw = serde_json::Map::new();
    for (data, what) in [
        (Data::Rows, "rows from SQLite to Postgres"),
        (Data::Keys, "keys from redb to Redis"),
    ] {
        let mut outcomes = [Vec::new(), Vec::new()];
        for round in 1..=rounds {
            eprintln!("Copying {count} {what}, round {round}");
            for (outcomes, weft) in outcomes.iter_mut().zip([&subjects.weft, before]) {
                outcomes.push(copy(subjects, weft, data, count)?);
            }
        }
        let tenth = copy(subjects, &subjects.weft, data, count / 10)?;
        let [ours, theirs] = &outcomes;
        anyhow::ensure!(
            ours.iter().all(|outcome| outcome.is_complete),
            "a copy of {what} was refused"
        );
        let name = if theirs.iter().all(|outcome| outcome.is_complete) {
            "before"
        } else {
            "before, which gave up,"
        };
        let mut compare = |what: String, unit, figure: fn(&Outcome) -> f64, (reach, limit)| {
            let [ours, theirs] =
                [ours, theirs].map(|outcomes| outcomes.iter().map(figure).collect::<Vec<_>>());
            raw.insert(what.clone(), json!([ours, theirs]));
            let ratio = median(
                ours.iter()
                    .zip(&theirs)
                    .map(|(ours, theirs)| ours / theirs)
                    .collect(),
            );
            let (weft, baseline) = (
                format!("{:.1} {unit}", median(ours)),
                format!("{name} {:.1} {unit}", median(theirs)),
            );
            Row {
                what,
                weft,
                baseline,
                ratio: Some(ratio),
                reach,
                met: Some(ratio <= limit),
            }
        };
        rows.extend([
            compare(
                format!("copy of {count} {what}"),
                "s",
                |outcome| outcome.seconds,
                ("at most 2 times", 2.0),
            ),
            compare(
                format!("pause of writes, {what}"),
                "ms",
                |outcome| outcome.pause_ms,
                ("at most 1 times", 1.0),
            ),
            Row {
                what: format!("additional memory, {what}"),
                weft: format!(
                    "{:.0} MiB",
                    median(ours.iter().map(|outcome| outcome.growth_mib).collect())
                ),
                baseline: format!("for a tenth {:.0} MiB", tenth.growth_mib),
                ..Row::default()
            },
        ]);
    }
    Ok(raw.into())
}

fn copy(subjects: &Subjects, weft: &Path, data: Data, count: u32) -> anyhow::Result<Outcome> {
    let (address, folder) = (free_address()?, subjects.scratch.join("copy-data"));
    let (file, target) = (subjects.scratch.join("copy.yaml"), Target::start(data)?);
    cache::remove(&folder)?;
    fs::write(&file, manifest(subjects, data, None))?;
    let mut up = measured(weft);
    up.arg("up")
        .arg(&file)
        .args(["--http", &address.to_string(), "--data"])
        .arg(&folder);
    let server = Server::run(Kind::Other("weft with a store"), &mut up, address)?;
    fill(address, data, count)?;

    fs::write(&file, manifest(subjects, data, Some(&target.url())))?;
    let memory = || memory_kib(server.id(), "status", "RssAnon:");
    let (is_over, idle_kib) = (AtomicBool::new(false), memory()?);
    let write = || {
        let (mut pause, mut peak_kib, mut key) = (Duration::ZERO, idle_kib, 0);
        while !is_over.load(Relaxed) {
            // The step is a prime, so that the writes are spread over all data.
            key = (key + 104_729) % count;
            let started = Instant::now();
            match data {
                Data::Rows => execute(
                    address,
                    &format!("UPDATE orders SET amount = amount + 1 WHERE id = {key}"),
                ),
                Data::Keys => send(address, "PUT", &format!("/default/key{key:07}"), b"changed").map(drop),
            }?;
            (pause, peak_kib) = (pause.max(started.elapsed()), peak_kib.max(memory()?));
            thread::sleep(WRITE_INTERVAL);
        }
        anyhow::Ok((pause, peak_kib))
    };
    thread::scope(|scope| {
        let (writer, started) = (scope.spawn(write), Instant::now());
        let copied = sh::read(
            COPY_LIMIT,
            measured(weft)
                .arg("deploy")
                .arg(&file)
                .args(["--copy", "--data"])
                .arg(&folder),
        );
        let seconds = started.elapsed().as_secs_f64();
        is_over.store(true, Relaxed);
        let (pause, peak_kib) = writer.join().ok().context("the writer has panicked")??;
        let is_complete = copied.inspect_err(|error| eprintln!("{error:#}")).is_ok();
        Ok(Outcome {
            seconds,
            pause_ms: pause.as_secs_f64() * 1e3,
            growth_mib: (peak_kib - idle_kib) / 1024.0,
            is_complete,
        })
    })
}

fn manifest(subjects: &Subjects, data: Data, url: Option<&str>) -> String {
    let (guest, interface, capability, backends) = match data {
        Data::Rows => ("sql", "weft:sql", "sql", ["sqlite", "postgres"]),
        Data::Keys => ("kv", "wasi:keyvalue", "key-value", ["redb", "redis"]),
    };
    let mut provider = json!({ "capability": capability, "backend": backends[usize::from(url.is_some())] });
    if let Some(url) = url {
        provider["config"] = json!({ "url": url });
    }
    let actors = json!({
        "hello": { "component": subjects.guest("hello") },
        "data": { "component": subjects.guest(guest), "links": { interface: { "provider": "store" } } },
    });
    let routes = json!([{ "actor": "hello", "path": "/plain" }, { "actor": "data" }]);
    json!({ "apiVersion": "weft/v1", "name": "copy", "actors": actors, "providers": { "store": provider }, "routes": routes }).to_string()
}

fn execute(address: SocketAddr, statement: &str) -> anyhow::Result<()> {
    send(
        address,
        "POST",
        "/execute",
        json!({ "sql": statement }).to_string().as_bytes(),
    )
    .map(drop)
}

fn fill(address: SocketAddr, data: Data, count: u32) -> anyhow::Result<()> {
    if data == Data::Rows {
        execute(
            address,
            "CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT NOT NULL, amount INTEGER, share REAL)",
        )?;
    }
    for first in (0..count).step_by(BATCH_LEN as usize) {
        let numbers = first..first + BATCH_LEN;
        if data == Data::Rows {
            let rows: Vec<_> = numbers
                .map(|n| format!("({n}, 'customer {n}', {n}, {n}.25)"))
                .collect();
            execute(address, &format!("INSERT INTO orders VALUES {}", rows.join(", ")))?;
        } else {
            let keys: Vec<_> = numbers.map(|n| format!("key{n:07}")).collect();
            send(
                address,
                "PUT",
                &format!("/many?keys={}", keys.join(",")),
                &[b'v'; 64],
            )?;
        }
    }
    Ok(())
}

/// An empty server, which stops on drop.
enum Target {
    Postgres(Postgres),
    Redis { _process: Process, address: SocketAddr },
}

impl Target {
    fn start(data: Data) -> anyhow::Result<Self> {
        if data == Data::Rows {
            return Ok(Self::Postgres(crate::hosts::durable_postgres()));
        }
        let (address, mut redis) = (
            free_address()?,
            measured(weft_servers::program("redis", "redis-server")),
        );
        redis.args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            &address.port().to_string(),
        ]);
        Ok(Self::Redis {
            _process: Process::start(redis.stdout(Stdio::null())),
            address,
        })
    }

    fn url(&self) -> String {
        match self {
            Self::Postgres(server) => server.url(),
            Self::Redis { address, .. } => format!("redis://{address}"),
        }
    }
}
