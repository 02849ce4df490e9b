//! Writes progress and warnings to stderr. Text may come from users' files, so it loses its control characters.

use std::borrow::Cow;

use weft_observability::logs::queue;

/// Writes a line to stderr. Errors are ignored: if stderr is closed or full, the exit code still tells the result.
pub fn print_stderr(text: &str) {
    queue::write(&format!("{}\n", cleaned(text)));
}

/// Replaces each control character but line breaks and tabs with a space, because it could move the cursor.
pub fn cleaned(text: &str) -> Cow<'_, str> {
    let is_replaced = |c: char| c.is_control() && c != '\n' && c != '\t';
    if text.contains(is_replaced) {
        text.replace("\r\n", "\n").replace(is_replaced, " ").into()
    } else {
        text.into()
    }
}

/// Replaces control characters with spaces, because in a name or a reason they could move the cursor.
pub fn text(text: &str) -> String {
    let shown = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    shown.collect()
}
