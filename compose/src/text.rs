//! Shortens and joins strings for messages.

/// Bytes of a text that a fault quotes: enough to recognize it, and little to send and log.
const REPEATED_MAX: usize = 256;

/// The part of a text that a fault quotes.
pub fn excerpt(text: &str) -> String {
    let cut = &text[..text.floor_char_boundary(REPEATED_MAX)];
    let more = if cut.len() < text.len() { "..." } else { "" };
    format!("{cut}{more}")
}

/// Joins words as in `a, b or c`.
pub(crate) fn one_of<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<&str> = words.into_iter().collect();
    match words.split_last() {
        None => "none".to_owned(),
        Some((last, [])) => (*last).to_owned(),
        Some((last, rest)) => format!("{} or {last}", rest.join(", ")),
    }
}

/// The first `len_max` characters of a text, without control characters, so that it can't forge a line of a log or table.
#[must_use]
pub fn one_line(text: &str, len_max: usize) -> String {
    let visible = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    visible.take(len_max).collect()
}
