//! One end of a stream: received data, credit for sending, and how the stream ends.
//!
//! Flow control uses cumulative credit. The receiver grants the bytes that were read plus its window, and the sender
//! waits when it has used that credit. A lost grant is harmless, because the next keep-alive repeats it. Data frames
//! are numbered and never resent: a duplicate is ignored, and a gap resets the stream.
//!
//! A reader that leaves early sends a stop, which ends only its direction. A callee goes on granting credit for data that it
//! discards, and never resets for that reason.
//! A caller resets the stream as soon as it has nothing left to write.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{
    FRAME_COST_MIN, FRAME_DATA_MAX, FRAME_OVERHEAD, KEEP_ALIVE_INTERVAL, MISSING_FRAMES_TIMEOUT, SILENCE_MAX,
    Shared, StreamError, Terms, WINDOW, WINDOW_MIN,
};
use crate::envelope::{Frame, FrameKind, Side, StreamId};
use crate::subject::{Address, Subject};

pub(super) struct End {
    pub(super) shared: Arc<Shared>,
    /// Orders the ends of this host by age.
    pub(super) opened: u64,
    side: Side,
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
    terms: Terms,
    window: u64,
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
    /// The user has dropped the reader.
    is_abandoned: bool,

    next: u64,
    sent: u64,
    credit: u64,
    finished: bool,
    /// The other end reads nothing more.
    is_stopped: bool,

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
    pub(super) fn new(shared: Arc<Shared>, side: Side) -> Self {
        Self {
            opened: shared.opened.fetch_add(1, Relaxed),
            shared,
            side,
            state: Mutex::new(State {
                route: None,
                terms: Terms::default(),
                window: WINDOW_MIN,
                open_halves: 2,
                reset: None,
                unread: VecDeque::new(),
                expected: 0,
                received: 0,
                read: 0,
                // A callee assumes this much credit from the beginning.
                granted: if side == Side::Caller { WINDOW_MIN } else { 0 },
                ended: false,
                is_abandoned: false,
                next: 0,
                sent: 0,
                credit: if side == Side::Callee { WINDOW_MIN } else { 0 },
                finished: false,
                is_stopped: false,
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

    /// Sets the terms. No data may have been transferred.
    pub(super) fn set_terms(&self, terms: Terms) {
        let mut state = self.state.lock();
        if state.window == WINDOW_MIN {
            state.terms = terms;
        }
    }

    /// The most data in a frame that both ends' servers accept.
    pub(super) fn data_len_max(&self) -> usize {
        let other = self.state.lock().terms.message_len_max;
        let message_len_max = self.shared.transport.payload_len_max().min(other);
        message_len_max
            .saturating_sub(FRAME_OVERHEAD)
            .clamp(1, FRAME_DATA_MAX)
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
        state.granted = state.granted.max(state.read + state.window);
        self.send_control(&mut state, FrameKind::Credit);
    }

    /// Grants more credit once half a window is free, so that one credit covers several frames.
    fn renew_credit(&self, state: &mut State) {
        if !state.ended && state.read + state.window >= state.granted + state.window / 2 {
            state.granted = state.read + state.window;
            self.send_control(state, FrameKind::Credit);
        }
    }

    /// Enlarges the window if the stream's app has not used up its share.
    fn grow(&self, state: &mut State) {
        let is_wanted =
            state.window == WINDOW_MIN && !state.ended && !state.is_abandoned && state.reset.is_none();
        if is_wanted && self.shared.large_windows.lock().take(state.terms.owner) {
            state.window = WINDOW;
            self.renew_credit(state);
        }
    }

    /// Sends a frame that no later data frame can overtake, or that needs no order.
    fn send_control(&self, state: &mut State, kind: impl FnOnce(u64) -> FrameKind) {
        let Some(route) = &state.route else { return };
        let frame = Frame {
            stream: route.id,
            side: self.side,
            number: state.next,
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
            self.send_control(&mut state, FrameKind::Credit);
        }

        match kind {
            FrameKind::Credit(up_to) => {
                state.credit = state.credit.max(up_to);
                self.writable.notify_one();
                self.check_missing_frames(&mut state, number);
            }
            FrameKind::Reset(why) => self.close_with(&mut state, &why),
            FrameKind::Stop => {
                state.is_stopped = true;
                self.writable.notify_one();
            }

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
                if !state.is_abandoned {
                    state.unread.push_back(data);
                    self.readable.notify_one();
                    if state.received >= WINDOW_MIN / 2 {
                        self.grow(&mut state);
                    }
                } else if self.side == Side::Callee {
                    state.read = state.received;
                    self.renew_credit(&mut state);
                }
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
            _ if number <= at || state.ended => state.missing = None,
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
        self.send_control(state, |_| FrameKind::Reset(why.to_owned()));
        self.close_with(state, why);
    }

    fn close_with(&self, state: &mut State, why: &str) {
        if state.reset.is_none() {
            state.reset = Some(why.into());
            self.shared.resets.fetch_add(1, Relaxed);
            self.readable.notify_one();
            self.writable.notify_one();
        }
    }

    /// Aborts the stream in both directions, and notifies the other end. Data that has arrived can still be read.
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

    /// Declares that the other end writes nothing, so that the reader can be dropped without a message.
    pub(super) fn expect_nothing(&self) {
        self.state.lock().ended = true;
    }

    /// Whether nothing more will arrive.
    pub(super) fn has_ended(&self) -> bool {
        let state = self.state.lock();
        state.ended || state.reset.is_some()
    }

    /// Ends this direction, in which nothing was written. The other end is only told if it has accepted the stream.
    pub(super) fn finish_unused(&self, is_accepted: bool) {
        let mut state = self.state.lock();
        if is_accepted && state.reset.is_none() {
            self.send_control(&mut state, |_| FrameKind::End);
            state.next += 1;
        }
        state.finished = true;
    }

    /// Why nothing more can be written, if that is so.
    pub(super) fn write_error(&self) -> Option<StreamError> {
        self.state.lock().write_error()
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
        // If both directions have ended, the other end may have left while this one still has unread data.
        let is_complete = state.ended && (state.finished || state.is_stopped);
        if !is_complete && now.saturating_duration_since(state.last_received) > SILENCE_MAX {
            self.fail(&mut state, "nothing was received from the other end");
        } else if now.saturating_duration_since(state.last_sent) >= KEEP_ALIVE_INTERVAL {
            self.send_control(&mut state, FrameKind::Credit);
            if state.is_abandoned && !state.ended {
                self.send_control(&mut state, |_| FrameKind::Stop);
            }
        }
    }

    /// The next data, if any; the inner `None` is the end. A reset is reported after the data that arrived before it.
    pub(super) fn next_data(&self) -> Option<Result<Option<Bytes>, StreamError>> {
        let mut state = self.state.lock();
        // A callee reads only if its caller has more than fits into the call.
        if self.side == Side::Callee && state.received == 0 {
            self.grow(&mut state);
        }
        let Some(data) = state.unread.pop_front() else {
            if state.ended {
                return Some(Ok(None));
            }
            return state.reset.clone().map(|why| Err(StreamError::Reset(why)));
        };
        state.read += cost(data.len());
        if state.reset.is_none() {
            self.renew_credit(&mut state);
        }
        Some(Ok(Some(data)))
    }

    /// The next frame with `data` as a message, once there is credit for it, and its subject.
    pub(super) fn data_frame(&self, data: &Bytes) -> Option<Result<(Subject, Bytes), StreamError>> {
        let mut state = self.state.lock();
        if let Some(error) = state.write_error() {
            return Some(Err(error));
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
        if let Some(error) = state.write_error() {
            return Some(Err(error));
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

    /// The user dropped the reading half: the other end is told to stop, unless it has finished.
    pub(super) fn close_reader(&self) {
        let mut state = self.state.lock();
        state.is_abandoned = true;
        state.unread.clear();
        if state.reset.is_none() && !state.ended {
            self.send_control(&mut state, |_| FrameKind::Stop);
            if self.side == Side::Callee {
                state.read = state.received;
                self.renew_credit(&mut state);
            }
        }
        self.release_half(state);
    }

    /// The user dropped the writing half: the stream is reset, unless that direction has ended.
    pub(super) fn close_writer(&self) {
        let mut state = self.state.lock();
        if state.reset.is_none() && !state.finished && !state.is_stopped {
            self.fail(&mut state, "the writer was dropped before it finished");
        }
        self.release_half(state);
    }

    fn release_half(&self, mut state: MutexGuard<'_, State>) {
        state.open_halves -= 1;
        if state.open_halves > 0 {
            return;
        }
        if self.side == Side::Caller && state.reset.is_none() && !state.ended {
            self.fail(&mut state, "the reader closed the stream early");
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
        let state = self.state.get_mut();
        if state.window > WINDOW_MIN {
            self.shared.large_windows.lock().give_back(state.terms.owner);
        }
    }
}

impl State {
    fn write_error(&self) -> Option<StreamError> {
        let reset = self.reset.clone().map(StreamError::Reset);
        reset.or(self.is_stopped.then_some(StreamError::Stopped))
    }
}
