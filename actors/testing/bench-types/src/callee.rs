//! Returns each argument unchanged. Both versions of the interface share this file.

use crate::exports::bench::orders::orders::{File, Guest, Line};

impl Guest for crate::Actor {
    fn text(text: String) -> String {
        text
    }

    fn lines(lines: Vec<Line>) -> Vec<Line> {
        lines
    }

    fn bytes(data: Vec<u8>) -> Vec<u8> {
        data
    }

    fn upload(file: File) -> File {
        file
    }
}
