//! The requests that an actor which computes serves in time, while it gets three times as many as it can serve.
//!
//! The actor has the default limits. The clients arrive at a steady rate, whatever has happened to earlier ones.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use super::process::{Kind, Server};
use super::{Row, Subjects, hostile};

/// What the actor does before it computes.
const CASES: [(&str, &str); 2] = [
    ("computes for 30 ms", ""),
    ("waits for 100 ms, then computes", "sleep:100,"),
];
const COMPUTE: Duration = Duration::from_millis(30);
const PATIENCE: Duration = Duration::from_secs(2);
/// The load lasts twice as long, and its second half is measured.
const MEASURED: Duration = Duration::from_secs(5);
const SHARE_MIN: f64 = 0.8;

pub(super) fn measure(subjects: &Subjects, rows: &mut Vec<Row>) -> anyhow::Result<Value> {
    hostile::write_app(subjects)?;
    let server = Server::start(Kind::Arena, subjects)?;
    let steps = format!("compute:{},answer", rounds_of_loop(server.address)?);
    let capacity = capacity(server.address, &steps)?;

    let mut all = serde_json::Map::new();
    for (name, first) in CASES {
        eprintln!("Overloading an actor that {name}");
        let served = served_in_time(server.address, &format!("{first}{steps}"), 3.0 * capacity);

        rows.push(Row {
            what: format!("served in time at 3 times the capacity: {name}"),
            weft: format!("{served:.0}/s"),
            baseline: format!("capacity {capacity:.0}/s"),
            ratio: Some(served / capacity),
            reach: "at least 0.8",
            met: Some(served >= SHARE_MIN * capacity),
        });
        all.insert(
            name.to_owned(),
            json!({ "served_per_s": served, "capacity_per_s": capacity }),
        );
    }
    Ok(Value::Object(all))
}

/// The rounds of the actor's loop that take [`COMPUTE`].
fn rounds_of_loop(address: SocketAddr) -> anyhow::Result<u128> {
    const ROUNDS: u128 = 100_000_000;
    ensure!(is_served(address, "answer"), "the actor does not answer");

    let began = Instant::now();
    ensure!(
        is_served(address, &format!("compute:{ROUNDS},answer")),
        "the actor's loop is too slow"
    );
    Ok(ROUNDS * COMPUTE.as_nanos() / began.elapsed().as_nanos())
}

/// The requests in a second, from enough clients to keep all processors busy.
fn capacity(address: SocketAddr, steps: &str) -> anyhow::Result<f64> {
    let clients = 2 * std::thread::available_parallelism()?.get();
    let began = Instant::now();
    let client = || {
        std::iter::from_fn(|| (began.elapsed() < MEASURED).then(|| is_served(address, steps)))
            .filter(|served| *served)
            .count()
    };

    let served: usize = std::thread::scope(|scope| {
        let running = Vec::from_iter((0..clients).map(|_| scope.spawn(client)));
        running
            .into_iter()
            .flat_map(std::thread::ScopedJoinHandle::join)
            .sum()
    });
    Ok(served as f64 / began.elapsed().as_secs_f64())
}

/// The answers in a second that come within [`PATIENCE`], while requests arrive at `rate`.
fn served_in_time(address: SocketAddr, steps: &str, rate: f64) -> f64 {
    let began = Instant::now();
    let client = || is_served(address, steps) && (MEASURED..2 * MEASURED).contains(&began.elapsed());
    let arrivals = (0..).map(|number| Duration::from_secs_f64(f64::from(number) / rate));

    let served = std::thread::scope(|scope| {
        let running = Vec::from_iter(arrivals.take_while(|at| *at < 2 * MEASURED).map(|at| {
            std::thread::sleep(at.saturating_sub(began.elapsed()));
            scope.spawn(client)
        }));
        running
            .into_iter()
            .flat_map(std::thread::ScopedJoinHandle::join)
            .filter(|served| *served)
            .count()
    });
    served as f64 / MEASURED.as_secs_f64()
}

fn is_served(address: SocketAddr, steps: &str) -> bool {
    let status = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("GET /scripted?steps={steps} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes())?;

        let mut status = [0; 12];
        stream.read_exact(&mut status).map(|()| status)
    };
    status().is_ok_and(|status| status == *b"HTTP/1.1 200")
}
