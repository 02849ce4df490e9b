//! Where the guests of an actor spend processor time.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects the actor to profile.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ProfileQuery {
    /// Name of the actor. A short name works if it is unique.
    pub actor: String,
    /// Sample only on the host that receives the request. Hosts set this when they query each other.
    #[serde(default)]
    pub local: bool,
}

/// The samples of one second.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Profile {
    /// The number of samples for each stack; about one sample is taken per millisecond. A stack lists one function per
    /// line, outermost first, using the function names in the component.
    pub stacks: BTreeMap<String, u64>,
    /// Hosts that did not answer: their samples are missing.
    pub unanswered: Vec<String>,
}

impl Profile {
    /// Adds the samples of another host or another second.
    pub fn merge(&mut self, other: Self) {
        for (stack, count) in other.stacks {
            let sum = self.stacks.entry(stack).or_default();
            *sum = sum.saturating_add(count);
        }
        self.unanswered.extend(other.unanswered);
        self.unanswered.sort();
        self.unanswered.dedup();
    }
}
