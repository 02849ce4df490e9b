//! Translates expressions of a schema, as far as they mean the same in every dialect.

use super::{Dialect, quoted};
use crate::sql::lexer::{PieceKind, first_word, pieces};

/// A token of an SQL text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Token {
    /// A keyword, or an unquoted name.
    Word(String),
    /// A quoted name, without its quotes.
    Name(String),
    /// A string literal, with its quotes.
    Text(String),
    /// A number without a sign.
    Number(String),
    /// An operator or a punctuation mark.
    Sign(String),
}

impl Token {
    /// Whether this is the keyword `word`.
    pub fn is(&self, word: &str) -> bool {
        matches!(self, Self::Word(found) if found.eq_ignore_ascii_case(word))
    }

    /// Whether this is the sign `sign`.
    pub fn is_sign(&self, sign: &str) -> bool {
        matches!(self, Self::Sign(found) if found == sign)
    }
}

/// Operators of more than one character.
const SIGNS: [&str; 9] = ["::", "<=", ">=", "<>", "!=", "==", "||", "->", "<<"];
/// Signs with the same meaning in both dialects.
const SAME_SIGNS: [&str; 13] = [
    "=", "<", ">", "<=", ">=", "<>", "!=", "+", "-", "*", "(", ")", ",",
];
/// Words with the same meaning in both dialects.
const SAME_WORDS: [&str; 10] = [
    "AND", "BETWEEN", "FALSE", "IN", "IS", "LENGTH", "NOT", "NULL", "OR", "TRUE",
];
/// Casts that Postgres adds to literals, and that are redundant there.
const CASTS: [&str; 4] = ["bigint", "boolean", "integer", "text"];

/// Returns the verb of a statement for SQLite in upper case: its first word, or the first word after its `WITH` clause.
pub fn verb(statement: &str) -> String {
    let first = first_word(statement, Dialect::Sqlite).to_ascii_uppercase();
    if first != "WITH" {
        return first;
    }
    let mut depth = 0;
    for token in tokens(statement) {
        depth += i32::from(token.is_sign("(")) - i32::from(token.is_sign(")"));
        let mut verbs = ["SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE"].into_iter();
        if let Some(verb) = verbs.find(|verb| depth == 0 && token.is(verb)) {
            return verb.to_owned();
        }
    }
    first
}

/// Whether a statement calls `function`. String literals and comments are ignored.
pub fn calls(statement: &str, function: &str) -> bool {
    let mut parts = statement.as_bytes().windows(function.len());
    parts.any(|part| part.eq_ignore_ascii_case(function.as_bytes()))
        && tokens(statement)
            .windows(2)
            .any(|pair| pair[0].is(function) && pair[1].is_sign("("))
}

/// Splits an SQL text into tokens by the rules of SQLite, without white space and comments.
pub fn tokens(text: &str) -> Vec<Token> {
    let (mut all, mut end) = (Vec::new(), 0);
    for piece in pieces(text, Dialect::Sqlite) {
        let token = match piece.kind {
            _ if piece.at < end => continue,
            PieceKind::Comment => continue,
            PieceKind::Word => Token::Word(piece.text.to_owned()),
            PieceKind::Number => Token::Number(piece.text.to_owned()),
            PieceKind::Quoted if piece.text.starts_with('\'') => Token::Text(piece.text.to_owned()),
            PieceKind::Quoted => {
                let (inner, close) = piece.text[1..].split_at(piece.text.len() - 2);
                Token::Name(inner.replace(&close.repeat(2), close))
            }
            PieceKind::Sign | PieceKind::Backslash | PieceKind::Unterminated => {
                let longer = SIGNS.into_iter().find(|sign| text[piece.at..].starts_with(sign));
                let sign = longer.unwrap_or(piece.text);
                end = piece.at + sign.len();
                Token::Sign(sign.to_owned())
            }
        };
        all.push(token);
    }
    all
}

/// Translates a check, if it means the same in the other dialect.
pub(super) fn check(expression: &str, columns: &[String]) -> Option<String> {
    let all = without_casts(tokens(expression));
    let column = |name: &str| {
        let mut columns = columns.iter();
        columns.find(|column| column.eq_ignore_ascii_case(name))
    };
    let mut text = Vec::new();
    for (at, token) in all.iter().enumerate() {
        let is_called = all.get(at + 1).is_some_and(|next| next.is_sign("("));
        text.push(match token {
            Token::Word(word) if SAME_WORDS.iter().any(|known| token.is(known)) => word.to_ascii_uppercase(),
            Token::Word(_) if is_called => return None,
            Token::Name(name) | Token::Word(name) => quoted(column(name)?),
            Token::Text(text) => text.clone(),
            Token::Number(number) if is_plain(number) => number.clone(),
            Token::Sign(sign) if sign == "==" => "=".to_owned(),
            Token::Sign(sign) if SAME_SIGNS.contains(&sign.as_str()) => sign.clone(),
            Token::Number(_) | Token::Sign(_) => return None,
        });
    }
    Some(text.join(" "))
}

/// Translates a default, if it is a plain value.
pub(super) fn default(expression: &str) -> Option<String> {
    let all = without_casts(tokens(expression));
    let mut all = all.as_slice();
    while let [first, inner @ .., last] = all
        && first.is_sign("(")
        && last.is_sign(")")
    {
        all = inner;
    }
    match all {
        [Token::Text(text)] => Some(text.clone()),
        [Token::Number(number)] if is_plain(number) => Some(number.clone()),
        [sign, Token::Number(number)] if is_plain(number) && sign.is_sign("-") => Some(format!("-{number}")),
        [Token::Word(word)] if ["NULL", "TRUE", "FALSE"].iter().any(|same| all[0].is(same)) => {
            Some(word.to_ascii_uppercase())
        }
        _ => None,
    }
}

fn is_plain(number: &str) -> bool {
    number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

fn without_casts(all: Vec<Token>) -> Vec<Token> {
    let mut kept = Vec::new();
    let mut all = all.into_iter().peekable();
    while let Some(token) = all.next() {
        let is_type = |next: &Token| CASTS.iter().any(|cast| next.is(cast));
        if !token.is_sign("::") || all.next_if(is_type).is_none() {
            kept.push(token);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_expression_is_tokenized_with_quotes_and_comments() {
        let all = tokens("a /* b */ >= 'it''s' -- c\n AND \"x\"\"y\" [z]1.5e-3::text");
        let word = |text: &str| Token::Word(text.to_owned());
        let sign = |text: &str| Token::Sign(text.to_owned());
        let name = |text: &str| Token::Name(text.to_owned());
        assert_eq!(
            all,
            [
                word("a"),
                sign(">="),
                Token::Text("'it''s'".to_owned()),
                word("AND"),
                name("x\"y"),
                name("z"),
                Token::Number("1.5e-3".to_owned()),
                sign("::"),
                word("text"),
            ]
        );
        for broken in ["'", "\"a", "\"", "/*", "--", "é'", "[", "'''"] {
            tokens(broken);
        }
    }

    #[test]
    fn only_check_constraints_portable_between_databases_are_accepted() {
        let columns = ["price".to_owned(), "Name".to_owned()];
        let check = |text: &str| check(text, &columns);
        assert_eq!(check("PRICE >= 0").unwrap(), "\"price\" >= 0");
        assert_eq!(
            check("((name <> ''::text) AND (price IN (1,2)))").unwrap(),
            "( ( \"Name\" <> '' ) AND ( \"price\" IN ( 1 , 2 ) ) )"
        );
        assert_eq!(check("length(name) == 3").unwrap(), "LENGTH ( \"Name\" ) = 3");
        for foreign in [
            "price / 2 = 1",
            "name LIKE 'a%'",
            "glob(name)",
            "other > 0",
            "price > 0x10",
            "name(1)",
        ] {
            assert_eq!(check(foreign), None, "{foreign}");
        }
        assert_eq!(default("'open'::text").unwrap(), "'open'");
        assert_eq!(default("(-5)").unwrap(), "-5");
        assert_eq!(default("null").unwrap(), "NULL");
        for foreign in [
            "CURRENT_TIMESTAMP",
            "nextval('a'::regclass)",
            "1 + 1",
            "x'00'",
            "(1) + (2)",
        ] {
            assert_eq!(default(foreign), None, "{foreign}");
        }
    }
}
