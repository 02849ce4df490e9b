//! Recognizes the statements that begin and end transactions, for interfaces that have no functions for that.

use weft_capabilities::sql::lexer::{Piece, pieces};
use weft_capabilities::sql::tables::Dialect;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    Begin,
    Commit,
    Rollback,
}

impl Control {
    /// Recognizes a plain statement that begins or ends a transaction. Returns `None` for extended forms such as
    /// `ROLLBACK TO` and `BEGIN READ ONLY`, which the backends reject.
    pub fn of(statement: &str) -> Option<Self> {
        // A statement that the dialects read differently is left to its backend too.
        let control = Self::in_dialect(statement, Dialect::Sqlite)?;
        (Self::in_dialect(statement, Dialect::Postgres) == Some(control)).then_some(control)
    }

    fn in_dialect(statement: &str, dialect: Dialect) -> Option<Self> {
        let mut code = pieces(statement, dialect).filter(Piece::is_code);
        let control = match code.next()?.text.to_ascii_uppercase().as_str() {
            "BEGIN" | "START" => Self::Begin,
            "COMMIT" | "END" => Self::Commit,
            "ROLLBACK" | "ABORT" => Self::Rollback,
            _ => return None,
        };
        let optional = ["WORK", "TRANSACTION", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"];
        code.all(|piece| optional.iter().any(|word| piece.is(word)))
            .then_some(control)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_forms_are_recognized() {
        assert_eq!(
            Control::of("-- begin\n begin Immediate\r\ntransaction;"),
            Some(Control::Begin)
        );
        assert_eq!(Control::of("END -- of all"), Some(Control::Commit));
        for other in [
            "",
            "ROLLBACK TO a",
            "BEGIN READ ONLY",
            "COMMIT AND CHAIN",
            "BEGIN; DELETE FROM a",
            "SELECT 'begin'",
        ] {
            assert_eq!(Control::of(other), None, "{other}");
        }
    }
}
