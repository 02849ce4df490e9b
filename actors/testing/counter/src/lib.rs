//! Shows whether a request and its nested call use the same stores from beginning to end.
//!
//! Each request has a new counter in a key, in a row of the table `counts` and in the size of an object. It adds one before it
//! reads its body and one afterwards, and then lets the linked actor add one. It fails unless each store counts 1, 2 and 3.

wit_bindgen::generate!({
    world: "test:counter/counter",
    path: [
        "../../../wit/deps/io.wit",
        "../../../wit/deps/blobstore.wit",
        "../../../wit/deps/keyvalue.wit",
        "../../../wit/deps/weft-sql.wit",
        "wit",
    ],
    with: {
        "wasi:io/error@0.2.12": wasip2::io::error,
        "wasi:io/poll@0.2.12": wasip2::io::poll,
        "wasi:io/streams@0.2.12": wasip2::io::streams,
    },
    generate_all,
});

use std::error::Error;
use std::io::Write as _;

use exports::test::counter::counts as exported;
use test::counter::counts;
use wasi::blobstore::blobstore;
use wasi::blobstore::types::OutgoingValue;
use wasi::keyvalue::{atomics, store};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use wasip2::random::random::get_random_u64;
use weft::sql::database;
use weft::sql::types::Value;
use weft_guest_support::respond;

wasip2::http::proxy::export!(Counter);
export!(Counter);

struct Counter;

type Answer<T> = Result<T, Box<dyn Error>>;

impl Guest for Counter {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        match count_to_three(&request) {
            Ok(()) => respond(response_out, 200, "counted"),
            Err(error) => respond(response_out, 409, &error.to_string()),
        }
    }
}

impl exported::Guest for Counter {
    fn add(name: String) -> Result<Vec<u64>, String> {
        add(&name).map_err(|error| format!("in the callee: {error}"))
    }
}

fn count_to_three(request: &IncomingRequest) -> Answer<()> {
    let name = get_random_u64().to_string();
    let first = add(&name)?;
    if request.path_with_query().as_deref() == Some("/tell") {
        println!("has counted once");
    }

    let body = request.consume().map_err(|()| "the body was taken")?;
    let stream = body.stream().map_err(|()| "the stream was taken")?;
    while stream.blocking_read(1).is_ok() {}

    let sums = [first, add(&name)?, counts::add(&name)?];
    if sums != [[1; 3], [2; 3], [3; 3]] {
        return Err(format!("the stores were mixed: {sums:?}").into());
    }
    Ok(())
}

fn add(name: &str) -> Answer<Vec<u64>> {
    let in_key = atomics::increment(&store::open("default")?, name, 1)?;
    Ok(vec![in_key, add_to_row(name)?, add_to_object(name)?])
}

fn add_to_row(name: &str) -> Answer<u64> {
    let statement =
        "INSERT INTO counts VALUES ($1, 1) ON CONFLICT (name) DO UPDATE SET n = counts.n + 1 RETURNING n";
    let found = database::query(statement, &[Value::Text(name.to_owned())])?;

    match found.rows.concat()[..] {
        [Value::Integer(sum)] => Ok(sum.try_into()?),
        _ => Err("the statement has returned no sum".into()),
    }
}

fn add_to_object(name: &str) -> Answer<u64> {
    let container = blobstore::create_container("counts").or_else(|_| blobstore::get_container("counts"))?;
    let sum = if container.has_object(name)? {
        container.object_info(name)?.size + 1
    } else {
        1
    };

    let value = OutgoingValue::new_outgoing_value();
    let mut stream = value
        .outgoing_value_write_body()
        .map_err(|()| "the stream was taken")?;
    container.write_data(name, &value)?;
    stream.write_all(&vec![0; sum.try_into()?])?;
    drop(stream);

    OutgoingValue::finish(value)?;
    Ok(sum)
}
