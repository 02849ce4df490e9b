//! Calls of exported functions by operators.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weft_compose::InterfacePattern;

use crate::text;

/// Calls an exported function of an actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// Name of the actor. A short name works if it is unique: `catalog` or `shop/catalog` for `default/shop/catalog`.
    pub actor: String,
    /// The exported interface. The version may be left out if only one exported interface has this name.
    #[schemars(with = "text::Interface")]
    pub interface: InterfacePattern,
    /// Name of the function.
    pub function: String,
    /// The arguments in WAVE, separated by commas. Enclosing parentheses and trailing options may be left out.
    #[serde(default)]
    #[schemars(extend("examples" = ["\"tea\", 3"]))]
    pub args: String,
    /// Timeout of the call in milliseconds. The default is the actor's `timeout`, which is also the upper limit.
    pub timeout_ms: Option<u64>,
}

/// The result of a call.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Called {
    /// The returned value in WAVE; null if the function returns none.
    pub result: Option<String>,
    /// Full name of the actor that was called.
    pub actor: String,
    /// Revision of the actor that was called.
    pub revision: u64,
    /// Id of the invocation, as in logs.
    pub invocation: String,
    /// Duration of the call in milliseconds.
    pub elapsed_ms: u64,
}
