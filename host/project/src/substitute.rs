//! Finds the parts of a migration for Postgres that rule out SQLite as a substitute in tests.

use weft_capabilities::sql::lexer::{Piece, PieceKind, line_at, pieces};
use weft_capabilities::sql::tables::Dialect;

/// SQLite accepts any word as a type, and leaves a column of these types NULL.
const SERIALS: [&str; 6] = [
    "serial",
    "bigserial",
    "smallserial",
    "serial2",
    "serial4",
    "serial8",
];
/// The words that mean the same to both databases after `DEFAULT`. SQLite takes any other word as a string.
const COMMON_DEFAULTS: [&str; 7] = [
    "null",
    "true",
    "false",
    "current_date",
    "current_time",
    "current_timestamp",
    "values",
];

/// A part of a migration that SQLite would misread.
#[derive(Debug, PartialEq, Eq)]
pub struct Misread<'s> {
    pub line: usize,
    pub text: &'s str,
}

/// Returns the first part of `migration` that SQLite would misread.
pub fn misread(migration: &str) -> Option<Misread<'_>> {
    let is_any = |piece: &Piece<'_>, words: &[&str]| words.iter().any(|word| piece.is(word));
    let code =
        Vec::from_iter(pieces(migration, Dialect::Postgres).filter(|piece| piece.kind != PieceKind::Comment));

    let [_, first, last] = code.array_windows().find(|[before, first, last]| {
        let is_column = (["(", ","].contains(&before.text) || is_any(before, &["add", "column"]))
            && matches!(first.kind, PieceKind::Word | PieceKind::Quoted)
            && !is_any(
                first,
                &["add", "column", "constraint", "distinct", "not", "select"],
            );
        let is_default = first.is("default") && !before.is("set") && last.kind == PieceKind::Word;

        is_column && is_any(last, &SERIALS)
            || is_default && !is_any(last, &COMMON_DEFAULTS)
            || before.is("always") && last.is("identity")
            || before.is("default") && is_any(last, &["now", "gen_random_uuid", "nextval"])
            || last.text == "["
            || last.is("array")
            || [first.text, last.text] == [":", ":"]
    })?;
    Some(Misread {
        line: line_at(migration, last.at),
        text: &migration[first.at..last.at + last.text.len()],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_sqlite_reads_differently_is_found() {
        for (column, found) in [
            ("id SERIAL PRIMARY KEY", Some("id SERIAL")),
            ("a int, \"id\" bigserial", Some("\"id\" bigserial")),
            ("id int GENERATED ALWAYS AS IDENTITY", Some("AS IDENTITY")),
            ("at timestamp DEFAULT now()", Some("DEFAULT now")),
            ("who text default current_user", Some("default current_user")),
            ("tags text[]", Some("text[")),
            (
                "serial text DEFAULT 'a serial', UNIQUE (serial) /* id serial */",
                None,
            ),
            ("at timestamp DEFAULT CURRENT_TIMESTAMP", None),
            ("a int REFERENCES b ON DELETE SET DEFAULT ON UPDATE CASCADE", None),
        ] {
            let migration = format!("CREATE TABLE t (\n{column});");
            assert_eq!(
                misread(&migration),
                found.map(|text| Misread { line: 2, text }),
                "{column}"
            );
        }
    }
}
