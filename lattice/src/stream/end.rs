//! One end of a stream: received data, credit for sending, and how the stream ends.
//!
//! Flow control uses cumulative credit. The receiver grants the bytes that were read plus its window, and the sender
//! waits when it has used that credit. A lost grant is harmless, because the next keep-alive repeats it. Data frames
//! are numbered and never resent: a duplicate is ignored, and a gap resets the stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{
    FRAME_COST_MIN, KEEP_ALIVE_INTERVAL, MISSING_FRAMES_TIMEOUT, SILENCE_MAX, Shared, StreamError, WINDOW_MIN,
};
use crate::envelope::{Frame, FrameKind, Side, StreamId};
use crate::subject::{Address, Subject};

pub(super) struct End {
    pub(super) shared: Arc<Shared>,
    /// Orders the ends of this host by age.
    pub(super) opened: u64,
    side: Side,
    window: u64,
    state: Mutex<State>,
    /// Something has arrived, or the stream is over.
    pub(super) readable: Notify,
    /// There is credit, or the stream is over.
    pub(super) writable: Notify,
}

/// The id and the other end.
#[derive(Clone)]
struct Route {
    id: StreamId,
    peer: Address,
    subject: Subject,
}

struct State {
    route: Option<Route>,
    /// How many halves a user still holds.
    open_halves: u8,
    reset: Option<Arc<str>>,

    /// Data that was received and not read.
    unread: VecDeque<Bytes>,
    /// The number of the next frame with data or an end.
    expected: u64,
    /// The total bytes that were received, read, and granted to the other end as credit.
    received: u64,
    read: u64,
    granted: u64,
    /// The other end has finished.
    ended: bool,

    next: u64,
    sent: u64,
    credit: u64,
    finished: bool,

    /// Whether the other end has sent anything.
    used: bool,
    /// Its call is running. The callee may accept the stream late or never, and the call has a deadline.
    call_running: bool,
    /// When something last arrived, or the stream was opened.
    last_received: Instant,
    /// When this end last sent a credit or a reset.
    last_sent: Instant,
    /// The other end claims to have sent all frames below a number that this end has not reached.
    missing: Option<MissingFrames>,
}

/// Frames that the other end has sent, and that have not arrived.
struct MissingFrames {
    /// The number that the other end has reached.
    claimed: u64,
    /// The number of the first missing frame.
    at: u64,
    since: Instant,
}

/// The credit that a frame of `len` bytes consumes.
pub(super) fn cost(len: usize) -> u64 {
    (len as u64).max(FRAME_COST_MIN)
}

impl End {
    pub(super) fn new(shared: Arc<Shared>, side: Side, window: u64) -> Self {
        Self {
            opened: shared.opened.fetch_add(1, Relaxed),
            shared,
            side,
            window,
            state: Mutex::new(State {
                route: None,
                open_halves: 2,
                reset: None,
                unread: VecDeque::new(),
                expected: 0,
                received: 0,
                read: 0,
                // A callee assumes this much credit from the beginning.
                granted: if side == Side::Caller { WINDOW_MIN } else { 0 },
                ended: false,
                next: 0,
                sent: 0,
                credit: if side == Side::Callee { WINDOW_MIN } else { 0 },
                finished: false,
                used: false,
                call_running: side == Side::Caller,
                last_received: Instant::now(),
                last_sent: Instant::now(),
                missing: None,
            }),
            readable: Notify::new(),
            writable: Notify::new(),
        }
    }

    /// Binds this end to the stream `id` with `peer`, in place of an earlier one. Fails if that stream exists already.
    pub(super) fn route_to(self: &Arc<Self>, id: StreamId, peer: &Address) -> bool {
        let subject = self.shared.subjects.stream(peer.as_str());
        let subject = subject.expect("an address is always a valid token");
        let mut state = self.state.lock();
        let mut table = self.shared.table();
        if let Some(old) = state.route.take() {
            table.remove(&(old.id, self.side));
        }
        if state.open_halves == 0 {
            return true;
        }
        let std::collections::btree_map::Entry::Vacant(entry) = table.entry((id, self.side)) else {
            return false;
        };
        entry.insert(self.clone());
        let peer = peer.clone();
        state.route = Some(Route { id, peer, subject });
        (state.last_sent, state.last_received) = (Instant::now(), Instant::now());
        true
    }

    pub(super) fn is_with(&self, peer: &Address) -> bool {
        self.state
            .lock()
            .route
            .as_ref()
            .is_some_and(|route| route.peer == *peer)
    }

    pub(super) fn is_unused(&self) -> bool {
        let state = self.state.lock();
        !state.used && state.reset.is_none()
    }

    /// Grants the other end as much credit as there is room for.
    pub(super) fn grant(&self) {
        let mut state = self.state.lock();
        state.granted = state.granted.max(state.read + self.window);
        self.send_control(&mut state, FrameKind::Credit, None);
    }

    /// Sends a frame that needs no order: a credit or a reset.
    fn send_control(&self, state: &mut State, kind: impl FnOnce(u64) -> FrameKind, number: Option<u64>) {
        let Some(route) = &state.route else { return };
        let frame = Frame {
            stream: route.id,
            side: self.side,
            number: number.unwrap_or(state.next),
            kind: kind(state.granted),
        };
        state.last_sent = Instant::now();
        // If the queue is full, the next keep-alive repeats a credit. The other end notices a lost reset by timeout.
        let _ = self
            .shared
            .control_frames
            .try_send((route.subject.clone(), frame.encode()));
    }

    /// Processes a frame of the other end.
    pub(super) fn receive(&self, number: u64, kind: FrameKind) {
        let mut state = self.state.lock();
        if state.reset.is_some() {
            return;
        }
        state.last_received = Instant::now();
        if !std::mem::replace(&mut state.used, true) && self.side == Side::Caller {
            state.granted = state.granted.max(state.read + self.window);
            self.send_control(&mut state, FrameKind::Credit, None);
        }
        match kind {
            FrameKind::Credit(up_to) => {
                state.credit = state.credit.max(up_to);
                self.writable.notify_one();
                self.check_missing_frames(&mut state, number);
            }
            FrameKind::Reset(why) => self.close_with(&mut state, &why),
            FrameKind::Data(_) | FrameKind::End if number < state.expected || state.ended => {}
            FrameKind::Data(_) | FrameKind::End if number > state.expected => {
                self.fail(&mut state, "a frame was lost in transit");
            }
            FrameKind::Data(data) => {
                state.expected += 1;
                state.received += cost(data.len());
                if state.received > state.granted {
                    return self.fail(&mut state, "the writer exceeded its flow-control credit");
                }
                self.shared.received.fetch_add(data.len() as u64, Relaxed);
                state.unread.push_back(data);
                self.readable.notify_one();
            }
            FrameKind::End => {
                state.expected += 1;
                state.ended = true;
                self.readable.notify_one();
            }
            FrameKind::Other => {}
        }
    }

    /// Detects that the last frames were lost: keep-alives mention them, and they don't arrive.
    fn check_missing_frames(&self, state: &mut State, number: u64) {
        let at = state.expected;
        match &state.missing {
            _ if number <= at => state.missing = None,
            Some(missing) if missing.at == at && missing.claimed <= number => {
                if missing.since.elapsed() >= MISSING_FRAMES_TIMEOUT {
                    self.fail(state, "the last frame was lost in transit");
                }
            }
            _ => {
                state.missing = Some(MissingFrames {
                    claimed: number,
                    at,
                    since: Instant::now(),
                });
            }
        }
    }

    fn fail(&self, state: &mut State, why: &str) {
        self.send_control(state, |_| FrameKind::Reset(why.to_owned()), None);
        self.close_with(state, why);
    }

    fn close_with(&self, state: &mut State, why: &str) {
        if state.reset.is_none() {
            state.reset = Some(why.into());
            state.unread.clear();
            self.shared.resets.fetch_add(1, Relaxed);
            self.readable.notify_one();
            self.writable.notify_one();
        }
    }

    /// Aborts the stream in both directions, and notifies the other end.
    pub(super) fn reset_here(&self, why: &str) {
        let mut state = self.state.lock();
        if state.reset.is_none() {
            self.fail(&mut state, why);
        }
    }

    /// Notes that the stream's call has ended. From then on, silence means that the other end has gone.
    pub(super) fn call_ended(&self) {
        let mut state = self.state.lock();
        state.call_running = false;
        state.last_received = Instant::now();
    }

    /// Ends the stream without a message, if the other end never used it.
    pub(super) fn discard(&self) {
        let mut state = self.state.lock();
        if !state.used && state.reset.is_none() {
            state.reset = Some("the called host did not accept the stream".into());
        }
    }

    /// Called every second: sends keep-alives, and notices that the other end has gone.
    pub(super) fn check_liveness(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.reset.is_some() {
            return;
        }
        if state.call_running && !state.used {
            return;
        }
        if now.saturating_duration_since(state.last_received) > SILENCE_MAX {
            self.fail(&mut state, "nothing was received from the other end");
        } else if now.saturating_duration_since(state.last_sent) >= KEEP_ALIVE_INTERVAL {
            self.send_control(&mut state, FrameKind::Credit, None);
        }
    }

    /// The next data, if any; the inner `None` is the end.
    pub(super) fn next_data(&self) -> Option<Result<Option<Bytes>, StreamError>> {
        let mut state = self.state.lock();
        if let Some(why) = &state.reset {
            return Some(Err(StreamError::Reset(why.clone())));
        }
        let Some(data) = state.unread.pop_front() else {
            return state.ended.then_some(Ok(None));
        };
        state.read += cost(data.len());
        // Half a window at a time, so that one credit covers several frames.
        if !state.ended && state.read + self.window >= state.granted + self.window / 2 {
            state.granted = state.read + self.window;
            self.send_control(&mut state, FrameKind::Credit, None);
        }
        Some(Ok(Some(data)))
    }

    /// The next frame with `data` as a message, once there is credit for it, and its subject.
    pub(super) fn data_frame(&self, data: &Bytes) -> Option<Result<(Subject, Bytes), StreamError>> {
        let mut state = self.state.lock();
        if let Some(why) = &state.reset {
            return Some(Err(StreamError::Reset(why.clone())));
        }
        let sent = state.sent + cost(data.len());
        if sent > state.credit {
            return None;
        }
        state.sent = sent;
        self.next_frame(&mut state, FrameKind::Data(data.clone())).map(Ok)
    }

    /// Returns the message that ends this direction. It consumes no credit, but the other end must have accepted the
    /// stream.
    pub(super) fn end_frame(&self) -> Option<Result<(Subject, Bytes), StreamError>> {
        let mut state = self.state.lock();
        if let Some(why) = &state.reset {
            return Some(Err(StreamError::Reset(why.clone())));
        }
        if state.credit == 0 {
            return None;
        }
        let frame = self.next_frame(&mut state, FrameKind::End)?;
        state.finished = true;
        Some(Ok(frame))
    }

    fn next_frame(&self, state: &mut State, kind: FrameKind) -> Option<(Subject, Bytes)> {
        let route = state.route.as_ref()?;
        let frame = Frame {
            stream: route.id,
            side: self.side,
            number: state.next,
            kind,
        };
        let message = (route.subject.clone(), frame.encode());
        state.next += 1;
        Some(message)
    }

    /// The reading half was dropped: a reset, unless everything was read.
    pub(super) fn close_reader(&self) {
        let mut state = self.state.lock();
        if state.reset.is_none() && !(state.ended && state.unread.is_empty()) {
            self.fail(&mut state, "the reader closed the stream early");
        }
        self.release_half(state);
    }

    /// The user dropped the writing half: the stream is reset unless it was finished.
    pub(super) fn close_writer(&self) {
        let mut state = self.state.lock();
        if state.reset.is_none() && !state.finished {
            self.fail(&mut state, "the writer was dropped before it finished");
        }
        self.release_half(state);
    }

    fn release_half(&self, mut state: MutexGuard<'_, State>) {
        state.open_halves -= 1;
        if state.open_halves > 0 {
            return;
        }
        let route = state.route.take();
        drop(state);
        if let Some(route) = route {
            let end = self.shared.table().remove(&(route.id, self.side));
            drop(end);
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.shared.reserved.fetch_sub(self.window, Relaxed);
    }
}
