//! Problem documents: why a request failed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A problem document (RFC 9457).
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// Always `about:blank`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of the HTTP status.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// Stable code for programs; docs/reference/api.md lists all codes.
    pub code: String,
    /// Explanation for people.
    pub detail: String,
    /// The full names that match, for `ambiguous-name` only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>")]
    pub candidates: Option<Vec<String>>,
    /// The errors in the manifest. Only for the code `manifest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<Fault>")]
    pub faults: Option<Vec<Fault>>,
    /// Number of further errors that are not listed. Only for the code `manifest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64")]
    pub more: Option<u64>,
    /// Whether the call may have run, for failed calls only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub may_have_started: Option<bool>,
    /// Id of the invocation, as in logs, for failed calls only.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub invocation: Option<String>,
}

/// An error in a manifest.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Fault {
    /// Stable code for programs.
    pub code: String,
    /// Explanation for people.
    pub text: String,
    /// Line where the error begins, counted from 1.
    pub line: u64,
    /// Column where the error begins, counted from 1.
    pub column: u64,
    /// Length of the erroneous text in characters.
    pub len: u64,
}
