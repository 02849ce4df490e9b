//! Starts a Postgres server that syncs its commits to disk, prints its URL, and runs until standard input ends.

#![expect(clippy::print_stdout, reason = "the URL is what this program prints")]

use std::io;

fn main() -> io::Result<()> {
    let server =
        weft_servers::Postgres::start_with(&["fsync=on", "synchronous_commit=on", "max_connections=100"]);
    println!("{}", server.url());
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
