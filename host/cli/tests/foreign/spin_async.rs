//! Components for Spin's SDKs 6 and 7. Each keeps only the branch with its name, and the imports of that.

use std::env::var;

use spin_sdk::http::body::IncomingBodyExt as _;
use spin_sdk::http::{Request, post};
use spin_sdk::{http_service, key_value, pg, redis, sqlite, variables};

#[http_service]
async fn handle(request: Request) -> anyhow::Result<String> {
    Ok(match env!("CARGO_CRATE_NAME") {
        "route" => request.headers()["spin-path-info"].to_str()?.to_owned(),
        "key_value" => {
            let store = key_value::Store::open_default().await?;
            store.set("key", "stored").await?;
            let keys = store.get_keys().await.collect().await?;
            String::from_utf8(store.get(&keys[0]).await?.unwrap_or_default())?
        }
        "variables" => variables::get("greeting").await?,
        "sqlite" => {
            let database = sqlite::Connection::open_default().await?;
            database.execute("CREATE TABLE t (n);", []).await?;
            database
                .execute("INSERT INTO t VALUES (?);", [sqlite::Value::Integer(41)])
                .await?;
            let rows = database.execute("SELECT n FROM t", []).await?.collect().await?;
            (rows[0].get::<i64>(0).unwrap_or_default() + database.last_insert_rowid().await).to_string()
        }
        "redis" => {
            let server = redis::Connection::open(var("REDIS")?).await?;
            server.set("n", "41").await?;
            server.incr("n").await?.to_string()
        }
        "postgres" => {
            let session = pg::Connection::open(var("POSTGRES")?).await?;
            let rows = session
                .query("SELECT $1 + 1 AS n", vec![41.into()])
                .await?
                .collect()
                .await?;
            rows[0].get::<i32>("n").unwrap_or_default().to_string()
        }
        "outbound" => String::from_utf8(
            post(var("TARGET_URL")?, "relayed")
                .await?
                .into_body()
                .bytes()
                .await?
                .into(),
        )?,
        _ => std::fs::read_to_string("note.txt")?,
    })
}
