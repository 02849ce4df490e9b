//! Helpers that walk the chain of an error's causes.

use std::error::Error;

/// An error and all of its causes, joined by colons.
pub fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        // Some libraries repeat the cause in their own text.
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

/// The first `E` in the chain of `error` and its causes.
pub fn find_cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        next = error.source();
    }
    None
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Outer {
        text: &'static str,
        source: io::Error,
    }

    fn outer(text: &'static str) -> Outer {
        let source = io::Error::other("refused");
        Outer { text, source }
    }

    #[test]
    fn error_chain_prints_each_cause_once() {
        assert_eq!(error_chain(&outer("no connection")), "no connection: refused");
        assert_eq!(
            error_chain(&outer("refused by the server")),
            "refused by the server"
        );
    }

    #[test]
    fn error_cause_is_found_by_its_type() {
        let error = outer("no connection");
        assert!(find_cause::<Outer>(&error).is_some());
        assert!(find_cause::<io::Error>(&error).is_some());
        assert!(find_cause::<std::fmt::Error>(&error).is_none());
    }
}
