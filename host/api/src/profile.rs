//! Where the guests of an actor spend processor time.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What to sample.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ProfileQuery {
    /// Name of the actor. A short name works if it is unique.
    pub actor: String,
    /// Only on the host that answers, as hosts ask each other.
    #[serde(default)]
    pub local: bool,
}

/// The samples of one second.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Profile {
    /// The number of samples by stack, about one for each millisecond. A stack has a line for each function, outermost first,
    /// with the names that the component has.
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
