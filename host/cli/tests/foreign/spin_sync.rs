//! Components for Spin's SDKs 3 to 5. Each keeps only the branch with its name, and the imports of that.

use std::env::var;

use spin_sdk::http::{Request, Response, send};
use spin_sdk::{http_component, key_value, mysql, pg3, redis, sqlite, variables};

#[http_component]
async fn handle(request: Request) -> anyhow::Result<Response> {
    let text = match env!("CARGO_CRATE_NAME") {
        "route" => request
            .header("spin-path-info")
            .and_then(|value| value.as_str())
            .unwrap_or_default()
            .to_owned(),
        "key_value" => {
            let store = key_value::Store::open_default()?;
            store.set("key", b"stored")?;
            String::from_utf8(store.get(&store.get_keys()?[0])?.unwrap_or_default())?
        }
        "variables" => variables::get("greeting")?,
        "sqlite" => {
            let database = sqlite::Connection::open_default()?;
            database.execute("CREATE TABLE t (n);", &[])?;
            database.execute("INSERT INTO t VALUES (?);", &[sqlite::Value::Integer(41)])?;
            database.execute("SELECT n + 1 FROM t", &[])?.rows[0]
                .get::<i64>(0)
                .unwrap_or_default()
                .to_string()
        }
        "redis" => {
            let server = redis::Connection::open(&var("REDIS")?)?;
            server.set("n", &b"41".to_vec())?;
            server.incr("n")?.to_string()
        }
        "postgres" => {
            let result = pg3::Connection::open(&var("POSTGRES")?)?.query("SELECT $1 + 1", &[41.into()])?;
            <i32 as pg3::Decode>::decode(&result.rows[0][0])?.to_string()
        }
        "mysql" => format!("{:?}", mysql::Connection::open("mysql://localhost").err()),
        "outbound" => {
            let response: Response = send(Request::post(var("TARGET_URL")?, "relayed").build()).await?;
            String::from_utf8(response.into_body())?
        }
        _ => std::fs::read_to_string("note.txt")?,
    };
    Ok(Response::new(200, text))
}
