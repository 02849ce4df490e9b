//! Classifies statements by their first word, to refuse the commands that would outlive them.
//!
//! The server accepts one statement at a time here, so the first word determines the command. Rejecting a command tells
//! the caller immediately that it would not work. [`crate::plain`] and the session ensure that no state outlives a
//! statement in other ways.

use weft_capabilities::sql::control::Control;
use weft_capabilities::sql::lexer::{Piece, PieceKind, pieces};
use weft_capabilities::sql::tables::Dialect;
use weft_capabilities::sql::{SqlError, denial};

/// Commands that begin or end transactions, change a session that others use next, or need more than the protocol of
/// one statement and its rows. `DO` can run any of these.
const DENIED: &[&str] = &[
    "ABORT",
    "BEGIN",
    "CHECKPOINT",
    "CLOSE",
    "COMMIT",
    "COPY",
    "DEALLOCATE",
    "DECLARE",
    "DISCARD",
    "DO",
    "END",
    "EXECUTE",
    "FETCH",
    "LISTEN",
    "LOAD",
    "MOVE",
    "PREPARE",
    "RELEASE",
    "RESET",
    "ROLLBACK",
    "SAVEPOINT",
    "SET",
    "START",
    "UNLISTEN",
];
/// Commands whose rows the server counts, although they change none.
const READS: &[&str] = &["EXPLAIN", "SELECT", "SHOW", "TABLE", "VALUES"];
/// Objects that belong to no schema. Some of the commands for them cannot run in a transaction.
const OF_SERVER: &[&str] = &["DATABASE", "SUBSCRIPTION", "SYSTEM", "TABLESPACE"];
/// The words after `CREATE` of a statement that replaces an object, or that stores [code](crate::indirect).
const ANNOUNCED: &[&str] = &[
    "OR",
    "FUNCTION",
    "PROCEDURE",
    "TRIGGER",
    "VIEW",
    "RECURSIVE",
    "RULE",
    "POLICY",
    "CONSTRAINT",
    "DOMAIN",
    "EXTENSION",
];

/// Whether the statement may change rows, judged by its first word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Reads,
    MayWrite,
    /// It changes a setting until its transaction ends, or it uses a savepoint.
    SetsLocally,
    /// It creates an object, which may hide another one from this session.
    Creates,
    /// It alters, replaces or drops an object, or it stores code. That may affect the statements of any session.
    Alters,
}

/// Refuses statements that actors may not run.
pub(crate) fn check(statement: &str, in_transaction: bool) -> Result<Kind, SqlError> {
    let is_open_comment =
        |piece: &Piece<'_>| piece.kind == PieceKind::Unterminated && piece.text.starts_with("/*");
    // The server skips empty statements before the first one.
    let mut code =
        pieces(statement, Dialect::Postgres).filter(|piece| piece.is_code() && !is_open_comment(piece));
    let word = code.next().map_or("", |first| first.text);
    let is = |known: &&str| known.eq_ignore_ascii_case(word);

    if word.is_empty() {
        return Err(SqlError::Syntax {
            message: "the statement is empty".to_owned(),
        });
    }
    if statement.contains('\0') {
        return Err(SqlError::Syntax {
            message: "the statement contains a NUL byte".to_owned(),
        });
    }

    let second = code.next();
    let is_followed_by = |word| second.is_some_and(|second| second.is(word));
    if in_transaction && is(&"SET") && (is_followed_by("LOCAL") || is_followed_by("CONSTRAINTS")) {
        return Ok(Kind::SetsLocally);
    }
    if in_transaction && Control::of(statement, Dialect::Postgres).is_some() {
        return Ok(Kind::SetsLocally);
    }

    if DENIED.iter().any(is) {
        return Err(denial::of_command(word));
    }

    if takes_lock_of_session(statement) {
        return Err(SqlError::Denied {
            what: "a lock of the session, which would end with this call while `pg_advisory_xact_lock` lasts for a transaction,".to_owned(),
        });
    }

    // It has the effect of `SET`. If it is written in another way, it runs, and the connection is reset afterwards.
    if let Some(is_local) = set_config_is_local(statement) {
        if in_transaction && is(&"SELECT") && is_local {
            return Ok(Kind::SetsLocally);
        }
        return Err(SqlError::Denied {
            what: "`set_config`, except as `SELECT set_config(…, true)` in a transaction,".to_owned(),
        });
    }

    if READS.iter().any(is) || word == "(" {
        return Ok(Kind::Reads);
    }
    if (is(&"ALTER") || is(&"DROP")) && OF_SERVER.iter().any(|word| is_followed_by(word)) {
        return Ok(Kind::MayWrite);
    }

    let mut stores_code = || {
        ANNOUNCED.iter().any(|word| is_followed_by(word))
            || code.any(|piece| {
                ["lastval", "currval", "setseed"]
                    .into_iter()
                    .any(|name| piece.is(name))
            })
    };
    if is(&"ALTER") || is(&"DROP") || is(&"CREATE") && stores_code() {
        return Ok(Kind::Alters);
    }
    Ok(if is(&"CREATE") {
        Kind::Creates
    } else {
        Kind::MayWrite
    })
}

/// Whether the last argument of each call of `set_config` is `true`. `None` if the statement has no such call.
fn set_config_is_local(statement: &str) -> Option<bool> {
    let mut all_are_local = None;
    // For each open parenthesis, whether it belongs to such a call.
    let mut open = Vec::new();
    let mut before_last = "";
    let mut last = "";
    for piece in pieces(statement, Dialect::Postgres).filter(Piece::is_code) {
        match piece.text {
            "(" => open.push(last.eq_ignore_ascii_case("set_config") || last == "\"set_config\""),
            ")" if open.pop() == Some(true) => {
                *all_are_local.get_or_insert(true) &= before_last == "," && last.eq_ignore_ascii_case("true");
            }
            _ => {}
        }
        (before_last, last) = (last, piece.text);
    }
    all_are_local
}

/// Whether the statement calls a function that takes an advisory lock until its session ends.
fn takes_lock_of_session(statement: &str) -> bool {
    const FUNCTIONS: [&str; 4] = [
        "pg_advisory_lock",
        "pg_advisory_lock_shared",
        "pg_try_advisory_lock",
        "pg_try_advisory_lock_shared",
    ];

    let mut last = "";
    pieces(statement, Dialect::Postgres)
        .filter(Piece::is_code)
        .any(|piece| {
            let name = std::mem::replace(&mut last, piece.text).trim_matches('"');
            piece.text == "("
                && FUNCTIONS
                    .iter()
                    .any(|function| function.eq_ignore_ascii_case(name))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(statement: &str) -> Result<Kind, SqlError> {
        super::check(statement, false)
    }

    #[test]
    fn statements_that_outlive_their_call_are_denied_in_any_spelling() {
        for statement in [
            "BEGIN",
            "  commit ",
            "; BEGIN",
            "/* a /* nested */ one */ Rollback",
            "-- a line\nSET search_path TO x",
            "--\n--\r\n  /**/discard all",
            "--\rSET application_name =\nx",
            "DO $$ BEGIN COMMIT; END $$",
            "SELECT Set_Config('role', 'x', false)",
            "COPY t TO PROGRAM 'x'",
        ] {
            assert!(
                matches!(check(statement), Err(SqlError::Denied { .. })),
                "{statement}"
            );
        }
    }

    #[test]
    fn only_a_call_of_set_config_is_restricted() {
        for harmless in [
            "SELECT name FROM asset_config",
            "INSERT INTO asset_config (name) VALUES ('set_config(1)') -- set_config(",
            "SELECT set_config FROM t",
        ] {
            assert!(check(harmless).is_ok(), "{harmless}");
        }
        for (call, is_local) in [
            ("SELECT set_config('a', lower($1), /* local */ TRUE)", true),
            ("SELECT pg_catalog.\"set_config\" ('a', 'b', true)", true),
            ("SELECT set_config('a', coalesce($1, true), false)", false),
            ("SELECT set_config('a', ',true)', false)", false),
            (
                "SELECT set_config('a', 'b', false), set_config('a', 'b', true)",
                false,
            ),
        ] {
            assert!(matches!(check(call), Err(SqlError::Denied { .. })), "{call}");
            assert_eq!(super::check(call, true).is_ok(), is_local, "{call}");
        }
    }

    #[test]
    fn empty_statement_is_refused_and_an_invalid_one_left_to_the_server() {
        for statement in ["", "  ", ";", "-- nothing", "/* nothing", "/*", "a\0"] {
            assert!(
                matches!(check(statement), Err(SqlError::Syntax { .. })),
                "{statement}"
            );
        }
        for statement in ["SELEC 1", "settle", "*/", "é", "1"] {
            assert_eq!(check(statement).unwrap(), Kind::MayWrite, "{statement}");
        }
        for statement in ["select 1", "(SELECT 1)", "values (1)"] {
            assert_eq!(check(statement).unwrap(), Kind::Reads, "{statement}");
        }
    }

    #[test]
    fn lock_of_a_session_is_refused_but_its_name_may_be_text() {
        for call in [
            "pg_advisory_lock(1)",
            "pg_catalog.PG_TRY_ADVISORY_LOCK /* */ (1)",
            "\"pg_advisory_lock_shared\"(1, 2)",
        ] {
            for in_transaction in [false, true] {
                let refused = super::check(&format!("SELECT {call}"), in_transaction).unwrap_err();
                assert!(refused.to_string().contains("pg_advisory_xact_lock"), "{call}");
            }
        }
        for harmless in [
            "pg_advisory_xact_lock(1)",
            "'pg_advisory_lock(1)'",
            "pg_advisory_lock FROM t",
        ] {
            assert_eq!(
                super::check(&format!("SELECT {harmless}"), true).unwrap(),
                Kind::Reads
            );
        }
    }
}
