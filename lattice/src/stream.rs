//! Bidirectional byte streams between two hosts, for data that is too long for a call, or unknown when it is made.
//!
//! Owns the guarantee that a reader gets exactly the written bytes in order, or a reset. Also owns the limits: each
//! stream has a window, all windows together are at most [`BUFFERED_MAX`], and a reader that stalls only stalls its own
//! stream. Must not know what the bytes are. A stream belongs to a call: the caller prepares it ([`Streams::prepare`]),
//! the client binds it to the host that it calls, and the callee finds it in the invocation.
//!
//! `end.rs` is one end as a state machine, `handle.rs` has the handles for users, `pump.rs` the two tasks of a host.

mod end;
mod handle;
mod pump;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use self::end::End;
pub use self::handle::{Binder, Duplex, Offer, Reader, Writer};
use crate::envelope::{Side, StreamId};
use crate::subject::{Address, Subject, Subjects};
use crate::transport::{Transport, TransportError};

/// Unread bytes that all streams of a host may hold.
pub(crate) const BUFFERED_MAX: u64 = 128 << 20;

/// A stream's window: the bytes that may be in transit. With a round trip of 5 ms, it allows 50 MB/s.
pub const WINDOW: u64 = 256 << 10;

/// The window when half of [`BUFFERED_MAX`] is reserved, and what a callee may send before it gets any credit.
pub(crate) const WINDOW_MIN: u64 = 64 << 10;

/// The most data in a frame, in bytes.
pub const FRAME_DATA_MAX: usize = 32 << 10;

/// The minimum that a frame counts against the window, so that the window also bounds the number of frames.
pub(crate) const FRAME_COST_MIN: u64 = 1 << 10;

/// How often an end sends a keep-alive if it has sent nothing else.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// An end that received nothing for this long considers the other end gone. Membership usually notices sooner.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// How long to wait for frames that a keep-alive reports as sent. A keep-alive can overtake data frames.
const MISSING_FRAMES_TIMEOUT: Duration = Duration::from_secs(3);

/// The most credits and resets in the queue. A credit that finds no room is repeated with the next keep-alive.
const CONTROL_FRAMES_MAX: usize = 16_384;

/// The size of a frame without its data, in bytes, rounded up.
const FRAME_OVERHEAD: usize = 256;

/// Why a stream can't continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The stream was aborted, by either end or because a frame was lost. Written bytes may not have arrived.
    #[error("the stream was reset: {0}")]
    Reset(Arc<str>),
    /// All memory for streams is reserved.
    #[error("all {BUFFERED_MAX} bytes of this host's stream buffers are reserved: try again later")]
    Full,
}

/// Counters since the start, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamStats {
    /// Streams that are open.
    pub open: u64,
    /// The sum of their windows, in bytes.
    pub reserved: u64,
    /// Bytes of data that were received.
    pub received: u64,
    /// Streams that were reset, by either end.
    pub resets: u64,
    /// Frames that were received for streams that are not open.
    pub strays: u64,
}

/// The streams of one host. Clones share their state.
#[derive(Clone)]
pub struct Streams(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    _pump: Mutex<JoinSet<()>>,
}

struct Shared {
    transport: Arc<dyn Transport>,
    subjects: Subjects,
    data_len_max: usize,
    table: Mutex<BTreeMap<(StreamId, Side), Arc<End>>>,
    reserved: AtomicU64,
    control_frames: mpsc::Sender<(Subject, Bytes)>,
    received: AtomicU64,
    resets: AtomicU64,
    strays: AtomicU64,
    opened: AtomicU64,
}

impl Streams {
    /// Starts the streams of the host at `address` over `transport`.
    ///
    /// # Errors
    /// If there is no connection.
    pub async fn start(
        transport: Arc<dyn Transport>,
        subjects: Subjects,
        address: &Address,
    ) -> Result<Self, TransportError> {
        let own = subjects
            .stream(address.as_str())
            .expect("an address is always a valid token");
        let frames_max = usize::try_from(BUFFERED_MAX / FRAME_COST_MIN).unwrap_or(usize::MAX);
        let frames = transport.subscribe(own, frames_max + CONTROL_FRAMES_MAX).await?;
        let (control_frames, queue) = mpsc::channel(CONTROL_FRAMES_MAX);
        let shared = Arc::new(Shared {
            data_len_max: FRAME_DATA_MAX.min(transport.payload_len_max().saturating_sub(FRAME_OVERHEAD)),
            transport: transport.clone(),
            subjects,
            table: Mutex::default(),
            reserved: AtomicU64::new(0),
            control_frames,
            received: AtomicU64::new(0),
            resets: AtomicU64::new(0),
            strays: AtomicU64::new(0),
            opened: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(pump::receive(shared.clone(), frames));
        tasks.spawn(pump::send(transport, queue));
        let _pump = Mutex::new(tasks);
        Ok(Self(Arc::new(Inner { shared, _pump })))
    }

    /// Prepares a stream for a call, and the [`Binder`] for the host that is called.
    ///
    /// # Errors
    /// If no memory for streams is left.
    pub fn prepare(&self) -> Result<(Duplex, Binder), StreamError> {
        let window = self.0.shared.reserve()?;
        let end = Arc::new(End::new(self.0.shared.clone(), Side::Caller, window));
        Ok((Duplex::new(end.clone()), Binder::new(end)))
    }

    /// Opens the callee's end of the stream `id` of a call from `from`.
    ///
    /// # Errors
    /// If no memory for streams is left, or the stream is open already.
    pub fn accept(&self, id: StreamId, from: &Address) -> Result<Duplex, StreamError> {
        let window = self.0.shared.reserve()?;
        let end = Arc::new(End::new(self.0.shared.clone(), Side::Callee, window));
        if !end.route_to(id, from) {
            return Err(StreamError::Reset("a stream with this id is already open".into()));
        }
        end.grant();
        Ok(Duplex::new(end))
    }

    /// Resets the streams to and from a host that has gone.
    pub fn peer_gone(&self, peer: &Address) {
        for end in self.0.shared.ends() {
            if end.is_with(peer) {
                end.reset_here("the host at the other end is gone");
            }
        }
    }

    /// Counters since the start.
    pub fn stats(&self) -> StreamStats {
        let shared = &self.0.shared;
        StreamStats {
            open: shared.table().len() as u64,
            reserved: shared.reserved.load(Relaxed),
            received: shared.received.load(Relaxed),
            resets: shared.resets.load(Relaxed),
            strays: shared.strays.load(Relaxed),
        }
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, BTreeMap<(StreamId, Side), Arc<End>>> {
        self.table.lock()
    }

    fn ends(&self) -> Vec<Arc<End>> {
        let mut ends: Vec<_> = self.table().values().cloned().collect();
        // By age: ids are random, and a simulation must be reproducible from its seed.
        ends.sort_unstable_by_key(|end| end.opened);
        ends
    }

    fn reserve(&self) -> Result<u64, StreamError> {
        let window = |reserved: u64| {
            if reserved + WINDOW <= BUFFERED_MAX / 2 {
                WINDOW
            } else {
                WINDOW_MIN
            }
        };
        let more = |reserved: u64| Some(reserved + window(reserved)).filter(|sum| *sum <= BUFFERED_MAX);
        match self.reserved.fetch_update(Relaxed, Relaxed, more) {
            Ok(before) => Ok(window(before)),
            Err(_) => Err(StreamError::Full),
        }
    }
}
