//! The health checks and the circuit breaker of a provider's backend.
//!
//! One task checks each backend. A failed call triggers a check at once, and successful calls replace the periodic
//! checks. After [`DOWN_AFTER`] failed checks in a row, the circuit opens: calls fail immediately with the reason, and
//! only the task keeps trying the backend, with backoff. This module must not know a backend's operations.

mod errors;
mod space;

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use weft_capabilities::Backoff;
use weft_compose::ProviderName;
use weft_observability::metrics::Latency;
use weft_observability::trace::{Location, Peer};
use weft_os::clock::unix_seconds;
use weft_sqlite::DISK_FULL;

pub(super) use self::errors::{BACKEND_FAILED, StoreError};
pub use self::errors::{BackendError, BackendStatus};
pub use self::space::{Refusal, Shortage, Space};
use super::custody::{Access, Custody, Trouble};
use super::reserve::{self, Loan};
use super::usage::{Noted, is_for_another_host, note_error, note_peer};

/// The shortest time limit of a health check: a second more than a statement waits for a connection when all are busy.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The shortest interval between checks of a backend that answers, however many calls fail.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The number of consecutive failed checks after which a backend counts as down. A single check can fail while a
/// connection is being re-established.
const DOWN_AFTER: u64 = 2;
/// How long another host may take to open a new store, because it learns of the store at the same time as this host.
const STARTUP_GRACE: Duration = Duration::from_secs(5);
/// The initial pause after a failed check. It doubles with each failure, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The shortest interval between log lines about failed calls, for example while a store's disk is full.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The length limit, in bytes, for a reason that a server supplies.
const REASON_LEN_MAX: usize = 300;

/// The health of a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthState {
    /// It was not checked yet.
    Unknown,
    /// The backend has been responding since this Unix time, in seconds.
    Up(u64),
    /// It does not answer, or refuses access.
    Down {
        /// The reason, for operators.
        reason: String,
        /// Whether it answered, but refused access.
        denied: bool,
        /// Seconds since 1970.
        since: u64,
    },
}

impl HealthState {
    /// The state as one word.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Up(_) => "up",
            Self::Down { .. } => "down",
        }
    }
}

/// The health of one provider on this host.
pub struct Health {
    name: ProviderName,
    /// The provider as spans and conditions describe it.
    peer: ArcSwap<Peer>,
    state: Mutex<HealthState>,
    /// Whether the circuit is open: calls fail at once.
    open: AtomicBool,
    /// Since when the namespace exceeds its disk limit on this host, in seconds since 1970, or 0.
    full_since: AtomicU64,
    /// Whether the store is nearly full, or refuses writes.
    pub space: Space,
    /// The time limit of a health check.
    check_timeout: Mutex<Duration>,
    /// Whether a call succeeded since the last periodic check was due.
    answered: AtomicBool,
    /// Notified when a call fails.
    call_failed: Notify,
    /// The durations of its operations.
    pub latency: Latency,
    failed_checks: AtomicU64,
    downs: AtomicU64,
    refused: AtomicU64,
    /// When a failed call was last logged.
    failure_logged: Mutex<Option<Instant>>,
    /// The end of the startup grace period of a backend that has never responded.
    starts_until: OnceLock<Instant>,
    /// Present while this host is the home of the store.
    custody: ArcSwapOption<Custody>,
}

/// Records a duration on drop, so that the slowest operations are measured too when their callers give up.
struct Timer<'a> {
    health: &'a Health,
    started: Instant,
    has_failed: bool,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.health.count(self.has_failed, self.started.elapsed());
    }
}

/// Counters of a provider, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HealthStats {
    /// Times that it went down.
    pub downs: u64,
    /// Calls that failed at once because the circuit was open.
    pub refused: u64,
}

impl Health {
    /// The health of a provider that was not checked yet.
    pub fn new(name: ProviderName) -> Arc<Self> {
        let peer = Peer {
            provider: name.as_str().into(),
            backend: "unknown".into(),
            location: Location::Unknown,
            database: None,
            distance: None,
        };
        Arc::new(Self {
            name,
            peer: ArcSwap::from_pointee(peer),
            state: Mutex::new(HealthState::Unknown),
            open: AtomicBool::new(false),
            full_since: AtomicU64::new(0),
            space: Space::default(),
            check_timeout: Mutex::new(CHECK_TIMEOUT),
            answered: AtomicBool::new(false),
            call_failed: Notify::new(),
            latency: Latency::default(),
            failed_checks: AtomicU64::new(0),
            downs: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            failure_logged: Mutex::new(None),
            starts_until: OnceLock::new(),
            custody: ArcSwapOption::empty(),
        })
    }

    /// Gives a health check more time than the provider's `timeout` gives an operation.
    pub(super) fn allow_operations_of(&self, timeout: Duration) {
        *self.check_timeout.lock() = CHECK_TIMEOUT.max(timeout.saturating_add(Duration::from_secs(1)));
    }

    /// Sets since when the namespace exceeds its disk limit. During that time, writes that add data are rejected.
    pub fn set_full_since(&self, since: Option<u64>) {
        self.full_since.store(since.unwrap_or_default(), Relaxed);
    }

    /// Since when the namespace exceeds its disk limit on this host, in seconds since 1970.
    pub fn full_since(&self) -> Option<u64> {
        Some(self.full_since.load(Relaxed)).filter(|since| *since > 0)
    }

    /// Returns the reason if a write that adds data must be rejected.
    pub(super) fn check_room(&self) -> Result<(), String> {
        match self.full_since() {
            Some(_) => Err(
                "the stores of this namespace have reached their disk limit; nothing was written".to_owned(),
            ),
            None if reserve::has_loans() && self.is_beside_loan() => Err(DISK_FULL.to_owned()),
            None => Ok(()),
        }
    }

    #[cold]
    fn is_beside_loan(&self) -> bool {
        let custody = self.custody();
        let file = custody.as_ref().and_then(|custody| custody.file());
        file.is_some_and(|file| reserve::is_lent(&file.path))
    }

    /// Frees room for a delete while the result exists, if the store is on a full disk of this host.
    pub(super) fn room_for_delete(&self) -> Option<Loan> {
        self.custody()?.room_for_delete()
    }

    /// The provider's name, backend and location.
    pub fn peer(&self) -> Arc<Peer> {
        self.peer.load_full()
    }

    /// Sets the provider's backend and location, which change when its data is migrated.
    pub fn set_peer(&self, peer: Peer) {
        if **self.peer.load() != peer {
            self.peer.store(peer.into());
        }
    }

    /// Names this provider in the span of the operation that is running.
    pub(super) fn note_use(&self) {
        note_peer(self.peer());
    }

    fn note_failure(&self, reason: &str) {
        self.note_use();
        note_error(Noted::Failure(format!("{}: {reason}", self.peer.load())));
    }

    pub(super) fn count(&self, has_failed: bool, duration: Duration) {
        if !is_for_another_host() {
            self.latency.record(has_failed, duration.into());
        }
    }

    fn lock(&self) -> MutexGuard<'_, HealthState> {
        self.state.lock()
    }

    /// Gives the backend time to start. Failed checks don't open the circuit meanwhile, so that calls succeed as soon as
    /// it answers.
    pub(super) fn allow_startup(&self) {
        self.starts_until.get_or_init(|| Instant::now() + STARTUP_GRACE);
    }

    fn is_starting(&self) -> bool {
        let has_time = self
            .starts_until
            .get()
            .is_some_and(|until| Instant::now() < *until);
        has_time && *self.lock() == HealthState::Unknown
    }

    /// The current health. A store in [`Trouble`] counts as down.
    pub fn state(&self) -> HealthState {
        match self.custody().and_then(|custody| custody.trouble()) {
            Some((trouble, since)) => HealthState::Down {
                reason: trouble.as_str().to_owned(),
                denied: false,
                since,
            },
            None => self.lock().clone(),
        }
    }

    /// The custody of the store, if this host is its home.
    pub fn custody(&self) -> Option<Arc<Custody>> {
        self.custody.load_full()
    }

    /// Sets the custody of the store, which changes with its file or its home.
    pub fn set_custody(&self, custody: Option<Arc<Custody>>) {
        self.custody.store(custody);
    }

    /// Whether calls fail at once. A server that denies access does not open the circuit, because the user may be
    /// permitted to make the next call.
    pub fn is_open(&self) -> bool {
        self.open.load(Relaxed)
    }

    /// The number of consecutive failed checks.
    pub fn failed_checks(&self) -> u64 {
        self.failed_checks.load(Relaxed)
    }

    /// Counts since the provider was opened.
    pub fn stats(&self) -> HealthStats {
        HealthStats {
            downs: self.downs.load(Relaxed),
            refused: self.refused.load(Relaxed),
        }
    }

    /// Whether a call must fail at once. Checked before each call, and counts those that fail.
    pub fn refuses(&self) -> bool {
        if !self.is_open() {
            return false;
        }
        let HealthState::Down { reason, .. } = &*self.lock() else {
            return false;
        };
        self.refused.fetch_add(1, Relaxed);
        self.count(true, Duration::ZERO);
        self.note_failure(reason);
        true
    }

    /// Runs an operation, records its result and duration, and removes details that guests must not see.
    pub(super) async fn measure<T, E: BackendError>(
        &self,
        operation: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.note_use();
        let mut timer = Timer {
            health: self,
            started: Instant::now(),
            has_failed: false,
        };
        let result = operation.await;
        timer.has_failed = result
            .as_ref()
            .is_err_and(|error| error.backend_status() != BackendStatus::Answers);
        self.record(&result);
        result.map_err(BackendError::for_guest)
    }

    /// Like [`Self::measure`], for an operation of a store. It runs and returns its result only under the store's custody.
    pub(super) async fn serve<T, E: StoreError>(
        &self,
        access: Access,
        operation: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.check_store(access, false).await?;
        let result = self.measure(operation).await;
        self.note_if_full(&result);
        if access == Access::Writes && result.is_ok() {
            self.space.note_write();
        }

        self.check_store(access, true).await.and(result)
    }

    /// Checks the store's custody for an operation that is about to run, or that `has_run`.
    #[inline]
    pub(super) async fn check_store<E: StoreError>(&self, access: Access, has_run: bool) -> Result<(), E> {
        match self.check_custody(access, has_run) {
            Ok(()) => Ok(()),
            // Boxed, because this rare path would otherwise enlarge the future of every operation.
            Err(trouble) => Box::pin(self.wait_for_custody(trouble, access, has_run)).await,
        }
    }

    #[inline]
    fn check_custody(&self, access: Access, has_run: bool) -> Result<(), Trouble> {
        let custody = self.custody.load();
        custody
            .as_ref()
            .map_or(Ok(()), |custody| custody.check(access, has_run))
    }

    /// Waits for the confirmation if that is the `trouble`, and otherwise refuses the operation.
    async fn wait_for_custody<E: StoreError>(
        &self,
        trouble: Trouble,
        access: Access,
        has_run: bool,
    ) -> Result<(), E> {
        if let (Trouble::Unconfirmed, Some(custody)) = (trouble, self.custody()) {
            // The check below has the outcome.
            custody.wait_for_home().await.ok();
        }
        self.check_custody(access, has_run).map_err(|trouble| {
            self.refused.fetch_add(1, Relaxed);
            self.count(true, Duration::ZERO);
            self.note_failure(trouble.as_str());
            E::refused(has_run && access == Access::Writes)
        })
    }

    pub(super) fn note_if_full<T, E: StoreError>(&self, result: &Result<T, E>) {
        if result.as_ref().is_err_and(E::is_full)
            && let Some(custody) = self.custody()
        {
            custody.note_full();
        }
    }

    /// Records the result of a call.
    pub fn record<T, E: BackendError>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => {}
            Err(error) if error.is_expected() => note_error(Noted::Expected),
            Err(error) => {
                self.note_use();
                note_error(error.noted(|reason| format!("{}: {}", self.peer.load(), cut(reason))));
            }
        }

        match result {
            Err(error) if error.refuses_writes() => self.space.note_refusal(cut(error.reason())),
            Err(error) if error.is_conflict() => self.log_failure(error),
            _ => {}
        }

        match result.as_ref().map_err(|error| (error.backend_status(), error)) {
            Ok(_) | Err((BackendStatus::Answers, _)) => {
                // Storing for each call would make all threads contend for one cache line.
                if !self.answered.load(Relaxed) {
                    self.answered.store(true, Relaxed);
                }
            }
            // Leave this to the next periodic check. An immediate check might queue behind the same slow calls, and its
            // failure would open the circuit for all callers.
            Err((BackendStatus::Unknown, _)) => {}
            Err((BackendStatus::Denied | BackendStatus::Unavailable, error)) => {
                self.log_failure(error);
                self.call_failed.notify_one();
            }
        }
    }

    /// Logs a failed call. This line may be the only record of the cause, because guests do not get it, and a backend
    /// that passes the next check is not reported as down.
    fn log_failure(&self, error: &impl BackendError) {
        let mut logged = self.failure_logged.lock();
        if logged.is_none_or(|logged| logged.elapsed() >= FAILURE_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            let provider = self.name.as_str();
            let reason = cut(error.reason());
            tracing::warn!(provider, reason, "a call to the provider failed");
        }
    }

    /// Checks the backend with `probe` for as long as it is polled: every `interval` and whenever calls fail. Without
    /// an interval, only when calls fail.
    pub async fn monitor<E: BackendError, F: Future<Output = Result<(), E>>>(
        self: Arc<Self>,
        interval: Option<Duration>,
        probe: impl Fn() -> F,
    ) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut is_due = interval.is_some();
        if !is_due {
            self.set(Ok(()));
        }

        loop {
            if is_due {
                let limit = *self.check_timeout.lock();
                let answer = match timeout(limit, probe()).await {
                    Ok(Err(error))
                        if error.check_status() != BackendStatus::Answers && !error.refuses_writes() =>
                    {
                        Err((error.reason(), error.check_status() == BackendStatus::Denied))
                    }
                    Ok(_) => Ok(()),
                    Err(_) => Err((format!("the provider did not answer within {limit:?}"), false)),
                };

                if answer.is_err() {
                    let failures = self.failed_checks.fetch_add(1, Relaxed) + 1;
                    if failures >= DOWN_AFTER && !self.is_starting() {
                        self.set(answer);
                    }
                    sleep(backoff.next_pause()).await;
                    continue;
                }

                self.set(answer);
                self.failed_checks.store(0, Relaxed);
                backoff.reset();
                sleep(CHECK_INTERVAL_MIN).await;
            }

            let next_check = async {
                match interval {
                    Some(interval) => sleep(jittered(interval)).await,
                    None => std::future::pending().await,
                }
            };
            is_due = tokio::select! {
                () = self.call_failed.notified() => true,
                // A backend that answers calls needs no check.
                () = next_check => !self.answered.swap(false, Relaxed),
            };
        }
    }

    fn set(&self, answer: Result<(), (String, bool)>) {
        let mut state = self.lock();
        let provider = self.name.as_str();
        match (answer, &mut *state) {
            (Ok(()), HealthState::Up(_)) => {}
            (Ok(()), before) => {
                if let HealthState::Down { since, .. } = before {
                    let down_s = now().saturating_sub(*since);
                    tracing::info!(provider, down_s, "the provider answers again");
                }
                *before = HealthState::Up(now());
                self.open.store(false, Relaxed);
            }
            // The server's text may differ each time.
            (Err((new, is_denied)), HealthState::Down { reason, denied, .. }) => {
                (*reason, *denied) = (cut(new), is_denied);
                self.open.store(!is_denied, Relaxed);
            }
            (Err((reason, denied)), before) => {
                let reason = cut(reason);
                let effect = if denied {
                    "calls are still sent to it"
                } else {
                    "calls fail immediately until the provider recovers"
                };
                tracing::warn!(provider, reason, "the provider does not answer: {effect}");

                self.downs.fetch_add(1, Relaxed);
                *before = HealthState::Down {
                    reason,
                    denied,
                    since: now(),
                };
                self.open.store(!denied, Relaxed);
            }
        }
    }
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Health")
            .field("name", &self.name)
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

fn cut(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_LEN_MAX));
    reason
}

fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::random_range(0.5..1.5))
}

fn now() -> u64 {
    unix_seconds(SystemTime::now())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use weft_capabilities::{KeyValueError, MessagingError, SqlError};

    use super::*;

    struct Server {
        health: Arc<Health>,
        /// 0 answers, 1 is unavailable, 2 refuses access, 3 never responds.
        mode: AtomicUsize,
        checks: AtomicUsize,
    }

    impl Server {
        fn new() -> Arc<Self> {
            Arc::new(Self {
                health: Health::new("default/shop/carts".parse().unwrap()),
                mode: AtomicUsize::new(0),
                checks: AtomicUsize::new(0),
            })
        }

        /// Why it is down.
        fn reason(&self) -> String {
            match self.health.state() {
                HealthState::Down { reason, .. } => reason,
                other => panic!("it is {other:?}"),
            }
        }

        async fn probe(&self) -> Result<(), KeyValueError> {
            self.checks.fetch_add(1, Relaxed);
            match self.mode.load(Relaxed) {
                0 => Ok(()),
                1 => Err(KeyValueError::Unavailable("connection refused".to_owned())),
                2 => Err(KeyValueError::AccessDenied),
                _ => std::future::pending().await,
            }
        }

        async fn run(self: Arc<Self>, interval: Option<Duration>, during: impl Future<Output = ()>) {
            let server = self.clone();
            let probe = move || {
                let server = server.clone();
                async move { server.probe().await }
            };
            tokio::select! {
                () = self.health.clone().monitor(interval, probe) => {}
                () = during => {}
            }
        }

        async fn becomes(&self, word: &str) {
            let begun = Instant::now();
            while self.health.state().as_str() != word {
                assert!(
                    begun.elapsed() < Duration::from_secs(60),
                    "never {word}: {:?}",
                    self.health
                );
                sleep(Duration::from_millis(1)).await;
            }
        }
    }

    const INTERVAL: Option<Duration> = Some(Duration::from_secs(15));

    #[tokio::test(start_paused = true)]
    async fn idle_backend_is_marked_down_and_up_by_periodic_checks() {
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            server.mode.store(1, Relaxed);
            server.becomes("down").await;
            assert!(server.health.refuses());
            assert_eq!(server.reason(), "connection refused");
            assert_eq!(server.health.stats(), HealthStats { downs: 1, refused: 1 });
            server.mode.store(0, Relaxed);
            let back = Instant::now();
            server.becomes("up").await;
            assert!(back.elapsed() <= BACKOFF_MAX.mul_f64(1.6));
            assert!(!server.health.refuses());
        };
        server.clone().run(INTERVAL, during).await;
    }

    #[tokio::test(start_paused = true)]
    async fn failed_calls_trigger_a_single_immediate_health_check() {
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            sleep(CHECK_INTERVAL_MIN * 2).await;
            let failed: Result<(), _> = Err(KeyValueError::Unavailable(String::new()));
            for _ in 0..100 {
                server.health.record(&failed);
            }
            sleep(CHECK_INTERVAL_MIN / 2).await;
            assert_eq!(server.checks.load(Relaxed), 2);
            assert_eq!(server.health.state().as_str(), "up", "it answered after all");
        };
        server.clone().run(INTERVAL, during).await;
    }

    #[tokio::test(start_paused = true)]
    async fn skips_checks_while_calls_succeed_and_marks_silent_backends_down() {
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            for _ in 0..100 {
                server.health.record(&Ok::<(), KeyValueError>(()));
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(server.checks.load(Relaxed), 1);
            server.mode.store(3, Relaxed);
            server.becomes("down").await;
            assert!(server.health.refuses());
            assert!(server.reason().contains("did not answer"));
        };
        server.clone().run(INTERVAL, during).await;
    }

    #[tokio::test(start_paused = true)]
    async fn single_failed_health_check_does_not_mark_the_backend_down() {
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            sleep(CHECK_INTERVAL_MIN * 2).await;
            server.mode.store(1, Relaxed);
            server
                .health
                .record(&Err::<(), _>(KeyValueError::Unavailable(String::new())));
            sleep(BACKOFF_MIN / 4).await;
            assert_eq!(server.checks.load(Relaxed), 2);
            server.mode.store(0, Relaxed);
            sleep(Duration::from_secs(60)).await;
            assert_eq!(server.health.stats().downs, 0);
        };
        server.clone().run(INTERVAL, during).await;
    }

    #[tokio::test(start_paused = true)]
    async fn backend_that_denies_the_login_is_down_but_still_called() {
        let server = Server::new();
        server.mode.store(2, Relaxed);
        let during = async {
            server.becomes("down").await;
            assert!(!server.health.refuses());
            let HealthState::Down { reason, denied, .. } = server.health.state() else {
                panic!("it is up");
            };
            assert!(denied && reason.contains("password"), "{reason}");
        };
        server.clone().run(INTERVAL, during).await;
    }

    #[tokio::test(start_paused = true)]
    async fn in_process_backend_is_checked_only_after_a_failed_call() {
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            sleep(Duration::from_secs(3600)).await;
            assert_eq!(server.checks.load(Relaxed), 0);
            server.mode.store(1, Relaxed);
            server
                .health
                .record(&Err::<(), _>(KeyValueError::Unavailable(String::new())));
            server.becomes("down").await;
        };
        server.clone().run(None, during).await;
    }

    /// Slow queries of one actor must not make the circuit refuse the calls of all others.
    #[tokio::test(start_paused = true)]
    async fn exceeded_deadline_of_a_caller_triggers_no_health_check_and_replaces_none() {
        let sql = Err::<(), _>(SqlError::DeadlineExceeded);
        let messaging = Err::<(), _>(MessagingError::Timeout {
            subject: "orders".to_owned(),
        });
        for interval in [None, INTERVAL] {
            let server = Server::new();
            let during = async {
                server.becomes("up").await;
                server.mode.store(3, Relaxed);
                for _ in 0..60 {
                    server.health.record(&sql);
                    server.health.record(&messaging);
                    sleep(Duration::from_secs(1)).await;
                }
                // Without periodic checks, no check runs at all.
                assert_eq!(server.health.refuses(), interval.is_some());
            };
            server.clone().run(interval, during).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn denied_statement_keeps_the_database_up_but_a_denied_check_does_not() {
        let denied = || {
            Err::<(), _>(SqlError::Denied {
                what: "the login".to_owned(),
            })
        };
        let server = Server::new();
        let during = async {
            server.becomes("up").await;
            server.health.record(&denied());
            sleep(Duration::from_secs(60)).await;
            assert_eq!(server.checks.load(Relaxed), 0);
        };
        server.clone().run(None, during).await;

        let health = &server.health;
        let during = async {
            server.becomes("down").await;
            assert!(matches!(health.state(), HealthState::Down { denied: true, .. }));
            assert!(!health.refuses(), "other statements may be allowed");
        };
        tokio::select! {
            () = health.clone().monitor(INTERVAL, || std::future::ready(denied())) => {}
            () = during => {}
        }
    }

    /// A host can check a new store before the store's home has opened it. That must not block calls until the next
    /// check.
    #[tokio::test(start_paused = true)]
    async fn the_circuit_of_a_starting_backend_opens_only_after_its_grace() {
        let health = Health::new("default/shop/carts".parse().unwrap());
        health.allow_startup();
        let check = || async { Err(KeyValueError::Unavailable("it is not open".to_owned())) };
        let mut monitor = std::pin::pin!(health.clone().monitor(Some(BACKOFF_MAX), check));
        let _ = timeout(STARTUP_GRACE - BACKOFF_MIN, &mut monitor).await;
        assert!(!health.refuses());
        let _ = timeout(2 * BACKOFF_MAX, &mut monitor).await;
        assert!(health.refuses());
    }
}
