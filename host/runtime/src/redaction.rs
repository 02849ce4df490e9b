//! Hides an actor's secrets in the output of its start-up, which deploys and logs show.
//!
//! Guests split, escape and truncate their output, so the whole value of a secret is not enough to search for.

use weft_secrets::Secret;

/// A shorter part of a secret is too likely to be ordinary text.
const PART_LEN_MIN: usize = 8;

/// The forms in which secrets may appear, the longest first.
#[derive(Default)]
pub(crate) struct Redaction(Vec<Secret>);

impl Redaction {
    pub(crate) fn of(secrets: &[Secret]) -> Self {
        let mut forms = Vec::new();
        for value in secrets.iter().filter_map(Secret::reveal_text) {
            let quoted = serde_json::Value::from(value).to_string();
            let escaped = &quoted[1..quoted.len() - 1];
            let lines = value.lines().filter(|line| line.len() >= PART_LEN_MIN);

            let all = [value, value.trim(), escaped].into_iter().chain(lines);
            let all = all.filter(|form| !form.is_empty());
            forms.extend(all.filter_map(|form| Secret::new(form.into()).ok()));
        }

        // One secret may contain another.
        forms.sort_by_key(|form| std::cmp::Reverse(form.reveal().len()));
        forms.dedup_by(|one, other| one.reveal() == other.reveal());
        Self(forms)
    }

    /// Replaces each form, and each long enough beginning of one, with three stars.
    pub(crate) fn apply(&self, text: &[u8]) -> Vec<u8> {
        let hide = |text: Vec<u8>, form: &Secret| without(&text, form.reveal());
        self.0.iter().fold(text.to_vec(), hide)
    }
}

fn without(mut text: &[u8], form: &[u8]) -> Vec<u8> {
    let (start, mut shown) = (&form[..form.len().min(PART_LEN_MIN)], Vec::new());

    while let Some(at) = text.windows(start.len()).position(|window| window == start) {
        let pairs = std::iter::zip(&text[at..], form);
        let len = pairs.take_while(|(one, other)| one == other).count();
        shown.extend_from_slice(&text[..at]);
        shown.extend_from_slice(b"***");
        text = &text[at + len..];
    }
    shown.extend_from_slice(text);
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_hidden_whole_split_escaped_and_truncated() {
        let secrets = ["the \"first\" line\nand the second one\n", "pin", ""];
        let redaction = Redaction::of(&secrets.map(|value| Secret::new(value.into()).unwrap()));

        for (text, shown) in [
            ("<the \"first\" line\nand the second one\n>", "<***>"),
            ("and the second one", "***"),
            (
                r#"{"key":"the \"first\" line\nand the second one\n"}"#,
                r#"{"key":"***"}"#,
            ),
            ("bad key the \"first\" line\nand th…", "bad key ***…"),
            ("a pin and the rest", "a *** ***rest"),
            ("the end", "the end"),
        ] {
            assert_eq!(
                String::from_utf8(redaction.apply(text.as_bytes())).unwrap(),
                shown
            );
        }
    }
}
