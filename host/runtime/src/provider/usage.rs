//! Tells the span of a guest's operation which provider served it, and why the provider failed.
//!
//! The error that a guest receives contains neither, because guests must not see addresses and file names. The layers
//! between the guest's bindings and a provider know no spans. A provider therefore leaves a note on the thread, which
//! the bindings collect after each poll of the operation.

use std::cell::RefCell;
use std::sync::Arc;

use weft_compose::record::ProviderRecord;
use weft_observability::trace::{Location, Peer};

/// What a provider noted during an operation.
#[derive(Default)]
pub(crate) struct Note {
    pub(crate) peer: Option<Arc<Peer>>,
    pub(crate) error: Option<Noted>,
}

/// An error of a provider.
pub(crate) enum Noted {
    /// An answer that actors expect, such as "no such object".
    Expected,
    /// A failure, with the provider's name and the reason.
    Failure(String),
}

thread_local!(static NOTE: RefCell<Note> = const { RefCell::new(Note { peer: None, error: None }) });

/// Runs one poll of an operation, and returns what its provider noted meanwhile.
pub(crate) fn noting<T>(poll: impl FnOnce() -> T) -> (T, Note) {
    // Operations of the host itself, such as migrations, leave notes that nobody collects.
    NOTE.take();
    (poll(), NOTE.take())
}

pub(super) fn note_peer(peer: Arc<Peer>) {
    NOTE.with_borrow_mut(|note| note.peer = Some(peer));
}

pub(crate) fn note_error(error: Noted) {
    NOTE.with_borrow_mut(|note| note.error = Some(error));
}

/// Describes the provider of `record`, whose configuration must contain references to secrets instead of their values.
pub fn peer_of(record: &ProviderRecord) -> Peer {
    let url = ["url", "endpoint"].iter().find_map(|key| record.config.get(*key));
    let location = match &record.host {
        Some(host) => Some(Location::Host(host.as_str().into())),
        None => url.and_then(|url| server_of(url)),
    };
    Peer {
        provider: record.name.as_str().into(),
        backend: record.backend.as_str().into(),
        location: location.unwrap_or(Location::Unknown),
    }
}

/// The server of the first URL in `urls`. Returns `None` if the result might contain a part of a password or a secret.
fn server_of(urls: &str) -> Option<Location> {
    let (_, rest) = urls.split_whitespace().next()?.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let server = authority.rsplit('@').next()?.split(',').next()?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    if path.contains('@') || server.is_empty() || !server.bytes().all(is_plain) {
        return None;
    }
    Some(match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
        Some((address, port)) => Location::Server(address.into(), Some(port.parse().ok()?)),
        None => Location::Server(server.into(), None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_server_contains_no_part_of_a_password() {
        for (url, expected) in [
            ("redis://10.0.0.5:6379", Some(("10.0.0.5", Some(6379)))),
            ("rediss://me:p@ss@cache/2 rediss://other", Some(("cache", None))),
            (
                "postgres://me:${secret:db}@db-1:5432,db-2/shop?sslmode=require",
                Some(("db-1", Some(5432))),
            ),
            ("nats://[::1]:4222", Some(("[::1]", Some(4222)))),
            ("https://[::1]", Some(("[::1]", None))),
            ("redis://me:12/34@cache", None),
            ("postgres://db?password=a@b", None),
            ("redis://${secret:address}", None),
            ("${secret:url}", None),
            ("host=db password=secret", None),
        ] {
            let expected = expected.map(|(address, port)| Location::Server(address.into(), port));
            assert_eq!(server_of(url), expected, "{url}");
        }
    }
}
