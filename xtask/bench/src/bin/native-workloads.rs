//! The axum baseline of the workloads, with ten shared connections and prepared statements. Usage: `native-workloads PORT URL`.

#[path = "../../workloads/rust/src/common.rs"]
mod common;

use anyhow::Context as _;
use axum::body::Body;
use axum::http::{StatusCode, Uri};
use axum::routing::post;
use axum::serve::ListenerExt as _;
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, NoTls, Row, Statement};
use tokio_util::task::TaskTracker;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CONNECTIONS: usize = 10;

struct Connection {
    client: Client,
    world: Statement,
    update: Statement,
    fortunes: Statement,
    articles: Statement,
}

fn object(row: &Row) -> Value {
    let value = |at: usize, of_type: &Type| match *of_type {
        Type::INT4 => json!(row.get::<_, i32>(at)),
        Type::BOOL => json!(row.get::<_, bool>(at)),
        _ => json!(row.get::<_, Option<&str>>(at)),
    };
    row.columns()
        .iter()
        .enumerate()
        .map(|(at, column)| (column.name(), value(at, column.type_())))
        .collect()
}

impl Connection {
    async fn open(config: &Config, tasks: &TaskTracker) -> anyhow::Result<Self> {
        let stream = TcpStream::connect((
            "127.0.0.1",
            *config.get_ports().first().context("the URL has no port")?,
        ))
        .await?;
        stream.set_nodelay(true)?;
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        tasks.spawn(connection);
        Ok(Self {
            world: client.prepare(common::WORLD).await?,
            update: client.prepare(common::UPDATE).await?,
            fortunes: client.prepare(common::FORTUNES).await?,
            articles: client.prepare(common::ARTICLES).await?,
            client,
        })
    }

    async fn rows(
        &self,
        statement: &Statement,
        params: &[&(dyn ToSql + Sync)],
    ) -> anyhow::Result<Vec<Value>> {
        Ok(self
            .client
            .query(statement, params)
            .await?
            .iter()
            .map(object)
            .collect())
    }

    async fn world(&self, updates: bool) -> anyhow::Result<Value> {
        let [id, number] = [(); 2].map(|()| rand::random_range(1..=10_000_i32));
        let mut row = self
            .rows(&self.world, &[&id])
            .await?
            .pop()
            .context("a row is missing")?;
        if updates {
            row["randomnumber"] = json!(number);
            self.rows(&self.update, &[&number, &id]).await?;
        }
        Ok(row)
    }

    async fn answer(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        let value = match path {
            "/plain" => json!({ "message": "Hello, World!" }),
            "/db" => self.world(false).await?,
            "/fortunes" => return Ok(common::page(self.rows(&self.fortunes, &[]).await?).into()),
            "/queries" | "/updates" => try_join_all((0..20).map(|_| self.world(path == "/updates")))
                .await?
                .into(),
            _ => self
                .rows(
                    &self.articles,
                    &[&path.trim_start_matches("/rows/").parse::<i32>()?],
                )
                .await?
                .into(),
        };
        Ok(serde_json::to_vec(&value)?)
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let argument = |at| {
        std::env::args()
            .nth(at)
            .context("expected a port and the URL of Postgres")
    };
    let (config, tasks) = (argument(2)?.parse()?, TaskTracker::new());
    let pool: &[Connection] = try_join_all((0..CONNECTIONS).map(|_| Connection::open(&config, &tasks)))
        .await?
        .leak();
    let answer = move |uri: Uri| async move {
        let answered = pool[rand::random_range(0..CONNECTIONS)].answer(uri.path()).await;
        answered.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
    };
    let listener = TcpListener::bind(("127.0.0.1", argument(1)?.parse()?)).await?;
    Ok(axum::serve(
        listener.tap_io(|stream| drop(stream.set_nodelay(true))),
        axum::Router::new()
            .route("/echo", post(async |body: Body| body))
            .fallback(answer),
    )
    .await?)
}
