//! Names: an app is `namespace/app`, its actors and providers are `namespace/app/name`.
//!
//! Owns the grammar. It must not know what a name refers to.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::text::excerpt;

/// The namespace of apps that name none.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The longest part of a name, in bytes. It is the limit of a DNS label (RFC 1123), so a part fits into a host name.
pub const PART_LEN_MAX: usize = 63;

/// Defines the type of full names of one kind: three DNS labels separated by slashes.
macro_rules! full_name {
    ($(#[$doc:meta])* $Name:ident) => {
        $(#[$doc])*
        ///
        /// Each part is a DNS label: lower-case letters, digits and inner hyphens, at most [`PART_LEN_MAX`] bytes. So
        /// a part can be used in a NATS subject, a file name, a metric attribute and a host name without being escaped.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $Name {
            // Shared, because each snapshot of a host copies the names of all actors several times.
            text: Arc<str>,
            app_at: usize,
            name_at: usize,
        }

        impl $Name {
            /// Joins three parts into a name.
            ///
            /// # Errors
            /// [`NameError::Part`] for the first part that is not a DNS label.
            pub fn new(namespace: &str, app: &str, name: &str) -> Result<Self, NameError> {
                check_labels(&[namespace, app, name])?;
                let app_at = namespace.len() + 1;
                let name_at = app_at + app.len() + 1;
                Ok(Self {
                    text: format!("{namespace}/{app}/{name}").into(),
                    app_at,
                    name_at,
                })
            }

            /// The namespace, which scopes names, quotas and permissions.
            pub fn namespace(&self) -> &str {
                &self.text[..self.app_at - 1]
            }

            /// The app that it belongs to.
            pub fn app(&self) -> &str {
                &self.text[self.app_at..self.name_at - 1]
            }

            /// `namespace/app/`, the common prefix of all names in its app.
            pub fn app_prefix(&self) -> &str {
                &self.text[..self.name_at]
            }

            /// The full name of the app that it belongs to.
            pub fn app_name(&self) -> AppName {
                AppName(self.text[..self.name_at - 1].into(), self.app_at)
            }

            /// Its own name within its app.
            pub fn name(&self) -> &str {
                &self.text[self.name_at..]
            }

            /// The whole name, `namespace/app/name`.
            pub fn as_str(&self) -> &str {
                &self.text
            }
        }

        // Hash only the string, which `Borrow<str>` requires so that maps of names can be searched with a `&str`.
        impl Hash for $Name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.text.hash(state);
            }
        }

        impl Borrow<str> for $Name {
            fn borrow(&self) -> &str {
                &self.text
            }
        }

        impl FromStr for $Name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                let mut parts = text.split('/');
                match (parts.next(), parts.next(), parts.next(), parts.next()) {
                    (Some(namespace), Some(app), Some(name), None) => Self::new(namespace, app, name),
                    _ => Err(NameError::Parts(excerpt(text))),
                }
            }
        }

        impl TryFrom<String> for $Name {
            type Error = NameError;

            fn try_from(text: String) -> Result<Self, NameError> {
                text.parse()
            }
        }

        impl From<$Name> for String {
            fn from(name: $Name) -> Self {
                name.as_str().to_owned()
            }
        }

        impl fmt::Display for $Name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.text)
            }
        }

        impl fmt::Debug for $Name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.text)
            }
        }
    };
}

full_name! {
    /// The full name of an actor, `namespace/app/name`.
    ActorName
}

full_name! {
    /// The full name of a provider, `namespace/app/name`.
    ProviderName
}

full_name! {
    /// The full name of a secret, `namespace/app/name`.
    SecretName
}

full_name! {
    /// The full name of a schedule, `namespace/app/name`.
    ScheduleName
}

/// The full name of an app, `namespace/app`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AppName(Arc<str>, usize);

impl AppName {
    /// Joins two parts into a name.
    ///
    /// # Errors
    /// [`NameError::Part`] for the first part that is not a DNS label.
    pub fn new(namespace: &str, app: &str) -> Result<Self, NameError> {
        check_labels(&[namespace, app])?;
        Ok(Self(format!("{namespace}/{app}").into(), namespace.len() + 1))
    }

    /// The namespace, which scopes names, quotas and permissions.
    pub fn namespace(&self) -> &str {
        &self.0[..self.1 - 1]
    }

    /// The app's own name.
    pub fn app(&self) -> &str {
        &self.0[self.1..]
    }

    /// The whole name, `namespace/app`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AppName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.split_once('/') {
            Some((namespace, app)) if !app.contains('/') => Self::new(namespace, app),
            _ => Err(NameError::App(excerpt(text))),
        }
    }
}

impl TryFrom<String> for AppName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<AppName> for String {
    fn from(name: AppName) -> Self {
        name.as_str().to_owned()
    }
}

impl fmt::Display for AppName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for AppName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The longest name of a host, in bytes. The name and the 16 digits of the run id form one token of a NATS subject.
pub const HOST_LEN_MAX: usize = 47;

/// The name of a host, a DNS label of at most [`HOST_LEN_MAX`] bytes. It stays the same after a restart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostName(String);

impl HostName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match check_labels(&[text]) {
            Ok(()) if text.len() <= HOST_LEN_MAX => Ok(Self(text.to_owned())),
            _ => Err(NameError::Host(excerpt(text))),
        }
    }
}

impl TryFrom<String> for HostName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<HostName> for String {
    fn from(name: HostName) -> Self {
        name.0
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The reason why a string is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// There are not exactly three parts.
    #[error("`{0}` is not a full name: expected namespace/app/name, for example default/shop/catalog")]
    Parts(String),
    /// It is not the name of a host.
    #[error(
        "`{0}` is not the name of a host: expected at most {HOST_LEN_MAX} lower-case letters, digits or hyphens, with \
         no hyphen at the start or end"
    )]
    Host(String),
    /// There are not exactly two parts.
    #[error("`{0}` is not the name of an app: expected namespace/app, for example default/shop")]
    App(String),
    /// A part is not a DNS label.
    #[error(
        "`{part}` can't be part of a name: expected 1 to {PART_LEN_MAX} lower-case letters, digits or hyphens, with no \
         hyphen at the start or end"
    )]
    Part {
        /// The rejected part, truncated if it is long.
        part: String,
    },
}

/// Converts a string, such as a file name, to a similar DNS label: `My_App v2` becomes `my-app-v2`.
///
/// A string without any usable character becomes `actor`.
pub fn label_from(text: &str) -> String {
    let mut label = String::new();
    for c in text.chars() {
        match c.to_ascii_lowercase() {
            c if c.is_ascii_alphanumeric() => label.push(c),
            _ if label.is_empty() || label.ends_with('-') => {}
            _ => label.push('-'),
        }
    }
    label.truncate(PART_LEN_MAX);
    label.truncate(label.trim_end_matches('-').len());
    if label.is_empty() {
        "actor".to_owned()
    } else {
        label
    }
}

/// Whether `part` can be a part of a name: a DNS label.
pub fn is_label(part: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=PART_LEN_MAX).contains(&part.len())
        && part.bytes().all(inner)
        && !part.starts_with('-')
        && !part.ends_with('-')
}

pub(crate) fn check_labels(parts: &[&str]) -> Result<(), NameError> {
    match parts.iter().find(|part| !is_label(part)) {
        Some(part) => Err(NameError::Part { part: excerpt(part) }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn actor_name_has_namespace_app_and_name() {
        let name: ActorName = "default/shop/catalog".parse().unwrap();
        assert_eq!(
            (name.namespace(), name.app(), name.name()),
            ("default", "shop", "catalog")
        );
        assert_eq!(name.app_prefix(), "default/shop/");
        assert_eq!(name.to_string(), "default/shop/catalog");
    }

    #[test]
    fn actor_name_can_be_looked_up_in_a_map_by_text() {
        let name: ActorName = "default/shop/catalog".parse().unwrap();
        let map = std::collections::HashMap::from([(name, 7)]);
        assert_eq!(map.get("default/shop/catalog"), Some(&7));
        assert_eq!(map.get("default/shop/orders"), None);
    }

    #[test]
    fn names_invalid_in_nats_subjects_or_host_names_are_refused() {
        for text in [
            "", "a", "a/b", "a/b/c/d", "A/b/c", "a/b.c/d", "a/-b/c", "a/b-/c", "a//c", "a/b/*", "a/b/>",
        ] {
            assert!(text.parse::<ActorName>().is_err(), "{text} was accepted");
        }
        assert!(ActorName::new("a", "b", &"c".repeat(PART_LEN_MAX + 1)).is_err());
    }

    #[test]
    fn app_name_is_the_namespace_and_app_of_its_actors() {
        let actor: ActorName = "default/shop/catalog".parse().unwrap();
        let app: AppName = "default/shop".parse().unwrap();
        assert_eq!(actor.app_name(), app);
        assert_eq!((app.namespace(), app.app()), ("default", "shop"));
        for text in ["", "shop", "default/shop/catalog", "default/", "Default/shop"] {
            assert!(text.parse::<AppName>().is_err(), "{text} was accepted");
        }
    }

    proptest! {
        #[test]
        fn any_file_name_is_converted_to_a_valid_label(text in any::<String>()) {
            prop_assert!(is_label(&label_from(&text)));
        }

        #[test]
        fn valid_label_is_not_changed(text in "[a-z0-9]([a-z0-9]|-[a-z0-9]){0,20}") {
            prop_assert_eq!(label_from(&text), text);
        }
    }
}
