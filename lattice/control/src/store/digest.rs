//! A checksum over all records, which controllers compare to detect that their state has diverged.
//!
//! The digest is a wrapping sum of one hash per record, so a transaction updates it by subtracting the old records and
//! adding the new records. `node::digests` decides which controller is right when digests differ.

use sha2::{Digest as _, Sha256};

/// The sum of the hashes of all records. It does not depend on their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Digest(pub(super) u128);

impl Digest {
    pub(super) fn add(&mut self, key: &str, modified: u64, value: &[u8]) {
        self.0 = self.0.wrapping_add(hash(key, modified, value));
    }

    pub(super) fn remove(&mut self, key: &str, modified: u64, value: &[u8]) {
        self.0 = self.0.wrapping_sub(hash(key, modified, value));
    }
}

fn hash(key: &str, modified: u64, value: &[u8]) -> u128 {
    let mut hash = Sha256::new();
    hash.update((key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(modified.to_be_bytes());
    hash.update(value);
    let whole: [u8; 32] = hash.finalize().into();
    whole
        .iter()
        .take(16)
        .fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}
