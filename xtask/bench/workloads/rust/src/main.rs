//! The workloads as an actor in the style of Weft's template.

mod common;

use common::{ARTICLES, FORTUNES, UPDATE, WORLD, page};
use serde_json::{Value as Json, json};
use weft::sql::database;
use weft::sql::types::{ResultSet, Value};
use weft::sql_batch::batches::{self, Outcome, Statement};
use wstd::http::{Body, Error, Request, Response};

wit_bindgen::generate!({
    inline: "package app:actors; world api { import weft:sql/database@0.1.0; import weft:sql-batch/batches@0.1.0; }",
    path: ["../../../../wit/deps/weft-sql.wit", "../../../../wit/deps/weft-sql-batch.wit"],
    world: "app:actors/api",
    generate_all,
});

const HAS_BATCHES: bool = !cfg!(feature = "before");

fn random() -> i64 {
    let mut bytes = [0; 2];
    wstd::rand::get_insecure_random_bytes(&mut bytes);
    i64::from(u16::from_le_bytes(bytes)) % 10_000 + 1
}

fn objects(set: &ResultSet) -> Vec<Json> {
    let plain = |value: &Value| match value {
        Value::Integer(value) => json!(value),
        Value::Text(value) => json!(value),
        Value::Boolean(value) => json!(value),
        _ => Json::Null,
    };
    set.rows
        .iter()
        .map(|row| set.columns.iter().zip(row.iter().map(plain)).collect())
        .collect()
}

fn rows(statement: &str, params: &[Value]) -> Result<Vec<Json>, Error> {
    Ok(objects(&database::query(statement, params)?))
}

/// Runs a statement with each list of parameters, and returns all rows.
fn for_each(text: &str, lists: impl Iterator<Item = Vec<Value>>) -> Result<Vec<Json>, Error> {
    let mut all = Vec::new();
    if HAS_BATCHES {
        let statements = lists.map(|params| Statement {
            text: text.to_owned(),
            params,
            returns_rows: text == WORLD,
        });
        for outcome in batches::run(&Vec::from_iter(statements))? {
            if let Outcome::Rows(set) = outcome {
                all.extend(objects(&set));
            }
        }
    } else {
        for params in lists {
            all.extend(rows(text, &params)?);
        }
    }
    Ok(all)
}

fn twenty(updates: bool) -> Result<Json, Error> {
    // The ids are sorted, so that two batches cannot deadlock.
    let mut ids = [(); 20].map(|()| random());
    ids.sort_unstable();
    let mut rows = for_each(WORLD, ids.iter().map(|id| vec![Value::Integer(*id)]))?;
    if updates {
        let update = |(row, id): (&mut Json, i64)| {
            let number = random();
            row["randomnumber"] = json!(number);
            vec![Value::Integer(number), Value::Integer(id)]
        };
        for_each(UPDATE, rows.iter_mut().zip(ids).map(update))?;
    }
    Ok(rows.into())
}

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let value = match request.uri().path() {
        "/plain" => json!({ "message": "Hello, World!" }),
        "/db" => rows(WORLD, &[Value::Integer(random())])?.remove(0),
        "/fortunes" => return Ok(Response::new(page(rows(FORTUNES, &[])?).into())),
        "/echo" => {
            return Ok(Response::new(Body::from_http_body(
                request.into_body().into_boxed_body(),
            )));
        }
        "/queries" | "/single-queries" => twenty(false)?,
        "/updates" | "/single-updates" => twenty(true)?,
        path => rows(
            ARTICLES,
            &[Value::Integer(path.trim_start_matches("/rows/").parse()?)],
        )?
        .into(),
    };
    Ok(Response::builder()
        .header("content-type", "application/json")
        .body(serde_json::to_vec(&value)?.into())?)
}
