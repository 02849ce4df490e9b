//! Reads its inputs in `wizer-initialize`, and returns them over HTTP.
//!
//! The configuration key `fault` makes the initialization fail: `panic`, `exit`, `link`, `socket`, `open` or `memory`.

wit_bindgen::generate!({
    world: "weft:initialized-test/initialized",
    path: ["../../../wit/deps/config-rc1.wit", "wit"],
    generate_all,
});

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;
use std::{env, fs, hint, io, mem};

use wasip2::exports::http::incoming_handler;
use wasip2::http::types::{Fields, IncomingRequest, OutgoingRequest, ResponseOutparam};
use wasip2::random::random::get_random_u64;
use weft_guest_support::{Target, respond};

export!(Initialized);
wasip2::http::proxy::export!(Initialized);

struct Initialized;

struct State {
    inputs: String,
    seed: u64,
    at: Instant,
    /// Stands for a model.
    table: Vec<u8>,
}

static STATE: OnceLock<State> = OnceLock::new();
static CALLS: AtomicU32 = AtomicU32::new(0);

fn model() -> String {
    fs::read_to_string("/model.txt").unwrap_or_else(|error| error.kind().to_string())
}

fn input() -> String {
    io::read_to_string(io::stdin()).unwrap_or_else(|error| error.to_string())
}

impl Guest for Initialized {
    fn wizer_initialize() {
        let setting = |key| wasi::config::store::get(key).ok().flatten().unwrap_or_default();
        println!("the model is loading");
        assert_eq!(input(), "");
        match setting("fault").as_str() {
            "panic" => panic!("the model is \x1b[1mdamaged"),
            "exit" => std::process::exit(0),
            "link" => drop(wasip2::http::outgoing_handler::handle(
                OutgoingRequest::new(Fields::new()),
                None,
            )),
            "socket" => panic!(
                "{:?}",
                std::net::TcpListener::bind("127.0.0.1:0").map_err(|error| error.kind())
            ),
            "open" => mem::forget(fs::File::open("/model.txt")),
            "memory" => drop(hint::black_box(vec![1_u8; 200 << 20])),
            _ => {}
        }
        let variables: Vec<_> = env::vars()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        STATE.get_or_init(|| State {
            inputs: format!("{} {} {}", model(), setting("mode"), variables.join(",")),
            seed: get_random_u64(),
            at: Instant::now(),
            table: vec![7; 24 << 20],
        });
    }
}

impl incoming_handler::Guest for Initialized {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        let Some(state) = STATE.get() else {
            return respond(response_out, 200, "not initialized");
        };
        let text = match Target::of(&request).path.as_str() {
            "/seed" => state.seed.to_string(),
            "/random" => get_random_u64().to_string(),
            "/calls" => (CALLS.fetch_add(1, Ordering::Relaxed) + 1).to_string(),
            "/file" => model() + &input(),
            "/later" => (Instant::now() > state.at).to_string(),
            "/table" => state
                .table
                .iter()
                .step_by(4096)
                .all(|byte| *byte == 7)
                .to_string(),
            "/print" => {
                println!("a line from a handler");
                String::new()
            }
            _ => state.inputs.clone(),
        };
        respond(response_out, 200, &text);
    }
}
