//! Recognizes the statements by which an actor controls its open transaction without ending it.

use super::lexer::{Piece, PieceKind, pieces};
use super::tables::Dialect;

/// A statement that controls a transaction. A savepoint's name has no quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Control {
    /// `SAVEPOINT NAME`
    Savepoint(String),
    /// `RELEASE SAVEPOINT NAME`
    Release(String),
    /// `ROLLBACK TO SAVEPOINT NAME`
    RollbackTo(String),
    /// `SET TRANSACTION`, with an isolation level or an access mode.
    Modes {
        /// Whether it contains `READ ONLY`.
        is_read_only: bool,
    },
}

const MODES: &str =
    "isolation level serializable repeatable read committed uncommitted only write not deferrable ,";
/// The number of pieces in the longest such statement.
const PIECES_MAX: usize = 12;

impl Control {
    /// Returns `None` for any other statement.
    pub fn of(statement: &str, dialect: Dialect) -> Option<Self> {
        let mut code = pieces(statement, dialect).filter(Piece::is_code);
        let verb = code.next()?;
        if !["SAVEPOINT", "RELEASE", "ROLLBACK", "SET"]
            .iter()
            .any(|word| verb.is(word))
        {
            return None;
        }
        let rest = Vec::from_iter(code.by_ref().take(PIECES_MAX));
        if code.next().is_some() {
            return None;
        }

        if verb.is("SAVEPOINT") {
            name_in(&rest).map(Self::Savepoint)
        } else if verb.is("RELEASE") {
            name_in(without("SAVEPOINT", &rest)).map(Self::Release)
        } else if verb.is("ROLLBACK") {
            let (to, name) = without("TRANSACTION", without("WORK", &rest)).split_first()?;
            let name = name_in(without("SAVEPOINT", name)).filter(|_| to.is("TO"));
            name.map(Self::RollbackTo)
        } else {
            Self::modes_in(&rest)
        }
    }

    fn modes_in(code: &[Piece<'_>]) -> Option<Self> {
        let (first, modes) = code.split_first()?;
        let is_mode = |piece: &Piece<'_>| MODES.split(' ').any(|word| word.eq_ignore_ascii_case(piece.text));
        let is_valid = first.is("TRANSACTION") && !modes.is_empty() && modes.iter().all(is_mode);

        is_valid.then(|| Self::Modes {
            is_read_only: modes.iter().any(|piece| piece.is("ONLY")),
        })
    }
}

/// Skips an optional keyword, unless that word is the savepoint's name.
fn without<'c, 't>(keyword: &str, code: &'c [Piece<'t>]) -> &'c [Piece<'t>] {
    match code {
        [first, rest @ ..] if first.is(keyword) && !rest.is_empty() => rest,
        _ => code,
    }
}

fn name_in(code: &[Piece<'_>]) -> Option<String> {
    match code {
        [name] if name.kind == PieceKind::Word => Some(name.text.to_owned()),
        [name] if name.kind == PieceKind::Quoted => Some(name.text.get(1..name.text.len() - 1)?.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_savepoints_and_modes_count_as_control() {
        let name = || "a-1".to_owned();
        for (statement, expected) in [
            ("savepoint \"a-1\";", Some(Control::Savepoint(name()))),
            ("RELEASE \"a-1\"", Some(Control::Release(name()))),
            (
                "RELEASE savepoint",
                Some(Control::Release("savepoint".to_owned())),
            ),
            (
                "/* */ ROLLBACK WORK TO SAVEPOINT \"a-1\"",
                Some(Control::RollbackTo(name())),
            ),
            (
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
                Some(Control::Modes { is_read_only: false }),
            ),
            (
                "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY, NOT DEFERRABLE",
                Some(Control::Modes { is_read_only: true }),
            ),
            ("ROLLBACK", None),
            ("ROLLBACK AND CHAIN", None),
            ("ROLLBACK PREPARED 'a'", None),
            ("SAVEPOINT a; COMMIT", None),
            ("SET TRANSACTION SNAPSHOT 'a'", None),
            ("SET ROLE a", None),
        ] {
            for dialect in [Dialect::Postgres, Dialect::Sqlite] {
                assert_eq!(Control::of(statement, dialect), expected, "{statement}");
            }
        }
    }
}
