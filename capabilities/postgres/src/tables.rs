//! Reads the schema for migrations: the tables that statements reach without naming a schema.
//!
//! The queries are in the folder `tables`. Each returns the parts of all tables at once, and begins its rows with the
//! name of the table. Constraints and indexes are reproduced by the definitions that the server prints for them.

use std::collections::HashMap;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::sql::jobs::is_table_of_jobs;
use weft_capabilities::sql::tables::{
    Check, Column, Dialect, Enum, Index, Kind, NotCopied, Reference, Schema, Sequence, SqlTables, Table,
    TablesError, Unique, listed, quoted,
};
use weft_capabilities::sql::{Sql, SqlError, SqlTransaction, SqlValue};

use crate::PostgresSql;

/// Relations with rows: whether each is a plain table, whether the role may change it, and whether it is unlogged.
const RELATIONS: &str = "SELECT c.relname, c.relkind = 'r' AND NOT c.relispartition,
        has_table_privilege(c.oid, 'UPDATE'), c.relpersistence = 'u'
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
    ORDER BY c.oid";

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

    fn number(&mut self) -> i64 {
        match self.0.next() {
            Some(SqlValue::Integer(number)) => number,
            _ => 0,
        }
    }
}

/// The rows of a query, by the table in their first column.
struct ByTable(HashMap<String, Vec<Row>>);

impl ByTable {
    fn take(&mut self, table: &Table) -> Vec<Row> {
        self.0.remove(&table.name).unwrap_or_default()
    }
}

/// The sequences of a schema, and the SQL with which their tables refer to them.
#[derive(Default)]
struct Sequences {
    all: Vec<Sequence>,
    /// The options of each identity, by the name of its sequence.
    identities: HashMap<String, String>,
    /// The statements that attach sequences to the columns of each table.
    attachments: HashMap<String, Vec<String>>,
}

/// A transaction that reads the catalog.
struct Catalog(Box<dyn SqlTransaction>);

impl Catalog {
    async fn open(database: &PostgresSql) -> Result<Self, SqlError> {
        let mut transaction = Sql::begin(database, None).await?;
        // Every server reads an interval in a default or a constraint correctly if it is printed in this style.
        transaction
            .execute("SET LOCAL IntervalStyle = postgres", Vec::new())
            .await?;
        Ok(Self(transaction))
    }

    /// Runs one query that prints no expressions, without a transaction.
    async fn read(database: &PostgresSql, text: &str) -> Result<Vec<Row>, SqlError> {
        let rows = Sql::query(database, text, Vec::new(), None).await?.rows;
        Ok(rows.into_iter().map(|row| Row(row.into_iter())).collect())
    }

    async fn rows(&mut self, text: &str) -> Result<Vec<Row>, SqlError> {
        let rows = self.0.query(text, Vec::new()).await?.rows;
        Ok(rows.into_iter().map(|row| Row(row.into_iter())).collect())
    }

    async fn by_table(&mut self, text: &str) -> Result<ByTable, SqlError> {
        let mut all = HashMap::<_, Vec<_>>::new();
        for mut row in self.rows(text).await? {
            all.entry(row.text()).or_default().push(row);
        }
        Ok(ByTable(all))
    }

    async fn sequences(&mut self) -> Result<Sequences, SqlError> {
        let mut sequences = Sequences::default();
        for mut row in self.rows(include_str!("tables/sequences.sql")).await? {
            let (name, table, column, is_identity) = (row.text(), row.maybe(), row.text(), row.truth());
            let (persistence, type_name, options) = (persistence(row.truth()), row.text(), row.text());
            let own = quoted(&name);
            if is_identity {
                sequences
                    .identities
                    .insert(name.clone(), format!("SEQUENCE NAME {own} {options}"));
            } else if let Some(table) = &table {
                let attachment = format!(
                    "ALTER SEQUENCE {own} OWNED BY {}.{}",
                    quoted(table),
                    quoted(&column)
                );
                sequences
                    .attachments
                    .entry(table.clone())
                    .or_default()
                    .push(attachment);
            }
            sequences.all.push(Sequence {
                name,
                table,
                statement: (!is_identity)
                    .then(|| format!("CREATE {persistence}SEQUENCE {own} AS {type_name} {options}")),
                increment: row.number(),
                is_plain: row.truth(),
            });
        }
        Ok(sequences)
    }

    async fn enums(&mut self) -> Result<Vec<Enum>, SqlError> {
        let rows = self.rows(include_str!("tables/enums.sql")).await?;
        let of_row = |mut row: Row| {
            let name = row.text();
            let statement = format!("CREATE TYPE {} AS ENUM ({})", quoted(&name), row.text());
            Enum { name, statement }
        };
        Ok(rows.into_iter().map(of_row).collect())
    }

    async fn schema(mut self) -> Result<Schema, SqlError> {
        let relations = self.rows(RELATIONS).await?;
        let mut columns = self.by_table(include_str!("tables/columns.sql")).await?;
        let mut constraints = self.by_table(include_str!("tables/constraints.sql")).await?;
        let mut indexes = self.by_table(include_str!("tables/indexes.sql")).await?;
        let mut others = self.by_table(include_str!("tables/others.sql")).await?;
        let mut sequences = self.sequences().await?;
        let mut schema = Schema::empty(Dialect::Postgres);
        for mut row in relations {
            let (name, is_table, _, is_unlogged) = (row.text(), row.truth(), row.truth(), row.truth());
            if !is_table {
                schema.views.push(name);
                continue;
            }
            let mut table = Table {
                name,
                ..Table::default()
            };
            let rows = columns.take(&table).into_iter();
            let definitions: Vec<_> = rows.map(|row| add_column(&mut table, row, &sequences)).collect();
            let (persistence, name) = (persistence(is_unlogged), quoted(&table.name));
            table.statements.push(format!(
                "CREATE {persistence}TABLE {name} ({})",
                definitions.join(", ")
            ));
            table.last_statements = sequences.attachments.remove(&table.name).unwrap_or_default();
            if is_unlogged {
                table.dialect_only.push("the property UNLOGGED".to_owned());
            }
            add_constraints(constraints.take(&table), &mut table);
            add_indexes(indexes.take(&table), &mut table);
            for mut row in others.take(&table) {
                match (row.text(), row.truth()) {
                    (kind, true) => _ = table.incidentals.insert(kind),
                    (part, false) => table.others.push(part),
                }
            }
            schema.tables.push(table);
        }
        (schema.sequences, schema.enums) = (sequences.all, self.enums().await?);
        self.0.rollback().await?;
        Ok(schema)
    }
}

fn persistence(is_unlogged: bool) -> &'static str {
    if is_unlogged { "UNLOGGED " } else { "" }
}

/// Adds the column of a row of `columns.sql`, and returns its definition.
fn add_column(table: &mut Table, mut row: Row, sequences: &Sequences) -> String {
    let (name, declared, base_type) = (row.text(), row.text(), row.text());
    let (not_null, expression, identity, generation) = (row.truth(), row.maybe(), row.text(), row.text());
    let (collation, sequence) = (row.maybe(), row.maybe());
    let mut definition = format!("{} {declared}", quoted(&name));
    if let Some(collation) = collation {
        definition += &format!(" COLLATE {collation}");
        // Both SQLite and the collation "C" compare bytes.
        if collation != "\"C\"" {
            table
                .dialect_only
                .push(format!("the collation {collation} of the column {name}"));
        }
    }
    let options = sequence
        .as_ref()
        .and_then(|sequence| sequences.identities.get(sequence));
    definition += &match (&expression, generation.as_str(), identity.as_str(), options) {
        (Some(expression), "", ..) => format!(" DEFAULT {expression}"),
        (Some(expression), "s", ..) => format!(" GENERATED ALWAYS AS ({expression}) STORED"),
        (Some(expression), ..) => format!(" GENERATED ALWAYS AS ({expression}) VIRTUAL"),
        (None, _, "a", Some(options)) => format!(" GENERATED ALWAYS AS IDENTITY ({options})"),
        (None, .., Some(options)) => format!(" GENERATED BY DEFAULT AS IDENTITY ({options})"),
        (None, .., None) => String::new(),
    };
    if not_null {
        definition += " NOT NULL";
    }
    let is_serial = |text: &String| text.starts_with("nextval(") && text.ends_with("'::regclass)");
    let auto_increment =
        sequence.is_some() && (!identity.is_empty() || expression.as_ref().is_some_and(is_serial));
    table.columns.push(Column {
        name,
        is_quoted: false,
        kind: kind(&base_type),
        declared,
        base_type,
        not_null,
        default: expression.filter(|_| !auto_increment && generation.is_empty()),
        auto_increment,
        is_always_numbered: identity == "a",
        sequence,
        generated: !generation.is_empty(),
    });
    definition
}

/// Adds the rows of `constraints.sql`.
fn add_constraints(rows: Vec<Row>, table: &mut Table) {
    let mut last = None;
    for mut row in rows {
        let (name, what, definition, is_plain) = (row.text(), row.text(), row.text(), row.truth());
        let (column, to, parent) = (row.text(), row.text(), row.maybe());
        let is_new = last.replace(name.clone()).as_ref() != Some(&name);
        // Since Postgres 18, `NOT NULL` is a constraint too. The definition of its column creates it under this name.
        if what == "n" && is_plain && name == format!("{}_{column}_not_null", table.name) {
            continue;
        }
        if is_new {
            let (own, constraint) = (quoted(&table.name), quoted(&name));
            let statement = format!("ALTER TABLE {own} ADD CONSTRAINT {constraint} {definition}");
            match what.as_str() {
                "f" => table.last_statements.push(statement),
                "n" if is_plain => {
                    let given = quoted(&format!("{}_{column}_not_null", table.name));
                    table.statements.push(format!(
                        "ALTER TABLE {own} RENAME CONSTRAINT {given} TO {constraint}"
                    ));
                }
                _ => table.statements.push(statement),
            }
            if !is_plain {
                table
                    .dialect_only
                    .push(format!("the constraint {name} ({definition})"));
            }
        }
        let (on_delete, on_update) = (action(&row.text()), action(&row.text()));
        let (is_deferrable, is_deferred, name) = (row.truth(), row.truth(), Some(name));
        match (what.as_str(), parent) {
            ("p", _) => {
                table.key.push(column);
                table.key_name = name;
            }
            ("u", _) => match table.uniques.last_mut() {
                Some(unique) if !is_new => unique.columns.push(column),
                _ => table.uniques.push(Unique {
                    name,
                    columns: vec![column],
                }),
            },
            ("f", Some(parent)) => match table.references.last_mut() {
                Some(reference) if !is_new => {
                    reference.columns.push(column);
                    reference.to.push(to);
                }
                _ => table.references.push(Reference {
                    name,
                    columns: vec![column],
                    table: parent,
                    to: vec![to],
                    on_delete,
                    on_update,
                    is_deferrable,
                    is_deferred,
                }),
            },
            ("c", _) if is_new && is_plain => table.checks.push(Check {
                name,
                expression: row.text(),
            }),
            _ => {}
        }
    }
}

/// Adds the rows of `indexes.sql`.
fn add_indexes(rows: Vec<Row>, table: &mut Table) {
    let mut last = None;
    for mut row in rows {
        let (name, unique, definition, is_plain) = (row.text(), row.truth(), row.text(), row.truth());
        let (column, is_descending, condition) = (row.text(), row.truth(), row.maybe());
        if last.replace(name.clone()).as_ref() != Some(&name) {
            let (kind, index, own) = (
                if unique { "UNIQUE INDEX" } else { "INDEX" },
                quoted(&name),
                quoted(&table.name),
            );
            table
                .statements
                .push(format!("CREATE {kind} {index} ON {own} {definition}"));
            if is_plain {
                table.indexes.push(Index {
                    name,
                    unique,
                    condition,
                    ..Index::default()
                });
            } else {
                table.dialect_only.push(format!("the index {name}"));
            }
        }
        if let Some(index) = table.indexes.last_mut().filter(|_| is_plain) {
            index.columns.push(column);
            index.descending.push(is_descending);
        }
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

fn action(letter: &str) -> String {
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
        async move { Ok(Catalog::open(self).await?.schema().await?) }.boxed()
    }

    fn not_copied(&self) -> BoxFuture<'_, Result<Vec<NotCopied>, TablesError>> {
        async move {
            let rows = Catalog::read(self, include_str!("tables/not_copied.sql")).await?;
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
            for mut row in Catalog::read(self, RELATIONS).await? {
                let (name, is_table) = (row.text(), row.truth());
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
}
