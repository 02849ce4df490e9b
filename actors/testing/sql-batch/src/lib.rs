//! Runs the lines of a request's body through `weft:sql-batch`: as a batch for `/batch`, and otherwise as overlapping queries.
//! The response has one line for each outcome.

wit_bindgen::generate!({
    world: "weft:batch-test/batch",
    path: ["../../../wit/deps/weft-sql.wit", "../../../wit/deps/weft-sql-batch.wit", "wit"],
    generate_all,
});

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use weft::sql_batch::batches::{self, Outcome, Statement};
use weft::sql_batch::json_rows;
use weft_guest_support::{Target, respond};

wasip2::http::proxy::export!(Batch);

struct Batch;

impl Guest for Batch {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        let body = request.consume().expect("the body of a request is taken once");
        let text = std::io::read_to_string(body.stream().expect("the stream of a body is taken once"))
            .unwrap_or_default();
        let lines = if Target::of(&request).path == "/batch" {
            batch(&text)
        } else {
            overlap(&text)
        };
        respond(response_out, 200, &lines.join("\n"));
    }
}

fn batch(text: &str) -> Vec<String> {
    let statement = |line: &str| Statement {
        text: line.to_owned(),
        params: Vec::new(),
        returns_rows: line.starts_with("SELECT"),
    };
    let line = |outcome| match outcome {
        Outcome::Rows(set) => format!("{:?}", set.rows),
        Outcome::Changed(rows) => format!("changed {rows}"),
    };
    match batches::run(&Vec::from_iter(text.lines().map(statement))) {
        Ok(outcomes) => outcomes.into_iter().map(line).collect(),
        Err(failure) => vec![format!("failed at {:?}: {:?}", failure.statement, failure.cause)],
    }
}

fn overlap(text: &str) -> Vec<String> {
    let queries = Vec::from_iter(text.lines().map(|line| (line.to_owned(), Vec::new(), true)));
    let outcomes = json_rows::overlap(&queries).into_iter();
    outcomes
        .map(|outcome| outcome.map_or_else(|error| format!("{error:?}"), |rows| rows.json))
        .collect()
}
