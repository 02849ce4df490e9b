//! Converts a value for its new column, and decides whether the value that is read back means the same.

use jiff::civil::{Date, DateTime, Time};
use weft_capabilities::sql::SqlValue;
use weft_capabilities::sql::tables::{Column, Dialect, Kind};

/// Types of Postgres that may spell a value differently than it was written, but whose input loses nothing.
const RESPELLED: [&str; 35] = [
    "_bool",
    "_float8",
    "_inet",
    "_int2",
    "_int4",
    "_int8",
    "_interval",
    "_jsonb",
    "_numeric",
    "_text",
    "_timestamptz",
    "_uuid",
    "_varchar",
    "box",
    "cidr",
    "circle",
    "daterange",
    "inet",
    "int4range",
    "int8range",
    "interval",
    "jsonb",
    "lseg",
    "macaddr",
    "macaddr8",
    "numrange",
    "path",
    "point",
    "polygon",
    "timetz",
    "tsquery",
    "tstzrange",
    "tsvector",
    "uuid",
    "varbit",
];

/// The largest exponent of a number in text. It is beyond the range of floating-point numbers.
const EXPONENT_MAX: usize = 400;

/// When two values of a column count as equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// Both columns have one type in one dialect, so values are written unchanged and must be identical.
    Unchanged,
    /// The values are identical when they are printed.
    Text,
    /// They are the same number.
    Number,
    /// They are both true, or both false.
    Truth,
    /// They are the same instant. A time without an offset is in UTC.
    Instant,
    /// They are the same time of day.
    TimeOfDay,
    /// They differ only in trailing spaces, which `char(n)` ignores.
    Padded,
    /// The new value is the old one as the new database spells it in that type, without the column's length or precision.
    Respelled,
}

impl Meaning {
    pub(super) fn of(old: &Column, new: &Column, is_one_dialect: bool) -> Self {
        let is_number = |column: &Column| matches!(column.kind, Kind::Integer | Kind::Real | Kind::Numeric);
        match new.base_type.as_str() {
            _ if is_one_dialect && (&old.declared, &old.base_type) == (&new.declared, &new.base_type) => {
                Self::Unchanged
            }
            "date" | "timestamp" | "timestamptz" => Self::Instant,
            "time" => Self::TimeOfDay,
            "bpchar" => Self::Padded,
            name if RESPELLED.contains(&name) => Self::Respelled,
            _ if old.kind == Kind::Boolean || new.kind == Kind::Boolean => Self::Truth,
            _ if is_number(old) || is_number(new) => Self::Number,
            _ => Self::Text,
        }
    }

    pub(super) fn are_equal(self, one: &SqlValue, other: &SqlValue) -> bool {
        one == other || self.canonical(one) == self.canonical(other)
    }

    /// The one form of all values that mean the same as `value`.
    pub(super) fn canonical(self, value: &SqlValue) -> SqlValue {
        let Some(text) = printed(value) else {
            return value.clone();
        };
        let meant = match self {
            Self::Unchanged | Self::Text | Self::Respelled => None,
            Self::Number if matches!(value, SqlValue::Integer(_)) => None,
            Self::Number => decimal(&text),
            Self::Truth => truth(&text).map(|truth| u8::from(truth).to_string()),
            Self::Instant => instant(&text).map(|nanoseconds| format!("{nanoseconds} ns")),
            Self::TimeOfDay => time_of_day(&text).map(|time| time.to_string()),
            Self::Padded => Some(text.trim_end_matches(' ').to_owned()),
        };
        SqlValue::Text(meant.unwrap_or(text))
    }

    /// Names what a column has taken from a value that it stores as `stored`, if that is a common loss.
    pub(super) fn loss(self, old: &SqlValue, stored: &Column) -> Option<&'static str> {
        match self {
            Self::Instant if stored.base_type == "date" => Some("its time of day"),
            Self::Instant if stored.base_type == "timestamp" && offset(&printed(old)?)?.1 != 0 => {
                Some("its offset from UTC")
            }
            Self::Instant if instant(&printed(old)?).is_none() => None,
            Self::Instant | Self::Number if stored.base_type != "money" => Some("digits"),
            _ => None,
        }
    }
}

/// Converts a value for `column` of a database in `dialect`. If `is_strict`, a number does not become text.
///
/// # Errors
/// Describes a value that does not belong in that column.
pub(super) fn convert(
    value: &SqlValue,
    column: &Column,
    dialect: Dialect,
    is_strict: bool,
) -> Result<SqlValue, &'static str> {
    use SqlValue as V;
    match (column.kind, value) {
        (_, V::Text(text)) if dialect == Dialect::Postgres && text.contains('\0') => {
            Err("a string with a NUL byte, which Postgres rejects")
        }
        (_, V::Real(number)) if dialect == Dialect::Sqlite && number.is_nan() => {
            Err("a value that is not a number (NaN)")
        }
        (_, V::Null)
        | (Kind::Blob, V::Blob(_))
        | (Kind::Boolean, V::Boolean(_))
        | (Kind::Integer | Kind::Real | Kind::Numeric, V::Integer(_))
        | (Kind::Real | Kind::Numeric, V::Real(_))
        | (Kind::Text | Kind::Other, V::Text(_)) => Ok(value.clone()),
        (Kind::Other, _) if dialect == Dialect::Sqlite => Ok(value.clone()),
        // SQLite has turned the text of a JSON number into a number.
        (Kind::Other, V::Integer(_) | V::Real(_)) if column.base_type.starts_with("json") => {
            Ok(printed(value).map_or(V::Null, V::Text))
        }
        (Kind::Blob, _) => Err("a value that is not a blob"),
        (Kind::Boolean, _) => {
            let truth = printed(value).and_then(|text| truth(&text));
            truth
                .map(V::Boolean)
                .ok_or("a value that is neither true nor false")
        }
        (Kind::Integer, _) => {
            let number = printed(value).and_then(|text| decimal(&text)?.parse().ok());
            number.map(V::Integer).ok_or("a value that is not an integer")
        }
        (Kind::Real | Kind::Numeric, _) => {
            let number = printed(value).filter(|text| decimal(text).is_some());
            number.map(V::Text).ok_or("a value that is not a number")
        }
        (Kind::Text | Kind::Other, V::Boolean(truth)) if !is_strict => Ok(V::Text(truth.to_string())),
        (Kind::Text | Kind::Other, _) => printed(value)
            .filter(|_| !is_strict)
            .map(V::Text)
            .ok_or("a value that is not text"),
    }
}

/// The text of a value that is neither null nor a blob.
fn printed(value: &SqlValue) -> Option<String> {
    Some(match value {
        SqlValue::Null | SqlValue::Blob(_) => return None,
        SqlValue::Boolean(truth) => u8::from(*truth).to_string(),
        SqlValue::Integer(number) => number.to_string(),
        SqlValue::Real(number) if number.is_infinite() => {
            format!("{}Infinity", if *number < 0.0 { "-" } else { "" })
        }
        // Adding zero removes the sign of -0.
        SqlValue::Real(number) => (number + 0.0).to_string(),
        SqlValue::Text(text) => text.clone(),
    })
}

/// The shortest plain decimal of a number. Text such as `007`, `+49` or `1e3` is a code, because no program prints a number so.
fn decimal(text: &str) -> Option<String> {
    if ["NaN", "Infinity", "-Infinity"].contains(&text) {
        return Some(text.to_owned());
    }
    let has_fraction = text.contains('.');
    let unsigned = text
        .strip_prefix('-')
        .or(text.strip_prefix('+').filter(|_| has_fraction))
        .unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "+0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let is_code = whole.len() > 1 && whole.starts_with('0') || !has_fraction && is_digits(exponent);
    let exponent = exponent
        .parse::<isize>()
        .ok()
        .filter(|exponent| exponent.unsigned_abs() <= EXPONENT_MAX)?;
    if !is_digits(whole) || !is_digits(fraction) || is_code {
        return None;
    }
    let zeros = "0".repeat(exponent.unsigned_abs());
    let digits = format!("{zeros}{whole}{fraction}{zeros}");
    let (whole, fraction) =
        digits.split_at_checked((zeros.len() + whole.len()).checked_add_signed(exponent)?)?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    Some(
        match (whole.trim_start_matches('0'), fraction.trim_end_matches('0')) {
            ("", "") => "0".to_owned(),
            (whole, "") => format!("{sign}{whole}"),
            ("", fraction) => format!("{sign}0.{fraction}"),
            (whole, fraction) => format!("{sign}{whole}.{fraction}"),
        },
    )
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) fn truth(text: &str) -> Option<bool> {
    let is = |words: [&str; 3]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    (is(["1", "t", "true"]) || is(["0", "f", "false"])).then(|| is(["1", "t", "true"]))
}

/// Reads `HH:MM`, with seconds and their fraction if there are any.
fn time_of_day(text: &str) -> Option<Time> {
    let text = &if text.get(1..2) == Some(":") {
        format!("0{text}")
    } else {
        text.to_owned()
    };
    let is_plain = text.get(2..3) == Some(":")
        && text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
    is_plain.then(|| text.parse().ok())?
}

/// Splits a date and time into the part before its offset, and the offset in seconds.
fn offset(text: &str) -> Option<(&str, i64)> {
    let Some(at) = text.get(10..)?.find(['+', '-', 'Z', 'z']) else {
        return Some((text.strip_suffix(" UTC").unwrap_or(text), 0));
    };
    let (local, zone) = text.split_at(10 + at);
    let digits = zone[1..].replace(':', "");
    let part = |at: usize| {
        digits
            .get(at..at + 2)
            .map_or(Some(0), |part| part.parse::<i64>().ok())
    };
    let is_valid = if zone.starts_with(['Z', 'z']) {
        digits.is_empty()
    } else {
        is_digits(&digits) && [2, 4, 6].contains(&digits.len())
    };
    let seconds = part(0)? * 3_600 + part(2)? * 60 + part(4)?;
    is_valid.then_some((
        local.trim_end(),
        if zone.starts_with('-') { -seconds } else { seconds },
    ))
}

/// Reads a date, with a time and an offset or a zone if it has them, as nanoseconds since 1970.
pub(super) fn instant(text: &str) -> Option<i128> {
    if let Some((local, zone)) = text
        .rsplit_once(' ')
        .filter(|(_, zone)| zone.contains('/') && !zone.contains(':'))
    {
        return Some(
            local
                .parse::<DateTime>()
                .ok()?
                .in_tz(zone)
                .ok()?
                .timestamp()
                .as_nanosecond(),
        );
    }
    let (local, offset) = offset(text)?;
    let (date, time) = local.split_at_checked(10)?;
    let time = if time.is_empty() {
        Time::midnight()
    } else {
        time_of_day(time.strip_prefix([' ', 'T', 't'])?)?
    };
    let since = date
        .parse::<Date>()
        .ok()?
        .to_datetime(time)
        .duration_since(jiff::civil::date(1970, 1, 1).into());
    Some(since.as_nanos() - i128::from(offset) * 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::Meaning::{Instant, Number, Padded, Text, TimeOfDay, Truth};
    use super::*;

    #[test]
    fn values_are_equal_only_if_they_mean_the_same() {
        let text = |text: &str| SqlValue::Text(text.to_owned());
        let (integer, real) = (SqlValue::Integer, SqlValue::Real);
        for (meaning, old, same, other) in [
            (
                Truth,
                integer(0),
                SqlValue::Boolean(false),
                SqlValue::Boolean(true),
            ),
            (Truth, text("TRUE"), integer(1), integer(2)),
            (Number, real(1.25), text("1.250"), text("1.3")),
            (Number, real(0.000_01), text("0.00001"), text("0.00")),
            (Number, integer(100), text("100.00"), text("1")),
            (Number, real(-0.0), text("0.00"), SqlValue::Null),
            (Number, real(f64::NAN), text("NaN"), real(f64::INFINITY)),
            (
                Number,
                integer(9_007_199_254_740_993),
                text("9007199254740993"),
                real(9_007_199_254_740_992.0),
            ),
            (Number, text("-1.5e-7"), real(-0.000_000_15), real(0.000_000_15)),
            (Number, text("+1.25E3"), integer(1250), integer(125)),
            (Number, text("1e3"), text("1e3"), integer(1000)),
            (Number, text("007"), text("007"), integer(7)),
            (Text, text("7"), integer(7), text("7 ")),
            (Text, text("1.10"), text("1.10"), real(1.1)),
            (Text, text("a"), text("a"), SqlValue::Blob("a".into())),
            (Padded, text("ab  "), text("ab"), text(" ab")),
            (
                Instant,
                text("2024-01-02T23:30:00-05:00"),
                text("2024-01-03 04:30:00+00"),
                text("2024-01-02 23:30:00"),
            ),
            (
                Instant,
                text("2024-01-02 00:00:00.000Z"),
                text("2024-01-02"),
                text("2024-01-02 00:00:00.001"),
            ),
            (
                Instant,
                text("2024-01-02 23:30:00.1234567"),
                text("2024-01-02T23:30:00.12345670"),
                text("2024-01-02 23:30:00.123457"),
            ),
            (Instant, text("infinity"), text("infinity"), text("é234567890é")),
            (
                Instant,
                text("0001-01-01 BC"),
                text("0001-01-01 BC"),
                text("0001-01-01"),
            ),
            (TimeOfDay, text("10:00"), text("10:00:00"), text("10:00:00+02")),
        ] {
            assert!(meaning.are_equal(&old, &same), "{old:?} and {same:?}");
            assert!(!meaning.are_equal(&old, &other), "{old:?} and {other:?}");
        }
    }
}
