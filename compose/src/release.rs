//! The releases of Weft that may share a lattice, and what a change requires of them.
//!
//! An older host ignores what it does not know, so a change is rejected while a host is older than the change requires. Each
//! manifest key, backend option and guest interface has a `since` in its own table, which is [`Release::OLDEST`] unless the
//! row sets it. Any other new feature checks a [`Requirement`] of its own.

use std::borrow::Cow;

/// A release of Weft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// Weft 0.6.
    V0_6,
    /// Weft 0.7.
    V0_7,
}

impl Release {
    /// The release that this build is, or will become.
    pub const CURRENT: Self = Self::V0_7;
    /// The oldest release whose hosts may share a lattice with this build.
    pub const OLDEST: Self = Self::V0_6;

    /// The feature level that its hosts report. Each further release takes the next number.
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::V0_6 => 16,
            Self::V0_7 => 17,
        }
    }

    /// The major and the minor number of its version.
    const fn numbers(self) -> (u32, u32) {
        match self {
            Self::V0_6 => (0, 6),
            Self::V0_7 => (0, 7),
        }
    }

    /// Whether this release is newer than a version such as `0.5.1`. Returns `None` if `version` is no version, as for a host
    /// whose details have not arrived yet.
    #[must_use]
    pub fn is_newer_than(self, version: &str) -> Option<bool> {
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        Some(self.numbers() > (numbers.next()??, numbers.next()??))
    }
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (major, minor) = self.numbers();
        write!(f, "{major}.{minor}")
    }
}

/// Something that a change uses, and that all hosts must therefore support.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// The first release that supports it.
    pub since: Release,
    /// Its name in a message.
    pub what: Cow<'static, str>,
}

/// A host runs a release before [`Release::OLDEST`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "host `{host}` runs Weft {version}, and Weft {} works only beside {oldest} or later",
    Release::CURRENT,
    oldest = Release::OLDEST
)]
pub struct UnsupportedHost {
    host: String,
    version: String,
}

impl UnsupportedHost {
    /// Returns the error for a host that reports `version`, if that version is too old.
    #[must_use]
    pub fn of(host: &str, version: &str) -> Option<Self> {
        Release::OLDEST.is_newer_than(version)?.then(|| Self {
            host: host.to_owned(),
            version: version.to_owned(),
        })
    }

    /// The message for an upgrade that has not begun.
    #[must_use]
    pub fn before_upgrade(&self) -> String {
        format!(
            "{self}: upgrade all hosts to {} first, or stop all hosts and upgrade them together",
            Release::OLDEST
        )
    }

    /// The message for a host that has come into an upgraded lattice.
    #[must_use]
    pub fn after_upgrade(&self) -> String {
        format!(
            "{self}: that host gets no calls, but still serves requests and can be out of date, so stop it and upgrade it"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_version_before_the_oldest_release_is_unsupported() {
        for version in ["0.1.0", "0.3.0+0108790a", "0.5.0-dev", "0.5.12"] {
            assert!(UnsupportedHost::of("b", version).is_some(), "{version}");
        }
        for version in ["0.6.0-dev", "0.6.1", "0.7.0", "0.10.0", "1.0.0", "", "0", "dev"] {
            assert_eq!(UnsupportedHost::of("b", version), None, "{version}");
        }
    }

    #[test]
    fn current_release_is_the_version_of_this_build() {
        assert!(env!("CARGO_PKG_VERSION").starts_with(&format!("{}.", Release::CURRENT)));
    }
}
