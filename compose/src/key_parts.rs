//! The parts from which the keys of records are built. [`crate::key`] has the keys themselves.

use std::fmt::Write as _;

use crate::name::AppName;

/// The longest key, in bytes: the limit of the control store.
pub const KEY_LEN_MAX: usize = 512;

/// The prefix of the keys of one kind in an app, for example `of(ACTORS, app)`.
pub fn of(kind: &str, app: &AppName) -> String {
    format!("{kind}{app}/")
}

/// Percent-encodes what is not a letter, a digit or one of `-._~/*`.
pub(crate) fn escape(text: &str, key: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/*".contains(&byte) {
            key.push(char::from(byte));
        } else {
            let _ = write!(key, "%{byte:02X}");
        }
    }
}

pub(crate) fn unescape(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        if *byte == b'%' {
            let hex = std::str::from_utf8(after.get(..2)?).ok()?;
            bytes.push(u8::from_str_radix(hex, 16).ok()?);
            rest = &after[2..];
        } else {
            bytes.push(*byte);
            rest = after;
        }
    }
    String::from_utf8(bytes).ok()
}
