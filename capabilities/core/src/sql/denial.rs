//! Words the denial of a command, with what an actor can use instead. Both databases give the same advice.

use super::SqlError;

/// The error for a statement that begins with the denied word `command`.
pub fn of_command(command: &str) -> SqlError {
    let command = command.to_ascii_uppercase();
    let instead = match command.as_str() {
        "ABORT" | "BEGIN" | "COMMIT" | "END" | "ROLLBACK" | "START" => {
            "use a transaction or a batch of `weft:sql`"
        }
        "RELEASE" | "SAVEPOINT" => "use it in a transaction",
        "DISCARD" | "RESET" | "SET" => "use `SET LOCAL` in a transaction",
        "DEALLOCATE" | "EXECUTE" | "PREPARE" => {
            "send the statement with its parameters, which the host prepares"
        }
        "CLOSE" | "DECLARE" | "FETCH" | "MOVE" => "read pages with `ORDER BY` and `LIMIT`",
        "COPY" => "use `SELECT`, or an `INSERT` of several rows",
        "LISTEN" | "UNLISTEN" => "use a subscription or a job",
        "ATTACH" | "DETACH" => "declare a second provider",
        "PRAGMA" => "use a pragma that reads the schema, because the host makes the settings",
        "CHECKPOINT" | "VACUUM" => "leave it out, because the database reuses free space",
        "LOAD" => "preload the library in the server's configuration",
        "ALTER" | "DO" => "use a schema migration",
        "CREATE" => "use an ordinary table, view or trigger, or a virtual table of `fts5`",
        _ => "leave out the function or pragma that reaches beyond the database",
    };

    SqlError::Denied {
        what: format!("this `{command}` ({instead})"),
    }
}
