//! The spans that a guest records itself, through `wasi:otel` or through reports.

use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use weft_observability::trace::{GuestSpan, Kind};

use super::Invocation;

/// The most guest spans of one invocation. All invocations share one ring buffer for spans.
const SPANS_MAX: usize = 256;

/// The spans of an invocation's guest.
#[derive(Default)]
pub(crate) struct GuestSpans(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// In the order of their start.
    spans: Vec<Started>,
    /// The span that the guest has made active. Without one, that is the running span that started last.
    active: Option<u64>,
}

struct Started {
    id: u64,
    at: Instant,
    parent: Option<u64>,
    name: Option<String>,
    has_children: bool,
    has_ended: bool,
}

impl Known {
    /// Returns the index of a span, which is added if it is new. Returns `None` beyond [`SPANS_MAX`].
    fn find_or_add(&mut self, id: u64) -> Option<usize> {
        let known = self.spans.iter().rposition(|span| span.id == id);
        known.or_else(|| {
            (self.spans.len() < SPANS_MAX).then(|| {
                self.spans.push(Started {
                    id,
                    at: Instant::now(),
                    parent: None,
                    name: None,
                    has_children: false,
                    has_ended: false,
                });
                self.spans.len() - 1
            })
        })
    }

    /// Marks `parent` as the parent of the span at index `at`. The parent must have started earlier, which rules out cycles.
    fn adopt(&mut self, parent: Option<u64>, at: usize) -> Option<u64> {
        let parent = self.spans[..at]
            .iter_mut()
            .rfind(|span| Some(span.id) == parent)?;
        parent.has_children = true;
        Some(parent.id)
    }
}

impl GuestSpans {
    /// The parent of a span that the host starts now. `None` stands for the span of the invocation.
    pub(crate) fn parent_for_host(&self) -> Option<u64> {
        let mut known = self.0.lock();
        let running = || {
            known
                .spans
                .iter()
                .rfind(|span| !span.has_ended)
                .map(|span| span.id)
        };
        let parent = known.active.or_else(running);
        let len = known.spans.len();
        known.adopt(parent, len)
    }
}

impl Invocation {
    fn known_spans(&self) -> MutexGuard<'_, Known> {
        self.guest_spans.get_or_init(Box::default).0.lock()
    }

    /// Makes a span of the guest, or the span of the invocation, the parent of the host's next spans. An unknown span starts now.
    pub(crate) fn activate_guest_span(&self, id: u64) {
        let mut known = self.known_spans();
        let len = known.spans.len();
        let is_new = id != self.span.at().span_id && known.find_or_add(id) == Some(len);
        known.active = (!is_new).then_some(id);
    }

    /// Starts a span of the guest, which does not become active.
    pub(crate) fn start_guest_span(&self, id: u64, parent: Option<u64>, name: String) {
        let mut known = self.known_spans();
        known.active.get_or_insert(self.span.at().span_id);
        if let Some(at) = known.find_or_add(id) {
            known.spans[at].parent = known.adopt(parent, at);
            known.spans[at].name = Some(name);
        }
    }

    /// When a span of the guest has started, and its parent, if [`Self::start_guest_span`] has named one.
    pub(crate) fn start_of_guest_span(&self, id: u64) -> Option<(Instant, Option<u64>)> {
        let known = self.known_spans();
        let span = known.spans.iter().rfind(|span| span.id == id)?;
        Some((span.at, span.parent))
    }

    /// Records a span of the guest. A span with the id of the invocation's span adds its details to that span.
    pub(crate) fn end_guest_span(&self, mut span: GuestSpan) {
        let is_own = span.id == self.span.at().span_id;
        let route = span.attributes.iter().find(|(key, _)| key == "http.route");
        if let Some((_, route)) = route.filter(|_| is_own || span.kind == Kind::Server) {
            self.report_route(&route.to_string());
        }
        if let Some(error) = span
            .error
            .as_ref()
            .filter(|_| is_own || span.kind == Kind::Server)
        {
            self.causes.note_mark(error);
        }
        if is_own {
            return self.span.add_from_guest(&span);
        }
        let mut known = self.known_spans();
        let at = known
            .find_or_add(span.id)
            .filter(|at| !known.spans[*at].has_ended);
        self.actor.metrics.guest_span(at.is_none());
        let Some(at) = at else { return };
        known.spans[at].has_ended = true;
        known.active.take_if(|active| *active == span.id);
        span.parent = known.adopt(span.parent, at);
        self.span.record_guest(&self.actor.caller, span);
    }

    /// Records the spans that the guest has not ended, if they have children. Those children would have no parent in the trace otherwise.
    pub(crate) fn end_open_guest_spans(&self, now: Instant) {
        let Some(spans) = self.guest_spans.get() else {
            return;
        };
        let mut known = spans.0.lock();
        for span in known
            .spans
            .iter_mut()
            .filter(|span| !span.has_ended && span.has_children)
        {
            span.has_ended = true;
            let open = GuestSpan {
                id: span.id,
                parent: span.parent,
                name: span
                    .name
                    .take()
                    .unwrap_or_else(|| "a span that was not ended".to_owned()),
                kind: Kind::Internal,
                time: span.at..now,
                error: None,
                attributes: Vec::new(),
                events: Vec::new(),
                links: Vec::new(),
            };
            self.span.record_guest(&self.actor.caller, open);
        }
    }
}
