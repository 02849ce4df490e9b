//! Shortens, joins and quotes strings.

/// The maximum bytes of input that a fault quotes. This is enough to recognize the input, and cheap to send and log.
const REPEATED_MAX: usize = 256;

/// Truncates `text` for quoting in a fault.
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

/// Returns the first `len_max` characters of `text`. Control characters become spaces, so that the string cannot forge
/// a line of a log or table.
#[must_use]
pub fn one_line(text: &str, len_max: usize) -> String {
    let visible = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    visible.take(len_max).collect()
}

/// Puts `text` between single quotes for a shell.
pub(crate) fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Like [`shell_quoted`], but adds no quotes if a shell takes `text` as one word anyway.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./:=@".contains(c));
    if is_plain {
        text.to_owned()
    } else {
        shell_quoted(text)
    }
}

/// The first `named_max` of `names` with commas between them, followed by the number of the others.
pub fn listed_up_to(names: &[impl AsRef<str>], named_max: usize) -> String {
    let named = Vec::from_iter(names.iter().take(named_max).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(named_max) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
