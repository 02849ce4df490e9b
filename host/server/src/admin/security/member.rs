//! Names the member of the lattice that has sent a request over NATS.
//!
//! A command attaches the proof of its NATS credentials, and each host on the way checks it again. The name that a caller
//! declares never counts as a member's name, because operators may publish on the same subjects as hosts.

use axum::http::{HeaderMap, HeaderValue};
use weft_api::protocol::MEMBER;
use weft_compose::token::Member;
use weft_control_plane::view::LatticeSettings;

/// The header with the proof of the host that has received a request with a token, and has forwarded it.
pub(crate) const FORWARDER: &str = "weft-forwarder";
/// The longest name of a member: a folder of `weft lattice init` with two labels.
const NAME_LEN_MAX: usize = 140;

/// The proofs of a request that were found valid.
#[derive(Debug, Clone, Default)]
pub(crate) struct Proofs {
    /// The sender, and the value of its header.
    pub(crate) member: Option<(Member, HeaderValue)>,
    /// Whether a host vouches for the token that the request names.
    pub(crate) is_from_host: bool,
}

impl Proofs {
    pub(crate) fn of(headers: &HeaderMap, lattice: &LatticeSettings) -> Self {
        let verified = |header| {
            let proof = headers.get(header)?;
            let user = lattice.member_of(proof)?;
            // Another tool may have issued the credentials, with any name.
            let is_plain = |c: char| c.is_alphanumeric() || "-_./@".contains(c);
            let name = user.name.chars().map(|c| if is_plain(c) { c } else { '_' });
            let member = Member {
                name: name.take(NAME_LEN_MAX).collect(),
                key: user.key,
            };
            Some((member, proof.clone()))
        };
        let is_host = |name: &str| name.starts_with("hosts/") || name.starts_with("pools/");
        Self {
            member: verified(MEMBER),
            is_from_host: verified(FORWARDER).is_some_and(|(host, _)| is_host(&host.name)),
        }
    }
}
