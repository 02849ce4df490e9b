//! A handler for WASI 0.3 that does what `/NAME/ARGUMENT` says. It imports and exports a part of `test:call/echo` as
//! asynchronous functions, so that it can be linked to `callee` or to itself.

wit_bindgen::generate!({
    inline: "
        package test:call;
        interface echo {
            text: async func(value: string) -> string;
            wait: async func(milliseconds: u32) -> u32;
            deep: async func(n: u32) -> u32;
            burn: async func();
            bytes: func(value: list<u8>) -> list<u8>;
        }
        world service {
            import echo;
            export echo;
        }
    ",
});

mod system;

use std::error::Error;
use std::hint::black_box;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures::future::join_all;
use test::call::echo;
use wasip3::http::types::{ErrorCode, Request, Response};
use wasip3::wit_stream;
use weft_async_support::{body_of, command, respond, streamed};
use wit_bindgen::{StreamResult, spawn_local};

wasip3::http::service::export!(Service);
export!(Service);

struct Service;

/// The number of requests that this instance has received.
static REQUESTS: AtomicU32 = AtomicU32::new(0);

impl wasip3::exports::http::handler::Guest for Service {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        REQUESTS.fetch_add(1, Relaxed);
        let (name, argument) = command(&request);
        match name.as_str() {
            "shout" => Ok(shout(request)),
            "refuse" => Err(ErrorCode::ConfigurationError),
            _ => Ok(respond(answer(&request, &name, argument).await)),
        }
    }
}

/// Returns each piece of the body in upper case as soon as it has it. Traps at a `!`.
fn shout(request: Request) -> Response {
    let mut body = body_of(request);
    let (mut writer, reader) = wit_stream::new();
    spawn_local(async move {
        while let (StreamResult::Complete(_), piece) = body.read(Vec::with_capacity(64 << 10)).await {
            assert!(!piece.contains(&b'!'));
            writer.write_all(piece.to_ascii_uppercase()).await;
        }
    });
    streamed(reader)
}

async fn answer(request: &Request, name: &str, argument: String) -> Result<String, Box<dyn Error>> {
    let number: u32 = argument.parse().unwrap_or_default();
    Ok(match name {
        "head" => format!("{:?} {:?}", request.get_scheme(), request.get_authority()),
        // Waits until the instance has had that many requests, and returns their number.
        "count" => {
            println!("request {} waits", REQUESTS.load(Relaxed));
            while REQUESTS.load(Relaxed) < number {
                sleep(5).await;
            }
            REQUESTS.load(Relaxed).to_string()
        }
        "print" => {
            let (mut writer, reader) = wasip3::wit_stream::new();
            let written = wasip3::cli::stdout::write_via_stream(reader);
            writer.write_all(b"a line of WASI 0.3\n".to_vec()).await;
            drop(writer);
            format!("{:?}", written.await)
        }
        "later" => {
            spawn_local(async {
                sleep(50).await;
                println!("work after the response");
            });
            String::new()
        }
        "burn" => burn(),
        "hoard" => black_box(vec![1_u8; 1 << 30]).len().to_string(),
        "call" => format!("{} {:?}", echo::text(argument).await, echo::bytes(&[1, 2])),
        "call-many" => format!("{:?}", join_all((0..3).map(|_| echo::wait(number))).await),
        "call-deep" => echo::deep(number).await.to_string(),
        "call-burn" => format!("{:?}", echo::burn().await),
        "fetch" => system::fetch(&argument).await?,
        "file" => system::file(argument).await?,
        "list" => system::list(number).await?,
        "tcp" => system::tcp(&argument).await?,
        "try-tcp" => system::tcp(&argument).await.unwrap_or_else(|_| report_error()),
        "env" => format!(
            "{:?} {:?}",
            wasip3::cli::environment::get_environment(),
            wasip3::cli::environment::get_arguments()
        ),
        _ => panic!("it was asked to trap"),
    })
}

/// Logs an error as an SDK does.
fn report_error() -> String {
    let stderr = wasip2::cli::stderr::get_stderr();
    stderr.check_write().expect("stderr is open");
    stderr.write_zeroes(0).expect("stderr is open");
    stderr
        .blocking_write_and_flush(b"{\"level\": \"error\", \"message\": \"no connection\"}\n")
        .expect("stderr is open");
    "recovered".to_owned()
}

async fn sleep(milliseconds: u32) {
    wasip3::clocks::monotonic_clock::wait_for(u64::from(milliseconds) * 1_000_000).await;
}

fn burn() -> ! {
    loop {
        black_box(());
    }
}

impl exports::test::call::echo::Guest for Service {
    async fn text(value: String) -> String {
        sleep(1).await;
        value
    }

    async fn wait(milliseconds: u32) -> u32 {
        sleep(milliseconds).await;
        milliseconds
    }

    async fn deep(n: u32) -> u32 {
        if n == 0 { 0 } else { echo::deep(n - 1).await + 1 }
    }

    async fn burn() {
        burn()
    }

    fn bytes(value: Vec<u8>) -> Vec<u8> {
        value
    }
}
