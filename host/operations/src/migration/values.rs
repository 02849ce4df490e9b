//! Finds the values that Postgres would round or cut without an error when it stores them.

use weft_capabilities::TablesError;
use weft_capabilities::sql::SqlValue;
use weft_capabilities::sql::tables::Table;

/// Checks that the Postgres table `there` stores `rows` of `table` as they are.
///
/// # Errors
/// [`TablesError::Refused`] names the column.
pub(super) fn check_lossless(
    table: &Table,
    there: &Table,
    rows: &[Vec<SqlValue>],
) -> Result<(), TablesError> {
    for (at, column) in table.columns.iter().enumerate() {
        let Some(declared) = there.column(&column.name).map(|column| &column.declared) else {
            continue;
        };
        let mut values = rows.iter().filter_map(|row| row.get(at));
        if let Some(lost) = values.find_map(|value| lost_part(declared, value)) {
            return Err(TablesError::Refused(format!(
                "the column {} of the table {} has a value that would lose {lost} in the type {declared}: give the \
                 column a wider type in the new database, or first change the values in the old database",
                column.name, table.name
            )));
        }
    }
    Ok(())
}

/// Names the part of `value` that a column of the type `declared` would lose.
fn lost_part(declared: &str, value: &SqlValue) -> Option<&'static str> {
    let arguments = declared.split(['(', ')']).nth(1);
    let digits = arguments.and_then(|arguments| arguments.rsplit(',').next()?.trim().parse::<usize>().ok());
    let is_not_zero = |text: &str| text.contains(|c: char| c.is_ascii_digit() && c != '0');
    let decimals = |text: &str| {
        let fraction = text.split_once('.').map_or("", |(_, rest)| rest);
        fraction
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .unwrap_or_default()
            .trim_end_matches('0')
            .len()
    };
    match value {
        SqlValue::Real(number) if declared == "real" && number.is_finite() => {
            let narrow = *number as f32;
            let is_kept =
                f64::from(narrow).to_bits() == number.to_bits() || narrow.to_string() == number.to_string();
            (!is_kept).then_some("digits")
        }
        SqlValue::Text(text) if declared.starts_with("numeric(") && declared.ends_with(')') => {
            (decimals(text) > digits?).then_some("digits")
        }
        SqlValue::Text(text) if declared == "date" => {
            is_not_zero(text.get(10..)?).then_some("its time of day")
        }
        SqlValue::Text(text) if declared.starts_with("timestamp") && declared.ends_with("zone") => {
            let offset = text
                .get(10..)?
                .split_once(['+', '-'])
                .map_or("", |(_, offset)| offset);
            if declared.contains("without") && is_not_zero(offset) {
                Some("its offset from UTC")
            } else {
                (decimals(text) > digits.unwrap_or(6)).then_some("digits")
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_that_would_be_rounded_or_cut_is_found() {
        let (text, local) = (
            |text: &str| SqlValue::Text(text.to_owned()),
            "timestamp without time zone",
        );
        for (declared, kept, changed) in [
            ("real", SqlValue::Real(0.1), SqlValue::Real(1_234_567.891)),
            ("real", SqlValue::Real(f64::from(0.1_f32)), SqlValue::Real(1e300)),
            ("numeric(10,2)", text("19.990"), text("19.999")),
            ("numeric(10,0)", text("19"), text("19.5")),
            ("date", text("2024-01-02 00:00:00"), text("2024-01-02 23:30:00")),
            (
                local,
                text("2024-01-02T23:30:00+00:00"),
                text("2024-01-02T23:30:00-05:00"),
            ),
            (
                local,
                text("2024-01-02 23:30:00.123456Z"),
                text("2024-01-02 23:30:00.1234567"),
            ),
            (
                "timestamp(3) with time zone",
                text("2024-01-02 23:30:00.123+05"),
                text("2024-01-02 23:30:00.1234+05"),
            ),
        ] {
            assert_eq!(lost_part(declared, &kept), None, "{declared}");
            assert!(lost_part(declared, &changed).is_some(), "{declared}");
        }
    }
}
