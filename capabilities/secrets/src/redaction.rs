//! Hides an actor's secrets in the output of its start-up, which deploys and logs show.
//!
//! Guests split, escape and truncate their output, so the whole value of a secret is not enough to search for.

use crate::Secret;

/// A shorter part of a secret is too likely to be ordinary text.
const PART_LEN_MIN: usize = 8;

/// The forms in which secrets may appear.
#[derive(Default)]
pub struct Redaction(Vec<Secret>);

impl Redaction {
    /// Collects the forms of `secrets`.
    pub fn of(secrets: &[Secret]) -> Self {
        let mut forms = Vec::new();
        for value in secrets.iter().filter_map(Secret::reveal_text) {
            let quoted = serde_json::Value::from(value).to_string();
            let escaped = &quoted[1..quoted.len() - 1];
            let lines = value.lines().filter(|line| line.len() >= PART_LEN_MIN);

            let all = [value, value.trim(), escaped].into_iter().chain(lines);
            let all = all.filter(|form| !form.is_empty());
            forms.extend(all.filter_map(|form| Secret::new(form.into()).ok()));
        }

        forms.sort_by(|one, other| one.reveal().cmp(other.reveal()));
        forms.dedup_by(|one, other| one.reveal() == other.reveal());
        Self(forms)
    }

    /// Replaces each form, and each long enough beginning of one, with three stars.
    pub fn apply(&self, text: &[u8]) -> Vec<u8> {
        // Forms can begin alike or overlap, so each is searched for in the original text.
        let mut is_hidden = vec![false; text.len()];
        for form in self.0.iter().map(Secret::reveal) {
            mark(text, form, &mut is_hidden);
        }

        let mut shown = Vec::new();
        for (at, byte) in text.iter().enumerate() {
            if !is_hidden[at] {
                shown.push(*byte);
            } else if at == 0 || !is_hidden[at - 1] {
                shown.extend_from_slice(b"***");
            }
        }
        shown
    }
}

fn mark(text: &[u8], form: &[u8], is_hidden: &mut [bool]) {
    let start = &form[..form.len().min(PART_LEN_MIN)];
    let mut from = 0;

    while let Some(offset) = text[from..]
        .windows(start.len())
        .position(|window| window == start)
    {
        let at = from + offset;
        let len = std::iter::zip(&text[at..], form)
            .take_while(|(one, other)| one == other)
            .count();
        is_hidden[at..at + len].fill(true);
        // The whole form may begin within a part of itself.
        from = at + if len == form.len() { len } else { 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_that_begin_alike_or_overlap_are_all_hidden() {
        let secrets = [
            "postgres://shop:first-password@primary",
            "postgres://shop:second@ro",
            "@ro and more",
        ];
        let redaction = Redaction::of(&secrets.map(|value| Secret::new(value.into()).unwrap()));

        let text = format!("<{}> <{}> <{} and more>", secrets[0], secrets[1], secrets[1]);
        assert_eq!(redaction.apply(text.as_bytes()), b"<***> <***> <***>");
    }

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
