//! How many hosts are needed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of hosts that each region needs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// The target utilization that the numbers are based on, in percent.
    pub target_percent: u8,
    /// The capacity of each region, keyed by the host label `region`. Hosts without that label are listed under
    /// `default`.
    pub regions: std::collections::BTreeMap<String, RegionCapacity>,
}

/// The hosts of a region.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RegionCapacity {
    /// Current number of hosts.
    pub hosts: u64,
    /// Average utilization of the hosts, in percent. For each host, the higher of processor and slot utilization
    /// counts.
    pub utilization_percent: u64,
    /// Number of hosts that actor placements and controllers require, at least 1.
    pub minimum: u64,
    /// Number of hosts that are needed to reach the target utilization, at least `minimum`.
    pub wanted: u64,
}

/// The utilization to plan for.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CapacityQuery {
    /// Target utilization in percent, from 1 to 100. Default: the host's `--capacity-target`.
    pub target: Option<u8>,
}
