//! Classifies the errors of MySQL by their numbers, because one SQLSTATE covers several kinds of constraints.

use mysql_async::{Error, ServerError};

use crate::exports::weft::provider::sql::{self, Constraint, Violation};

pub const DEADLOCK: u16 = 1213;
pub const NO_SUCH_TABLE: u16 = 1146;

pub fn number(error: &Error) -> Option<u16> {
    match error {
        Error::Server(error) => Some(error.code),
        _ => None,
    }
}

/// Whether the connection is unusable after `error`. The server reports its shutdown, or that it has killed the connection.
pub fn ends_connection(error: &Error) -> bool {
    number(error).is_none_or(|number| matches!(number, 1053 | 1152..=1161 | 1184 | 1927 | 4031))
}

/// Whether the server has become a replica, so that a new connection may lead to its successor.
pub fn is_read_only(error: &Error) -> bool {
    matches!(number(error), Some(1290 | 1792 | 1836))
}

/// The text of an error, without the driver's repeated prefix.
pub fn reason(error: &Error) -> String {
    let text = error.to_string().replace("Input/output error: ", "");
    // MySQL asks an unknown user for a random method of login.
    if text.contains("Unknown authentication plugin") {
        format!("{text} (check that the user exists)")
    } else {
        text
    }
}

/// The error of a call that has certainly changed nothing, because it has not reached its statement.
pub fn unavailable(error: Error) -> sql::Error {
    sql::Error::Unavailable(reason(&error))
}

/// The error of a statement. If the connection was lost, a statement that `may_commit` has an unknown outcome.
pub fn of_statement(error: Error, may_commit: bool) -> sql::Error {
    match error {
        Error::Server(ref server) if !ends_connection(&error) => of_server(server.clone()),
        _ if may_commit => sql::Error::MayHaveCommitted,
        _ => unavailable(error),
    }
}

fn of_server(ServerError { code, message, state }: ServerError) -> sql::Error {
    let kind = match code {
        1062 | 1169 | 1586 => Constraint::Unique,
        1048 | 1263 | 1364 => Constraint::NotNull,
        1216 | 1217 | 1451 | 1452 => Constraint::ForeignKey,
        1264 | 1265 | 1292 | 1365 | 1366 | 1406 | 1690 | 3140 | 3819 | 4025 => Constraint::Check,
        1020 | 1205 | DEADLOCK | 3572 => return sql::Error::Busy,
        1317 | 1969 | 3024 => return sql::Error::DeadlineExceeded,
        1142 | 1143 | 1227 | 1370 => return sql::Error::Denied(format!("this statement ({message})")),
        // The login has failed, the server has no free connection, or it is a replica.
        1040 | 1044 | 1045 | 1049 | 1130 | 1203 | 1226 | 1290 | 1698 | 1836 | 3159 => {
            return sql::Error::Unavailable(message);
        }
        1052 | 1136 | 1295 => return sql::Error::Syntax(message),
        _ if state.starts_with("42") => return sql::Error::Syntax(message),
        _ => return sql::Error::Failed(format!("{message} (error {code})")),
    };
    sql::Error::Constraint(Violation { kind, message })
}
