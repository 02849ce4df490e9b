//! Takes `?n=` of the thing that the path names, and responds with the number that it got. With `?hold=1`, it then keeps them
//! until the host stops it.

wit_bindgen::generate!({
    inline: "package weft:greedy; world greedy {
        import wasi:keyvalue/atomics@0.2.0-draft2;
        import weft:passwords/hashing@0.1.0;
    }",
    path: ["../../../wit/deps/keyvalue-draft2.wit", "../../../wit/deps/weft-passwords.wit"],
    generate_all,
});

use std::any::Any;
use std::time::{Duration, Instant};

use wasi::keyvalue::{atomics::Cas, store};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{Fields, IncomingRequest, Method, OutgoingRequest, ResponseOutparam, Scheme};
use weft::passwords::hashing::{Algorithm, hash};
use weft_guest_support::{Body, Target, respond, sleep};

wasip2::http::proxy::export!(Greedy);

struct Greedy;

impl Guest for Greedy {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let target = Target::of(&request);
        let padding = match target.path.as_str() {
            "/held" => {
                return Body::start(out, 200, &[("grip-hold", b"stream"), ("grip-channel", b"news")])
                    .finish(None);
            }
            "/connected" => return respond(out, 200, "1"),
            "/text" => " ".repeat(1 << 20),
            _ => String::new(),
        };
        let kept: Vec<_> = (0..target.number("n", 1)).map_while(|_| take(&target)).collect();
        let text = format!("{}{padding}", kept.len());
        if target.text("hold").is_none() {
            return respond(out, 200, &text);
        }

        // The body stays unfinished, because a wait for a timer after a finished response returns the slot.
        let mut body = Body::start(out, 200, &[("content-length", text.len().to_string().as_bytes())]);
        if body.write(text.as_bytes()).is_ok() {
            sleep(Duration::from_secs(3_600));
        }
    }
}

fn take(target: &Target) -> Option<Box<dyn Any>> {
    let long = || "x".repeat(1 << 20);
    Some(match target.path.as_str() {
        "/instance" | "/text" => Box::new(()),
        "/processor" => {
            let start = Instant::now();
            while start.elapsed() < Duration::from_millis(1) {}
            Box::new(())
        }
        "/log" => {
            println!("{}", "x".repeat(4_000));
            Box::new(())
        }
        "/hash" => Box::new(hash(b"secret", Algorithm::Bcrypt(8)).ok()?),
        "/file" => Box::new(std::fs::File::open("/files/0").ok()?),
        "/listing" => {
            let (root, _) = wasip2::filesystem::preopens::get_directories().pop()?;
            Box::new(root.read_directory().ok()?)
        }
        "/connection" => {
            let request = OutgoingRequest::new(Fields::new());
            request.set_scheme(Some(&Scheme::Http)).ok()?;
            request.set_authority(target.text("to").as_deref()).ok()?;
            request.set_path_with_query(Some("/")).ok()?;
            let sent = outgoing_handler::handle(request, None).ok()?;
            sent.subscribe().block();
            Box::new(sent.get()?.ok()?.ok()?)
        }
        "/method" => {
            let request = OutgoingRequest::new(Fields::new());
            request.set_method(&Method::Other(long())).ok()?;
            Box::new(request)
        }
        "/head" => {
            let text = "x".repeat(60_000);
            let request =
                OutgoingRequest::new(Fields::from_list(&[("x".to_owned(), text.clone().into())]).ok()?);
            request.set_path_with_query(Some(&format!("/{text}"))).ok()?;
            Box::new(request)
        }
        "/bucket" => Box::new(store::open(&long()).ok()?),
        "/swap" => Box::new(Cas::new(&store::open("").ok()?, "large").ok()?),
        "/store" => Box::new(store::open("").ok()?.set("large", long().as_bytes()).ok()?),
        _ => return None,
    })
}
