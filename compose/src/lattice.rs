//! The record that tells a lattice from its copies.

use serde::{Deserialize, Serialize};

use crate::encoding::{VERSION, known_version};

/// The number of ended series that the record keeps. The backups of an older series are no longer rotated.
const ENDED_SERIES_MAX: usize = 256;

/// The random parts of the lattice's id and of the origin of its backups. A lattice has no such record while its
/// controllers have always run in their first data folders, and their machines were never all restarted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatticeRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The random part of the lattice's id.
    pub salt: Option<u32>,
    /// The id of the lattice whose data folder was copied. `None` if an older version has written the leader's folder.
    pub original: Option<String>,
    /// The random number of the present series of backups. The first series has none.
    #[serde(default)]
    pub series: Option<u32>,
    /// The earlier series, the oldest first.
    #[serde(default)]
    pub ended_series: Vec<EndedSeries>,
}

/// A series of backups that this lattice has ended. A twin from a snapshot of its disks may still continue the series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedSeries {
    /// Its random number. The first series has none.
    pub series: Option<u32>,
    /// When it ended, in seconds since 1970.
    pub at: u64,
}

impl Default for LatticeRecord {
    fn default() -> Self {
        Self {
            v: VERSION,
            salt: None,
            original: None,
            series: None,
            ended_series: Vec::new(),
        }
    }
}

impl LatticeRecord {
    /// Ends the present series of backups at `now`, and begins the series with the random number `series`.
    #[must_use]
    pub fn with_new_series(mut self, series: u32, now: u64) -> Self {
        self.ended_series.push(EndedSeries {
            series: self.series.replace(series),
            at: now,
        });
        let surplus = self.ended_series.len().saturating_sub(ENDED_SERIES_MAX);
        self.ended_series.drain(..surplus);
        self
    }
}
