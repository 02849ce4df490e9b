//! Converts timestamps between RFC 3339, which chrono and jiff use with serde, and the notation of SQL.
//!
//! Serde has no type for a time. So these values are recognized by the names of their types, and other strings stay as they are.

use std::any::type_name;

/// A timestamp in either notation.
struct Parts<'a> {
    date: &'a str,
    /// The hours, minutes and seconds.
    time: &'a str,
    fraction: &'a str,
    zone: &'a str,
}

fn is_time<T: ?Sized>() -> bool {
    let kind = type_name::<T>().trim_start_matches(['&', '<']);
    kind.starts_with("chrono::") || kind.starts_with("jiff::")
}

fn parts(text: &str) -> Option<Parts<'_>> {
    let (date, rest) = text.split_once(['T', ' ']).filter(|(date, _)| date.len() == 10)?;
    let (time, rest) = rest.split_at_checked(8)?;
    let rest = rest.trim_prefix('.');
    let (fraction, zone) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    Some(Parts {
        date,
        time,
        fraction,
        zone,
    })
}

/// Writes the text of a `T` with a space and a fraction of fixed length, so that SQLite, which compares strings, sorts it by time.
pub(super) fn to_sql<T: ?Sized>(text: String) -> String {
    match is_time::<T>().then(|| parts(&text)).flatten() {
        Some(Parts {
            date,
            time,
            fraction,
            zone,
        }) => format!("{date} {time}.{fraction:0<9}{zone}"),
        None => text,
    }
}

/// Writes the text of a column as a `T` expects it.
pub(super) fn from_sql<T>(text: String) -> String {
    if !is_time::<T>() {
        return text;
    }

    let needs_zone = ["::DateTime<", "::Timestamp"]
        .iter()
        .any(|name| type_name::<T>().contains(name));
    to_rfc_3339(&text, needs_zone).unwrap_or(text)
}

/// Converts a timestamp. A time without a zone is in UTC, like SQLite's `CURRENT_TIMESTAMP`.
fn to_rfc_3339(text: &str, needs_zone: bool) -> Option<String> {
    let Parts {
        date,
        time,
        fraction,
        zone,
    } = parts(text)?;
    let end_of_zone = match zone.len() {
        0 if needs_zone => "Z",
        // Postgres omits the minutes of an offset.
        3 => ":00",
        _ => "",
    };
    Some(format!("{date}T{time}.{fraction:0<1}{zone}{end_of_zone}"))
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, NaiveDateTime, Utc};
    use serde::de::DeserializeOwned;

    use crate::sql::{Params as _, Table, Value, rows};

    fn read<T: DeserializeOwned>(text: &str) -> T {
        let columns = vec!["at".to_owned()];
        let rows = vec![vec![Value::Text(text.into())]];
        rows::convert(Table {
            columns,
            rows,
            types: Vec::new(),
        })
        .unwrap()
        .remove(0)
    }

    #[test]
    fn timestamps_are_read_in_the_notations_of_both_databases() {
        let noon = "2026-03-01T12:00:00Z";
        for text in [
            noon,
            "2026-03-01 12:00:00",
            "2026-03-01 13:00:00.000+01",
            "2026-03-01 17:30:00+05:30",
        ] {
            assert_eq!(
                read::<DateTime<Utc>>(text),
                noon.parse::<DateTime<Utc>>().unwrap()
            );
            assert_eq!(read::<Option<jiff::Timestamp>>(text), noon.parse().ok());
            assert_eq!(read::<String>(text), text);
        }
        assert_eq!(
            read::<NaiveDateTime>("2026-03-01 12:00:00.25").to_string(),
            "2026-03-01 12:00:00.250"
        );
    }

    #[test]
    fn timestamps_are_written_with_a_fixed_length_and_other_strings_are_unchanged() {
        let text = "2026-03-01T12:00:00.5Z";
        let of_chrono: DateTime<Utc> = read(text);
        let of_jiff: jiff::Timestamp = read(text);
        let written = (
            of_chrono,
            Some(of_jiff),
            of_chrono.naive_utc(),
            of_chrono.date_naive(),
            text,
        );
        let expected = [
            "2026-03-01 12:00:00.500000000Z",
            "2026-03-01 12:00:00.500000000Z",
            "2026-03-01 12:00:00.500000000",
            "2026-03-01",
            text,
        ];
        assert_eq!(
            written.into_values().unwrap(),
            expected.map(|text| Value::Text(text.into()))
        );
    }
}
