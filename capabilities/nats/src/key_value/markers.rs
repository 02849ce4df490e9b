//! Keeps the settings for markers in step with the stream, also while no key is deleted.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use weft_capabilities::error_chain;

use super::stream::Stream;
use crate::link::Link;

/// How often the stream's settings are read. An operator may add replicas, and a stored bucket may have its markers off.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the link is closed.
pub(super) async fn maintain(link: Arc<Link<Arc<Stream>>>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some((connection, stream)) = link.up().await else {
            return;
        };

        let check = async { Ok(stream.current(&connection).await) };
        if let Err(failure) = link.within(link.deadline(), check).await {
            tracing::warn!(
                stream = stream.name(),
                error = error_chain(&failure),
                "failed to maintain the delete markers of a bucket"
            );
        }
    }
}
