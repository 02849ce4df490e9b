//! How many hosts are needed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The hosts that regions need.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// The utilization that the numbers are for, in percent.
    pub target_percent: u8,
    /// By the label `region`; `default` for hosts without it.
    pub regions: std::collections::BTreeMap<String, RegionCapacity>,
}

/// The hosts of a region.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RegionCapacity {
    /// How many are there.
    pub hosts: u64,
    /// Their average utilization, in percent: of each its processors or its slots, whichever is higher.
    pub utilization_percent: u64,
    /// How many the placements of actors and the controllers need, at least 1.
    pub minimum: u64,
    /// How many are needed for the target, at least `minimum`.
    pub wanted: u64,
}

/// The utilization to plan for.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CapacityQuery {
    /// In percent, from 1 to 100. Default: the host's `--capacity-target`.
    pub target: Option<u8>,
}
