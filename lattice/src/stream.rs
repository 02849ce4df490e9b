//! Bidirectional byte streams between two hosts, for data that is too long for a call, or unknown when it is made.
//!
//! Owns the guarantee that a reader gets exactly the written bytes in order, or a prefix of them and a reset. Each direction
//! ends by itself, and a reader that stalls only stalls its own direction. Must not know what the bytes are. A stream
//! belongs to a call: the caller prepares it ([`Streams::prepare`]), the client binds it to the host that it calls, and the
//! callee finds it in the invocation.
//!
//! A stream is never refused. It holds at most its window, so the limits on connections and instances bound all of them.
//!
//! `end.rs` is one end as a state machine, `windows.rs` shares out the large windows, `handle.rs` has the handles for users,
//! and `pump.rs` has the two tasks of a host.

mod end;
mod handle;
mod pump;
mod windows;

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
use self::windows::LargeWindows;
pub(crate) use self::windows::Owner;
use crate::envelope::{Side, StreamId};
use crate::subject::{Address, Subject, Subjects};
use crate::transport::{Transport, TransportError};

/// Unread bytes that all streams of a host may hold beyond their small windows.
pub(crate) const BUFFERED_MAX: u64 = 128 << 20;

/// The window of a stream that transfers much: the bytes that may be in transit. With a round trip of 5 ms, it allows 50 MB/s.
pub const WINDOW: u64 = 256 << 10;

/// The window with which every stream begins. A callee may send this much before it gets any credit.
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
    /// The other end reads nothing more. It may still write.
    #[error("the other end has stopped reading")]
    Stopped,
}

/// The facts of a call that concern its stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) owner: Owner,
    /// The longest message that the other end receives.
    pub(crate) message_len_max: usize,
}

impl Default for Terms {
    fn default() -> Self {
        Self {
            owner: Owner::default(),
            message_len_max: usize::MAX,
        }
    }
}

/// Counters since the start, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamStats {
    /// Streams that are open.
    pub open: u64,
    /// The bytes by which their windows have grown.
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
    /// The pump, and the tasks of [`Streams::spawn`].
    tasks: Mutex<JoinSet<()>>,
}

struct Shared {
    transport: Arc<dyn Transport>,
    subjects: Subjects,
    table: Mutex<BTreeMap<(StreamId, Side), Arc<End>>>,
    large_windows: Mutex<LargeWindows>,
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
            transport: transport.clone(),
            subjects,
            table: Mutex::default(),
            large_windows: Mutex::default(),
            control_frames,
            received: AtomicU64::new(0),
            resets: AtomicU64::new(0),
            strays: AtomicU64::new(0),
            opened: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(pump::receive(shared.clone(), frames));
        tasks.spawn(pump::send(transport, queue));
        let tasks = Mutex::new(tasks);
        Ok(Self(Arc::new(Inner { shared, tasks })))
    }

    /// Prepares a stream for a call, and the [`Binder`] for the host that is called.
    pub fn prepare(&self) -> (Duplex, Binder) {
        let end = Arc::new(End::new(self.0.shared.clone(), Side::Caller));
        (Duplex::new(end.clone()), Binder::new(end))
    }

    /// Opens the callee's end of the stream `id` of a call from `from`.
    ///
    /// # Errors
    /// If the stream is open already.
    pub fn accept(&self, id: StreamId, from: &Address) -> Result<Duplex, StreamError> {
        let end = Arc::new(End::new(self.0.shared.clone(), Side::Callee));
        if !end.route_to(id, from) {
            return Err(StreamError::Reset("a stream with this id is already open".into()));
        }
        end.grant();
        Ok(Duplex::new(end))
    }

    /// Runs a writer that outlasts its call. The task must end with its stream, and is aborted with the last clone of `self`.
    pub fn spawn(&self, writing: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(writing);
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
        let open = shared.table().len() as u64;
        StreamStats {
            open,
            reserved: shared.large_windows.lock().reserved(),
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
}
