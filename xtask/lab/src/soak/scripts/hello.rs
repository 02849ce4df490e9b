//! The service of the container: it returns the same line as the guest `hello`. It uses only the standard library, and
//! one thread, so that the container is as small as it can be.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

const RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: 17\r\n\
                        connection: close\r\n\r\nHello from Weft!\n";

fn main() -> std::io::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_default();
    for mut stream in TcpListener::bind(address)?.incoming().flatten() {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        lines.take_while(|line| !line.is_empty()).for_each(drop);
        // The client may have left.
        let _ = stream.write_all(RESPONSE.as_bytes());
    }
    Ok(())
}
