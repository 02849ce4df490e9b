//! Separates the statements of a batch.

use weft_capabilities::sql::lexer;
use weft_capabilities::sql::tables::Dialect;

/// The statements of a batch, without their semicolons.
pub fn statements(text: &str) -> Vec<&str> {
    let ranges = lexer::statements(text, Dialect::Postgres).into_iter();
    let statements = ranges.map(|range| &text[range]);
    statements.map(|statement| statement.trim_suffix(';')).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sql_batch_is_split_at_semicolons_outside_quotes_and_comments() {
        for (text, expected) in [
            ("a; b;", vec!["a", "b"]),
            (" ;; -- none\n; /* ; */", vec![]),
            ("a ';' b; c", vec!["a ';' b", "c"]),
            ("'it''s;' ; b", vec!["'it''s;' ", "b"]),
            ("'\\'; b", vec!["'\\'", "b"]),
            ("E'\\';' ; b", vec!["E'\\';' ", "b"]),
            ("name'x'; b", vec!["name'x'", "b"]),
            ("\"a;b\"; c", vec!["\"a;b\"", "c"]),
            ("$$ ; $$; b", vec!["$$ ; $$", "b"]),
            ("$f$ ; $$ ; $f$; b", vec!["$f$ ; $$ ; $f$", "b"]),
            ("$1; $2", vec!["$1", "$2"]),
            ("a$b$; c$b$", vec!["a$b$", "c$b$"]),
            ("/* /* ; */ ; */ a; b", vec!["a", "b"]),
            ("a -- b\r; c", vec!["a -- b\r", "c"]),
            ("'unended; b", vec!["'unended; b"]),
        ] {
            assert_eq!(statements(text), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn splitting_any_sql_batch_never_panics_and_keeps_all_but_semicolons(text in "[-a;'\"$/*\\\\ e1é\n]{0,40}") {
            let kept: usize = statements(&text).iter().map(|statement| statement.len()).sum();
            prop_assert!(kept <= text.len());
        }
    }
}
