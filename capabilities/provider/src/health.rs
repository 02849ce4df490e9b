//! Checks the provider's backend. A process takes calls only while its last check has passed.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Outcome;
use crate::dispatch::log;

/// The time limit of a health check.
const CHECK_WAIT: Duration = Duration::from_secs(4);
/// The pause after a check that passed, and after a check that failed.
const HEALTHY_PAUSE: Duration = Duration::from_secs(5);
const UNHEALTHY_PAUSE: Duration = Duration::from_millis(500);
/// The shortest pause between two checks, however many calls fail.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// What hosts are told about a failed check. The real reason can quote secrets.
pub(crate) const UNHEALTHY: &str = "the health check of the process fails";

pub(crate) type Check = Box<dyn Fn() -> BoxFuture<'static, Outcome<()>> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Health {
    is_serving: AtomicBool,
    call_failed: Notify,
    /// The reason of the last failure, which is logged only once.
    reason: Mutex<Option<String>>,
}

impl Health {
    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(Relaxed)
    }

    /// Marks the process as serving, until a check fails.
    pub(crate) async fn serve_while_passing(&self, checks: &[Check]) {
        self.is_serving.store(true, Relaxed);
        loop {
            sleep(PAUSE_MIN).await;
            let _ = timeout(HEALTHY_PAUSE, self.call_failed.notified()).await;
            if !self.passes(checks).await {
                return self.is_serving.store(false, Relaxed);
            }
        }
    }

    pub(crate) async fn wait_until_passing(&self, checks: &[Check]) {
        while !self.passes(checks).await {
            sleep(UNHEALTHY_PAUSE).await;
        }
    }

    /// Starts the next check early.
    pub(crate) fn call_failed(&self) {
        self.call_failed.notify_one();
    }

    async fn passes(&self, checks: &[Check]) -> bool {
        let checked = timeout(CHECK_WAIT, try_join_all(checks.iter().map(|check| check()))).await;
        let error = checked
            .unwrap_or_else(|_| Err(anyhow!("it took longer than {CHECK_WAIT:?}")))
            .err();
        let reason = error.map(|error| format!("{error:#}"));
        if std::mem::replace(&mut *self.reason.lock(), reason.clone()) != reason {
            match &reason {
                Some(reason) => log(format_args!("the health check fails: {reason}")),
                None => log(format_args!("the health check passes again")),
            }
        }
        reason.is_none()
    }
}
