//! Checks whether an actor may connect to a server that it names by address.
//!
//! A pool connects only to addresses that were checked, and these addresses are part of its key. A changed link or DNS
//! record therefore cannot lead to a connection that is not allowed. Actors never share a pool.

use std::net::SocketAddr;

use weft_compose::text::excerpt;

use crate::bindings::sockets::deny;
use crate::invocation::Invocation;
use crate::link::NameIndex;

/// The longest address, with its user, password and options.
pub(super) const ADDRESS_LEN_MAX: usize = 4 << 10;

/// Why an actor does not reach a server.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreachable {
    #[error("address {0} is not permitted")]
    Denied(String),
    #[error(transparent)]
    Unknown(weft_http::HttpError),
}

/// The addresses of a server that the actor may connect to, sorted.
pub(super) async fn addresses(
    call: &Invocation,
    scheme: &str,
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, Unreachable> {
    let named = || format!("{scheme}://{}:{port}", excerpt(host));
    let link = call.target().links.by(NameIndex::DEFAULT).http.as_ref();
    let Some(link) = link.filter(|link| link.lists(scheme, host, port)) else {
        deny(call, &named());
        return Err(Unreachable::Denied(named()));
    };
    if !call.allows_unrecorded("it connects to a database by its address, which is not recorded") {
        return Err(Unreachable::Denied(named()));
    }
    let mut found = link
        .client
        .resolve(&link.app, host)
        .await
        .map_err(Unreachable::Unknown)?;
    found.sort();
    let found = found.into_iter().map(|address| SocketAddr::new(address, port));
    let (allowed, private): (Vec<_>, Vec<_>) = found.partition(|address| link.may_reach(scheme, *address));
    if let ([], [private, ..]) = (&allowed[..], &private[..]) {
        deny(call, &format!("{scheme}://{private}"));
        return Err(Unreachable::Denied(named()));
    }
    Ok(allowed)
}
