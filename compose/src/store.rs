//! The identity of an embedded store, and the record that remembers it.
//!
//! A name and a path do not say whether a file is the right one. Each file therefore carries an id, which stays the same
//! for the life of the store, and an epoch, which rises whenever a file is opened or replaced. The record has a key of its
//! own, and stores from before Weft 0.4 have none.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::{HostName, ProviderName};
use crate::record::ProviderRecord;

/// A file that takes the place of another begins at the next multiple of this number, so that an epoch also tells how often
/// that has happened.
const EPOCHS_PER_FILE: u32 = 1_000;

/// Which store a file belongs to, and how current it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreIdentity {
    /// The id of the store, which is never 0. It has 32 bits, so that it fits into the header of a SQLite file.
    pub id: u32,
    /// A move, a restore and each opening raise it. It is never 0.
    pub epoch: u32,
}

impl StoreIdentity {
    /// The identity of a file that succeeds all of `known`. It has the id of the first, or else `new_id`.
    pub fn after(known: impl IntoIterator<Item = Self>, new_id: u32) -> Self {
        let known: Vec<_> = known.into_iter().collect();
        let last_file = known.iter().map(|known| known.file_number()).max();
        Self {
            id: known.first().map_or(new_id.max(1), |first| first.id),
            epoch: (last_file.unwrap_or_default() + 1).saturating_mul(EPOCHS_PER_FILE),
        }
    }

    /// The identity of the same file after it was opened again.
    #[must_use]
    pub fn reopened(self) -> Self {
        Self {
            epoch: self.epoch.saturating_add(1),
            ..self
        }
    }

    /// How many files the store has had.
    pub fn file_number(self) -> u32 {
        self.epoch / EPOCHS_PER_FILE
    }

    /// Whether a file with this identity may be served although `recorded` is the last one that the records know.
    pub fn continues(self, recorded: Self) -> bool {
        self.id == recorded.id && self.epoch >= recorded.epoch
    }
}

impl fmt::Display for StoreIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store {:08x} at epoch {}", self.id, self.epoch)
    }
}

/// The last file that a home has reported for a provider. It outlasts the provider, like the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The provider.
    pub provider: ProviderName,
    /// The backend that wrote the file.
    pub backend: String,
    /// The host that has the file.
    pub host: HostName,
    /// The identity of the file.
    pub identity: StoreIdentity,
}

impl StoreRecord {
    /// Whether `home` must have this file, or a later one, to serve `provider`. That is not so after a change of the home
    /// or the backend, or after an operator has accepted whatever the home has.
    pub fn binds(&self, provider: &ProviderRecord, home: &str) -> bool {
        provider.has_files && self.backend == provider.backend && self.host.as_str() == home
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_keeps_the_first_id_and_passes_every_epoch() {
        let recorded = StoreIdentity { id: 7, epoch: 2 };
        let file = StoreIdentity { id: 9, epoch: 5_003 };
        let next = StoreIdentity::after([recorded, file], 1);
        assert_eq!(next, StoreIdentity { id: 7, epoch: 6_000 });
        assert!(next.continues(recorded) && !recorded.continues(next) && !file.continues(recorded));
        assert_eq!(StoreIdentity::after([], 0), StoreIdentity { id: 1, epoch: 1_000 });
    }

    #[test]
    fn stored_form_stays_readable_and_ignores_unknown_fields() {
        let stored = br#"{"v":1,"provider":"default/shop/db","backend":"sqlite","host":"a","identity":{"id":7,"epoch":2},"new":1}"#;
        let record: StoreRecord = crate::encoding::decode("store/default/shop/db", stored).unwrap();
        assert_eq!(record.identity, StoreIdentity { id: 7, epoch: 2 });
    }
}
