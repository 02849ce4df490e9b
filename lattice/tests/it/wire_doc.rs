//! Checks lattice/wire.md: every vector in it must be what the code encodes and decodes.

use std::fs;

use bytes::Bytes;
use weft_lattice::codec::{Limits, decode, encode};
use weft_lattice::envelope::{FailureKind, Reply, Request};

use crate::messages::messages;
use crate::vectors::vectors;
use crate::{envelope, from_hex, path, to_hex};

fn doc() -> String {
    fs::read_to_string(path("../lattice/wire.md")).expect("lattice/wire.md is there")
}

/// The bytes of the block that begins with "```hex" and `name`.
fn block(doc: &str, name: &str) -> Bytes {
    let start = format!("```hex {name}\n");
    let after = doc
        .split_once(&start)
        .unwrap_or_else(|| panic!("lattice/wire.md has no block {start:?}"))
        .1;
    from_hex(after.split_once("```").expect("a block has an end").0).into()
}

#[test]
fn the_documented_values_match_the_codec() {
    let doc = doc();
    let rows: Vec<Vec<&str>> = doc
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.strip_suffix("` |"))
        .map(|row| row.split("` | `").collect())
        .filter(|row: &Vec<&str>| row.len() == 3)
        .collect();
    let expected: Vec<String> = vectors()
        .iter()
        .map(|vector| {
            let bytes = encode(&vector.ty, &vector.value).unwrap();
            // Compare the debug output, because NaN does not equal itself.
            let read = decode(&vector.ty, &bytes, &Limits::default()).unwrap();
            assert_eq!(format!("{read:?}"), format!("{:?}", vector.value));
            format!(
                "| `{}` | `{}` | `{}` |",
                vector.type_text,
                vector.value_text,
                to_hex(&bytes)
            )
        })
        .collect();
    let written: Vec<String> = rows
        .iter()
        .map(|row| format!("| `{}` |", row.join("` | `")))
        .collect();
    assert_eq!(
        written,
        expected,
        "the table should be:\n{}\n",
        expected.join("\n")
    );
}

#[test]
fn the_documented_envelopes_match_the_code() {
    let doc = doc();
    for (name, request) in [
        ("request", envelope::request()),
        ("smallest request", envelope::smallest_request()),
        ("front call", envelope::front_call()),
        ("tool request", envelope::tool_request()),
    ] {
        let bytes = request.encode().unwrap();
        assert_eq!(to_hex(&block(&doc, name)), to_hex(&bytes), "{name}");
        assert_eq!(Request::decode(&bytes).unwrap(), request);
    }
    for (name, reply) in [
        ("reply", envelope::reply()),
        ("failed reply", envelope::failed_reply()),
    ] {
        let bytes = reply.encode();
        assert_eq!(to_hex(&block(&doc, name)), to_hex(&bytes), "{name}");
        assert_eq!(Reply::decode(&bytes).unwrap(), reply);
    }
}

#[test]
fn the_documented_messages_match_the_code() {
    let doc = doc();
    for (name, bytes) in messages() {
        assert_eq!(to_hex(&block(&doc, name)), to_hex(&bytes), "{name}");
    }
}

#[test]
fn every_kind_of_failure_is_documented() {
    let doc = doc();
    for kind in FailureKind::ALL {
        assert!(
            doc.contains(&format!("| `{}` |", kind.as_str())),
            "lattice/wire.md lacks {kind:?}"
        );
    }
}
