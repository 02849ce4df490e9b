//! The record that tells a lattice from its copies.

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;

/// A random part of the lattice's id. A lattice that has always run in its first data folders has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatticeRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The random number.
    pub salt: u32,
    /// The id of the lattice whose data folder was copied. `None` if an older version has written the leader's folder.
    pub original: Option<String>,
}
