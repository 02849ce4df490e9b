//! Logs the keys of changed rows, with one trigger on each table.
//!
//! The triggers write into a table in the provider's schema. That table is `UNLOGGED`, so that no publication sends it to a
//! subscriber. A crash or a failover empties it, which the reader notices by a *marker*: a row without a key for each table.
//! Entries have random ids, because a sequence would change the app's `lastval()`. The reader removes exactly the entries that
//! it has seen, because an earlier entry can be committed later.

use std::time::{Duration, Instant};

use weft_capabilities::sql::batch::Statement;
use weft_capabilities::sql::changes::{COUNT_TIME_MAX, Changes, ENTRIES_MAX, LogId, LogRequest, Unlogged};
use weft_capabilities::sql::execution::Effect;
use weft_capabilities::sql::tables::quoted;
use weft_capabilities::sql::{Sql, SqlError, SqlValue};

/// How long each attempt waits for the lock of a table, in milliseconds. The app's statements queue behind that wait.
const LOCK_WAITS_MS: [u64; 5] = [100, 100, 200, 400, 1_000];
/// The wait for a lock that blocks only maintenance. Autovacuum gives way after `deadlock_timeout`, which is usually 1 s.
const MAINTENANCE_WAIT: &str = "SET LOCAL lock_timeout = '5s'";

/// A transaction that holds its lock over this time is long. Further attempts would only delay the app.
const LONG_LOCK: Duration = Duration::from_secs(1);

/// The settings under which a key is printed. They must not depend on the session of the writer.
const SETTINGS: [&str; 6] = [
    "search_path = pg_catalog, pg_temp",
    "DateStyle = ISO",
    "TimeZone = 'UTC'",
    "IntervalStyle = postgres",
    "extra_float_digits = 1",
    "bytea_output = hex",
];

const SCHEMA_AND_OID: &str = "SELECT quote_ident(current_schema()), $1::text::regclass::oid::text";

/// The transactions that hold a lock on a table, with their sessions. Readers count only if `$2` is true.
const HOLDERS: &str = "SELECT DISTINCT l.virtualtransaction,
        coalesce('the session ' || l.pid || coalesce(' of ' || a.usename, ''), 'a prepared transaction')
    FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
    JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = current_database()
    WHERE l.granted AND l.relation = $1::text::regclass AND ($2 OR l.mode NOT IN ('AccessShareLock', 'RowShareLock'))";

pub(crate) async fn perform(database: &dyn Sql, id: LogId, request: LogRequest) -> Result<Changes, SqlError> {
    let log = id.name();
    match request {
        LogRequest::Add { table, key } => add(database, &log, &quoted(&table), &key).await?,
        LogRequest::Read { receipt } => return read(database, &log, receipt).await,
        LogRequest::Remove => remove(database, &log).await?,
    }
    Ok(Changes::default())
}

async fn add(database: &dyn Sql, log: &str, table: &str, key: &[String]) -> Result<(), SqlError> {
    let (schema, oid) = pairs(database, SCHEMA_AND_OID, table)
        .await?
        .pop()
        .unwrap_or_default();
    let qualified = format!("{schema}.{log}");

    if !exists(database, log).await? {
        let statements = [
            format!(
                "CREATE UNLOGGED TABLE {qualified} \
                 (id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(), relation oid NOT NULL, key text[])"
            ),
            // Default privileges may grant new tables to other roles.
            format!("ALTER TABLE {qualified} ENABLE ROW LEVEL SECURITY"),
        ];
        run(database, &statements).await?;
    }

    let function = format!("{qualified}_{oid}()");
    let body = function_body(&qualified, key);
    let statements = [
        format!(
            "CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET {} AS E'{}'",
            SETTINGS.join(" SET "),
            body.replace('\\', "\\\\").replace('\'', "''")
        ),
        format!("REVOKE ALL ON FUNCTION {function} FROM PUBLIC"),
        format!("DELETE FROM {qualified} WHERE relation = {oid} AND key IS NULL"),
        format!("INSERT INTO {qualified} (relation) VALUES ({oid})"),
    ];
    run(database, &statements).await?;

    let statements = [
        format!(
            "CREATE OR REPLACE TRIGGER {log} AFTER INSERT OR UPDATE OR DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION {function}"
        ),
        format!("ALTER TABLE {table} ENABLE ALWAYS TRIGGER {log}"),
    ];
    alter(database, table, &statements, Blockers::Writers).await
}

/// The body of a trigger's function. If a column of the key was renamed, it logs an empty key instead of failing the write.
fn function_body(log: &str, key: &[String]) -> String {
    let [old, new] = ["OLD", "NEW"].map(|row| {
        let parts = key.iter().map(|column| format!("{row}.{}::text", quoted(column)));
        parts.collect::<Vec<_>>().join(", ")
    });
    format!(
        "DECLARE old_key text[]; new_key text[];
        BEGIN
            BEGIN
                IF TG_OP <> 'INSERT' THEN old_key := ARRAY[{old}]; END IF;
                IF TG_OP <> 'DELETE' THEN new_key := ARRAY[{new}]; END IF;
            EXCEPTION WHEN OTHERS THEN old_key := '{{}}';
            END;
            INSERT INTO {log} (relation, key) VALUES (TG_RELID, coalesce(old_key, new_key));
            IF old_key <> new_key THEN INSERT INTO {log} (relation, key) VALUES (TG_RELID, new_key); END IF;
            RETURN NULL;
        END"
    )
}

async fn read(database: &dyn Sql, log: &str, receipt: String) -> Result<Changes, SqlError> {
    let acknowledge = format!("DELETE FROM {log} WHERE id = ANY ($1::text::uuid[])");
    let entries = entries_query(log, "TRUE");
    // `TRUNCATE` and a rewrite change the file, disabling a trigger changes its row, and a new column changes every row.
    let versions = format!(
        "SELECT c.relname::text, concat_ws(' ', m.id, c.relfilenode, c.relnatts, t.xmin,
            (SELECT sum(hashtext(e.oid || e.enumlabel::text)) FROM pg_catalog.pg_enum e))
        FROM {log} m JOIN pg_catalog.pg_class c ON c.oid = m.relation AND pg_table_is_visible(c.oid)
        JOIN pg_catalog.pg_trigger t ON t.tgrelid = c.oid AND t.tgname = '{log}' AND t.tgenabled = 'A'
        WHERE m.key IS NULL"
    );
    let statements = vec![
        statement(&acknowledge, vec![SqlValue::Text(format!("{{{receipt}}}"))]),
        statement(&entries, Vec::new()),
        statement(&versions, Vec::new()),
    ];

    let outputs = match database
        .batch(statements, None)
        .await
        .map_err(|failed| failed.error)
    {
        Err(SqlError::Syntax { .. }) if !exists(database, log).await? => return Ok(Changes::default()),
        outputs => outputs?,
    };
    let mut results = outputs.into_iter().skip(1).map(|output| output.rows().rows);

    let (ids, entries): (Vec<_>, _) = entries_of(&results.next().unwrap_or_default()).unzip();
    Ok(Changes {
        entries,
        receipt: ids.join(","),
        versions: results.flatten().map(|row| pair(&row)).collect(),
    })
}

/// The query for the first entries that meet `condition`, with a row for each part of their keys.
fn entries_query(log: &str, condition: &str) -> String {
    format!(
        "SELECT e.id::text, coalesce(c.relname::text, ''), k.part
        FROM (SELECT * FROM {log} WHERE key IS NOT NULL AND {condition} LIMIT {ENTRIES_MAX}) e
        LEFT JOIN pg_catalog.pg_class c ON c.oid = e.relation
        LEFT JOIN LATERAL unnest(e.key) WITH ORDINALITY AS k (part, at) ON TRUE
        ORDER BY e.id, k.at"
    )
}

/// The id of each entry in the result of [`entries_query`], with its table and its key.
fn entries_of(parts: &[Vec<SqlValue>]) -> impl Iterator<Item = (String, (String, Vec<SqlValue>))> {
    let entries = parts.chunk_by(|one, other| one.first() == other.first());
    entries.map(|entry| {
        let (id, table) = pair(&entry[0]);
        let key = entry
            .iter()
            .map(|row| row.last().filter(|part| **part != SqlValue::Null).cloned());
        (id, (table, key.collect::<Option<_>>().unwrap_or_default()))
    })
}

/// Reads the entries of `table`, and counts its other rows in the same snapshot.
pub(crate) async fn count(
    database: &dyn Sql,
    log: &str,
    table: &str,
    key: &[String],
) -> Result<Option<Unlogged>, SqlError> {
    let table = quoted(table);
    let (schema, oid) = pairs(database, SCHEMA_AND_OID, &table)
        .await?
        .pop()
        .unwrap_or_default();
    if !exists(database, log).await? {
        return Ok(None);
    }

    let mut snapshot = database.begin(Some(Instant::now() + COUNT_TIME_MAX)).await?;
    let timeout = format!("statement_timeout = {}", COUNT_TIME_MAX.as_millis());
    for setting in ["transaction_isolation = 'repeatable read'", &timeout]
        .iter()
        .chain(&SETTINGS)
    {
        snapshot
            .execute(&format!("SET LOCAL {setting}"), Vec::new())
            .await?;
    }

    let log = format!("{schema}.{log}");
    let of_table = format!("relation = {oid}");
    let entries = snapshot
        .query(&entries_query(&log, &of_table), Vec::new())
        .await?;
    let logged: Vec<_> = entries_of(&entries.rows).map(|(_, (_, key))| key).collect();
    if logged.len() >= ENTRIES_MAX {
        return snapshot.rollback().await.map(|()| None);
    }

    // A sample of all blocks cannot use an index. The limit tells the planner that the logged keys fit into a hash table.
    let parts = key
        .iter()
        .map(|column| format!("r.{}::text COLLATE \"C\"", quoted(column)));
    let count = format!(
        "SELECT count(*) FROM ONLY {schema}.{table} AS r TABLESAMPLE SYSTEM (100)
        WHERE ARRAY[{}] NOT IN (SELECT key FROM {log} WHERE key IS NOT NULL AND {of_table} LIMIT {ENTRIES_MAX})",
        parts.collect::<Vec<_>>().join(", ")
    );
    let counted = snapshot.query(&count, Vec::new()).await?.rows.concat();
    snapshot.rollback().await?;

    Ok(match counted[..] {
        [SqlValue::Integer(rows)] => Some(Unlogged {
            rows: rows.unsigned_abs(),
            logged,
        }),
        _ => None,
    })
}

/// Drops the triggers before their table, because a trigger without that table would fail every write.
async fn remove(database: &dyn Sql, log: &str) -> Result<(), SqlError> {
    let query = "SELECT p.oid::regprocedure::text, t.tgrelid::regclass::text
        FROM pg_catalog.pg_proc p LEFT JOIN pg_catalog.pg_trigger t ON t.tgfoid = p.oid
        WHERE starts_with(p.proname::text, $1)";
    for (function, table) in pairs(database, query, log).await? {
        let statements = [format!("DROP FUNCTION IF EXISTS {function} CASCADE")];
        if table.is_empty() {
            run(database, &statements).await?;
        } else {
            alter(database, &table, &statements, Blockers::All).await?;
        }
    }

    // A database that refuses writes would also refuse to drop a log that it never had.
    if !exists(database, log).await? {
        return Ok(());
    }
    run(
        database,
        &[MAINTENANCE_WAIT.to_owned(), format!("DROP TABLE IF EXISTS {log}")],
    )
    .await
}

/// The transactions for which a change of a table has to wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blockers {
    Writers,
    All,
}

/// Runs statements that lock `table`, and delays the app only briefly.
async fn alter(
    database: &dyn Sql,
    table: &str,
    statements: &[String],
    blockers: Blockers,
) -> Result<(), SqlError> {
    let holders = async || {
        let params = vec![
            SqlValue::Text(table.to_owned()),
            SqlValue::Boolean(blockers == Blockers::All),
        ];
        let found = database.query(HOLDERS, params, None).await?;
        Ok::<_, SqlError>(Vec::from_iter(found.rows.iter().map(|row| pair(row))))
    };

    let mut message = format!("a long transaction holds a lock on the table {table}");
    for wait_ms in LOCK_WAITS_MS {
        let locking = [
            MAINTENANCE_WAIT.to_owned(),
            format!("LOCK TABLE ONLY {table} IN SHARE UPDATE EXCLUSIVE MODE"),
            format!("SET LOCAL lock_timeout = {wait_ms}"),
        ];
        match run(database, &[&locking, statements].concat()).await {
            Err(SqlError::Busy) => {}
            ran => return ran,
        }

        let before = holders().await?;
        tokio::time::sleep(LONG_LOCK).await;
        let lasting = holders()
            .await?
            .into_iter()
            .filter(|holder| before.contains(holder));
        let sessions: Vec<_> = lasting.map(|(_, session)| session).collect();
        if !sessions.is_empty() {
            message += &format!(": {}", sessions.join(", "));
            break;
        }
    }
    Err(SqlError::Unavailable { message })
}

/// Runs statements in one transaction.
async fn run(database: &dyn Sql, statements: &[String]) -> Result<(), SqlError> {
    let mut transaction = database.begin(None).await?;
    // A serializable read of the log would make the app's transactions conflict.
    transaction
        .execute("SET LOCAL transaction_isolation = 'read committed'", Vec::new())
        .await?;
    for statement in statements {
        transaction.execute(statement, Vec::new()).await?;
    }
    transaction.commit().await
}

async fn exists(database: &dyn Sql, log: &str) -> Result<bool, SqlError> {
    Ok(
        !pairs(database, "SELECT 1 WHERE to_regclass($1) IS NOT NULL", log)
            .await?
            .is_empty(),
    )
}

fn statement(text: &str, params: Vec<SqlValue>) -> Statement {
    Statement {
        text: text.to_owned(),
        params,
        effect: Effect::Rows,
    }
}

async fn pairs(database: &dyn Sql, query: &str, param: &str) -> Result<Vec<(String, String)>, SqlError> {
    let found = database
        .query(query, vec![SqlValue::Text(param.to_owned())], None)
        .await?;
    Ok(found.rows.iter().map(|row| pair(row)).collect())
}

/// The first two values of a row, with an empty string for a null.
fn pair(row: &[SqlValue]) -> (String, String) {
    let text = |at: usize| match row.get(at) {
        Some(SqlValue::Text(text)) => text.clone(),
        _ => String::new(),
    };
    (text(0), text(1))
}
