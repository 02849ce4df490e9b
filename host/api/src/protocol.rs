//! The headers of the admin API, and the names under which it is called over NATS. Hosts and clients share them.

/// The header with the id by which the leader recognizes a repeated request.
pub const REQUEST_ID: &str = "weft-request-id";

/// The header with the proof of the member that has sent a request.
pub const MEMBER: &str = "weft-member";

/// The header that says why the answer may be out of date.
pub const STALE: &str = "weft-stale";

/// A header that repeats the detail, if that is short enough: the response to a `HEAD` has no document.
pub const DETAIL: &str = "weft-detail";

/// Request header: the sender accepts the response in parts.
pub const PARTS: &str = "weft-parts";

/// Response header: the host that stores the continuation, and the continuation's name.
pub const CONTINUATION: &str = "weft-rest";

/// The function of the admin API that returns the next part.
pub const CONTINUATION_FUNCTION: &str = "rest";

/// The target of calls to the host itself.
pub const HOST_TARGET: &str = "_host/weft/host";

/// The admin API.
pub const API: &str = "weft:host/api@1.0.0";

/// Asks for the address of the host that answers.
pub const ADDRESS: &str = "weft:host/address@1.0.0";

/// The namespace for asking any host for its address. Every host receives tools' requests for all
/// namespaces.
pub const ANY_NAMESPACE: &str = "default";

/// The target of that call.
pub const ANY_TARGET: &str = "default/weft/api";

/// Whether a response with this body says that its host is starting or stopping, and has not begun the request.
#[must_use]
pub fn is_for_another_host(problem: &[u8]) -> bool {
    serde_json::from_slice::<crate::Problem>(problem).is_ok_and(|problem| {
        ["draining", "starting"].contains(&problem.code.as_str()) && problem.may_have_started != Some(true)
    })
}
