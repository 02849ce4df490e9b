//! Floods the log through each of its three interfaces.

use std::io::Write as _;

use crate::wasi::logging::logging::{Level, log};

/// Writes one line of `len` bytes through each interface. Standard output accepts it only in parts.
pub fn line(len: usize) -> String {
    let line = "x".repeat(len);
    let _ = writeln!(std::io::stdout(), "{line}");
    let _ = writeln!(std::io::stderr(), "{line}");
    log(Level::Error, "hostile", &line);
    log(Level::Error, &line, "and a context as long");
    "logged\n".to_owned()
}

/// Writes `n` lines, some of them empty.
pub fn flood(n: usize) -> String {
    for at in 0..n {
        match at % 4 {
            0 => println!(),
            1 => println!("line {at} of a flood"),
            2 => eprintln!("line {at} of a flood"),
            _ => log(Level::Warn, "", ""),
        }
    }
    "logged\n".to_owned()
}
