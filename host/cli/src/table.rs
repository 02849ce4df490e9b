//! Formats tables and the values in their cells for a terminal.

pub(crate) use weft_project::terminal::text;

use crate::failure::Failure;
use crate::output::{print, print_stderr};

/// A column's header, and the function that formats the cell of an item.
pub(crate) type Column<T> = (&'static str, fn(&T) -> String);

/// Prints a table, or says that there is nothing of this `kind`.
pub(crate) fn print_table<T>(kind: &str, columns: &[Column<T>], items: &[T]) -> Result<(), Failure> {
    if items.is_empty() {
        // To stderr, since scripts count the lines on stdout.
        print_stderr(&format!("no {kind}"));
        return Ok(());
    }
    print(&table(columns, items))
}

/// Warns about each host that did not respond, and whose `what` are therefore missing from a list.
pub(crate) fn print_unanswered(hosts: &[String], what: &str) {
    for host in hosts {
        print_stderr(&format!(
            "{} does not answer, so its {what} are not listed",
            text(host)
        ));
    }
}

/// The items as rows below the headers of their columns.
pub(crate) fn table<T>(columns: &[Column<T>], items: &[T]) -> String {
    let mut rows = vec![
        columns
            .iter()
            .map(|&(head, _)| head.to_owned())
            .collect::<Vec<_>>(),
    ];
    rows.extend(
        items
            .iter()
            .map(|item| columns.iter().map(|(_, cell)| cell(item)).collect()),
    );
    aligned(&rows)
}

/// Aligns cells in columns with two spaces between them.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    /// The maximum width of a column. A longer cell shifts only the rest of its own row.
    const WIDTH_MAX: usize = 500;
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
    };
    let widths: Vec<usize> = (0..columns)
        .map(|column| width(column).unwrap_or(0).min(WIDTH_MAX))
        .collect();
    let lines = rows.iter().map(|row| {
        let cells = std::iter::zip(row, &widths).map(|(cell, &width)| format!("{:width$}", text(cell)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// A value, or `-` if there is none.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| text(&value.to_string()))
}

pub(crate) fn joined(texts: &[String]) -> String {
    or_dash((!texts.is_empty()).then(|| texts.join(", ")))
}

/// Formats a Unix timestamp in seconds as RFC 3339.
pub(crate) fn moment(seconds: u64) -> Option<String> {
    let moment = jiff::Timestamp::from_second(i64::try_from(seconds).ok()?).ok()?;
    Some(moment.to_string())
}

/// A time in RFC 3339 and UTC, without fractions of a second.
pub(crate) fn whole_seconds(time: &str) -> String {
    text(
        &time
            .split_once('.')
            .map_or_else(|| time.to_owned(), |(whole, _)| format!("{whole}Z")),
    )
}

/// Formats a number of microseconds in a suitable unit.
pub(crate) fn micros(time: f64) -> String {
    match time {
        ..1e3 => format!("{time:.0} us"),
        ..1e6 => format!("{:.1} ms", time / 1e3),
        _ => format!("{:.2} s", time / 1e6),
    }
}

/// The sender of a change as a person would say it, such as `root via NATS`.
pub(crate) fn sender(by: &str) -> String {
    text(&weft_api::describe_sender(by))
}
