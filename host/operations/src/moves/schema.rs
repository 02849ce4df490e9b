//! Makes sure, before a database is copied, that the schema migrations of the deploy will succeed in the new database.
//!
//! Usually the tables are translated and the history in `weft_migrations` is copied with them. The files that have not run
//! yet are then rehearsed, because they run only after the switch. If the files are written for the new dialect, the old
//! history does not describe them. They then create the tables of the new database, which keeps its own history.

use std::collections::BTreeSet;
use std::time::Instant;

use weft_api::{MigrateSchema, SchemaFile, SkippedFiles};
use weft_capabilities::sql::lexer::{self, Piece};
use weft_capabilities::sql::schema::{History, Migration, MigrationError, Script, has_tables};
use weft_capabilities::sql::tables::{Column, Dialect};
use weft_capabilities::{SqlTables, error_chain};
use weft_control_plane::deploy::schema::{TIME_MAX, migration};
use weft_control_plane::desired::Desired;

use super::Mover;
use super::prepare::Wanted;
use super::tables::{Databases, statements};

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
    /// Says what the copy will change.
    pub notes: Vec<String>,
}

impl Mover {
    /// Checks `files` against both databases. `to` is the new database, or a temporary one if the new one is SQLite.
    ///
    /// # Errors
    /// Why the deploy would be refused after the copy.
    pub(super) async fn prepare_schema(
        &self,
        wanted: &Wanted,
        desired: &Desired,
        databases: Databases<'_>,
        (files, skipped): (&[SchemaFile], Option<SkippedFiles>),
    ) -> Result<Prepared, String> {
        let Databases { from, to, .. } = databases;
        let history = History::read_with_tables(from)
            .await
            .map_err(|error| error_chain(&error))?;
        let all: Vec<_> = files.iter().map(migration).collect();

        match with_copied_history(databases, &history, &all, skipped).await {
            Ok(pending) if history.lacks_origin() && skipped.is_none() && !pending.is_empty() => {
                return Err(MigrationError::NoHistory.to_string());
            }
            Ok(pending) => {
                return Ok(Prepared {
                    pending,
                    ..Prepared::default()
                });
            }
            Err(why) if from.dialect() == to.dialect() => return Err(why),
            Err(_) => {}
        }

        let first = files_before_copy(files, &history, to.dialect())?;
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
            skipped,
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
        if to.dialect() == Dialect::Sqlite {
            // The temporary database gets the tables too, so that their names and types can be listed.
            for file in all.iter().filter(|file| is_first(&file.name)) {
                let ran = file.run(to, Instant::now() + TIME_MAX).await;
                ran.map_err(|error| in_new(error_chain(&error)))?;
            }
        }

        let migrated = self
            .deployer
            .migrate(&wanted.after(), desired, wanted.to.host.as_ref(), &request)
            .await
            .map_err(|error| error.to_string())?;
        match migrated.error {
            Some(why) => Err(in_new(why)
                + ". If the new database contains only the leftovers of an earlier attempt at this copy, retry with \
                    an empty database"),
            None => Ok(Prepared {
                keeps_history: true,
                was_empty: migrated.was_empty,
                ran: migrated.ran,
                notes: Vec::new(),
                pending,
            }),
        }
    }
}

/// Rehearses the files that would run after a copy that takes the old history along, and returns them.
async fn with_copied_history(
    databases: Databases<'_>,
    history: &History,
    all: &[Migration],
    skipped: Option<SkippedFiles>,
) -> Result<Vec<Migration>, String> {
    let Databases { from, to, .. } = databases;

    if history.lacks_origin() && skipped == Some(SkippedFiles::Record) {
        return Ok(Vec::new());
    }

    // The files of another dialect may make the same changes under other names, and must not run on the rows again.
    if from.dialect() != to.dialect()
        && history
            .names()
            .any(|name| all.iter().all(|file| file.name != name))
        && all.iter().any(|file| !history.contains(&file.name))
    {
        return Err("the history does not describe the files".to_owned());
    }

    let plan = history.plan(all, skipped == Some(SkippedFiles::Run));
    let pending: Vec<_> = plan
        .map_err(|error| error_chain(&error))?
        .pending
        .into_iter()
        .cloned()
        .collect();

    let creation = databases.missing().await.map_err(|error| error_chain(&error))?;
    if from.dialect() != to.dialect() && files_keep_more(databases, history, all).await? {
        return Err("the files keep more of the schema than a translation".to_owned());
    }

    let objects: Vec<_> = creation.preparations.iter().chain(&creation.objects).collect();
    let created: Vec<_> = statements(&objects)
        .into_iter()
        .map(|(_, statement)| statement)
        .collect();
    rehearse(to, &created, &pending).await?;
    Ok(pending)
}

/// The files that create the tables of a new database with its own history.
fn files_before_copy<'f>(
    files: &'f [SchemaFile],
    history: &History,
    dialect: Dialect,
) -> Result<&'f [SchemaFile], String> {
    let lacking: BTreeSet<_> = history
        .names()
        .filter(|name| files.iter().all(|file| file.name != *name))
        .collect();

    // A file that has not run in the old database may change rows, so it must run after the copy. If the history
    // contains none of the names, all files are assumed to describe the existing schema.
    let known = files.iter().rposition(|file| history.contains(&file.name));
    let (first, later) = files.split_at(known.map_or(files.len(), |last| last + 1));
    if let (Some(lacking), Some(next)) = (lacking.first(), later.first()) {
        return Err(format!(
            "the schema migration {lacking} has run in the old database but is not among the files for the new \
             database, so Weft cannot tell whether {} is new: rename the file that makes the same change to \
             {lacking}, or add a file of that name that contains only `SELECT 1;`",
            next.name
        ));
    }

    // The first file runs on an empty database in every case, unless the tables were made without any file.
    let mut unknown = first
        .iter()
        .enumerate()
        .filter(|(_, file)| !history.contains(&file.name));
    let is_doubtful = |(at, file): &(usize, &SchemaFile)| {
        (*at > 0 || lacking.is_empty()) && changes_rows(&file.sql, dialect, *at > 0)
    };
    if let Some((_, file)) = unknown.find(is_doubtful) {
        return Err(format!(
            "the schema migration {} changes rows, and would run on empty tables although the old database may lack its \
             effect: give each file that has run there the name that it has in the old history, and give new files \
             later names, or add them after the copy",
            file.name
        ));
    }
    Ok(first)
}

/// Whether `files` should create the tables of another dialect, because a translation would lose a name or a definition.
async fn files_keep_more(
    databases: Databases<'_>,
    history: &History,
    files: &[Migration],
) -> Result<bool, String> {
    let schema = databases
        .from
        .schema()
        .await
        .map_err(|error| error_chain(&error))?;
    let dialect = databases.to.dialect();

    // A file that was written for SQLite also runs with these types, but Postgres then drops digits and offsets.
    let narrows = |column: &Column| {
        ["REAL", "TIMESTAMP"]
            .iter()
            .any(|name| column.declared.eq_ignore_ascii_case(name))
    };
    let were_run_on_sqlite = dialect == Dialect::Postgres && history.names().next().is_some();
    if files.is_empty()
        || were_run_on_sqlite && schema.tables.iter().flat_map(|table| &table.columns).any(narrows)
    {
        return Ok(false);
    }

    let names = schema.tables.iter().flat_map(|table| {
        let columns = table
            .columns
            .iter()
            .map(|column| (&column.name, column.is_quoted));
        columns.chain([(&table.name, table.is_quoted)])
    });
    let quoted: BTreeSet<_> = names
        .filter(|(name, is_quoted)| *is_quoted && name.contains(|c: char| c.is_ascii_uppercase()))
        .map(|(name, _)| name.as_str())
        .collect();

    // SQLite quotes the name of a renamed table, so only the files show that statements use it without quotes.
    let renames_unquoted = files.iter().any(|file| {
        let code: Vec<_> = lexer::pieces(&file.sql, dialect).filter(Piece::is_code).collect();
        code.windows(2)
            .any(|pair| pair[0].is("TO") && quoted.contains(pair[1].text))
    });

    let loses_parts = !databases
        .reproduces_schema()
        .await
        .map_err(|error| error_chain(&error))?;
    let is_empty = || async {
        Ok::<_, String>(
            !has_tables(databases.to)
                .await
                .map_err(|error| error_chain(&error))?,
        )
    };
    let has_run = || async {
        History::read(databases.to)
            .await
            .is_ok_and(|history| history.names().next().is_some())
    };

    Ok(renames_unquoted
        || loses_parts
            && (has_run().await || is_empty().await? && rehearse(databases.to, &[], files).await.is_ok()))
}

/// Whether a file may change or delete existing rows. With `or_adds`, new rows count too.
fn changes_rows(sql: &str, dialect: Dialect, or_adds: bool) -> bool {
    lexer::statements(sql, dialect).into_iter().any(|range| {
        let statement = &sql[range];
        let first = lexer::first_word(statement, dialect).to_ascii_uppercase();
        let code: Vec<_> = lexer::pieces(statement, dialect).filter(Piece::is_code).collect();
        match first.as_str() {
            "CALL" | "DELETE" | "MERGE" | "TRUNCATE" | "UPDATE" | "WITH" => true,
            "INSERT" | "REPLACE" => or_adds,
            "ALTER" => ["TYPE", "USING"]
                .iter()
                .all(|word| code.iter().any(|piece| piece.is(word))),
            // Generators wrap foreign keys in such blocks, so `ON UPDATE` and `ON DELETE` do not count.
            "DO" => {
                let words = statement
                    .split(|c: char| !c.is_alphanumeric() && c != '_')
                    .filter(|word| !word.is_empty());
                let words: Vec<_> = words.map(str::to_ascii_uppercase).collect();
                words
                    .windows(2)
                    .any(|pair| pair[0] != "ON" && ["DELETE", "INSERT", "UPDATE"].contains(&pair[1].as_str()))
            }
            _ => false,
        }
    })
}

/// Whether a file adds a value to an enum of Postgres. That value cannot be used until the file is committed.
fn extends_enum(file: &Migration) -> bool {
    let code: Vec<_> = lexer::pieces(&file.sql, Dialect::Postgres)
        .filter(Piece::is_code)
        .collect();
    code.windows(2)
        .any(|pair| pair[0].is("ADD") && pair[1].is("VALUE"))
        && code.iter().any(|piece| piece.is("TYPE"))
}

/// Runs the statements `created`, and then `files`, in a transaction that is rolled back. The rehearsal ends before a file
/// that cannot run in a transaction, and after a file that adds a value to an enum.
///
/// # Errors
/// The name of the file that fails, with its line and the reason.
pub(super) async fn rehearse(
    database: &dyn SqlTables,
    created: &[&str],
    files: &[Migration],
) -> Result<(), String> {
    // SQLite commits every script that succeeds, so the rehearsal ends with a statement that fails.
    const END: &str = "weft_end_of_rehearsal";
    let dialect = database.dialect();
    let deadline = Instant::now() + TIME_MAX;

    let created: String = created
        .iter()
        .map(|statement| format!("{statement}\n;\n"))
        .collect();

    let last = files.iter().position(extends_enum).unwrap_or(files.len());
    let files: Vec<_> = files
        .iter()
        .take(last + 1)
        .take_while(|file| file.is_atomic())
        .collect();
    let texts: Vec<_> = files
        .iter()
        .map(|file| without_transactions(&file.sql, dialect) + "\n;\n" + &resets(&file.sql, dialect))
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

/// The statements that undo the settings of a file, as the end of its real run does. A dump empties the search path, for example.
fn resets(sql: &str, dialect: Dialect) -> String {
    let text = sql.to_ascii_lowercase();
    let settings = ["search_path", "check_function_bodies", "row_security"].into_iter();
    let changed = settings.filter(|name| dialect == Dialect::Postgres && text.contains(name));
    changed.map(|name| format!("RESET {name};")).collect()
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
