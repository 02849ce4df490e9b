//! Shortens the log of a project's host to the parts that a developer needs.

use std::io::{BufRead as _, BufReader, Read};

use serde_json::{Map, Value};

use crate::output::print_stderr;
use crate::table::text;

const SKIPPED_FIELDS: [&str; 8] = [
    "message",
    "actor",
    "invocation",
    "trace_id",
    "source",
    "caller",
    "elapsed_ms",
    "detail",
];
/// Backtrace frames to omit: unnamed functions and Rust's panic machinery.
const SKIPPED_FRAMES: [&str; 7] = [
    "<wasm function",
    "!abort",
    "::abort",
    "::panicking::",
    "::backtrace::",
    "__rustc",
    "rust_panic",
];

/// Reads a JSON log until it ends, and prints each line in a short form.
pub(super) fn follow(log: impl Read) {
    let mut last_failed = Value::Null;
    for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
        let record: Value = serde_json::from_slice(&line).unwrap_or_default();
        let Some(fields) = record["fields"].as_object() else {
            print_stderr(&String::from_utf8_lossy(&line));
            continue;
        };
        // Print only the first failure of a request, because callers fail when their callee fails.
        if fields.contains_key("error.kind")
            && std::mem::replace(&mut last_failed, record["root_id"].clone()) == last_failed
            && !last_failed.is_null()
        {
            continue;
        }
        if fields.get("message").is_none_or(|message| message != "") {
            print_stderr(&shortened(fields));
        }
    }
}

fn shortened(fields: &Map<String, Value>) -> String {
    let field = |name| fields.get(name).and_then(Value::as_str);
    if let (Some(provider), Some(_)) = (field("provider"), field("stream")) {
        let name = provider.rsplit('/').next().unwrap_or(provider);
        return text(&format!("{name}: {}", field("message").unwrap_or_default()));
    }
    let who = field("actor")
        .and_then(|actor| actor.rsplit('/').next())
        .unwrap_or("weft");
    let mut line = format!("{who}: {}", field("message").unwrap_or_default());
    for (name, value) in fields
        .iter()
        .filter(|(name, _)| !SKIPPED_FIELDS.contains(&name.as_str()))
    {
        match value.as_str().filter(|_| name == "attributes") {
            Some(json) => line += &format!(" {json}"),
            None => line += &format!(" {name}={value}"),
        }
    }
    let detail = field("detail")
        .unwrap_or_default()
        .replace(": wasm trap:", "\nwasm trap:");
    let detail = detail
        .lines()
        .filter(|line| !SKIPPED_FRAMES.iter().any(|frame| line.contains(frame)));
    detail.fold(text(&line), |all, next| format!("{all}\n  {}", text(next)))
}

/// Extracts the cause of a failure from a guest's stderr: a Rust panic, a Python exception, or else the first line.
pub(super) fn reason(stderr: &[String]) -> Option<String> {
    if let Some((at, place)) = stderr
        .iter()
        .enumerate()
        .find_map(|(at, line)| Some((at, line.split_once("panicked at ")?.1)))
        && !stderr.iter().any(|line| is_traceback(line))
    {
        return Some(format!("{place} {}", stderr.get(at + 1)?));
    }
    let start = stderr
        .iter()
        .rposition(|line| is_traceback(line))
        .map_or(0, |at| at + 1);
    stderr[start..]
        .iter()
        .find(|line| line.starts_with(|c: char| !c.is_whitespace()))
        .cloned()
}

fn is_traceback(line: &str) -> bool {
    line.starts_with("Traceback (")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_failure_is_found_in_each_language() {
        for (stderr, expected) in [
            (
                "debug\n\nthread '<unnamed>' (1) panicked at src/lib.rs:9:4:\nno URL\nnote: run",
                Some("src/lib.rs:9:4: no URL"),
            ),
            (
                "Traceback (most recent call last):\n  File\nKeyError: 'a'\nthread panicked at lib.rs:1:\nPython threw",
                Some("KeyError: 'a'"),
            ),
            ("\nnope is not defined\nStack:", Some("nope is not defined")),
            ("", None),
        ] {
            assert_eq!(
                reason(&Vec::from_iter(stderr.lines().map(str::to_owned))).as_deref(),
                expected
            );
        }
    }
}
