//! Recognizes the statements that begin and end transactions, for interfaces that have no functions for that.

use weft_capabilities::sql::tables::first_word;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    Begin,
    Commit,
    Rollback,
}

impl Control {
    /// Recognizes a plain statement that begins or ends a transaction. Returns `None` for extended forms such as
    /// `ROLLBACK TO` and `BEGIN READ ONLY`, which the backends reject.
    pub(crate) fn of(statement: &str) -> Option<Self> {
        let word = first_word(statement);
        let control = match word.to_ascii_uppercase().as_str() {
            "BEGIN" | "START" => Self::Begin,
            "COMMIT" | "END" => Self::Commit,
            "ROLLBACK" | "ABORT" => Self::Rollback,
            _ => return None,
        };
        let rest = statement.get(word.as_ptr().addr() - statement.as_ptr().addr() + word.len()..)?;
        let code = rest.lines().filter_map(|line| line.split("--").next());
        let is_optional = |word: &str| {
            ["", "WORK", "TRANSACTION", "DEFERRED", "IMMEDIATE", "EXCLUSIVE"]
                .iter()
                .any(|known| known.eq_ignore_ascii_case(word))
        };
        code.flat_map(|line| line.split([' ', '\t', ';']))
            .all(is_optional)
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
