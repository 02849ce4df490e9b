//! The names of keys in NATS.
//!
//! `$KV.JETSTREAM-BUCKET.NAMESPACE.APP.BUCKET.KEY`, where each of the last four is one token of the characters that
//! NATS allows in keys. Letters, digits, `-`, `_` and `/` are written as they are, and other bytes as `=XX`. If that is
//! more than twice as long as the text, the token is `==` and base64 (URL-safe, without padding). An empty text is `=`.
//! So any key fits in a subject.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use weft_capabilities::{Bucket, KeyValueError};

/// The last token of the subject of a tombstone.
const GONE: &str = ".gone";

/// The meaning of a subject in a bucket.
pub(crate) enum Named {
    /// A key.
    Key(String),
    /// The tombstone of a deleted key, and the key's own subject.
    Tombstone(String, String),
}

/// The subject of the tombstone for the key of `subject`. It is one token longer, so that listings of keys don't
/// include it.
pub(crate) fn gone(subject: &str) -> String {
    format!("{subject}{GONE}")
}

/// The namespace and the app that the key of `subject` belongs to, unless it is shared. `store` is the prefix of all subjects.
pub(super) fn app_of(store: &str, subject: &str) -> Option<(String, String)> {
    let mut tokens = subject.strip_prefix(store)?.split('.').map_while(decode);
    Some((
        tokens.next().filter(|namespace| !namespace.is_empty())?,
        tokens.next()?,
    ))
}

/// The subjects of one bucket's keys.
pub(crate) struct Names {
    /// `$KV.weft.NAMESPACE.APP.BUCKET.`
    prefix: String,
}

impl Names {
    /// `store` is the prefix of all subjects of the JetStream bucket.
    ///
    /// # Errors
    /// [`KeyValueError::NoSuchStore`].
    pub(crate) fn of(store: &str, bucket: &Bucket) -> Result<Self, KeyValueError> {
        let mut prefix = store.to_owned();
        for part in bucket.prefix()?.split_terminator('\0') {
            encode(part, &mut prefix);
            prefix.push('.');
        }
        Ok(Self { prefix })
    }

    /// The subject of a key. Checks the limits on keys.
    pub(crate) fn subject(&self, bucket: &Bucket, key: &str) -> Result<String, KeyValueError> {
        // Only for its checks: it returns the key in the format of the embedded stores.
        bucket.key(key)?;
        let mut subject = self.prefix.clone();
        encode(key, &mut subject);
        Ok(subject)
    }

    /// Matches the subjects of all keys of this bucket.
    pub(crate) fn filter(&self) -> String {
        format!("{}*", self.prefix)
    }

    /// Matches the subjects of all keys of this bucket and of their tombstones.
    pub(crate) fn filter_all(&self) -> String {
        format!("{}>", self.prefix)
    }

    /// Parses a subject. Returns `None` if the subject does not belong to this bucket.
    pub(crate) fn read(&self, subject: &str) -> Option<Named> {
        match subject
            .strip_suffix(GONE)
            .filter(|of| of.starts_with(&self.prefix))
        {
            Some(of) => Some(Named::Tombstone(self.key(of)?, of.to_owned())),
            None => self.key(subject).map(Named::Key),
        }
    }

    /// Returns the key that a subject stores; `None` if the subject does not represent a key.
    pub(crate) fn key(&self, subject: &str) -> Option<String> {
        decode(subject.strip_prefix(&self.prefix)?)
    }
}

/// The subjects of the keys of one app, or of all shared buckets.
pub(crate) struct ScopeNames<'s> {
    scope: Option<(&'s str, &'s str)>,
    /// `$KV.weft.NAMESPACE.APP.`
    prefix: String,
}

impl<'s> ScopeNames<'s> {
    /// `store` is the prefix of all subjects of the JetStream bucket.
    pub(crate) fn of(store: &str, scope: Option<(&'s str, &'s str)>) -> Self {
        let mut prefix = store.to_owned();
        for part in <[&str; 2]>::from(scope.unwrap_or_default()) {
            encode(part, &mut prefix);
            prefix.push('.');
        }
        Self { scope, prefix }
    }

    /// Matches the subjects of all keys.
    pub(crate) fn filter(&self) -> String {
        format!("{}*.*", self.prefix)
    }

    /// Returns the bucket and the key that a subject stores; `None` if the subject does not represent a key.
    pub(crate) fn key(&self, subject: &str) -> Option<(Bucket, String)> {
        let (name, key) = subject.strip_prefix(&self.prefix)?.split_once('.')?;
        let name = decode(name)?;
        let key = decode(key)?;
        let bucket = match self.scope {
            Some((namespace, app)) => Bucket::scoped(namespace, app, &name),
            None => Bucket::shared(&name),
        };
        bucket.check(&key).ok()?;
        Some((bucket, key))
    }
}

fn encode(text: &str, out: &mut String) {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'/');
    if text.is_empty() {
        out.push('=');
    } else if text.bytes().filter(|byte| !is_plain(byte)).count() * 2 > text.len() {
        out.push_str("==");
        URL_SAFE_NO_PAD.encode_string(text, out);
    } else {
        for byte in text.bytes() {
            if is_plain(&byte) {
                out.push(char::from(byte))
            } else {
                // Writing to a string can't fail.
                write!(out, "={byte:02X}").unwrap_or_default()
            }
        }
    }
}

fn decode(token: &str) -> Option<String> {
    if token == "=" {
        return Some(String::new());
    }
    if let Some(encoded) = token.strip_prefix("==") {
        return String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok();
    }
    let mut bytes = Vec::with_capacity(token.len());
    let mut rest = token.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte == b'=' {
            let (digits, after) = rest.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
            rest = after;
        } else {
            bytes.push(byte);
        }
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weft_capabilities::key_value::{BUCKET_LEN_MAX, KEY_LEN_MAX};

    use super::*;
    use crate::jetstream::NAME_LEN_MAX;
    use crate::key_value::expiry::Due;
    use crate::key_value::reminders::Reminder;

    const STORE: &str = "$KV.weft.";

    /// The server's limit on a line of the protocol, without what else the longest one contains.
    const SUBJECT_LEN_MAX: usize = 4_096 - 256;

    #[test]
    fn key_subjects_are_readable_if_the_key_allows_it() {
        for (bucket, key, subject) in [
            (
                Bucket::scoped("default", "shop", "items"),
                "item-1",
                "$KV.weft.default.shop.items.item-1",
            ),
            (
                Bucket::scoped("default", "shop", ""),
                "a/b.c:d",
                "$KV.weft.default.shop.=.a/b=2Ec=3Ad",
            ),
            (
                Bucket::shared("items"),
                "schlüssel",
                "$KV.weft.=.=.items.schl=C3=BCssel",
            ),
            (Bucket::shared("items"), "鍵", "$KV.weft.=.=.items.==6Y21"),
        ] {
            let names = Names::of(STORE, &bucket).unwrap();
            assert_eq!(names.subject(&bucket, key).unwrap(), subject);
        }
    }

    #[test]
    fn longest_keys_fit_a_nats_protocol_line() {
        for c in ["\0", "\u{10ffff}", ".", "a.", "ü"] {
            let fill = |len_max: usize| c.repeat(len_max / c.len());
            let name = fill(BUCKET_LEN_MAX).replace('\0', "\u{1}");
            let label = "n".repeat(63);
            let bucket = Bucket::scoped(&label, &label, &name);
            let store = format!("$KV.{}.", "b".repeat(NAME_LEN_MAX));
            let subject = Names::of(&store, &bucket)
                .unwrap()
                .subject(&bucket, &fill(KEY_LEN_MAX))
                .unwrap();
            let reminder = Reminder::after_write(&subject[store.len()..], Due::at(1 << 62), 1 << 63);
            for subject in [gone(&subject), reminder.unwrap().subject(&store)] {
                assert!(subject.len() <= SUBJECT_LEN_MAX, "{c:?}: {}", subject.len());
            }
        }
    }

    proptest! {
        #[test]
        fn any_bucket_and_key_round_trip_as_nats_tokens(key in "\\PC{1,40}|[\\x00-\\x7f]{1,40}|[a-z.=/]{1,8}") {
            let bucket = Bucket::scoped("default", "shop", "a.b");
            let names = Names::of(STORE, &bucket).unwrap();
            let subject = names.subject(&bucket, &key).unwrap();
            prop_assert_eq!(names.key(&subject), Some(key.clone()));
            prop_assert!(matches!(names.read(&subject), Some(Named::Key(read)) if read == key));
            let mark = gone(&subject);
            prop_assert!(matches!(names.read(&mark), Some(Named::Tombstone(read, of)) if read == key && of == subject));
            let token = subject.strip_prefix("$KV.weft.default.shop.a=2Eb.").unwrap();
            let is_legal = |c: char| c.is_ascii_alphanumeric() || "-_/=".contains(c);
            prop_assert!(!token.is_empty() && token.chars().all(is_legal), "{}", token);
        }

        #[test]
        fn different_keys_never_share_a_subject(
            a in ("[ab]{1,2}", "[ab]{1,2}", "[ab/.=\u{e9}]{0,3}", "[ab=.\u{e9}\u{9375}]{1,3}"),
            b in ("[ab]{1,2}", "[ab]{1,2}", "[ab/.=\u{e9}]{0,3}", "[ab=.\u{e9}\u{9375}]{1,3}"),
        ) {
            let subject = |bucket: Bucket, key: &str| {
                Names::of(STORE, &bucket).unwrap().subject(&bucket, key).unwrap()
            };
            let scoped = |(namespace, app, name, key): &(String, String, String, String)| {
                subject(Bucket::scoped(namespace, app, name), key)
            };
            prop_assert_eq!(scoped(&a) == scoped(&b), a == b);
            prop_assert_ne!(scoped(&a), subject(Bucket::shared(&b.2), &b.3));
        }

        #[test]
        fn reading_any_foreign_subject_never_panics(token in "[a-f0-9=/-]{0,12}|\\PC{0,12}") {
            let names = Names { prefix: STORE.to_owned() };
            names.key(&format!("{STORE}{token}"));
            names.read(&format!("{STORE}{token}"));
        }
    }

    #[test]
    fn key_that_is_named_like_the_last_token_of_a_tombstone_is_a_key() {
        let bucket = Bucket::scoped("default", "shop", "carts");
        let names = Names::of("$KV.weft.", &bucket).unwrap();
        let subject = names.subject(&bucket, "gone").unwrap();
        assert!(matches!(names.read(&subject), Some(Named::Key(key)) if key == "gone"));
    }
}
