//! Translates conditions and defaults to the other dialect, as far as they mean the same there.

use weft_capabilities::sql::tables::{Column, Dialect, Kind, Token, quoted, tokens};

use super::clock;
use super::values::truth;

/// Signs with the same meaning in both dialects.
const SAME_SIGNS: [&str; 13] = [
    "=", "<", ">", "<=", ">=", "<>", "!=", "+", "-", "*", "(", ")", ",",
];
/// Words with the same meaning in both dialects.
const SAME_WORDS: [&str; 12] = [
    "AND", "BETWEEN", "FALSE", "IN", "IS", "ISNULL", "LENGTH", "NOT", "NOTNULL", "NULL", "OR", "TRUE",
];
/// The signs and words that compare values.
const COMPARISONS: [&str; 13] = [
    "=", "==", "<", ">", "<=", ">=", "<>", "!=", "BETWEEN", "IN", "IS", "ISNULL", "NOTNULL",
];
/// The functions that a default calls without parentheses.
const NAMED_FUNCTIONS: [&str; 11] = [
    "CURRENT_CATALOG",
    "CURRENT_DATE",
    "CURRENT_ROLE",
    "CURRENT_SCHEMA",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "SESSION_USER",
    "SYSTEM_USER",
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

    let mut text = Vec::new();
    for predicate in predicates(&all) {
        text.extend(translated_predicate(predicate, &column)?);
    }
    Some(text.join(" "))
}

/// Splits a condition after each `AND` and `OR` that joins two conditions.
fn predicates(all: &[Token]) -> impl Iterator<Item = &[Token]> {
    let mut is_in_range = false;
    all.split_inclusive(move |token| {
        is_in_range |= token.is("BETWEEN");
        token.is("OR") || token.is("AND") && !std::mem::take(&mut is_in_range)
    })
}

/// Translates the tokens of one comparison. SQLite compares values of any types, and Postgres needs the type of the column.
fn translated_predicate<'c>(
    all: &[Token],
    column: &impl Fn(&str) -> Option<&'c Column>,
) -> Option<Vec<String>> {
    let is_keyword = |token: &Token| SAME_WORDS.iter().any(|known| token.is(known));
    let is_truth = |token: &Token| token.is("TRUE") || token.is("FALSE");
    let column_of = |token: &Token| column(token.name().filter(|_| !is_keyword(token))?);

    let kinds: Vec<_> = all
        .iter()
        .filter_map(column_of)
        .map(|column| column.kind)
        .collect();
    let kind = match kinds[..] {
        [first, ..]
            if kinds.iter().all(|kind| *kind == first) && !all.iter().any(|token| token.is("LENGTH")) =>
        {
            Some(first)
        }
        _ => None,
    };
    // In `(a > 0) IS TRUE`, the operand of the second comparison is a truth value.
    let is_comparison = |token: &&Token| {
        COMPARISONS
            .iter()
            .any(|sign| token.is(sign) || token.is_sign(sign))
    };
    let is_nested = all.iter().filter(is_comparison).count() > 1;
    let is_of_numbers = !is_nested && matches!(kind, Some(Kind::Integer | Kind::Real | Kind::Numeric));

    // A number counts as true unless it is 0, as in `WHERE main` and `deleted IS FALSE`.
    let is_frame = |token: &&Token| {
        token.is_sign("(") || token.is_sign(")") || ["NOT", "AND", "OR"].iter().any(|word| token.is(word))
    };
    let core: Vec<_> = all.iter().filter(|token| !is_frame(token)).collect();
    let tests_number = is_of_numbers
        && match core[..] {
            [_] => true,
            [_, is, truth] => is.is("IS") && is_truth(truth),
            _ => false,
        };

    let mut text = Vec::new();
    for (at, token) in all.iter().enumerate() {
        let is_called = all.get(at + 1).is_some_and(|next| next.is_sign("("));
        let is_compared_with_truth = matches!(&all[..at], [.., name, sign]
            if ["=", "==", "<>", "!="].iter().any(|same| sign.is_sign(same))
                && column_of(name).is_some_and(|column| column.kind == Kind::Boolean));
        let is_negated = all.get(at + 1).is_some_and(|next| next.is("NOT"));
        let compares_values = |at: usize| {
            all.get(at).is_some_and(|value| {
                !value.is("NULL") && (!is_truth(value) || is_of_numbers && !tests_number)
            })
        };

        text.push(match token {
            _ if token.is("IS") && compares_values(at + 1 + usize::from(is_negated)) => if is_negated {
                "IS DISTINCT FROM"
            } else {
                "IS NOT DISTINCT FROM"
            }
            .to_owned(),
            _ if token.is("NOT") && at > 0 && all[at - 1].is("IS") && compares_values(at + 1) => continue,
            _ if is_truth(token) && is_of_numbers && !tests_number => u8::from(token.is("TRUE")).to_string(),
            Token::Word(word) if is_keyword(token) => word.to_ascii_uppercase(),
            Token::Word(_) if is_called => return None,
            Token::Name(text) if column(text).is_none() => string(text),
            Token::Name(name) | Token::Word(name) if tests_number => {
                format!("({} <> 0)", quoted(&column(name)?.name))
            }
            Token::Name(name) | Token::Word(name) => quoted(&column(name)?.name),
            Token::Text(text) => text.clone(),
            Token::Number(number) if kind == Some(Kind::Boolean) || is_compared_with_truth => {
                truth(number)?.to_string().to_ascii_uppercase()
            }
            Token::Number(number) if kind == Some(Kind::Text) => {
                string(&decimal(number)?.parse::<u64>().ok()?.to_string())
            }
            Token::Number(number) => decimal(number)?,
            Token::Sign(sign) if sign == "==" => "=".to_owned(),
            Token::Sign(sign) if SAME_SIGNS.contains(&sign.as_str()) => sign.clone(),
            Token::Sign(_) => return None,
        });
    }
    Some(text)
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

    match (literal(expression)?, column.kind) {
        (Literal::Null, _) => Some("NULL".to_owned()),
        (Literal::Bytes(digits), Kind::Blob) if to == Dialect::Postgres => Some(format!("'\\x{digits}'")),
        (Literal::Bytes(_), _) | (_, Kind::Blob) => None,
        (Literal::Text(value) | Literal::Number(value), Kind::Boolean) => {
            Some(truth(&value)?.to_string().to_ascii_uppercase())
        }
        (Literal::Text(value) | Literal::Number(value), Kind::Integer) => integer(&value),
        (Literal::Text(value) | Literal::Number(value), Kind::Real | Kind::Numeric) => {
            is_plain(value.trim_prefix('-')).then_some(value)
        }
        (Literal::Text(value), Kind::Text) => Some(string(&value)),
        // SQLite would store `1000.0` for `1e3`.
        (Literal::Number(_), Kind::Text) if tokens(expression).iter().any(has_exponent) => None,
        (Literal::Number(value), Kind::Text) => Some(string(&value.parse::<i64>().ok()?.to_string())),
        // Postgres would replace a word such as 'now' by the time at which the table is created, and rejects MySQL's date of zeros.
        (Literal::Text(value), Kind::Other) => (!value.starts_with(char::is_alphabetic)
            && !value.starts_with("0000-00-00"))
        .then(|| string(&value)),
        (Literal::Number(_), Kind::Other) => None,
    }
}

/// The value of a default, in a form that both dialects share.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Literal {
    Null,
    /// A number in decimal digits. The truth values are 1 and 0.
    Number(String),
    Text(String),
    /// Hexadecimal digits.
    Bytes(String),
}

/// Reads a default that is a plain value.
pub(super) fn literal(expression: &str) -> Option<Literal> {
    let mut all = without_casts(tokens(expression), |_| None);
    let is_call = all.iter().any(|token| token.is_sign("("));
    all.retain(|token| !token.is_sign("(") && !token.is_sign(")"));

    let unquoted = |text: &str| Some(text.get(1..text.len() - 1)?.replace("''", "'"));
    Some(match all.as_slice() {
        [word] if word.is("NULL") => Literal::Null,
        [word] if word.is("TRUE") || word.is("FALSE") => {
            Literal::Number(u8::from(word.is("TRUE")).to_string())
        }
        [Token::Text(text)] => Literal::Text(unquoted(text)?),
        // SQLite reads a name in a default as a string.
        [Token::Name(text)] => Literal::Text(text.clone()),
        [word @ Token::Word(text)]
            if !is_call && text != "USER" && !NAMED_FUNCTIONS.iter().any(|name| word.is(name)) =>
        {
            Literal::Text(text.clone())
        }
        [Token::Number(number)] => Literal::Number(decimal(number)?),
        [point, Token::Number(number)] if point.is_sign(".") => {
            Literal::Number(decimal(&format!("0.{number}"))?)
        }
        [sign, Token::Number(number)] if sign.is_sign("+") => Literal::Number(decimal(number)?),
        [sign, Token::Number(number)] if sign.is_sign("-") => {
            Literal::Number(format!("-{}", decimal(number)?))
        }
        [x, Token::Text(digits)] if x.is("x") && !is_call => Literal::Bytes(unquoted(digits)?),
        _ => return None,
    })
}

fn has_exponent(token: &Token) -> bool {
    matches!(token, Token::Number(number) if number.contains(['e', 'E']) && !number.contains(['x', 'X']))
}

fn string(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Spells a number of SQLite, which may be hexadecimal or have an exponent or underscores, in plain digits.
fn decimal(number: &str) -> Option<String> {
    let number = number.replace('_', "").to_ascii_lowercase();
    match number.strip_prefix("0x") {
        Some(digits) => Some(i64::from_str_radix(digits, 16).ok()?.to_string()),
        None if is_plain(&number) => Some(number),
        None => Some(
            number
                .parse::<f64>()
                .ok()
                .filter(|number| number.is_finite())?
                .to_string(),
        ),
    }
}

/// The integer that a number such as `5` or `5.0` spells.
fn integer(number: &str) -> Option<String> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: i64 = whole.parse().ok()?;
    fraction
        .bytes()
        .all(|digit| digit == b'0')
        .then(|| whole.to_string())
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
    let mut kept = Vec::<Token>::new();
    let mut rest = all.as_slice();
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
            column("main", Kind::Integer),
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
            ("price > 0x10 AND price < 1e3", "\"price\">16AND\"price\"<1000"),
            ("t.main = true OR false <> main", "\"main\"=1OR0<>\"main\""),
            ("(main > 0) IS NOT FALSE", "(\"main\">0)ISNOTFALSE"),
            ("(main IN (1)) = true", "(\"main\"IN(1))=TRUE"),
            ("main IN (TRUE, FALSE)", "\"main\"IN(1,0)"),
            (
                "main AND NOT (main) AND done",
                "(\"main\"<>0)ANDNOT((\"main\"<>0))AND\"done\"",
            ),
            (
                "main IS NOT TRUE OR done IS TRUE",
                "(\"main\"<>0)ISNOTTRUEOR\"done\"ISTRUE",
            ),
            (
                "main IS 1 OR name IS NOT 'a'",
                "\"main\"ISNOTDISTINCTFROM1OR\"Name\"ISDISTINCTFROM'a'",
            ),
            ("price BETWEEN 0 AND main", "\"price\"BETWEEN0AND\"main\""),
            ("main BETWEEN false AND true", "\"main\"BETWEEN0AND1"),
            (
                "name IN (\"it's\", 1) OR name NOTNULL",
                "\"Name\"IN('it''s','1')OR\"Name\"NOTNULL",
            ),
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
            ("\"it's\"", Kind::Text, "'it''s'"),
            ("'it''s'", Kind::Text, "'it''s'"),
            ("`user`", Kind::Text, "'user'"),
            ("Pending", Kind::Text, "'Pending'"),
            ("\"\"", Kind::Text, "''"),
            ("\"0\"", Kind::Integer, "0"),
            ("\"false\"", Kind::Boolean, "FALSE"),
            ("+0x1F", Kind::Integer, "31"),
            ("1_000.0", Kind::Integer, "1000"),
            (".5", Kind::Real, "0.5"),
            ("-2.5e-1", Kind::Real, "-0.25"),
            ("X'00ff'", Kind::Blob, "'\\x00ff'"),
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
        assert_eq!(translated("'0000-00-00 00:00:00'", Kind::Other), None);
        assert_eq!(translated("1e3", Kind::Text), None);
        for function in ["CURRENT_USER", "USER", "gen_random_uuid()"] {
            let text = column("a", Kind::Text);
            assert_eq!(default(function, &text, Dialect::Sqlite), None, "{function}");
        }
    }
}
