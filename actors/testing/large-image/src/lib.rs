//! Starts with 40 MiB of memory, like an interpreter with its modules.
//!
//! `/?before=MS&mib=N&after=MS` waits, fills that much of its initial memory with one instruction, and waits again.

use std::sync::Mutex;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use weft_guest_support::{Target, respond, sleep};

wasip2::http::proxy::export!(LargeImage);

static IMAGE: Mutex<[u8; 40 << 20]> = Mutex::new([0; 40 << 20]);

struct LargeImage;

impl Guest for LargeImage {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        let target = Target::of(&request);
        let len = usize::try_from(target.number("mib", 0) << 20).unwrap_or_default();
        sleep(target.millis("before", 0));

        let mut image = IMAGE.lock().expect("nothing else uses the image");
        image[..len].fill(1);
        std::hint::black_box(&*image);

        sleep(target.millis("after", 0));
        respond(response_out, 200, "ok\n");
    }
}
