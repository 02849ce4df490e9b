//! Measures calls with strings, records and bytes, and answers such calls.

mod callee;

use std::time::Instant;

use bench::orders::orders::{self, File, Line};

wit_bindgen::generate!({ world: "both" });

struct Actor;
export!(Actor);

impl exports::bench::orders::timing::Guest for Actor {
    fn median(function: String, calls: u32) -> u64 {
        let lines = vec![
            Line {
                item: "a woollen rug".to_owned(),
                count: 2,
                cents: 12_900
            };
            10
        ];
        let file = File {
            name: "rug.png".to_owned(),
            data: vec![7; 1_000_000],
        };
        let timed = |_| {
            let started = Instant::now();
            match function.as_str() {
                "text" => assert_eq!(orders::text(&file.name), file.name),
                "lines" => assert_eq!(orders::lines(&lines).len(), lines.len()),
                "bytes" => assert_eq!(orders::bytes(&file.data).len(), file.data.len()),
                _ => assert_eq!(orders::upload(&file).data.len(), file.data.len()),
            }
            started.elapsed()
        };
        let mut times: Vec<_> = (0..calls).map(timed).collect();
        times.sort();
        times[times.len() / 2].as_nanos() as u64
    }
}
