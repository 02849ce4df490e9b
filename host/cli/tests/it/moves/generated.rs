//! Copies generated databases while an actor writes to them.
//!
//! A second host gets the same statements, and keeps its database. Each statement must have the same outcome on both
//! hosts, before, during and after the copy, and both must end with the same rows. `WEFT_COPY_SEEDS` sets the number of seeds.

use std::cell::Cell;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use weft_capabilities::sql::lexer;
use weft_capabilities::sql::tables::Dialect;
use weft_servers::Postgres;

use crate::support::apps::component;
use crate::support::guests::SQL;
use crate::support::{AppFile, Weft};

const SEEDS: u64 = 2;
/// The number of different keys of each table. It is small, so that statements often collide.
const KEYS: i64 = 12;

/// A type, as SQLite and Postgres declare it, with awkward values that both can store.
struct Type {
    names: [&'static str; 2],
    default: &'static str,
    values: fn() -> Value,
}

const TYPES: [Type; 7] = [
    Type {
        names: ["INTEGER", "bigint"],
        default: "-3",
        values: || json!([0, -1, 7, i64::MAX, i64::MIN, 9_007_199_254_740_993_i64]),
    },
    Type {
        names: ["TEXT", "text"],
        default: "'it''s'",
        values: || {
            json!([
                "",
                " ",
                "007",
                "1.10",
                "Kim",
                "kim",
                "é\u{fffd}\n\\'\"",
                "ab  ",
                "NULL"
            ])
        },
    },
    Type {
        names: ["VARCHAR(4)", "varchar(4)"],
        default: "'-'",
        values: || json!(["", "äöüß", "1e3", "too long"]),
    },
    Type {
        names: ["REAL", "double precision"],
        default: "0.5",
        values: || json!([0.1, -1.5, 1e300, 5e-324, 0.000_01, 0.300_000_000_000_000_04]),
    },
    Type {
        names: ["BOOLEAN", "boolean"],
        default: "TRUE",
        values: || json!([true, false]),
    },
    Type {
        names: ["BLOB", "bytea"],
        default: "NULL",
        values: || json!([{ "blob": [] }, { "blob": [0, 255] }, { "blob": [97] }]),
    },
    Type {
        names: ["DECIMAL(12, 4)", "numeric(12, 4)"],
        default: "1.25",
        values: || json!([0, 19.99, -0.0001, 12_345_678.5]),
    },
];

/// Statements that may make Weft refuse the copy.
const RISKS: [&[&str]; 2] = [
    &[
        "CREATE TABLE risk (mail TEXT COLLATE NOCASE UNIQUE)",
        "CREATE TABLE risk (n INTEGER UNIQUE ON CONFLICT REPLACE)",
        "CREATE TRIGGER risk BEFORE DELETE ON log BEGIN SELECT RAISE(ABORT, 'no'); END",
        "CREATE UNIQUE INDEX risk ON log (id % 5)",
        "CREATE TABLE risk (n INTEGER); INSERT INTO risk VALUES (1.5)",
        "CREATE TABLE risk (n INTEGER, twice INTEGER AS (n * 2))",
    ],
    &[
        "CREATE UNIQUE INDEX risk ON log ((id % 5))",
        "CREATE UNLOGGED TABLE risk (n int GENERATED ALWAYS AS IDENTITY (START 1000 INCREMENT -10 MAXVALUE 1000), m serial)",
        "CREATE TABLE risk (n int, twice int GENERATED ALWAYS AS (n * 2) STORED, t text COLLATE \"POSIX\"); INSERT INTO risk VALUES (4)",
        "CREATE TABLE risk (r int4range, EXCLUDE USING gist (r WITH &&), n int UNIQUE NULLS NOT DISTINCT DEFERRABLE)",
        "CREATE SEQUENCE risk AS smallint CYCLE CACHE 5; CREATE TYPE mood AS ENUM ('it''s', 'bad')",
        "ALTER TABLE log ENABLE ROW LEVEL SECURITY",
        "ALTER TABLE log REPLICA IDENTITY FULL",
        "CREATE RULE risk AS ON DELETE TO log DO INSTEAD NOTHING",
        "CREATE STATISTICS risk ON id, a FROM log",
    ],
];

struct Table {
    name: String,
    /// The columns after `id`, each with the values that statements give it.
    columns: Vec<(String, Vec<Value>)>,
    has_key: bool,
}

struct Generator {
    random: StdRng,
    tables: Vec<Table>,
    /// Whether the schema has something that Weft may refuse.
    is_risky: bool,
}

impl Generator {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all.choose(&mut self.random).unwrap().clone()
    }

    fn schema(&mut self, from: Dialect, to: Dialect) -> Vec<String> {
        let numbered = ["INTEGER PRIMARY KEY AUTOINCREMENT", "bigserial PRIMARY KEY"][from as usize];
        let mut statements = vec![format!("CREATE TABLE log (id {numbered}, a TEXT)")];
        for number in 0..self.random.random_range(2..5) {
            statements.extend(self.table(number, from, to));
        }
        if self.random.random_bool(0.3) {
            self.is_risky = true;
            let risk = self.pick(RISKS[from as usize]);
            statements.extend(
                lexer::statements(risk, from)
                    .into_iter()
                    .map(|range| risk[range].to_owned()),
            );
        }
        statements
    }

    fn table(&mut self, number: usize, from: Dialect, to: Dialect) -> Vec<String> {
        let name = self
            .pick(&["Orders{n}", "\"Line Item{n}\"", "\"select{n}\"", "größe{n}"])
            .replace("{n}", &number.to_string());
        let has_key = self.random.random_bool(0.8);
        let mut parts = vec![format!(
            "id BIGINT NOT NULL{}",
            if has_key { " PRIMARY KEY" } else { "" }
        )];
        let (mut columns, mut indexes) = (Vec::new(), Vec::new());
        for column in ["a", "\"createdAt\"", "Other", "\"a\"\"b\""]
            .into_iter()
            .take(self.random.random_range(1..5))
        {
            // SQLite has no type for all digits of a decimal number.
            let of_type = &TYPES[self
                .random
                .random_range(0..TYPES.len() - usize::from(to == Dialect::Sqlite))];
            let default = format!("NOT NULL DEFAULT {}", of_type.default);
            let unique = format!("CONSTRAINT once_{number}_{} UNIQUE", columns.len());
            let check = format!("CHECK ({column} IS NOT NULL OR id IN (1, 2, 3))");
            let constraint = self.pick(&["", "", &default, &unique, &check]).to_owned();
            parts.push(format!("{column} {} {constraint}", of_type.names[from as usize]));
            let mut values = (of_type.values)().as_array().unwrap().clone();
            values.push(Value::Null);
            if self.random.random_bool(0.3) {
                let (kind, end) = (
                    self.pick(&["INDEX", "UNIQUE INDEX"]),
                    self.pick(&["", "WHERE id > 6"]),
                );
                indexes.push(format!(
                    "CREATE {kind} by_{number}_{} ON {name} ({column} DESC) {end}",
                    columns.len()
                ));
            }
            columns.push((column.to_owned(), values));
        }
        let parents = self
            .tables
            .iter()
            .filter(|table| table.has_key)
            .map(|table| table.name.clone());
        let parents: Vec<_> = parents.chain(has_key.then(|| name.clone())).collect();
        if !parents.is_empty() && self.random.random_bool(0.8) {
            let action = self.pick(&[
                "",
                "ON DELETE CASCADE",
                "ON DELETE SET NULL",
                "DEFERRABLE INITIALLY DEFERRED",
            ]);
            parts.push(format!(
                "parent BIGINT REFERENCES {} (id) {action}",
                self.pick(&parents)
            ));
            columns.push((
                "parent".to_owned(),
                (0..KEYS)
                    .map(|key| json!(key))
                    .chain(vec![Value::Null; 4])
                    .collect(),
            ));
        }
        indexes.insert(0, format!("CREATE TABLE {name} ({})", parts.join(", ")));
        self.tables.push(Table {
            name,
            columns,
            has_key,
        });
        indexes
    }

    /// A statement that may violate a constraint.
    fn write(&mut self) -> Value {
        let table = &self.tables[self.random.random_range(0..self.tables.len())];
        let (name, id) = (&table.name, self.random.random_range(0..KEYS));
        let count = self.random.random_range(1..=table.columns.len());
        let chosen = table
            .columns
            .sample(&mut self.random, count)
            .collect::<Vec<_>>()
            .into_iter();
        let (names, params): (Vec<_>, Vec<_>) = chosen
            .map(|(name, values)| (name.as_str(), values.choose(&mut self.random).unwrap()))
            .unzip();
        let places: Vec<_> = (1..=count).map(|at| format!("${at}")).collect();
        match self.random.random_range(0..10) {
            0 => json!({ "sql": "INSERT INTO log (a) VALUES ('line')" }),
            1 => json!({ "sql": format!("DELETE FROM {name} WHERE id = {id}") }),
            // Postgres rejects a value that is too long even if no row matches.
            2..5 if params[0] != "too long" => {
                json!({ "sql": format!("UPDATE {name} SET {} = $1 WHERE id = {id}", names[0]), "params": [params[0]] })
            }
            _ => {
                json!({ "sql": format!("INSERT INTO {name} (id, {}) VALUES ({id}, {})", names.join(", "), places.join(", ")), "params": params })
            }
        }
    }
}

fn app(url: Option<&str>) -> AppFile {
    let backend = url.map_or("sqlite".to_owned(), |url| {
        format!("postgres, config: {{ url: '{url}' }}")
    });
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: tables, routes: [{{ actor: sql }}], providers: {{ db: {{ capability: sql, backend: {backend} }} }},
           actors: {{ sql: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
        component(SQL)
    ))
}

/// The rows of a table in one order. Postgres returns a decimal number as text, so `decimals` lists the positions of such columns.
async fn rows(host: &Weft, table: &str, decimals: &[usize]) -> Vec<String> {
    let answer = host
        .send(
            "POST",
            "/query",
            json!({ "sql": format!("SELECT * FROM {table}") }).to_string(),
        )
        .await
        .json();
    let row = |row: &Value| {
        let mut row = row.as_array().unwrap().clone();
        for at in decimals {
            row[*at] = json!(row[*at].as_f64().or_else(|| row[*at].as_str()?.parse().ok()));
        }
        json!(row).to_string()
    };
    let mut rows: Vec<_> = answer["rows"]
        .as_array()
        .unwrap_or_else(|| panic!("{answer}"))
        .iter()
        .map(row)
        .collect();
    rows.sort();
    rows
}

async fn copy_changes_nothing(server: &Postgres, seed: u64, from: Dialect, to: Dialect) {
    let url = |dialect, name: &str| {
        (dialect == Dialect::Postgres).then(|| server.create_database(&format!("{name}_{seed}")))
    };
    let (old, twin, new) = (url(from, "old"), url(from, "twin"), url(to, "new"));
    let (host, control) = (
        Weft::app(&app(old.as_deref()), &[]),
        Weft::app(&app(twin.as_deref()), &[]),
    );
    let mut generator = Generator {
        random: StdRng::seed_from_u64(seed),
        tables: Vec::new(),
        is_risky: false,
    };
    let schema = generator.schema(from, to);
    let context = format!("seed {seed}: {schema:#?}");
    let run = async |statement: Value| {
        let send = async |host: &Weft| host.send("POST", "/execute", statement.to_string()).await.json();
        let (got, expected) = tokio::join!(send(&host), send(&control));
        // The databases check the constraints of one row in different orders.
        let outcome = |answer: &Value| (answer["changed"].clone(), answer["error"].clone());
        assert_eq!(
            outcome(&got),
            outcome(&expected),
            "{statement}: {got} and {expected}; {context}"
        );
        got
    };
    for statement in &schema {
        let done = run(json!({ "sql": statement })).await;
        assert!(done["error"].is_null(), "{statement}: {done}");
    }
    for _ in 0..60 {
        run(generator.write()).await;
    }

    let (target, is_over) = (app(new.as_deref()), Cell::new(false));
    let copying = async {
        let output = host.try_cli(&["deploy", &target.arg(), "--copy"]).await;
        is_over.set(true);
        output
    };
    let writing = async {
        while !is_over.get() {
            run(generator.write()).await;
        }
    };
    let (output, ()) = tokio::join!(copying, writing);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() || generator.is_risky && output.status.code() == Some(3),
        "{said}; {context}"
    );
    for _ in 0..60 {
        run(generator.write()).await;
    }
    for statement in [
        "INSERT INTO log (id, a) SELECT max(id) + 5, 'x' FROM log HAVING count(*) > 0",
        "DELETE FROM log WHERE id = 1",
    ] {
        run(json!({ "sql": statement })).await;
    }

    assert_eq!(
        rows(&host, "log", &[]).await,
        rows(&control, "log", &[]).await,
        "{context}"
    );
    for Table { name, columns, .. } in &generator.tables {
        let decimals: Vec<_> = (1..=columns.len())
            .filter(|at| columns[at - 1].1.contains(&json!(19.99)))
            .collect();
        assert_eq!(
            rows(&host, name, &decimals).await,
            rows(&control, name, &decimals).await,
            "{name}; {context}"
        );
    }
    if let (Some(old), Some(new), true) = (old, new, output.status.success()) {
        assert_eq!(
            Postgres::dump_schema(&new),
            Postgres::dump_schema(&old),
            "{context}"
        );
    }
}

async fn copies_change_nothing(from: Dialect, to: Dialect) {
    let seeds = std::env::var("WEFT_COPY_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let server = Postgres::start();
    for seed in 0..seeds {
        copy_changes_nothing(&server, seed, from, to).await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn generated_databases_are_copied_from_sqlite_to_postgres() {
        copies_change_nothing(Dialect::Sqlite, Dialect::Postgres).await;
    }

    #[tokio::test]
    async fn generated_databases_are_copied_from_postgres_to_postgres() {
        copies_change_nothing(Dialect::Postgres, Dialect::Postgres).await;
    }

    #[tokio::test]
    async fn generated_databases_are_copied_from_postgres_to_sqlite() {
        copies_change_nothing(Dialect::Postgres, Dialect::Sqlite).await;
    }
}
