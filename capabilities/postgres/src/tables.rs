//! Reads the schema for migrations: the tables that statements reach without naming a schema.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::sql::jobs::is_table_of_jobs;
use weft_capabilities::sql::tables::{
    Column, Dialect, Index, Kind, NotCopied, Reference, Schema, SqlTables, Table, TablesError, listed, quoted,
};
use weft_capabilities::sql::{Sql, SqlError, SqlValue};

use crate::PostgresSql;

/// Relations with rows, by oid.
const RELATIONS: &str = "SELECT c.oid, c.relname, c.relkind = 'r' AND NOT c.relispartition,
        has_table_privilege(c.oid, 'UPDATE')
    FROM pg_catalog.pg_class c
    WHERE c.relnamespace = current_schema()::regnamespace AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
    ORDER BY c.oid";
/// Columns of a relation.
const COLUMNS: &str = "SELECT a.attname, format_type(a.atttypid, a.atttypmod), t.typname, a.attnotnull,
        pg_get_expr(d.adbin, d.adrelid), a.attidentity <> '', a.attgenerated <> ''
    FROM pg_catalog.pg_attribute a
    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
    LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
    ORDER BY a.attnum";
/// Constraints of a relation, with a row for each of their columns.
const CONSTRAINTS: &str =
    "SELECT con.conname, con.contype::text, a.attname, fa.attname, fc.relname, con.confdeltype::text,
        con.confupdtype::text, pg_get_constraintdef(con.oid), con.condeferrable
    FROM pg_catalog.pg_constraint con
    LEFT JOIN LATERAL unnest(con.conkey, con.confkey) WITH ORDINALITY AS k (here, there, at) ON TRUE
    LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = con.conrelid AND a.attnum = k.here
    LEFT JOIN pg_catalog.pg_attribute fa ON fa.attrelid = con.confrelid AND fa.attnum = k.there
    LEFT JOIN pg_catalog.pg_class fc ON fc.oid = con.confrelid
    WHERE con.conrelid = $1
    ORDER BY con.oid, k.at";
/// Indexes of a relation that belong to no constraint, with a row for each of their columns.
const INDEXES: &str = "SELECT ic.relname, a.attname, i.indisunique,
        am.amname = 'btree' AND i.indpred IS NULL AND i.indexprs IS NULL AND i.indnkeyatts = i.indnatts
            AND NOT (0 <> ANY (i.indoption::int2[])) AND pg_get_indexdef(i.indexrelid) NOT LIKE '% NULLS NOT DISTINCT%'
    FROM pg_catalog.pg_index i
    JOIN pg_catalog.pg_class ic ON ic.oid = i.indexrelid
    JOIN pg_catalog.pg_am am ON am.oid = ic.relam
    LEFT JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY AS k (here, at) ON TRUE
    LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.here
    WHERE i.indrelid = $1
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint con WHERE con.conindid = i.indexrelid)
    ORDER BY i.indexrelid, k.at";
/// Triggers of a relation that a user created.
const TRIGGERS: &str =
    "SELECT tgname FROM pg_catalog.pg_trigger WHERE tgrelid = $1 AND NOT tgisinternal ORDER BY tgname";

/// Lists the objects that the role can use other than the plain tables of the current schema, and whether each holds
/// data. An extension is listed instead of its objects. The tables of jobs are left out, because jobs are copied separately.
const NOT_COPIED: &str = "WITH schemas AS (
        SELECT oid, nspname = current_schema() AS is_current,
            CASE WHEN nspname = current_schema() THEN '' ELSE nspname || '.' END AS prefix
        FROM pg_catalog.pg_namespace
        WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND has_schema_privilege(oid, 'USAGE')
    ), of_extensions AS (
        SELECT classid, objid FROM pg_catalog.pg_depend WHERE deptype = 'e'
    ), relations AS (
        SELECT c.oid, c.relkind, c.relispartition, s.is_current, s.prefix || c.relname AS name
        FROM pg_catalog.pg_class c JOIN schemas s ON s.oid = c.relnamespace
        WHERE ('pg_class'::regclass::oid, c.oid) NOT IN (SELECT * FROM of_extensions)
            AND c.relname !~ '^weft_jobs(_owners|_[0-9a-f]{8})*$'
    )
    SELECT CASE relkind WHEN 'p' THEN 'the partitioned table ' WHEN 'm' THEN 'the materialized view '
            WHEN 'v' THEN 'the view ' WHEN 'f' THEN 'the foreign table ' ELSE 'the table ' END || name,
        relkind IN ('r', 'p', 'm')
    FROM relations
    WHERE NOT relispartition AND (relkind IN ('p', 'm') OR relkind IN ('r', 'v', 'f') AND NOT is_current)
        AND has_table_privilege(oid, 'SELECT, INSERT, UPDATE, DELETE')
    UNION ALL
    SELECT 'the sequence ' || name, TRUE FROM relations r
    WHERE relkind = 'S' AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_depend d
        WHERE d.classid = 'pg_class'::regclass AND d.objid = r.oid AND d.deptype IN ('a', 'i'))
    UNION ALL
    SELECT 'the rows that row-level security hides in ' || name, TRUE FROM relations
    WHERE is_current AND relkind = 'r' AND row_security_active(oid)
    UNION ALL
    SELECT 'the inheritance of the table ' || name, TRUE FROM relations
    WHERE is_current AND relkind = 'r' AND NOT relispartition AND oid IN (SELECT inhrelid FROM pg_catalog.pg_inherits)
    UNION ALL
    SELECT 'large objects', TRUE WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)
    UNION ALL
    SELECT 'the policy ' || p.polname || ' of ' || r.name, FALSE
    FROM pg_catalog.pg_policy p JOIN relations r ON r.oid = p.polrelid
    UNION ALL
    SELECT DISTINCT 'the function ' || s.prefix || p.proname, FALSE
    FROM pg_catalog.pg_proc p JOIN schemas s ON s.oid = p.pronamespace
    WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (SELECT * FROM of_extensions)
    UNION ALL
    SELECT 'the type ' || s.prefix || t.typname, FALSE
    FROM pg_catalog.pg_type t JOIN schemas s ON s.oid = t.typnamespace
    WHERE (t.typtype IN ('e', 'd', 'r') OR t.typrelid IN (SELECT oid FROM relations WHERE relkind = 'c'))
        AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM of_extensions)
    UNION ALL
    SELECT 'the extension ' || extname, FALSE FROM pg_catalog.pg_extension WHERE extname <> 'plpgsql'
    ORDER BY 2 DESC, 1";

/// A row whose columns are read in order.
struct Row(std::vec::IntoIter<SqlValue>);

impl Row {
    fn maybe(&mut self) -> Option<String> {
        match self.0.next() {
            Some(SqlValue::Text(text)) => Some(text),
            _ => None,
        }
    }

    fn text(&mut self) -> String {
        self.maybe().unwrap_or_default()
    }

    fn truth(&mut self) -> bool {
        matches!(self.0.next(), Some(SqlValue::Boolean(true)))
    }
}

impl PostgresSql {
    async fn rows(&self, text: &str, params: Vec<SqlValue>) -> Result<Vec<Row>, SqlError> {
        let rows = Sql::query(self, text, params, None).await?.rows;
        Ok(rows.into_iter().map(|row| Row(row.into_iter())).collect())
    }

    async fn table(&self, name: String, id: SqlValue) -> Result<Table, SqlError> {
        let mut table = Table::default();
        let of = || vec![id.clone()];
        for mut row in self.rows(COLUMNS, of()).await? {
            let (name, declared, type_name) = (row.text(), row.text(), row.text());
            let (not_null, expression) = (row.truth(), row.maybe());
            let (is_identity, generated) = (row.truth(), row.truth());
            let is_serial = |text: &String| text.starts_with("nextval(");
            let auto_increment = is_identity || expression.as_ref().is_some_and(is_serial);
            table.columns.push(Column {
                name,
                kind: kind(&type_name),
                declared,
                not_null,
                default: expression.filter(|_| !auto_increment),
                auto_increment,
                generated,
            });
        }
        self.constraints(of(), &mut table).await?;
        self.indexes(of(), &mut table).await?;
        for mut row in self.rows(TRIGGERS, of()).await? {
            table.others.push(format!("the trigger {}", row.text()));
        }
        // Other databases can only generate the numbers of a primary key.
        for column in &table.columns {
            if column.auto_increment && table.key != [column.name.as_str()] {
                table
                    .others
                    .push(format!("the auto-increment of the column {}", column.name));
            }
        }
        table.name = name;
        Ok(table)
    }

    async fn constraints(&self, of: Vec<SqlValue>, table: &mut Table) -> Result<(), SqlError> {
        let mut last = String::new();
        for mut row in self.rows(CONSTRAINTS, of).await? {
            let (name, what, column) = (row.text(), row.text(), row.text());
            let (to, to_table) = (row.maybe(), row.text());
            let (on_delete, on_update) = (row.text(), row.text());
            let (written, is_deferrable) = (row.text(), row.truth());
            let is_new = last != name;
            last.clone_from(&name);
            if is_new && is_deferrable {
                table.others.push(format!("the deferrable constraint {name}"));
            }
            match what.as_str() {
                "p" => table.key.push(column),
                "u" if !written.contains("NULLS NOT DISTINCT") => {
                    if is_new {
                        table.uniques.push(Vec::new());
                    }
                    if let Some(columns) = table.uniques.last_mut() {
                        columns.push(column);
                    }
                }
                "f" => {
                    if is_new {
                        table.references.push(Reference {
                            columns: Vec::new(),
                            table: to_table,
                            to: Vec::new(),
                            on_delete: follows(&on_delete),
                            on_update: follows(&on_update),
                        });
                    }
                    if let Some(reference) = table.references.last_mut() {
                        reference.columns.push(column);
                        reference.to.extend(to);
                    }
                }
                "c" if is_new => {
                    let inner = written
                        .strip_prefix("CHECK (")
                        .and_then(|rest| rest.strip_suffix(')'));
                    match inner {
                        Some(inner) => table.checks.push(inner.to_owned()),
                        None => table.others.push(format!("the check {name}")),
                    }
                }
                // `NOT NULL` is read with the columns.
                "c" | "n" => {}
                _ if is_new => table.others.push(format!("the constraint {name}")),
                _ => {}
            }
        }
        Ok(())
    }

    async fn indexes(&self, of: Vec<SqlValue>, table: &mut Table) -> Result<(), SqlError> {
        for mut row in self.rows(INDEXES, of).await? {
            let (name, column, unique, is_plain) = (row.text(), row.text(), row.truth(), row.truth());
            let other = format!("the index {name}");
            match table.indexes.last_mut() {
                _ if !is_plain => {
                    if !table.others.contains(&other) {
                        table.others.push(other);
                    }
                }
                Some(index) if index.name == name => index.columns.push(column),
                _ => table.indexes.push(Index {
                    name,
                    columns: vec![column],
                    unique,
                }),
            }
        }
        Ok(())
    }
}

fn kind(type_name: &str) -> Kind {
    match type_name {
        "int2" | "int4" | "int8" => Kind::Integer,
        "float4" | "float8" => Kind::Real,
        "text" | "varchar" => Kind::Text,
        "bytea" => Kind::Blob,
        "bool" => Kind::Boolean,
        "numeric" => Kind::Numeric,
        _ => Kind::Other,
    }
}

fn follows(letter: &str) -> String {
    match letter {
        "r" => "RESTRICT",
        "c" => "CASCADE",
        "n" => "SET NULL",
        "d" => "SET DEFAULT",
        _ => "NO ACTION",
    }
    .to_owned()
}

impl SqlTables for PostgresSql {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn schema(&self) -> BoxFuture<'_, Result<Schema, TablesError>> {
        async move {
            let (mut tables, mut views) = (Vec::new(), Vec::new());
            for mut row in self.rows(RELATIONS, Vec::new()).await? {
                let id = row.0.next().unwrap_or(SqlValue::Null);
                let (name, is_table) = (row.text(), row.truth());
                if is_table {
                    tables.push(self.table(name, id).await?)
                } else {
                    views.push(name)
                }
            }
            Ok(Schema {
                dialect: Dialect::Postgres,
                tables,
                views,
            })
        }
        .boxed()
    }

    fn not_copied(&self) -> BoxFuture<'_, Result<Vec<NotCopied>, TablesError>> {
        async move {
            let rows = self.rows(NOT_COPIED, Vec::new()).await?;
            let part = |mut row: Row| NotCopied {
                description: row.text(),
                is_data: row.truth(),
            };
            Ok(rows.into_iter().map(part).collect())
        }
        .boxed()
    }

    /// Waits for all writers. Each writer holds a lock on its table until its transaction ends.
    fn fence(&self) -> BoxFuture<'_, Result<(), TablesError>> {
        async move {
            let mut names = Vec::new();
            for mut row in self.rows(RELATIONS, Vec::new()).await? {
                let (_, name, is_table) = (row.0.next(), row.text(), row.truth());
                let is_of_other_user = !row.truth() && is_table_of_jobs(&name);
                names.extend((is_table && !is_of_other_user).then_some(name));
            }
            if names.is_empty() {
                return Ok(());
            }
            let mut transaction = Sql::begin(self, None).await?;
            let lock = format!("LOCK TABLE {} IN SHARE MODE", listed(&names));
            transaction.execute(&lock, Vec::new()).await?;
            transaction.rollback().await?;
            Ok(())
        }
        .boxed()
    }

    fn last_number<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<Option<i64>, TablesError>> {
        async move {
            let Some(column) = table.auto_increment() else {
                return Ok(None);
            };
            let of = vec![
                SqlValue::Text(quoted(&table.name)),
                SqlValue::Text(column.name.clone()),
            ];
            let sequence = "SELECT pg_get_serial_sequence($1, $2)";
            let Some(sequence) = self
                .rows(sequence, of)
                .await?
                .pop()
                .and_then(|mut row| row.maybe())
            else {
                return Ok(None);
            };
            let last = format!("SELECT last_value, is_called FROM {sequence}");
            let row = self.rows(&last, Vec::new()).await?.pop();
            Ok(row.and_then(|mut row| match (row.0.next(), row.truth()) {
                (Some(SqlValue::Integer(last)), true) => Some(last),
                _ => None,
            }))
        }
        .boxed()
    }

    fn set_last_number<'a>(&'a self, table: &'a Table, last: i64) -> BoxFuture<'a, Result<(), TablesError>> {
        async move {
            let Some(column) = table.auto_increment().filter(|_| last > 0) else {
                return Ok(());
            };
            let params = vec![
                SqlValue::Text(quoted(&table.name)),
                SqlValue::Text(column.name.clone()),
                SqlValue::Integer(last),
            ];
            let set = "SELECT setval(pg_get_serial_sequence($1, $2)::regclass, $3)";
            Sql::query(self, set, params, None).await?;
            Ok(())
        }
        .boxed()
    }

    fn reading(&self, kind: Kind, column: &str) -> String {
        match kind {
            Kind::Integer => format!("{column}::int8"),
            Kind::Real => format!("{column}::float8"),
            Kind::Text | Kind::Other => format!("{column}::text"),
            // Remove trailing zeros, to match the other database's format.
            Kind::Numeric => format!("trim_scale({column})::text"),
            Kind::Blob | Kind::Boolean => column.to_owned(),
        }
    }

    fn row_id(&self) -> (&'static str, &'static str) {
        ("s.ctid", "$1::tid")
    }

    fn unsupported_reason(&self, value: &SqlValue) -> Option<&'static str> {
        match value {
            SqlValue::Text(text) if text.contains('\0') => {
                Some("a string with a NUL byte, which Postgres rejects")
            }
            _ => None,
        }
    }

    fn overriding(&self) -> &'static str {
        "OVERRIDING SYSTEM VALUE"
    }
}
