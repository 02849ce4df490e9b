//! Values of all types, compared with the server's own text.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use weft_capabilities::sql::batch::Statement;
use weft_capabilities::sql::execution::{Effect, Output};
use weft_capabilities::sql::{ConstraintKind, Sql, SqlError, SqlValue};
use weft_postgres::{PostgresOptions, PostgresSql};
use weft_servers::{PgBouncer, Postgres};

use crate::{open, run};

async fn one(
    database: &PostgresSql,
    statement: &str,
    params: Vec<SqlValue>,
) -> Result<Vec<SqlValue>, SqlError> {
    let rows = Sql::query(database, statement, params, None).await?;
    Ok(rows.rows.into_iter().next().unwrap_or_default())
}

fn text(text: &str) -> SqlValue {
    SqlValue::Text(text.to_owned())
}

/// A type without a case in `SqlValue` is returned as the server's own text, which can be sent back.
#[tokio::test(flavor = "multi_thread")]
async fn types_without_a_native_variant_are_passed_as_text() {
    let server = Postgres::start();
    let database = open(&server.url());
    run(&database, "CREATE TYPE mood AS ENUM ('so so', 'fine')").await;
    run(&database, "CREATE DOMAIN price AS numeric(10, 2)").await;
    for (of_type, values) in [
        (
            "numeric",
            &[
                "0",
                "1",
                "-1",
                "0.5",
                "-0.0001",
                "12345.678900",
                "100000000",
                "9999",
                "10000",
                "0.00010000",
                "1e-20",
                "123456789012345678901234567890.123456789",
                "NaN",
                "Infinity",
                "-Infinity",
            ][..],
        ),
        (
            "date",
            &[
                "2024-02-29",
                "1999-12-31",
                "0001-01-01",
                "0044-03-15 BC",
                "12345-06-07",
                "infinity",
                "-infinity",
            ],
        ),
        ("time", &["00:00:00", "23:59:59.999999", "24:00:00", "01:02:03.5"]),
        (
            "timestamp",
            &["2024-02-29 12:34:56.789", "0001-12-31 23:59:59 BC", "infinity"],
        ),
        (
            "timestamptz",
            &[
                "2024-02-29 12:34:56.789+02",
                "1969-12-31 23:59:59.999999Z",
                "-infinity",
                "0100-01-01 00:00:00Z BC",
            ],
        ),
        (
            "interval",
            &[
                "0",
                "1 year 2 mons 3 days 04:05:06.5",
                "-1 day +02:00",
                "-1 mon 1 day -00:00:01",
                "100 hours",
            ],
        ),
        ("cidr", &["10.0.0.0/8", "10.0.0.1/32", "2001:db8::/32"]),
        ("inet[]", &["{10.0.0.1,10.0.0.1/8,::1}"]),
        ("int4range", &["empty", "[1,5]", "(,3)"]),
        ("tstzrange", &["[\"2024-02-29 12:00+02\",)"]),
        ("uuid", &["00112233-4455-6677-8899-aabbccddeeff"]),
        ("jsonb", &["null", "{\"a\": [1, 2.50, \"x\"], \"ä\": null}"]),
        ("json", &["{ \"a\":1 }"]),
        ("mood", &["so so", "fine"]),
        ("price", &["1", "12.345"]),
        ("varchar(10)", &["", "grüße"]),
        ("char(5)", &["ab"]),
        ("name", &["a_name"]),
        ("int[]", &["{}", "{1,NULL,-3}", "{{1,2},{3,4}}", "[0:1]={5,6}"]),
        (
            "text[]",
            &["{a,\"b c\",\"\",NULL,\"NULL\",\"q\\\"\\\\\",\"{x}\",\"a,b\"}"],
        ),
        ("numeric[]", &["{1.50,NaN}"]),
        ("bool[]", &["{t,f}"]),
        ("bytea[]", &["{\"\\\\x00ff\"}"]),
        ("uuid[]", &["{00112233-4455-6677-8899-aabbccddeeff}"]),
        ("timestamptz[]", &["{\"2024-02-29 12:34:56+00\"}"]),
        ("mood[]", &["{\"so so\",fine}"]),
        (
            "float8[]",
            &["{0,-0,1.5,1e300,1e-5,0.0001,123456789012345,1e15,NaN,-Infinity}"],
        ),
        ("float4[]", &["{0.1,1e6,999999,1e-5}"]),
    ] {
        for value in values {
            let own = format!("SELECT $1::{of_type}, ($1::{of_type})::text");
            let got = one(&database, &own, vec![text(value)]).await.unwrap();
            // `::text` removes trailing spaces from a `char`.
            let server_own = if of_type.starts_with("char") {
                text("ab   ")
            } else {
                got[1].clone()
            };
            assert_eq!(got[0], server_own, "{of_type} {value}");
            let again = one(&database, &own, vec![got[0].clone()]).await.unwrap();
            assert_eq!(again[0], got[0], "{of_type} {value}");
        }
        let null = one(&database, &format!("SELECT $1::{of_type}"), vec![SqlValue::Null]).await;
        assert_eq!(null.unwrap(), [SqlValue::Null]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_are_converted_to_the_parameters_type() {
    let server = Postgres::start();
    let database = open(&server.url());
    for (of_type, given, got) in [
        ("smallint", SqlValue::Integer(-7), SqlValue::Integer(-7)),
        ("real", SqlValue::Real(0.5), SqlValue::Real(0.5)),
        ("real", SqlValue::Real(19.99), SqlValue::Real(19.99)),
        ("real", SqlValue::Real(1e-30), SqlValue::Real(1e-30)),
        ("text", SqlValue::Real(19.99), text("19.99")),
        ("text", SqlValue::Real(-0.000_000_1), text("-0.0000001")),
        ("jsonb", SqlValue::Real(1500.0), text("1500")),
        ("double precision", SqlValue::Integer(3), SqlValue::Real(3.0)),
        (
            "double precision",
            SqlValue::Real(f64::INFINITY),
            SqlValue::Real(f64::INFINITY),
        ),
        ("double precision", SqlValue::Real(5e-324), SqlValue::Real(5e-324)),
        (
            "numeric",
            SqlValue::Integer(i64::MIN),
            text("-9223372036854775808"),
        ),
        ("numeric", SqlValue::Real(1e20), text("100000000000000000000")),
        ("text", SqlValue::Integer(5), text("5")),
        (
            "oid",
            SqlValue::Integer(4_000_000_000),
            SqlValue::Integer(4_000_000_000),
        ),
    ] {
        let values = one(&database, &format!("SELECT $1::{of_type}"), vec![given]).await;
        assert_eq!(values.unwrap(), [got], "{of_type}");
    }
    for (of_type, given) in [
        ("smallint", SqlValue::Integer(40_000)),
        ("integer", text("x")),
        ("text", text("a\0b")),
        ("date", text("2024-02-30")),
    ] {
        let error = one(&database, &format!("SELECT $1::{of_type}"), vec![given])
            .await
            .unwrap_err();
        let is_check = matches!(
            error,
            SqlError::Constraint {
                kind: ConstraintKind::Check,
                ..
            }
        );
        assert!(is_check, "{of_type}: {error:?}");
    }
    let bytes = vec![SqlValue::Blob(vec![0, 0, 0, 1].into())];
    let error = one(&database, "SELECT $1::integer", bytes).await.unwrap_err();
    assert!(matches!(error, SqlError::Syntax { .. }), "{error:?}");
}

/// The bits of the only element of an array of `float4`.
fn single(array: &str) -> u32 {
    let element = array.trim_matches(['{', '}']);
    element.parse::<f32>().map(f32::to_bits).unwrap()
}

/// Same for `float8`.
fn double(array: &str) -> u64 {
    let element = array.trim_matches(['{', '}']);
    element.parse::<f64>().map(f64::to_bits).unwrap()
}

/// Numbers and times of any size must be written as the server writes them.
#[test]
fn numbers_and_times_are_formatted_as_the_server_formats_them() {
    let server = Postgres::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let database = runtime.block_on(async { open(&server.url()) });
    let law = (
        any::<f64>(),
        any::<f32>(),
        "-?[0-9]{1,30}(\\.[0-9]{1,30})?",
        -210_000_000_000_i64..8_000_000_000_000,
        -2_400_000_i32..100_000_000,
    );
    let statement = "SELECT a, a::text, b, b::text, c, c::text, d, d::text, e, e::text FROM \
                     (SELECT ARRAY[$1::float8] a, ARRAY[$2::float4] b, $3::numeric c, \
                     to_timestamp($4::float8 / 7) d, '2000-01-01'::date + $5::int e) x";
    let mut runner = TestRunner::new(Config {
        cases: 200,
        failure_persistence: None,
        ..Config::default()
    });
    let held = runner.run(&law, |(a, b, c, d, e)| {
        let params = vec![
            SqlValue::Real(a),
            SqlValue::Real(b.into()),
            SqlValue::Text(c),
            SqlValue::Integer(d),
            SqlValue::Integer(e.into()),
        ];
        let values = runtime.block_on(one(&database, statement, params)).unwrap();
        for (at, pair) in values.chunks(2).enumerate() {
            // Some numbers have two decimal forms that parse to the same value, and either is correct. The server
            // avoids a form that lies exactly on the rounding boundary, and writes one more digit instead.
            match (at, &pair[0], &pair[1]) {
                (0, SqlValue::Text(ours), SqlValue::Text(servers)) => {
                    prop_assert_eq!(double(ours), double(servers))
                }
                (1, SqlValue::Text(ours), SqlValue::Text(servers)) => {
                    prop_assert_eq!(single(ours), single(servers))
                }
                (_, ours, servers) => prop_assert_eq!(ours, servers),
            }
        }
        Ok(())
    });
    held.unwrap();
}

/// Values of types whose binary form Weft does not decode, as the server writes them. The type `aclitem` has no binary form.
const AS_TEXT: [(&str, &str); 13] = [
    ("tsvector", "'it''s':2A"),
    ("money", "$1.50"),
    ("point", "(1,2)"),
    ("point[]", "{\"(1,2)\",NULL}"),
    ("box[]", "{(1,1),(0,0);(2,2),(0,0)}"),
    ("timetz", "12:30:05+02"),
    ("varbit", "101"),
    ("regclass", "pg_class"),
    ("aclitem", "=r/weft"),
    ("int4multirange", "{[1,3),[5,6)}"),
    ("pair", "(1,\"é ü\")"),
    ("pair[]", "{\"(1,a)\"}"),
    ("place", "(3,4)"),
];

async fn assert_all_types_are_read(database: &PostgresSql) {
    run(database, "CREATE TYPE pair AS (n int, t text)").await;
    run(database, "CREATE DOMAIN place AS point").await;

    // The second round uses what the session has kept. The other columns must stay binary.
    for (of_type, value) in AS_TEXT.iter().chain(&AS_TEXT) {
        let statement = format!("SELECT 7, $1::text::{of_type}, NULL::{of_type}, true");
        let expected = [
            SqlValue::Integer(7),
            text(value),
            SqlValue::Null,
            SqlValue::Boolean(true),
        ];
        assert_eq!(
            one(database, &statement, vec![text(value)]).await.unwrap(),
            expected
        );
        database
            .execute(&statement, vec![text(value)], None)
            .await
            .unwrap();
    }

    // A batch sends its known statements together.
    let queries = ["SELECT 1", "SELECT point(1, 2), 2", "SELECT 3"];
    for _ in 0..2 {
        let statements = queries.map(|text| Statement {
            text: text.to_owned(),
            params: Vec::new(),
            effect: Effect::Rows,
        });
        let outputs = database.batch(statements.into(), None).await.unwrap();
        let values = outputs.into_iter().flat_map(|output| match output {
            Output::Rows(rows) => rows.rows.concat(),
            Output::Executed(_) => Vec::new(),
        });
        let expected = [
            SqlValue::Integer(1),
            text("(1,2)"),
            SqlValue::Integer(2),
            SqlValue::Integer(3),
        ];
        assert_eq!(Vec::from_iter(values), expected);
    }
}

/// Runs a statement of which no provider learns.
async fn run_as_other_client(server: &Postgres, statement: &str) {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", server.port()))
        .await
        .unwrap();
    let config: tokio_postgres::Config = server.url().parse().unwrap();
    let (client, connection) = config.connect_raw(stream, tokio_postgres::NoTls).await.unwrap();

    tokio::select! {
        done = client.batch_execute(statement) => done.unwrap(),
        ended = connection => panic!("{ended:?}"),
    }
}

/// Changes the columns of a table behind the back of `database`, which has kept their formats.
async fn assert_new_columns_are_read(server: &Postgres, database: &PostgresSql) {
    run(database, "CREATE TABLE shapes AS SELECT point(1, 2) AS at").await;
    let row = async || one(database, "SELECT * FROM shapes", Vec::new()).await.unwrap();
    assert_eq!([row().await, row().await], [[text("(1,2)")], [text("(1,2)")]]);

    for (change, expected) in [
        ("ADD n int DEFAULT 5", vec![text("(1,2)"), SqlValue::Integer(5)]),
        (
            "ADD m int DEFAULT 6",
            vec![text("(1,2)"), SqlValue::Integer(5), SqlValue::Integer(6)],
        ),
        (
            "ALTER at TYPE int USING 4",
            [4, 5, 6].map(SqlValue::Integer).to_vec(),
        ),
    ] {
        run_as_other_client(server, &format!("ALTER TABLE shapes {change}")).await;
        assert_eq!(row().await, expected, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_other_types_are_read_as_the_text_of_the_server() {
    let server = Postgres::start();
    let database = open(&server.url());
    assert_all_types_are_read(&database).await;
    assert_new_columns_are_read(&server, &database).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_zone_of_other_clients_is_found_unless_it_equals_utc() {
    let server = Postgres::start();
    let database = open(&server.url());

    for (zone, is_other) in [
        ("Etc/UTC", false),
        ("GMT", false),
        ("Europe/London", true),
        ("Asia/Tokyo", true),
    ] {
        let script = format!("ALTER DATABASE weft SET timezone = '{zone}'");
        run_as_other_client(&server, &script).await;

        let found = PostgresOptions::new(server.url())
            .other_time_zone()
            .await
            .map(|zone| zone.name);
        assert_eq!(found.as_deref(), is_other.then_some(zone));
    }
    assert_eq!(
        one(&database, "SHOW TimeZone", Vec::new()).await.unwrap(),
        [text("UTC")]
    );
}

mod services {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn all_other_types_are_read_as_text_behind_a_pooler() {
        let server = Postgres::start();
        let pooler = PgBouncer::start(&server, "pool_mode = transaction");
        let database = open(&server.url_at(pooler.port()));
        assert_all_types_are_read(&database).await;
        assert_new_columns_are_read(&server, &database).await;
    }
}
