//! Notices that a server of the cluster is about to stop.
//!
//! Each server of another cluster sends everything through a gateway to one server of this cluster. If that server stops, the other one
//! drops all messages for this cluster until it has dialled again, which takes a second. Requests still leave through the remaining
//! servers, so they are carried out, and only their replies are lost.

use std::time::Duration;

use async_nats::ServerInfo;
use tokio::time::Instant;

/// The longest time from the announcement of lame duck mode until the gateways have connected again.
const UNSETTLED: Duration = Duration::from_secs(45);

/// The servers of the cluster, as far as a client knows them.
pub(crate) struct Cluster {
    own_server: String,
    announced: Vec<String>,
    changed: Option<Instant>,
}

impl Cluster {
    pub(crate) fn of(mut info: ServerInfo) -> Self {
        info.connect_urls.sort_unstable();
        Self {
            own_server: info.server_id,
            announced: info.connect_urls,
            changed: None,
        }
    }

    /// Whether the servers have changed recently. A change counts from the first call that sees it, because async-nats reports none.
    pub(crate) fn is_unsettled(&mut self, info: ServerInfo) -> bool {
        let now = Self::of(info);
        if (&now.own_server, &now.announced) != (&self.own_server, &self.announced) {
            *self = now;
            self.changed = Some(Instant::now());
        }
        self.changed.is_some_and(|changed| changed.elapsed() < UNSETTLED)
    }
}
