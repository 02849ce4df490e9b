//! The callee of `bench-types`, with one more optional field in each record.

#[path = "../../bench-types/src/callee.rs"]
mod callee;

wit_bindgen::generate!({ world: "callee" });

struct Actor;
export!(Actor);
