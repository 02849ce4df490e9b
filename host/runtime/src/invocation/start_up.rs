//! Notes what a guest does during its start-up, so that the host can decide whether other invocations may share the result.
//!
//! See [`crate::start_up`] for the start-up that becomes an image, and [`crate::instance`] for the start-up of a single invocation.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use weft_compose::text::one_line;

use weft_engine::clock::MonotonicClock;
use weft_secrets::Redaction;

/// The longest reason that a guest can give, in characters.
const REASON_LEN_MAX: usize = 400;
/// The most secure random bytes that a guest can declare to be one value, such as a UUID. More bytes are a pool or a seed.
const RANDOM_VALUE_LEN_MAX: u64 = 16;
/// The most bytes of such values together.
const RANDOM_VALUES_LEN_MAX: u64 = 4 * RANDOM_VALUE_LEN_MAX;

/// The most lines of standard error that explain a failure. The stack of a panic in Go fits.
const ERROR_LINES_MAX: usize = 30;

/// The start-up of one invocation. Memory is allocated only if the invocation runs one.
#[derive(Default)]
pub(crate) struct StartUp(OnceLock<Box<Mutex<Notes>>>);

#[derive(Default)]
struct Notes {
    is_running: bool,
    /// Whether the guest has begun the start-up itself, within an ordinary call.
    is_declared: bool,
    /// Set if the result is to become an image.
    image: Option<ForImage>,
    /// Set while output may contain secrets that the start-up has read.
    redaction: Option<Arc<Redaction>>,
    /// The last lines of standard error, if the result is to become an image.
    errors: VecDeque<String>,
    /// The first write that the start-up has attempted.
    write: Option<String>,
    /// The first reason why each invocation must run the start-up.
    reason_to_repeat: Option<String>,
    /// The secure random bytes that it has taken in all, and the most that it has taken at once.
    random_len: u64,
    random_len_at_once: u64,
    /// Whether the guest has said that all invocations may see the same random values.
    shares_random_values: bool,
}

/// The settings of a start-up whose result is to become an image.
pub(crate) struct ForImage {
    pub(crate) hash_seed: u128,
    pub(crate) clock: MonotonicClock,
}

/// A start-up has attempted a write, which each invocation would repeat.
#[derive(Debug, thiserror::Error)]
#[error(
    "the start-up attempts a write ({0}), which every request would repeat: create tables with the provider's `migrations`, and \
     move other writes into a handler"
)]
pub(crate) struct WriteAtStartUp(String);

impl WriteAtStartUp {
    /// Names the write.
    pub(crate) fn what(&self) -> &str {
        &self.0
    }
}

impl StartUp {
    fn notes(&self) -> &Mutex<Notes> {
        self.0.get_or_init(Box::default)
    }

    #[inline]
    fn while_running<T>(&self, action: impl FnOnce(&mut Notes) -> T) -> Option<T> {
        let mut notes = self.0.get()?.lock();
        notes.is_running.then(|| action(&mut notes))
    }

    /// Marks the invocation as one whose only purpose is an image.
    pub(crate) fn make_image(&self, settings: ForImage) {
        self.notes().lock().image = Some(settings);
    }

    /// Hides secrets in the output. Unless the invocation makes an image, that lasts until the end of the start-up.
    pub(crate) fn hide(&self, redaction: Arc<Redaction>) {
        self.notes().lock().redaction = Some(redaction);
    }

    pub(crate) fn begin(&self) {
        self.notes().lock().is_running = true;
    }

    /// Ends the start-up. It has failed if it has attempted a write, even if the guest has handled that error.
    pub(crate) fn end(&self) -> Result<(), WriteAtStartUp> {
        let mut notes = self.notes().lock();
        notes.is_running = false;
        if notes.image.is_none() {
            notes.redaction = None;
        }

        notes.write.take().map(WriteAtStartUp).map_or(Ok(()), Err)
    }

    /// Begins or ends a start-up that the guest runs within an ordinary call. A guest cannot end one that the host has begun.
    pub(crate) fn declare(&self, is_running: bool) -> Result<(), WriteAtStartUp> {
        let mut notes = self.notes().lock();
        if notes.is_running && !notes.is_declared {
            return Ok(());
        }

        (notes.is_running, notes.is_declared) = (is_running, is_running);
        notes
            .write
            .take_if(|_| !is_running)
            .map(WriteAtStartUp)
            .map_or(Ok(()), Err)
    }

    /// Notes a write if the start-up is running. `describe` returns `None` for an operation that only reads.
    #[inline]
    pub(crate) fn note_write(&self, describe: impl FnOnce() -> Option<String>) {
        self.while_running(|notes| notes.write = notes.write.take().or_else(describe));
    }

    /// Whether the start-up is running and has attempted a write, so that its operations must fail.
    #[inline]
    pub(crate) fn is_refused(&self) -> bool {
        self.while_running(|notes| notes.write.is_some()) == Some(true)
    }

    /// Notes why other invocations must not share the result. `reason` follows the word "because".
    pub(crate) fn must_repeat(&self, reason: &str) {
        self.while_running(|notes| {
            notes
                .reason_to_repeat
                .get_or_insert_with(|| one_line(reason, REASON_LEN_MAX));
        });
    }

    /// Notes a line of standard error, which must not contain secrets.
    #[inline]
    pub(crate) fn note_error(&self, line: &[u8]) {
        self.while_running(|notes| {
            if notes.image.is_some() {
                notes
                    .errors
                    .push_back(one_line(&String::from_utf8_lossy(line), REASON_LEN_MAX));
                notes
                    .errors
                    .drain(..notes.errors.len().saturating_sub(ERROR_LINES_MAX));
            }
        });
    }

    /// The last lines of standard error, each indented on a new line.
    pub(crate) fn errors(&self) -> String {
        let notes = self.notes().lock();
        String::from_iter(
            notes
                .errors
                .iter()
                .filter(|line| !line.is_empty())
                .flat_map(|line| ["\n  ", line]),
        )
    }

    /// Notes that the guest takes `len` secure random bytes.
    #[inline]
    pub(crate) fn note_random(&self, len: u64) {
        self.while_running(|notes| {
            notes.random_len = notes.random_len.saturating_add(len);
            notes.random_len_at_once = notes.random_len_at_once.max(len);
        });
    }

    /// Notes that `len` of the secure random bytes have only seeded generators that each invocation seeds again.
    pub(crate) fn note_seed(&self, len: u64) {
        self.while_running(|notes| notes.random_len = notes.random_len.saturating_sub(len));
    }

    /// Notes that all invocations may see the single random values that the start-up takes.
    pub(crate) fn share_random_values(&self) {
        self.while_running(|notes| notes.shares_random_values = true);
    }

    /// Returns the first reason that was [noted](Self::must_repeat). The start-up may have failed for that very reason.
    pub(crate) fn reason_to_repeat(&self) -> Option<String> {
        self.notes().lock().reason_to_repeat.clone()
    }

    /// Returns how many secure random bytes the start-up has taken, unless other invocations may share them.
    pub(crate) fn unshared_random_len(&self) -> Option<u64> {
        let notes = self.notes().lock();
        let are_values =
            notes.random_len_at_once <= RANDOM_VALUE_LEN_MAX && notes.random_len <= RANDOM_VALUES_LEN_MAX;
        let is_shared = notes.random_len == 0 || notes.shares_random_values && are_values;

        (!is_shared).then_some(notes.random_len)
    }

    /// The seed of the guest's hash tables, if the invocation makes an image.
    #[inline]
    pub(crate) fn hash_seed(&self) -> Option<u128> {
        Some(self.0.get()?.lock().image.as_ref()?.hash_seed)
    }

    /// The invocation's monotonic clock. It is the host's clock, unless the invocation makes the image for a replay.
    #[inline]
    pub(crate) fn clock(&self) -> MonotonicClock {
        let of_image = self
            .0
            .get()
            .and_then(|notes| Some(notes.lock().image.as_ref()?.clock));
        of_image.unwrap_or_else(MonotonicClock::of_host)
    }

    /// Removes the actor's secrets from `text`, if they are [hidden](Self::hide).
    #[inline]
    pub(crate) fn redacted<'a>(&self, text: &'a [u8]) -> Cow<'a, [u8]> {
        match self.0.get().and_then(|notes| notes.lock().redaction.clone()) {
            Some(redaction) => Cow::Owned(redaction.apply(text)),
            None => Cow::Borrowed(text),
        }
    }
}
