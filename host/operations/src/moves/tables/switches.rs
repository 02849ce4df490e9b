//! Keeps the triggers, the rules and some constraints of the new database from acting on copied rows.
//!
//! The effects of triggers and rules are among the copied data already. Old rows may violate a constraint that is `NOT VALID`,
//! and a cycle of foreign keys accepts no first row. Each write switches these parts off and on again within its own
//! transaction, so a failure or a crash never leaves them off. The foreign key of a cycle returns as `NOT VALID`.

use tokio::sync::RwLock;
use weft_capabilities::sql::tables::{Dialect, SqlTables};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::transfer::Transfer;

/// Has the same columns as `switches.sql`.
const OF_SQLITE: &str = r#"SELECT tbl_name, 'deletions', NULL, 'DROP TRIGGER "' || replace(name, '"', '""') || '"', sql
    FROM sqlite_schema WHERE type = 'trigger' ORDER BY rowid"#;

/// The statements that a part can affect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// Only the changes of its own table.
    Table,
    /// Also the deletions in other tables, through a foreign key.
    Deletions,
    /// Also the writes to other tables, which inherit the part.
    All,
}

struct Switch {
    table: String,
    reach: Reach,
    off: String,
    on: Vec<String>,
}

#[derive(Default)]
pub(super) struct Switches {
    all: Vec<Switch>,
    /// A change with switches runs alone, because it locks whole tables and could deadlock with another change.
    turn: RwLock<()>,
}

impl Switches {
    /// Finds the parts of the copied tables. Other tables are not touched, because other apps may use them.
    pub(super) async fn read(sql: &dyn SqlTables, transfers: &[Transfer]) -> Result<Self, SqlError> {
        let is_sqlite = sql.dialect() == Dialect::Sqlite;
        let query = if is_sqlite {
            OF_SQLITE
        } else {
            include_str!("switches.sql")
        };
        let rows = sql.query(query, Vec::new(), None).await?.rows;

        let switch = |row: Vec<SqlValue>| {
            let mut texts = row.into_iter().map(|value| match value {
                SqlValue::Text(text) => Some(text),
                _ => None,
            });
            let table = texts.next()??;
            let transfer = transfers.iter().find(|transfer| {
                transfer.to.table == table || is_sqlite && transfer.to.table.eq_ignore_ascii_case(&table)
            })?;

            let reach = match texts.next()??.as_str() {
                "table" => Reach::Table,
                "deletions" => Reach::Deletions,
                _ => Reach::All,
            };
            if texts
                .next()?
                .is_some_and(|key| !transfer.validated_later.contains(&key))
            {
                return None;
            }
            Some(Switch {
                table: transfer.to.table.clone(),
                reach,
                off: texts.next()??,
                on: texts.flatten().collect(),
            })
        };
        Ok(Self {
            all: rows.into_iter().filter_map(switch).collect(),
            turn: RwLock::default(),
        })
    }

    /// The statements that switch off the parts of `table`.
    pub(super) fn off<'s>(&'s self, table: &'s str) -> impl Iterator<Item = &'s str> {
        let own = self.all.iter().filter(move |switch| switch.table == table);
        own.map(|switch| switch.off.as_str())
    }

    /// Runs a statement that changes `table`, and returns its rows.
    pub(super) async fn change(
        &self,
        sql: &dyn SqlTables,
        table: &str,
        statement: &str,
        params: Vec<SqlValue>,
    ) -> Result<Vec<Vec<SqlValue>>, SqlError> {
        let needed = if statement.starts_with("DELETE") {
            Reach::Deletions
        } else {
            Reach::All
        };
        let switches: Vec<_> = self
            .all
            .iter()
            .filter(|switch| switch.table == table || switch.reach >= needed)
            .collect();
        if switches.is_empty() {
            let _shared = self.turn.read().await;
            return Ok(sql.query(statement, params, None).await?.rows);
        }

        let _alone = self.turn.write().await;
        let mut transaction = sql.begin(None).await?;
        for switch in &switches {
            transaction.execute(&switch.off, Vec::new()).await?;
        }

        let rows = transaction.query(statement, params).await?.rows;
        if sql.dialect() == Dialect::Postgres {
            // A table cannot be altered while a deferred key of it waits for its check.
            transaction
                .execute("SET CONSTRAINTS ALL IMMEDIATE", Vec::new())
                .await?;
        }

        for switch in &switches {
            for on in &switch.on {
                transaction.execute(on, Vec::new()).await?;
            }
        }
        transaction.commit().await?;
        Ok(rows)
    }
}
