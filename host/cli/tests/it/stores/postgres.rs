//! `wasmcloud:postgres@0.1.1-draft` with a real Postgres server.

use weft_servers::Postgres;

use crate::support::apps::component;
use crate::support::guests::POSTGRES;
use crate::support::{AppFile, Weft, weft};

fn app(backend: &str) -> AppFile {
    let guest = component(POSTGRES);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: ledger
actors:
  books:
    component: {guest}
    links:
      wasmcloud:postgres: {{ provider: tables }}
providers:
  tables: {{ capability: sql, backend: {backend} }}
routes:
  - actor: books
"
    ))
}

fn on(server: &Postgres) -> AppFile {
    app(&format!("postgres, config: {{ url: \"{}\" }}", server.url()))
}

/// For each type: how the server prints a value of it as text (`t`), and the value that the guest gets (`v`).
const VALUES: &str = r#"int8: t=PgValue::Text("-9223372036854775808") | v=PgValue::Int8(-9223372036854775808)
int8[]: t=PgValue::Text("{1,-2}") | v=PgValue::Int8Array([1, -2])
int4: t=PgValue::Text("-7") | v=PgValue::Int4(-7)
int4[]: t=PgValue::Text("{}") | v=PgValue::Int4Array([])
int2: t=PgValue::Text("7") | v=PgValue::Int2(7)
int2[]: t=PgValue::Text("{3}") | v=PgValue::Int2Array([3])
bool: t=PgValue::Text("true") | v=PgValue::Bool(true)
bool[]: t=PgValue::Text("{t,f}") | v=PgValue::BoolArray([true, false])
float8: t=PgValue::Text("1") | v=PgValue::Float8((4503599627370496, -52, 1))
float8[]: t=PgValue::Text("{1}") | v=PgValue::Float8Array([(4503599627370496, -52, 1)])
float4: t=PgValue::Text("0.5") | v=PgValue::Float4((8388608, -24, 1))
float4[]: t=PgValue::Text("{0.5}") | v=PgValue::Float4Array([(8388608, -24, 1)])
numeric: t=PgValue::Text("12.340") | v=PgValue::Numeric("12.340")
numeric[]: t=PgValue::Text("{0.1}") | v=PgValue::NumericArray(["0.1"])
money: t=PgValue::Text("$1.50") | v=PgValue::Text("$1.50")
bit(3): t=PgValue::Text("101") | v=PgValue::Text("101")
varbit: t=PgValue::Text("11110000") | v=PgValue::Text("11110000")
bytea: t=PgValue::Text("\\x00ff") | v=PgValue::Bytea([0, 255])
bytea[]: t=PgValue::Text("{\"\\\\x01\",\"\\\\x\"}") | v=PgValue::ByteaArray([[1], []])
char(3): t=PgValue::Text("ab") | v=PgValue::Char((3, [97, 98, 32]))
varchar: t=PgValue::Text("ab") | v=PgValue::Varchar((None, [97, 98]))
text: t=PgValue::Text("it's é") | v=PgValue::Text("it's é")
text[]: t=PgValue::Text("{\"a,\\\"b\\\\\",\"NULL\"}") | v=PgValue::TextArray(["a,\"b\\", "NULL"])
name: t=PgValue::Text("n") | v=PgValue::Name("n")
json: t=PgValue::Text("{\"a\": 1}") | v=PgValue::Json("{\"a\": 1}")
jsonb: t=PgValue::Text("{\"a\": 1}") | v=PgValue::Json("{\"a\": 1}")
uuid: t=PgValue::Text("00112233-4455-6677-8899-aabbccddeeff") | v=PgValue::Uuid("00112233-4455-6677-8899-aabbccddeeff")
date: t=PgValue::Text("2024-02-29") | v=PgValue::Date(Date::Ymd((2024, 2, 29)))
date: t=PgValue::Text("-infinity") | v=PgValue::Date(Date::NegativeInfinity)
date[]: t=PgValue::Text("{2024-02-29}") | v=PgValue::DateArray([Date::Ymd((2024, 2, 29))])
time: t=PgValue::Text("12:30:05.25") | v=PgValue::Time(Time { hour: 12, min: 30, sec: 5, micro: 250000 })
timetz: t=PgValue::Text("12:30:05.25+02") | v=PgValue::Text("12:30:05.25+02")
timestamp: t=PgValue::Text("2024-02-29 12:30:05.25") | v=PgValue::Timestamp(Timestamp { date: Date::Ymd((2024, 2, 29)), time: Time { hour: 12, min: 30, sec: 5, micro: 250000 } })
timestamptz: t=PgValue::Text("2024-02-29 10:30:05.25+00") | v=PgValue::TimestampTz(TimestampTz { timestamp: Timestamp { date: Date::Ymd((2024, 2, 29)), time: Time { hour: 10, min: 30, sec: 5, micro: 250000 } }, offset: Offset::WesternHemisphereSecs(0) })
daterange: t=PgValue::Text("[2024-02-29,2024-03-01)") | v=PgValue::Text("[2024-02-29,2024-03-01)")
inet: t=PgValue::Text("10.0.0.1/32") | v=PgValue::Text("10.0.0.1")
cidr: t=PgValue::Text("10.0.0.0/8") | v=PgValue::Text("10.0.0.0/8")
macaddr: t=PgValue::Text("08:00:2b:01:02:03") | v=PgValue::Text("08:00:2b:01:02:03")
macaddr8: t=PgValue::Text("08:00:2b:01:02:03:04:05") | v=PgValue::Text("08:00:2b:01:02:03:04:05")
point: t=PgValue::Text("(1,1)") | v=PgValue::Text("(1,1)")
box: t=PgValue::Text("(1,1),(1,1)") | v=PgValue::Text("(1,1),(1,1)")
box[]: t=PgValue::Text("{(1,1),(1,1);(1,1),(1,1)}") | v=PgValue::Text("{(1,1),(1,1);(1,1),(1,1)}")
circle: t=PgValue::Text("<(1,1),1>") | v=PgValue::Text("<(1,1),1>")
lseg: t=PgValue::Text("[(1,1),(1,1)]") | v=PgValue::Text("[(1,1),(1,1)]")
path: t=PgValue::Text("[(1,1),(1,1)]") | v=PgValue::Text("[(1,1),(1,1)]")
polygon: t=PgValue::Text("((1,1),(1,1))") | v=PgValue::Text("((1,1),(1,1))")
pg_lsn: t=PgValue::Text("16/AB") | v=PgValue::Text("16/AB")
tsquery: t=PgValue::Text("'a' & 'b'") | v=PgValue::Text("'a' & 'b'")
tsvector: t=PgValue::Text("'it''s':2A") | v=PgValue::Text("'it''s':2A")
int4: t=PgValue::Null | v=PgValue::Null
bit(9): QueryError::InvalidParams("parameter $1: the bit string contains only 8 bits, but its declared length is 9") | QueryError::InvalidParams("parameter $1: the bit string contains only 8 bits, but its declared length is 9")
"#;

/// Posts a body and returns the response, as an error unless it succeeded.
async fn post(weft: &Weft, path: &str, body: &str) -> Result<String, String> {
    let reply = weft.send("POST", path, body.to_owned()).await;
    match reply.status {
        200 => Ok(reply.text().to_owned()),
        _ => Err(reply.text().to_owned()),
    }
}

#[tokio::test]
async fn statements_run_singly_prepared_and_in_atomic_batches() {
    let server = Postgres::start();
    let weft = Weft::app(&on(&server), &[]);
    let schema = "-- Two statements; and a function with a semicolon in it.
        CREATE TABLE t (n int8 PRIMARY KEY, at timestamptz);
        CREATE FUNCTION f() RETURNS int4 LANGUAGE sql AS $$ SELECT 1; SELECT 2; $$;";
    post(&weft, "/batch", schema).await.unwrap();
    assert_eq!(
        post(&weft, "/insert?rows=3", "INSERT INTO t VALUES ($1)")
            .await
            .unwrap(),
        "3"
    );
    let returned = post(&weft, "/query", "INSERT INTO t VALUES (4) RETURNING n, at;").await;
    assert_eq!(returned.unwrap(), "n=PgValue::Int8(4), at=PgValue::Null");
    assert_eq!(
        post(&weft, "/query", "SELECT f()").await.unwrap(),
        "f=PgValue::Int4(2)"
    );

    let half = post(
        &weft,
        "/batch",
        "INSERT INTO t VALUES (5); INSERT INTO t VALUES (1)",
    )
    .await;
    assert!(
        half.unwrap_err().contains("duplicate key"),
        "the second broke the key"
    );
    let count = post(&weft, "/query", "SELECT count(*) AS c FROM t").await;
    assert_eq!(count.unwrap(), "c=PgValue::Int8(4)", "the first stayed");

    for (path, statement, expected) in [
        ("/query", "SELEC 1", "InvalidQuery"),
        ("/query", "BEGIN", "InvalidQuery"),
        ("/query", "INSERT INTO t VALUES (1)", "Unexpected"),
        ("/query", "SELECT '{1,NULL}'::int4[]", "without NULL"),
        ("/insert", "SELEC $1", "QueryError"),
        ("/unknown", "", "UnknownPreparedQuery"),
    ] {
        let error = post(&weft, path, statement).await.unwrap_err();
        assert!(error.contains(expected), "{statement}: {error}");
    }
}

#[tokio::test]
async fn wasmcloud_postgres_link_to_another_database_is_refused() {
    let app = app("sqlite");
    let data = tempfile::tempdir().unwrap();
    let output = weft(&[
        "up",
        app.path().to_str().unwrap(),
        "--http",
        "127.0.0.1:0",
        "--data",
        data.path().to_str().unwrap(),
    ]);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    let told = "`wasmcloud:postgres` needs the capability sql on postgres, but the provider `tables` serves sql on sqlite";
    assert!(error.contains(told), "{error}");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn values_of_each_postgres_type_are_returned_or_reported_as_unsupported() {
        let server = Postgres::start();
        let weft = Weft::app(&on(&server), &[]);
        let reply = weft.get("/values").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        let found: Vec<_> = reply.text().lines().collect();
        assert_eq!(found, VALUES.lines().collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn revoked_access_to_a_database_is_reported_as_an_error_of_the_interface() {
        let server = Postgres::start();
        let offers = |allow: &str| {
            format!(
                "
apiVersion: weft/v1
name: offers
providers:
  tables: {{ capability: sql, backend: postgres, config: {{ url: \"{}\" }}{allow} }}
",
                server.url()
            )
        };
        let guest = component(POSTGRES);
        let wants = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: wants
actors:
  books: {{ component: {guest}, links: {{ wasmcloud:postgres: {{ provider: default/offers/tables }} }} }}
routes:
  - actor: books
"
        ));
        let offered = AppFile::new(&offers(", allowFrom: [wants]"));
        let weft = Weft::app(&offered, &[]);
        weft.cli(&["deploy", wants.path().to_str().unwrap()]).await;
        post(&weft, "/batch", "CREATE TABLE t (n int8)").await.unwrap();
        let query = "SELECT 1::int8 AS n";
        let insert = "INSERT INTO t VALUES ($1)";
        assert_eq!(post(&weft, "/query", query).await.unwrap(), "n=PgValue::Int8(1)");
        assert_eq!(post(&weft, "/insert?rows=1", insert).await.unwrap(), "1");

        offered.write(&offers(""));
        weft.cli(&["deploy", offered.path().to_str().unwrap()]).await;
        let why = "access to another app's database without an entry in its `allowFrom` is denied to actors";
        for (path, body, kind) in [
            ("/query", query, "QueryError::InvalidQuery"),
            ("/batch", query, "QueryError::InvalidQuery"),
            ("/insert?rows=1", insert, "StatementPrepareError::Unexpected"),
        ] {
            let error = post(&weft, path, body).await.unwrap_err();
            assert_eq!(error.trim_end(), format!("{kind}(\"{why}\")"), "{path}");
        }
        let conditions = weft.cli(&["get", "conditions"]).await;
        assert!(
            conditions.contains("link default/wants/books wasmcloud:postgres"),
            "{conditions}"
        );
    }

    #[tokio::test]
    async fn batch_can_begin_and_end_transactions_but_leaves_none_open() {
        let server = Postgres::start();
        let weft = Weft::app(&on(&server), &[]);
        let batch = "BEGIN; CREATE TABLE t (n int4); INSERT INTO t VALUES (1); COMMIT; begin; INSERT INTO t VALUES (2); rollback; INSERT INTO t VALUES (4)";
        post(&weft, "/batch", batch).await.unwrap();
        for failing in [
            "BEGIN; INSERT INTO t VALUES (8)",
            "BEGIN; INSERT INTO t VALUES (16); SELEC; COMMIT",
        ] {
            post(&weft, "/batch", failing).await.unwrap_err();
        }
        assert_eq!(
            post(&weft, "/query", "SELECT sum(n) FROM t").await.unwrap(),
            "sum=PgValue::Int8(5)"
        );
    }
}
