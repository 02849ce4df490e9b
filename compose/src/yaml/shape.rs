//! Describes the keys of a map, for the reader and for the JSON Schema.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::release::Release;

/// A map with a fixed set of keys.
pub(crate) struct Object {
    /// The name of the map in error messages, for example "an actor".
    pub(crate) place: &'static str,
    pub(crate) keys: &'static [Key],
}

impl Object {
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.keys.iter().map(|key| key.name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }
}

pub(crate) struct Key {
    pub(crate) name: &'static str,
    /// The first release whose hosts can run an app with this key. A key that is not stored in records, such as `build`, works
    /// with every release.
    pub(crate) since: Release,
    pub(crate) required: bool,
    pub(crate) about: &'static str,
    pub(crate) shape: Shape,
}

/// The type of a value.
pub(crate) enum Shape {
    ApiVersion,
    Label,
    Text {
        len_max: usize,
    },
    Component,
    Count(RangeInclusive<u64>),
    Duration(RangeInclusive<Duration>),
    Size(RangeInclusive<u64>),
    Function,
    Bool,
    /// The name of a provider or an actor, short or full.
    Name,
    Allow,
    Capability,
    Backend,
    BackendConfig,
    Host,
    Path,
    Method,
    /// A string with a grammar that the parser checks. Editors get `pattern`, the closest regular expression.
    Pattern {
        pattern: &'static str,
        len_max: usize,
        examples: &'static [&'static str],
    },
    Config,
    /// [`LIMITS`].
    Limits,
    Headers,
    List(&'static Shape),
    /// A map from names that the parser checks to values of one type.
    Map(&'static Shape),
    /// A map from names to objects.
    Named(&'static Object),
    /// A map from interfaces to link targets.
    Links,
    /// The types of functions, by interface and function.
    Exports,
    /// A map from names to sources of secrets.
    Secrets,
    /// An app, or all apps of a namespace.
    Apps,
    Object(&'static Object),
    /// One of two types.
    Either(&'static Shape, &'static Shape),
}

pub(crate) const fn required(name: &'static str, about: &'static str, shape: Shape) -> Key {
    Key {
        name,
        since: Release::OLDEST,
        required: true,
        about,
        shape,
    }
}

pub(crate) const fn optional(name: &'static str, about: &'static str, shape: Shape) -> Key {
    Key {
        name,
        since: Release::OLDEST,
        required: false,
        about,
        shape,
    }
}
