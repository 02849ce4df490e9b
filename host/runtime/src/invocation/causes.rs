//! Remembers what went wrong during an invocation, so that its result can be judged and explained.
//!
//! An error that a function returns may be a business error, such as "not found", or it may report an outage. The host
//! can't read the guest's intent. It counts the error as a failure if a provider or a callee failed during the call, or
//! if the guest's SDK has reported an uncaught exception.

use std::fmt::Display;
use std::sync::OnceLock;

use parking_lot::Mutex;
use weft_compose::text::one_line;

use super::log::without_colors;

/// The longest cause, in characters.
const CAUSE_LEN_MAX: usize = 400;

/// The possible causes of an invocation's failure. Memory is allocated only when something goes wrong.
#[derive(Default)]
pub struct Causes(OnceLock<Box<Mutex<Known>>>);

#[derive(Default)]
struct Known {
    /// The last failure of a provider, a callee or an outgoing request.
    dependency: Option<String>,
    /// The message of the guest's last panic, as guessed from its output.
    panic: Option<String>,
    /// The first uncaught exception that the guest's SDK has reported.
    uncaught: Option<String>,
    /// The last exception that the guest has caught and logged, as web frameworks do.
    logged: Option<String>,
    /// The last dependency that the host has denied.
    denial: Option<String>,
    /// Whether the guest has logged an error, which stands for an exception in Go and Rust.
    has_logged_error: bool,
    /// The error with which the guest has marked the span of its request.
    marked: Option<String>,
    /// Whether later exceptions and marks are ignored.
    is_closed: bool,
    /// Why the body of its response is incomplete.
    broken_body: Option<String>,
    /// Whether an incomplete body is no fault of the guest.
    is_body_excused: bool,
    /// Whether the invocation's answer reports a failure.
    reports_failure: bool,
    /// Whether no caller handles its answer, as with a schedule.
    is_unattended: bool,
}

impl Causes {
    fn edit(&self, change: impl FnOnce(&mut Known)) {
        change(&mut self.0.get_or_init(Box::default).lock());
    }

    /// Notes that a provider, a callee or an outgoing request failed.
    pub(crate) fn dependency_failed(&self, cause: &dyn Display) {
        self.edit(|known| known.dependency = Some(one_line(&cause.to_string(), CAUSE_LEN_MAX)));
    }

    /// Notes that the host has denied the guest access to `what`.
    pub(crate) fn note_denial(&self, what: &dyn Display) {
        self.edit(|known| known.denial = Some(one_line(&what.to_string(), CAUSE_LEN_MAX)));
    }

    pub(crate) fn note_logged_error(&self) {
        self.edit(|known| known.has_logged_error |= !known.is_closed);
    }

    /// Notes that the guest has marked the span of its request as failed.
    pub(crate) fn note_mark(&self, error: &str) {
        let text = format!("the actor has marked the request as failed: {error}");
        self.edit(|known| {
            if !known.is_closed {
                known.marked = Some(one_line(text.trim_suffix(": "), CAUSE_LEN_MAX));
            }
        });
    }

    /// Ignores the failures that the guest reports from now on, because they follow from the departure of its client.
    pub(crate) fn close(&self) {
        self.edit(|known| (known.is_closed, known.is_body_excused) = (true, true));
    }

    /// Why a response has failed although its status is good. A guest may recover from an outage, but a denial lasts until a deploy.
    #[inline]
    pub(crate) fn failure_within_response(&self) -> Option<String> {
        let known = self.0.get()?.lock();
        let logged = known
            .logged
            .as_deref()
            .or(known.has_logged_error.then_some("an error"));
        let denied = known.denial.as_ref().zip(logged);
        let denied = denied
            .map(|(what, logged)| format!("the host has denied {what}, and the actor has logged {logged}"));
        denied.or_else(|| known.marked.clone())
    }

    pub(crate) fn dependency(&self) -> Option<String> {
        self.0.get()?.lock().dependency.clone()
    }

    /// Notes an exception that the guest's SDK has reported.
    pub(crate) fn note_exception(&self, text: &str, is_uncaught: bool) {
        let text = one_line(
            &String::from_utf8_lossy(&without_colors(text.as_bytes())),
            CAUSE_LEN_MAX,
        );
        self.edit(|known| {
            if known.is_closed {
                return;
            }
            if is_uncaught {
                known.uncaught.get_or_insert(text);
            } else {
                known.logged = Some(text);
            }
        });
    }

    #[inline]
    pub(crate) fn uncaught(&self) -> Option<String> {
        self.0.get()?.lock().uncaught.clone()
    }

    pub(crate) fn logged_exception(&self) -> Option<String> {
        self.0.get()?.lock().logged.clone()
    }

    /// The likeliest reason for an answer that reports a failure.
    pub fn likeliest(&self) -> Option<String> {
        self.uncaught()
            .or_else(|| self.dependency())
            .or_else(|| self.logged_exception())
    }

    /// Notes why the body of the response is incomplete. `None` takes that back, for a response that was never sent.
    pub(crate) fn set_broken_body(&self, why: Option<String>) {
        if why.is_some() || self.0.get().is_some() {
            self.edit(|known| known.broken_body = why);
        }
    }

    /// Lets the response's body be incomplete, because it must not have content, or because the request's body has failed.
    pub fn excuse_body(&self) {
        self.edit(|known| known.is_body_excused = true);
    }

    /// Why the client has got only a part of the response.
    #[inline]
    pub(crate) fn broken_body(&self) -> Option<String> {
        let known = self.0.get()?.lock();
        known.broken_body.clone().filter(|_| !known.is_body_excused)
    }

    /// Makes each error that the invocation returns, and each response with a 4xx status, count as a failure.
    pub fn set_unattended(&self) {
        self.edit(|known| known.is_unattended = true);
    }

    pub(crate) fn is_unattended(&self) -> bool {
        self.0.get().is_some_and(|known| known.lock().is_unattended)
    }

    pub(crate) fn set_reports_failure(&self) {
        self.edit(|known| known.reports_failure = true);
    }

    /// Whether the invocation ended normally, but its answer reports a failure.
    #[inline]
    pub fn reports_failure(&self) -> bool {
        self.0.get().is_some_and(|known| known.lock().reports_failure)
    }

    /// Looks for the message of a panic in a line of the guest's stderr. The trap that follows a panic has no message,
    /// and a guest without an SDK sends no report.
    pub(crate) fn read_stderr(&self, line: &[u8]) {
        let line = without_colors(line);
        let line = String::from_utf8_lossy(&line);
        // Rust writes `thread 'main' panicked at FILE:LINE:COLUMN:`, and the message on the next line. Go and the SDKs of 0.3 write
        // one line.
        let start = line
            .find("panicked at ")
            .or_else(|| line.starts_with("panic: ").then_some(0))
            .or_else(|| line.find("uncaught exception: "));
        if let Some(start) = start {
            self.edit(|known| known.panic = Some(one_line(&line[start..], CAUSE_LEN_MAX)));
        } else if let Some(known) = self.0.get()
            && let Some(panic) = known.lock().panic.as_mut().filter(|panic| panic.ends_with(':'))
        {
            *panic = one_line(&format!("{panic} {line}"), CAUSE_LEN_MAX);
        }
    }

    /// Takes the message of the guest's panic. A report counts more than a guess.
    pub(crate) fn take_panic(&self) -> Option<String> {
        let known = &mut *self.0.get()?.lock();
        known.uncaught.take().or(known.panic.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_of_a_panic_is_found_among_other_lines() {
        for (stderr, expected) in [
            (
                "starting\nthread 'main' (1) panicked at src/lib.rs:4:9:\nno price\nnote: run with",
                Some("panicked at src/lib.rs:4:9: no price"),
            ),
            (
                "panic: runtime error: index out of range\n\ngoroutine 1",
                Some("panic: runtime error: index out of range"),
            ),
            (
                "uncaught exception: Error: no mail\nRedirecting call to abort()",
                Some("uncaught exception: Error: no mail"),
            ),
            ("don't panic: all is well", None),
        ] {
            let causes = Causes::default();
            stderr
                .lines()
                .for_each(|line| causes.read_stderr(line.as_bytes()));
            assert_eq!(causes.take_panic().as_deref(), expected);
        }
    }
}
