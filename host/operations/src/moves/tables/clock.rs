//! Translates the defaults that store the current time. Pure functions.

use weft_capabilities::sql::tables::{Column, Kind, Times, Token};

use super::expression::bare;

const SECONDS: &str = "floor(EXTRACT(epoch FROM now()))::bigint";
const MILLISECONDS: &str = "floor(EXTRACT(epoch FROM now()) * 1000)::bigint";
const WHOLE_SECONDS_AS_MILLISECONDS: &str = "floor(EXTRACT(epoch FROM now()))::bigint * 1000";
const WITH_FRACTION: &str = "round(EXTRACT(epoch FROM now())::numeric, 3)";

/// SQLite's expressions for a number, and their translations.
const NUMBERS: [(&str, &str); 9] = [
    ("unixepoch()", SECONDS),
    ("strftime('%s')", SECONDS),
    ("unixepoch('subsec') * 1000", MILLISECONDS),
    ("round(unixepoch('subsec') * 1000)", MILLISECONDS),
    ("(julianday() - 2440587.5) * 86400000", MILLISECONDS),
    ("round((julianday() - 2440587.5) * 86400000)", MILLISECONDS),
    ("unixepoch() * 1000", WHOLE_SECONDS_AS_MILLISECONDS),
    ("strftime('%s') * 1000", WHOLE_SECONDS_AS_MILLISECONDS),
    ("unixepoch('subsec')", WITH_FRACTION),
];

/// SQLite's expressions for a string, and their formats for `strftime`.
const STRINGS: [(&str, &str); 7] = [
    ("CURRENT_TIMESTAMP", "%F %T"),
    ("CURRENT_DATE", "%F"),
    ("CURRENT_TIME", "%T"),
    ("datetime()", "%F %T"),
    ("datetime('subsec')", "%F %H:%M:%f"),
    ("date()", "%F"),
    ("time()", "%T"),
];

/// Translates a default of SQLite for `column` of Postgres.
pub(super) fn for_postgres(expression: &str, column: &Column) -> Option<String> {
    let (all, is_cast) = simplified(expression);
    let find = |table: &[(&str, &'static str)]| {
        table
            .iter()
            .find(|(known, _)| bare(known) == all)
            .map(|(_, found)| *found)
    };

    if let Some(number) = find(&NUMBERS) {
        return match column.kind {
            Kind::Integer | Kind::Real | Kind::Numeric | Kind::Text if number != WITH_FRACTION => {
                Some(number.to_owned())
            }
            Kind::Real | Kind::Numeric if !is_cast => Some(number.to_owned()),
            _ => None,
        };
    }

    let format = match all.as_slice() {
        _ if is_cast => return None,
        [function, Token::Text(format)] if function.is("strftime") => format.trim_matches('\''),
        _ => find(&STRINGS)?,
    };
    let text = as_text(format)?;
    let is_complete = text.contains("YYYY-MM-DD") && text.contains("HH24:MI:SS");
    Some(match (column.base_type.as_str(), column.times) {
        ("text", _) => text,
        ("timestamptz", _) if is_complete => "CURRENT_TIMESTAMP".to_owned(),
        ("timestamptz" | "date", _) if text.contains("YYYY-MM-DD") => format!("{text}::{}", column.base_type),
        ("time", _) if text.contains("HH24:MI") => format!("{text}::time"),
        ("int8", Times::Seconds) if is_complete => SECONDS.to_owned(),
        ("int8", Times::Milliseconds) if is_complete => MILLISECONDS.to_owned(),
        _ => return None,
    })
}

/// Whether a default of SQLite is the current time as a number.
pub(super) fn is_number(expression: &str) -> bool {
    let (all, _) = simplified(expression);
    NUMBERS.iter().any(|(known, _)| bare(known) == all)
}

/// Translates a default back that [`for_postgres`] has written for a column of integers or of text.
pub(super) fn for_sqlite(expression: &str) -> Option<String> {
    let all = bare(expression);
    let numbers =
        NUMBERS.map(|(known, number)| (format!("CAST({known} AS INTEGER)"), Some(number.to_owned())));
    let strings = STRINGS.map(|(known, format)| (known.to_owned(), as_text(format)));
    let iso = ["%FT%TZ", "%FT%H:%M:%fZ"].map(|format| (format!("strftime('{format}')"), as_text(format)));

    let mut pairs = numbers.into_iter().chain(strings).chain(iso);
    let (found, _) = pairs.find(|(_, written)| {
        written
            .as_ref()
            .is_some_and(|text| text != WITH_FRACTION && bare(text) == all)
    })?;
    Some(format!("({found})"))
}

/// The tokens of an expression without `'now'`, which is SQLite's default argument, and without a cast to an integer. Also returns
/// whether there was such a cast.
fn simplified(expression: &str) -> (Vec<Token>, bool) {
    let mut all = bare(&expression.replace("'subsecond'", "'subsec'"));
    all.retain(|token| {
        !token.is_sign(",") && !matches!(token, Token::Text(text) if text.eq_ignore_ascii_case("'now'"))
    });

    let is_end =
        |pair: &[Token]| pair[0].is("as") && ["int", "integer", "bigint"].iter().any(|name| pair[1].is(name));
    let end = all.windows(2).position(is_end).filter(|_| all[0].is("cast"));
    if let Some(end) = end {
        all.drain(end..end + 2);
        all.remove(0);
    }
    (all, end.is_some())
}

/// The expression with which Postgres prints the current time in a format of `strftime`.
fn as_text(format: &str) -> Option<String> {
    let mut pattern = String::new();
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '%' => pattern.push_str(match letters.next()? {
                'F' => "YYYY-MM-DD",
                'T' => "HH24:MI:SS",
                'Y' => "YYYY",
                'm' => "MM",
                'd' => "DD",
                'H' => "HH24",
                'M' => "MI",
                'S' => "SS",
                'f' => "SS.MS",
                _ => return None,
            }),
            ' ' | '-' | ':' | '.' | '/' | '+' | '0' => pattern.push(letter),
            'T' | 'Z' => pattern.extend(['"', letter, '"']),
            _ => return None,
        }
    }
    Some(format!("to_char(now() AT TIME ZONE 'UTC', '{pattern}')"))
}
