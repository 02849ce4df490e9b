//! Makes sure, before a database is copied, that the schema migrations of the deploy will succeed in the new database.
//!
//! Usually the tables are translated and the history in `weft_migrations` is copied with them. The files that have not run
//! yet are then rehearsed, because they run only after the switch. If the files are written for the new dialect, the old
//! history does not describe them. They then create the tables of the new database, which keeps its own history.

use std::time::Instant;

use weft_api::{MigrateSchema, SchemaFile, SkippedFiles};
use weft_capabilities::sql::lexer;
use weft_capabilities::sql::schema::{History, Migration, MigrationError, Script};
use weft_capabilities::sql::tables::{Dialect, TablePlan, statements};
use weft_capabilities::{SqlTables, error_chain};
use weft_compose::release::Feature;
use weft_control_plane::deploy::schema::{TIME_MAX, migration};
use weft_control_plane::desired::Desired;

use super::Migrator;
use super::prepare::Wanted;
use super::tables::planned;

/// The result of checking a deploy's schema migrations before its data is copied.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// Whether files have created the tables of the new database.
    pub keeps_history: bool,
    /// Whether the new database had no tables before that, so that all of its rows come from those files.
    pub was_empty: bool,
    /// The files that have just run in the new database.
    pub ran: Vec<String>,
    /// The files that will run after the switch.
    pub pending: Vec<Migration>,
}

impl Migrator {
    /// Checks `files` against both databases. `to` is the new database, or a temporary one if the new one is SQLite.
    ///
    /// # Errors
    /// Why the deploy would be refused after the copy.
    pub(super) async fn prepare_schema(
        &self,
        wanted: &Wanted,
        desired: &Desired,
        (from, to): (&dyn SqlTables, &dyn SqlTables),
        (files, skipped): (&[SchemaFile], Option<SkippedFiles>),
    ) -> Result<Prepared, String> {
        let history = History::read_deployed(from)
            .await
            .map_err(|error| error_chain(&error))?;
        let all: Vec<_> = files.iter().map(migration).collect();
        let with_copied_history = async {
            let plan = history.plan(&all, skipped == Some(SkippedFiles::Run));
            let pending: Vec<_> = plan
                .map_err(|error| error_chain(&error))?
                .pending
                .into_iter()
                .cloned()
                .collect();
            let tables = planned(from, to, false)
                .await
                .map_err(|error| error_chain(&error))?;
            if from.dialect() != to.dialect() && quotes_capitals(from, &all).await? {
                return Err("translated tables would have lower-case names".to_owned());
            }
            rehearse(to, &tables, &pending).await?;
            Ok(pending)
        };
        match with_copied_history.await {
            Ok(pending) => {
                return Ok(Prepared {
                    pending,
                    ..Prepared::default()
                });
            }
            Err(why) if from.dialect() == to.dialect() => return Err(why),
            Err(_) => {}
        }
        if let Some(mesh) = &self.mesh {
            mesh.view().require(Feature::DialectMigrations)?;
        }
        // A file that has not run in the old database may change rows, so it must run after the copy. If the history
        // contains none of the names, all files are assumed to describe the existing schema.
        let known = files.iter().rposition(|file| history.contains(&file.name));
        let (first, later) = files.split_at(known.map_or(files.len(), |last| last + 1));
        let lacking = history
            .names()
            .filter(|name| files.iter().all(|file| file.name != *name))
            .min();
        if let (Some(lacking), Some(next)) = (lacking, later.first()) {
            return Err(format!(
                "the schema migration {lacking} has run in the old database but is not among the files for the new \
                 database, so Weft cannot tell whether {} is new: rename the file that makes the same change to \
                 {lacking}, or add a file of that name that contains only `SELECT 1;`",
                next.name
            ));
        }
        let is_first = |name: &str| first.iter().any(|file| file.name == name);
        let request = MigrateSchema {
            provider: wanted.record.name.to_string(),
            is_new: true,
            files: files
                .iter()
                .filter(|file| is_first(&file.name))
                .cloned()
                .collect(),
            dry_run: false,
            skipped: None,
        };
        let pending: Vec<_> = all.iter().filter(|file| !is_first(&file.name)).cloned().collect();
        if let Some(problem) = pending.iter().find_map(|file| file.problem.clone()) {
            return Err(problem);
        }
        let in_new = |why: String| format!("in the new database, {why}");
        let there = History::read(to).await.map_err(|error| error_chain(&error))?;
        let unknown: Vec<_> = all
            .iter()
            .filter(|file| !there.contains(&file.name))
            .cloned()
            .collect();

        rehearse(to, &[], &unknown).await.map_err(in_new)?;
        let migrated = self
            .deployer
            .migrate(&wanted.after(), desired, wanted.to.host.as_ref(), &request)
            .await?;
        match migrated.error {
            Some(why) => Err(in_new(why)
                + ". If the new database contains only the leftovers of an earlier attempt at this copy, retry with \
                    an empty database"),
            None => Ok(Prepared {
                keeps_history: true,
                was_empty: migrated.was_empty,
                ran: migrated.ran,
                pending,
            }),
        }
    }
}

/// Whether `files` quote a table or column name of the SQLite database `from` that contains capital letters. Postgres
/// preserves the case of quoted names.
async fn quotes_capitals(from: &dyn SqlTables, files: &[Migration]) -> Result<bool, String> {
    let schema = from.schema().await.map_err(|error| error_chain(&error))?;
    let names = schema.tables.iter().flat_map(|table| {
        table
            .columns
            .iter()
            .map(|column| &column.name)
            .chain([&table.name])
    });
    let mut quoted = names
        .filter(|name| name.chars().any(char::is_uppercase))
        .map(|name| format!("\"{name}\""));
    Ok(schema.dialect == Dialect::Sqlite
        && quoted.any(|name| files.iter().any(|file| file.sql.contains(&name))))
}

/// Creates `tables` and runs `files` in a transaction that is rolled back. The rehearsal ends before a file that cannot run
/// in a transaction.
///
/// # Errors
/// The name of the file that fails, with its line and the reason.
pub(super) async fn rehearse(
    database: &dyn SqlTables,
    tables: &[TablePlan],
    files: &[Migration],
) -> Result<(), String> {
    // SQLite commits every script that succeeds, so the rehearsal ends with a statement that fails.
    const END: &str = "weft_end_of_rehearsal";
    let (dialect, deadline) = (database.dialect(), Instant::now() + TIME_MAX);
    let created = tables.iter().filter(|planned| planned.create);
    let created = created.flat_map(|planned| statements(&planned.table, planned.from, dialect));
    let created: String = created.map(|statement| statement + ";\n").collect();
    let files: Vec<_> = files.iter().take_while(|file| file.is_atomic()).collect();
    let texts: Vec<_> = files
        .iter()
        .map(|file| without_transactions(&file.sql, dialect) + "\n;\n")
        .collect();
    let run_until = async |last: usize| {
        let script = Script {
            before: format!("{created}{}SELECT 1", texts[..last].concat()),
            body: texts[last].clone(),
            after: format!("SELECT * FROM {END}"),
            is_atomic: true,
        };
        let error = database.run_script(script, deadline).await.err();
        let error = error.filter(|error| !error_chain(error).contains(END));
        error.map_or(Ok(()), |error| {
            Err(error_chain(&MigrationError::Failed(
                files[last].name.clone(),
                error,
            )))
        })
    };
    if files.is_empty() || run_until(files.len() - 1).await.is_ok() {
        return Ok(());
    }
    for last in 0..files.len() {
        run_until(last).await?;
    }
    Ok(())
}

/// Blanks out the statements that begin or end a transaction, and keeps the numbers of the lines.
fn without_transactions(sql: &str, dialect: Dialect) -> String {
    let mut text = sql.to_owned();
    for range in lexer::statements(sql, dialect).into_iter().rev() {
        let statement = &sql[range.clone()];
        if ["BEGIN", "START", "COMMIT", "END"].contains(
            &lexer::first_word(statement, dialect)
                .to_ascii_uppercase()
                .as_str(),
        ) {
            text.replace_range(range, &"\n".repeat(statement.matches('\n').count()));
        }
    }
    text
}
