//! Finds the parts of a database that a copy would leave behind, and says how to bring them along.

use std::collections::BTreeSet;

use weft_capabilities::SqlError;
use weft_capabilities::sql::schema::History;
use weft_capabilities::sql::tables::{Dialect, Schema, TablesError};

use super::creation::{self, Creation, Object};
use super::rows::is_rejection;
use super::target::Databases;

const BY_DUMP: &str = "To keep the definitions, first copy the schema into an empty database with `pg_dump --schema-only -O -x \
    --no-comments -T 'weft_*' OLD_URL | psql -1 -v ON_ERROR_STOP=1 NEW_URL`, and then repeat this command. Use direct addresses instead of a \
    pooler, and the provider's user in NEW_URL. Grants and comments are not copied";

impl Databases<'_> {
    /// Checks, before schema migrations run in the new database, that it gets everything besides the tables.
    ///
    /// # Errors
    /// [`TablesError::Refused`] names what would stay behind.
    pub(crate) async fn check_other_parts(self) -> Result<(), TablesError> {
        let mut others = Creation::default();
        self.add_other_parts(&mut others).await?;
        if others.is_complete() {
            return Ok(());
        }

        // An operator decides about --leave-behind by this list, so it includes the parts of the tables.
        match self.missing().await {
            Err(TablesError::Refused(_)) => self.check_left_behind(&others).await,
            all => self.check_left_behind(&all?).await,
        }
    }

    /// Whether Weft can create all definitions of the old schema in an empty database.
    pub(crate) async fn reproduces_schema(self) -> Result<bool, TablesError> {
        let (old, new) = self.schemas().await?;
        let planned = creation::plan(&old, &Schema::empty(new.dialect));
        Ok(planned.is_ok_and(|creation| creation.left_behind.is_empty()))
    }

    /// Adds the parts that [`Schema`] does not describe to `creation`.
    pub(super) async fn add_other_parts(self, creation: &mut Creation) -> Result<(), TablesError> {
        let parts = self.from.not_copied().await?;
        if parts.is_empty() {
            return Ok(());
        }

        let there = self.to.not_copied().await?;
        for part in parts {
            if part.is_data {
                creation.data_left_behind.push(part.description);
            } else if there.iter().any(|other| other.description == part.description) {
                continue;
            } else if part.statements.is_empty() || self.to.dialect() == Dialect::Sqlite {
                creation.left_behind.push(part.description);
            } else if self.accepts(&part.statements).await? {
                creation.preparations.push(Object {
                    id: part.description.trim_start_matches("the ").to_owned(),
                    statements: part.statements,
                    last_statements: Vec::new(),
                });
            } else {
                let remedy = "an administrator of the new server must install and create it";
                creation
                    .left_behind
                    .push(format!("{} ({remedy})", part.description));
            }
        }
        Ok(())
    }

    /// Tries statements in the new database, and rolls them back.
    async fn accepts(self, statements: &[String]) -> Result<bool, SqlError> {
        let mut transaction = self.to.begin(None).await?;
        for statement in statements {
            match transaction.execute(statement, Vec::new()).await {
                Err(error) if is_rejection(&error) || matches!(error, SqlError::Backend { .. }) => {
                    return Ok(false);
                }
                done => done?,
            };
        }
        transaction.rollback().await?;
        Ok(true)
    }

    /// # Errors
    /// [`TablesError::Refused`] names every part that would stay behind, unless the operator has accepted that.
    pub(super) async fn check_left_behind(self, creation: &Creation) -> Result<(), TablesError> {
        if creation.is_complete() || self.included.leave_behind {
            return Ok(());
        }

        let all = [creation.data_left_behind.as_slice(), &creation.left_behind].concat();
        let mut sentences = vec![format!(
            "the copy to {} would leave this behind: {}",
            self.to.dialect().name(),
            all.join(", ")
        )];
        if !creation.left_behind.is_empty() {
            sentences.push(self.advice_for_definitions().await?);
        }
        sentences.push(if creation.data_left_behind.is_empty() {
            "If the app does not need these parts, add --leave-behind; all rows are still copied".to_owned()
        } else {
            format!(
                "These parts hold rows or other data, which Weft cannot copy: {}. To keep that data, stop writes, copy the \
                 database with its own tools, and deploy without --copy. If the app needs neither that data nor the other \
                 parts, add --leave-behind",
                creation.data_left_behind.join(", ")
            )
        });
        Err(TablesError::Refused(sentences.join(". ")))
    }

    async fn advice_for_definitions(self) -> Result<String, SqlError> {
        let (folder, types) = match (self.from.dialect(), self.to.dialect()) {
            (Dialect::Postgres, Dialect::Postgres) => return Ok(BY_DUMP.to_owned()),
            (Dialect::Sqlite, Dialect::Sqlite) => {
                return Ok(
                    "To keep the definitions, free enough space on the old host for a copy of the file"
                        .to_owned(),
                );
            }
            (_, Dialect::Postgres) => (
                "postgres",
                " Write `double precision` for REAL, and `timestamptz` for TIMESTAMP.",
            ),
            (_, Dialect::Sqlite) => (
                "sqlite",
                " SQLite has no functions, types or extensions, so add --leave-behind for those parts.",
            ),
        };

        let history = History::read(self.from).await?;
        let names: BTreeSet<_> = history.names().map(|name| format!("{folder}/{name}")).collect();
        let files = if names.is_empty() {
            format!(
                "the schema migration {folder}/0001_schema.sql in the folder that the provider's `migrations` names"
            )
        } else {
            format!(
                "the schema migrations {}, and keep the present files of those names in the subfolder {}/",
                Vec::from_iter(names).join(", "),
                self.from.dialect().name().to_ascii_lowercase()
            )
        };
        Ok(format!(
            "To keep the definitions, create the tables and these parts for {} in {files}.{types} Then repeat this command with an \
             empty database",
            self.to.dialect().name()
        ))
    }
}
