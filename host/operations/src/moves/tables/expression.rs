//! Translates conditions and defaults to the other dialect, as far as they mean the same there.

use weft_capabilities::sql::tables::{Column, Dialect, Kind, Token, quoted, tokens};

use super::clock;
use super::values::truth;

/// Signs with the same meaning in both dialects.
const SAME_SIGNS: [&str; 13] = [
    "=", "<", ">", "<=", ">=", "<>", "!=", "+", "-", "*", "(", ")", ",",
];
/// Words with the same meaning in both dialects.
const SAME_WORDS: [&str; 10] = [
    "AND", "BETWEEN", "FALSE", "IN", "IS", "LENGTH", "NOT", "NULL", "OR", "TRUE",
];
/// Casts that Postgres adds to literals and columns, and the kinds of their results.
const CASTS: [(&str, Kind); 8] = [
    ("bigint", Kind::Integer),
    ("boolean", Kind::Boolean),
    ("character varying", Kind::Text),
    ("double precision", Kind::Real),
    ("integer", Kind::Integer),
    ("numeric", Kind::Numeric),
    ("smallint", Kind::Integer),
    ("text", Kind::Text),
];

/// Translates the condition of a check or an index of `table`. `columns` are the table's columns in the new database.
pub(super) fn condition(expression: &str, table: &str, columns: &[Column]) -> Option<String> {
    let column = |name: &str| {
        columns
            .iter()
            .find(|column| column.name.eq_ignore_ascii_case(name))
    };
    let mut all = without_casts(with_lists(tokens(expression))?, |name| Some(column(name)?.kind));
    while let Some(at) = all.windows(2).position(|pair| {
        pair[0]
            .name()
            .is_some_and(|name| name.eq_ignore_ascii_case(table))
            && pair[1].is_sign(".")
    }) {
        all.drain(at..at + 2);
    }
    if let Some(name) = validated_json(&all) {
        // The cast fails for other text.
        return Some(format!(
            "json_typeof({}::json) <> ''",
            quoted(&column(name)?.name)
        ));
    }
    let mut used = all.iter().filter_map(|token| column(token.name()?));
    let is_of_truths = used.all(|column| column.kind == Kind::Boolean);
    let mut text = Vec::new();
    for (at, token) in all.iter().enumerate() {
        let is_called = all.get(at + 1).is_some_and(|next| next.is_sign("("));
        let is_compared_with_truth = matches!(&all[..at], [.., name, sign]
            if ["=", "==", "<>", "!="].iter().any(|same| sign.is_sign(same))
                && name.name().and_then(column).is_some_and(|column| column.kind == Kind::Boolean));
        text.push(match token {
            Token::Word(word) if SAME_WORDS.iter().any(|known| token.is(known)) => word.to_ascii_uppercase(),
            Token::Word(_) if is_called => return None,
            Token::Name(name) | Token::Word(name) => quoted(&column(name)?.name),
            Token::Text(text) => text.clone(),
            Token::Number(number) if is_of_truths || is_compared_with_truth => {
                truth(number)?.to_string().to_ascii_uppercase()
            }
            Token::Number(number) if is_plain(number) => number.clone(),
            Token::Sign(sign) if sign == "==" => "=".to_owned(),
            Token::Sign(sign) if SAME_SIGNS.contains(&sign.as_str()) => sign.clone(),
            Token::Number(_) | Token::Sign(_) => return None,
        });
    }
    Some(text.join(" "))
}

/// Translates the default of `column`, which is in the dialect `to` already.
pub(super) fn default(expression: &str, column: &Column, to: Dialect) -> Option<String> {
    let time = match to {
        Dialect::Postgres => clock::for_postgres(expression, column),
        Dialect::Sqlite => clock::for_sqlite(expression),
    };
    if time.is_some() {
        return time;
    }

    let all = bare(expression);
    let (literal, value) = match all.as_slice() {
        [word] if word.is("NULL") => return Some("NULL".to_owned()),
        [word] if word.is("TRUE") || word.is("FALSE") => (None, u8::from(word.is("TRUE")).to_string()),
        [Token::Text(text)] => (Some(text), text.get(1..text.len() - 1)?.to_owned()),
        [Token::Number(number)] if is_plain(number) => (None, number.clone()),
        [sign, Token::Number(number)] if is_plain(number) && sign.is_sign("-") => {
            (None, format!("-{number}"))
        }
        _ => return None,
    };
    match column.kind {
        Kind::Boolean => Some(truth(&value)?.to_string().to_ascii_uppercase()),
        Kind::Integer => value.parse::<i64>().is_ok().then_some(value),
        Kind::Real | Kind::Numeric => is_plain(value.strip_prefix('-').unwrap_or(&value)).then_some(value),
        Kind::Text => literal
            .cloned()
            .or_else(|| Some(format!("'{}'", value.parse::<i64>().ok()?))),
        // Postgres would replace a word such as 'now' by the time at which the table is created.
        Kind::Other => literal
            .filter(|_| !value.starts_with(char::is_alphabetic))
            .cloned(),
        Kind::Blob => None,
    }
}

/// The tokens of an expression without parentheses and casts of literals, and with words in lower case.
pub(super) fn bare(expression: &str) -> Vec<Token> {
    let mut all = without_casts(tokens(expression), |_| None);
    all.retain(|token| !token.is_sign("(") && !token.is_sign(")"));
    for token in &mut all {
        if let Token::Word(word) = token {
            word.make_ascii_lowercase();
        }
    }
    all
}

/// The column that a check of SQLite requires to be JSON, if it does nothing else.
fn validated_json(all: &[Token]) -> Option<&str> {
    let all: Vec<_> = all
        .iter()
        .filter(|token| !token.is_sign("(") && !token.is_sign(")"))
        .collect();
    match all[..] {
        [function, column] if function.is("json_valid") => column.name(),
        [function, column, or, again, is, null]
            if function.is("json_valid") && or.is("OR") && is.is("IS") && null.is("NULL") =>
        {
            column.name().filter(|_| column == again)
        }
        _ => None,
    }
}

fn is_plain(number: &str) -> bool {
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// Restores `IN` and `NOT IN`, which Postgres stores as `= ANY (ARRAY[…])` and `<> ALL (ARRAY[…])`.
fn with_lists(mut all: Vec<Token>) -> Option<Vec<Token>> {
    let is_list = |pair: &[Token]| {
        pair[0].is_sign("=") && pair[1].is("ANY") || pair[0].is_sign("<>") && pair[1].is("ALL")
    };
    while let Some(at) = all.windows(2).position(is_list) {
        let mut depth = 0;
        let len = all[at + 2..].iter().position(|token| {
            depth += i32::from(token.is_sign("(")) - i32::from(token.is_sign(")"));
            depth == 0
        })?;
        let group = all[at + 2..=at + 2 + len].iter();
        let inner: Vec<_> = group
            .filter(|token| !token.is_sign("(") && !token.is_sign(")"))
            .collect();
        // The tokens follow SQLite's rules, in which brackets quote a name.
        let elements = match inner[..] {
            [array, Token::Name(elements)] if array.is("ARRAY") => elements,
            [array, Token::Name(elements), cast, text, _]
                if array.is("ARRAY") && cast.is_sign("::") && text.is("text") =>
            {
                elements
            }
            _ => return None,
        };
        let list = tokens(&format!(
            "{} IN ({elements})",
            if all[at].is_sign("=") { "" } else { "NOT" }
        ));
        all.splice(at..=at + 2 + len, list);
    }
    Some(all)
}

/// Removes the casts that change nothing, which cast a literal, or a column to its own kind.
fn without_casts(all: Vec<Token>, kind_of: impl Fn(&str) -> Option<Kind>) -> Vec<Token> {
    let (mut kept, mut rest) = (Vec::<Token>::new(), all.as_slice());
    while let Some(token) = rest.split_off_first() {
        let is_named = |name: &str| {
            name.split(' ')
                .enumerate()
                .all(|(at, word)| rest.get(at).is_some_and(|next| next.is(word)))
        };
        let cast = CASTS
            .iter()
            .find(|(name, _)| token.is_sign("::") && is_named(name));
        let operand = match kept.as_slice() {
            [.., before, open, _, close]
                if open.is_sign("(") && close.is_sign(")") && before.is("length") =>
            {
                None
            }
            [.., open, operand, close] if open.is_sign("(") && close.is_sign(")") => Some(operand),
            all => all.last(),
        };
        let changes_nothing = |kind: Kind| match operand {
            Some(Token::Text(_)) => true,
            Some(Token::Number(number)) => !number.contains('.') || kind != Kind::Integer,
            Some(word) if word.is("NULL") => true,
            Some(other) => other.name().and_then(&kind_of) == Some(kind),
            None => false,
        };
        match cast {
            Some((name, kind)) if changes_nothing(*kind) => {
                rest = &rest[name.split(' ').count()..];
                // Postgres prints negative and large numbers in quotes, and SQLite would compare those as text.
                let is_quoted_number =
                    |last: &mut Token| matches!(last, Token::Text(_)) && *kind != Kind::Text;
                if let Some(Token::Text(number)) = kept.pop_if(is_quoted_number) {
                    kept.extend(tokens(number.trim_matches('\'')));
                }
            }
            _ => kept.push(token.clone()),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, kind: Kind) -> Column {
        Column {
            name: name.to_owned(),
            kind,
            ..Column::default()
        }
    }

    #[test]
    fn only_conditions_that_mean_the_same_in_both_databases_are_translated() {
        let columns = [
            column("price", Kind::Real),
            column("Name", Kind::Text),
            column("done", Kind::Boolean),
        ];
        let translated = |text: &str| condition(text, "t", &columns).map(|text| text.replace(' ', ""));
        for (old, new) in [
            ("\"T\".PRICE >= 0", "\"price\">=0"),
            (
                "((name <> ''::text) AND (price IN (1,2)))",
                "((\"Name\"<>'')AND(\"price\"IN(1,2)))",
            ),
            ("length(name) == 3", "LENGTH(\"Name\")=3"),
            (
                "(price - price) >= '-100'::integer",
                "(\"price\"-\"price\")>=-100",
            ),
            ("done = 0 OR price > 0", "\"done\"=FALSEOR\"price\">0"),
            ("done IN (0, 1)", "\"done\"IN(FALSE,TRUE)"),
            ("(price > (0)::double precision)", "(\"price\">(0))"),
            (
                "((name)::text = ANY ((ARRAY['a'::character varying, 'b'::character varying])::text[]))",
                "((\"Name\")IN('a','b'))",
            ),
            ("(price <> ALL (ARRAY[1, 2]))", "(\"price\"NOTIN(1,2))"),
            (
                "(JSON_VALID(name) OR name IS NULL)",
                "json_typeof(\"Name\"::json)<>''",
            ),
        ] {
            assert_eq!(translated(old).as_deref(), Some(new), "{old}");
        }
        for foreign in [
            "price / 2 = 1",
            "name LIKE 'a%'",
            "glob(name)",
            "other > 0",
            "price > 0x10",
            "name(1)",
            "(price)::integer > 0",
            "price > (0.5)::integer",
            "NOT json_valid(name)",
            "price = ANY (",
            "price = ANY",
        ] {
            assert_eq!(translated(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn default_is_translated_for_the_kind_of_its_column() {
        let translated = |text, kind| default(text, &column("a", kind), Dialect::Postgres);
        for (old, kind, new) in [
            ("'open'::text", Kind::Text, "'open'"),
            ("(-5)", Kind::Integer, "-5"),
            ("'-5'::integer", Kind::Integer, "-5"),
            ("null", Kind::Blob, "NULL"),
            ("0", Kind::Boolean, "FALSE"),
            ("true", Kind::Integer, "1"),
        ] {
            assert_eq!(translated(old, kind).as_deref(), Some(new), "{old}");
        }
        for foreign in [
            "CURRENT_TIMESTAMP",
            "nextval('a'::regclass)",
            "1 + 1",
            "x'00'",
            "(1) + (2)",
            "1.5",
            "'x'",
        ] {
            assert_eq!(translated(foreign, Kind::Integer), None, "{foreign}");
        }
    }
}
