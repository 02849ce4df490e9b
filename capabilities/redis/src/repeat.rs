//! Repeats a read whose connection was lost.

use std::time::Duration;

use redis::Value;
use tokio::time::{Instant, sleep};
use weft_capabilities::KeyValueError;

use crate::SendError;

/// The pause between two looks for a new connection.
const PAUSE: Duration = Duration::from_millis(25);
/// How many connections may fail. After its own connection, a caller gets the shared one, whose loss may not be known yet.
const LOSSES_MAX: usize = 3;

/// Runs `read`. If its connection is lost, waits for a new connection until `until`, and runs `read` there.
pub(crate) async fn after_loss<F: Future<Output = Result<Value, SendError>>>(
    until: Instant,
    read: impl Fn() -> F,
) -> Result<Value, SendError> {
    let mut losses = 0;
    loop {
        let sent = read().await;
        let may_repeat = match &sent {
            Err(SendError::Failed(error)) if error.is_io_error() => {
                losses += 1;
                losses < LOSSES_MAX
            }
            // A read that begins while the server is known to be unreachable fails at once.
            Err(SendError::Not(KeyValueError::Unavailable(_))) => losses > 0,
            _ => false,
        };

        if !may_repeat || Instant::now() + PAUSE >= until {
            return sent;
        }
        sleep(PAUSE).await;
    }
}
