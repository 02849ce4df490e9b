//! References to secrets: the sources of values, and strings that contain references.
//!
//! This module defines their syntax, and inserts values into strings. It must not know where values are stored.

use std::fmt;
use std::str::FromStr;

use crate::name::{PART_LEN_MAX, is_label};
use crate::text::excerpt;

/// The prefix of the environment variables that a manifest may refer to: its authors must not be able to read all of a
/// host's environment.
pub(crate) const ENV_PREFIX: &str = "WEFT_SECRET_";
/// The maximum length of a variable's name or a file's path, in bytes.
const SOURCE_LEN_MAX: usize = 255;

/// Where the value of a secret comes from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecretSource {
    /// A secret of the same app, which is sealed in the control store.
    Sealed(String),
    /// A variable in each host's environment.
    Env(String),
    /// A file, given by its path relative to each host's folder of secrets.
    File(String),
}

impl FromStr for SecretSource {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<Self, SourceError> {
        match text.split_once(':') {
            Some(("secret", name)) if is_label(name) => Ok(Self::Sealed(name.to_owned())),
            Some(("secret", name)) => Err(SourceError::Name(excerpt(name))),
            Some(("env", name)) if is_variable(name) => Ok(Self::Env(name.to_owned())),
            Some(("env", name)) => Err(SourceError::Env(excerpt(name))),
            Some(("file", path)) if is_below(path) => Ok(Self::File(path.to_owned())),
            Some(("file", path)) => Err(SourceError::File(excerpt(path))),
            _ => Err(SourceError::Kind(excerpt(text))),
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sealed(name) => write!(f, "secret:{name}"),
            Self::Env(name) => write!(f, "env:{name}"),
            Self::File(path) => write!(f, "file:{path}"),
        }
    }
}

fn is_variable(name: &str) -> bool {
    let inner = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    name.len() <= SOURCE_LEN_MAX
        && name
            .strip_prefix(ENV_PREFIX)
            .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(inner))
}

fn is_below(path: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && !part.starts_with('.');
    path.len() <= SOURCE_LEN_MAX
        && path.split('/').all(is_part)
        && !path.contains(|c: char| c.is_control() || "\\{}".contains(c))
}

/// The reason why a string is not a valid reference to a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// It does not begin with a known kind.
    #[error("`{0}` is not a valid secret reference: expected secret:NAME, env:{ENV_PREFIX}NAME or file:NAME")]
    Kind(String),
    /// It is not the name of a secret.
    #[error(
        "`{0}` is not a valid secret name: expected 1 to {PART_LEN_MAX} lower-case letters, digits or hyphens, with no \
         hyphen at the start or end"
    )]
    Name(String),
    /// It is not a variable that manifests may refer to.
    #[error(
        "the environment variable `{0}` can't be read by manifests: use a variable whose name begins with \
        {ENV_PREFIX}"
    )]
    Env(String),
    /// It is not a path within the folder of secrets.
    #[error("`{0}` is not a path inside the host's secrets folder: use a relative path without `..`")]
    File(String),
    /// The closing brace is missing.
    #[error(
        "`${{` has no closing `}}`: write `${{secret:NAME}}` to refer to a secret, or `$${{` for a literal `${{`"
    )]
    Open,
    /// The reference is embedded in a string that is not a URL.
    #[error(
        "${{{0}}} is embedded in other text: a secret reference must be either the whole value or part of a URL \
         (SCHEME://...), in which the secret is percent-encoded"
    )]
    BackendConfig(SecretSource),
}

/// A string with references to secrets: a URL such as `redis://:${secret:cache-password}@cache:6379`, or a single
/// reference.
///
/// In a URL, values are percent-encoded, so that no character of a password has a meaning there. `$${` is an escaped
/// `${`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Source(SecretSource),
}

impl FromStr for Template {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<Self, SourceError> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            if let Some(before) = before.strip_suffix('$') {
                plain.push_str(before);
                plain.push_str("${");
                rest = after;
                continue;
            }
            plain.push_str(before);
            let (source, after) = after.split_once('}').ok_or(SourceError::Open)?;
            if !plain.is_empty() {
                parts.push(Part::Text(std::mem::take(&mut plain)));
            }
            parts.push(Part::Source(source.parse()?));
            rest = after;
        }
        plain.push_str(rest);
        if !plain.is_empty() {
            parts.push(Part::Text(plain));
        }
        let template = Self(parts);
        let first = template.sources().next().cloned();
        match first.filter(|_| template.0.len() > 1 && !template.is_address()) {
            Some(source) => Err(SourceError::BackendConfig(source)),
            None => Ok(template),
        }
    }
}

impl Template {
    /// The sources that it refers to, in order.
    pub fn sources(&self) -> impl Iterator<Item = &SecretSource> {
        self.0.iter().filter_map(|part| match part {
            Part::Source(source) => Some(source),
            Part::Text(_) => None,
        })
    }

    /// Inserts the values into the text. The caller must protect the result as it protects the values.
    ///
    /// # Errors
    /// The error of `value` for a source.
    pub fn expand<'v, E>(
        &self,
        mut value: impl FnMut(&SecretSource) -> Result<&'v str, E>,
    ) -> Result<String, E> {
        let mut values = Vec::with_capacity(self.0.len());
        for source in self.sources() {
            values.push(value(source)?);
        }
        // Allocate once, because a string that grows leaves copies of the secrets in freed memory.
        let plain = self.0.iter().map(|part| match part {
            Part::Text(text) => text.len(),
            Part::Source(_) => 0,
        });
        let len = plain.sum::<usize>() + 3 * values.iter().map(|value| value.len()).sum::<usize>();
        let mut out = String::with_capacity(len);
        let escaped = self.0.len() > 1;
        let mut values = values.into_iter();
        for part in &self.0 {
            match (part, escaped) {
                (Part::Text(text), _) => out.push_str(text),
                (Part::Source(_), false) => out.extend(values.next()),
                (Part::Source(_), true) => values
                    .next()
                    .into_iter()
                    .for_each(|value| escape(value, &mut out)),
            }
        }
        Ok(out)
    }

    /// Whether it begins with a scheme.
    fn is_address(&self) -> bool {
        let Some(Part::Text(text)) = self.0.first() else {
            return false;
        };
        text.split_once("://").is_some_and(|(scheme, _)| {
            !scheme.is_empty()
                && scheme
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
        })
    }
}

/// Whether `text` is exactly one reference to a secret, which reveals nothing.
pub fn is_reference(text: &str) -> bool {
    let source = text.strip_circumfix("${", '}');
    source.is_some_and(|source| source.parse::<SecretSource>().is_ok())
}

/// Whether `text` refers to a secret anywhere.
pub fn has_reference(text: &str) -> bool {
    text.parse::<Template>()
        .is_ok_and(|template| template.sources().next().is_some())
}

/// Percent-encodes a value for a URL. The caller must protect the result as it protects the value.
pub fn encode_for_url(value: &str) -> String {
    let mut out = String::with_capacity(3 * value.len());
    escape(value, &mut out);
    out
}

/// Percent-encodes all characters that can have a meaning in a URL.
fn escape(value: &str, out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push('%');
            out.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn expanded(template: &str, value: &str) -> String {
        let template: Template = template.parse().unwrap();
        let Ok(text) = template.expand(|_| Ok::<_, ()>(value)) else {
            unreachable!("each source has a value");
        };
        text
    }

    #[test]
    fn secret_source_round_trips() {
        for text in ["secret:db-password", "env:WEFT_SECRET_DB", "file:db/password"] {
            assert_eq!(text.parse::<SecretSource>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn secret_sources_outside_the_permitted_variables_and_folder_are_refused() {
        for text in [
            "db-password",
            "secret:",
            "secret:other/app",
            "secret:Db",
            "env:HOME",
            "env:WEFT_SECRET_",
            "env:WEFT_SECRET_A=B",
            "file:",
            "file:/etc/shadow",
            "file:../x",
            "file:a/../../x",
            "file:.hidden",
            "vault:x",
        ] {
            assert!(text.parse::<SecretSource>().is_err(), "{text} was accepted");
        }
    }

    #[test]
    fn secret_value_is_percent_encoded_only_within_a_url() {
        let odd = "p@ss:w/rd ?#%é";
        assert_eq!(
            expanded("redis://u:${secret:p}@h:6379/0", odd),
            "redis://u:p%40ss%3Aw%2Frd%20%3F%23%25%C3%A9@h:6379/0"
        );
        assert_eq!(expanded("${secret:p}", odd), odd);
        assert_eq!(expanded("a $${secret:p} b", odd), "a ${secret:p} b");
        assert_eq!(expanded("nothing $ of {it}", odd), "nothing $ of {it}");
    }

    #[test]
    fn secret_reference_within_text_that_is_no_url_is_refused() {
        for text in [
            "password=${secret:p}",
            "${secret:a}${secret:b}",
            "x://${secret:p",
            "x://${p}",
        ] {
            assert!(text.parse::<Template>().is_err(), "{text} was accepted");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(text in "[$\\{\\}a-z:/@ ]{0,30}|\\PC{0,30}") {
            let _ = text.parse::<Template>();
        }

        #[test]
        fn no_secret_value_can_break_out_of_the_password_of_a_url(value in "\\PC{1,20}") {
            let text = expanded("redis://u:${secret:p}@h", &value);
            let password = text.strip_circumfix("redis://u:", "@h").unwrap();
            prop_assert!(password.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~%".contains(&b)), "{}", password);
        }

        #[test]
        fn text_without_secret_references_is_not_changed(text in "[^$]{0,30}") {
            prop_assert_eq!(expanded(&text, "x"), text);
        }
    }
}
