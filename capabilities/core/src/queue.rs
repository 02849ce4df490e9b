//! A bounded queue of messages or key changes, from a backend to a subscriber.
//!
//! Owns the limits, in items and in bytes, and the count of items that were dropped because the queue was full.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

/// The maximum number of bytes that wait in one queue, whatever the number of items.
pub(crate) const QUEUE_BYTES_MAX: usize = 16 << 20;

/// An item of a queue.
pub trait Queued {
    /// The item's size in bytes, for the queue's limit.
    fn weight(&self) -> usize;

    /// The key of an item that makes earlier items with this key unnecessary. Such items are merged when the queue is full.
    fn merge_key(&self) -> Option<&str> {
        None
    }
}

/// The subscriber's end of a queue.
pub struct Receiver<T> {
    queue: mpsc::Receiver<T>,
    overflow: Arc<Mutex<Overflow<T>>>,
    counts: Arc<Counts>,
    guard: Option<Box<dyn Send + Sync>>,
}

/// The backend's end of a [`Receiver`].
pub struct Sender<T> {
    queue: mpsc::Sender<T>,
    overflow: Arc<Mutex<Overflow<T>>>,
    counts: Arc<Counts>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            overflow: self.overflow.clone(),
            counts: self.counts.clone(),
        }
    }
}

/// The latest item of each key that has found the queue full. These items follow all that are in the queue.
struct Overflow<T> {
    keys: VecDeque<String>,
    items: HashMap<String, T>,
    bytes: usize,
}

impl<T: Queued> Overflow<T> {
    /// Returns `false` if the item would exceed a further [`QUEUE_BYTES_MAX`].
    fn insert(&mut self, piece: T) -> bool {
        let Some(key) = piece.merge_key().map(str::to_owned) else {
            return false;
        };
        let bytes = self.bytes + piece.weight() - self.items.get(&key).map_or(0, T::weight);
        if bytes > QUEUE_BYTES_MAX {
            return false;
        }

        self.bytes = bytes;
        if self.items.insert(key.clone(), piece).is_none() {
            self.keys.push_back(key);
        }
        true
    }

    fn pop(&mut self) -> Option<T> {
        let piece = self.items.remove(&self.keys.pop_front()?)?;
        self.bytes -= piece.weight();
        Some(piece)
    }
}

#[derive(Default)]
struct Counts {
    dropped: AtomicU64,
    bytes: AtomicUsize,
    /// Notified when an item was taken.
    taken: Notify,
    /// How many items the subscriber handles at once, or 0 until that is known.
    at_once: AtomicUsize,
    at_once_changed: Notify,
}

impl Counts {
    /// Counts `len` bytes if there is room for them.
    fn try_add(&self, len: usize) -> bool {
        let with = |bytes| fits(bytes, len).then_some(bytes + len);
        let added = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, with);
        added.is_ok()
    }

    fn subtract(&self, len: usize) {
        self.bytes.fetch_sub(len, Ordering::Relaxed);
        self.taken.notify_waiters();
    }
}

/// Whether a queue with `bytes` has room for `len` more. An empty queue accepts an item of any size.
fn fits(bytes: usize, len: usize) -> bool {
    bytes == 0 || bytes + len <= QUEUE_BYTES_MAX
}

/// Why an item was not queued.
#[derive(Debug)]
pub enum Refused<T> {
    /// The queue is full.
    Full(Box<T>),
    /// The receiver was dropped.
    Gone(Box<T>),
}

/// Creates a queue with room for `len_max` items (at least one) of [`QUEUE_BYTES_MAX`] bytes in all.
pub fn queue<T>(len_max: usize) -> (Sender<T>, Receiver<T>) {
    let (sender, queue) = mpsc::channel(len_max.max(1));
    let counts = Arc::<Counts>::default();
    let overflow = Arc::new(Mutex::new(Overflow {
        keys: VecDeque::new(),
        items: HashMap::new(),
        bytes: 0,
    }));
    let sender = Sender {
        queue: sender,
        overflow: overflow.clone(),
        counts: counts.clone(),
    };
    let guard = None;
    (
        sender,
        Receiver {
            queue,
            overflow,
            counts,
            guard,
        },
    )
}

impl<T: Queued> Receiver<T> {
    /// For backends: `guard` is dropped when the subscription ends. The backend then queues the items that it has
    /// already received, and drops its [`Sender`].
    #[must_use]
    pub fn until(mut self, guard: impl Send + Sync + 'static) -> Self {
        self.guard = Some(Box::new(guard));
        self
    }

    /// Returns the next item; `None` at the end of the stream. Cancel-safe.
    pub async fn next(&mut self) -> Option<T> {
        if self.counts.at_once.load(Ordering::Relaxed) == 0 {
            self.handle_at_once(usize::MAX);
        }

        {
            // The lock keeps a sender from filling the queue between the two looks.
            let mut overflow = self.overflow.lock();
            if self.queue.is_empty()
                && let Some(piece) = overflow.pop()
            {
                return Some(piece);
            }
        }

        let piece = self.queue.recv().await?;
        self.counts.subtract(piece.weight());
        Some(piece)
    }

    /// Says how many items the subscriber handles at once. A backend that counts each delivery as an attempt fetches no more than
    /// that, so that a waiting item uses no attempt, and is free for another subscriber. By default, there is no limit.
    pub fn handle_at_once(&self, count: usize) {
        if self.counts.at_once.swap(count, Ordering::Relaxed) != count {
            self.counts.at_once_changed.notify_one();
        }
    }

    /// Ends the subscription. [`Receiver::next`] still returns what has already arrived.
    pub fn end(&mut self) {
        self.guard = None;
    }

    /// How many items were dropped because the queue was full. A full queue drops the newest item, because it has
    /// already accepted the others.
    pub fn dropped(&self) -> u64 {
        self.counts.dropped.load(Ordering::Relaxed)
    }
}

impl<T: Queued> Sender<T> {
    /// Queues an item if there is room.
    ///
    /// # Errors
    /// Returns the item if the queue is full or its receiver was dropped.
    pub fn try_send(&self, piece: T) -> Result<(), Refused<T>> {
        // Check this first, because items left in a closed queue still count towards the byte limit.
        if self.queue.is_closed() {
            return Err(Refused::Gone(Box::new(piece)));
        }
        let weight = piece.weight();
        if !self.counts.try_add(weight) {
            return Err(Refused::Full(Box::new(piece)));
        }
        let sent = self.queue.try_send(piece).map_err(|error| match error {
            mpsc::error::TrySendError::Full(piece) => Refused::Full(Box::new(piece)),
            mpsc::error::TrySendError::Closed(piece) => Refused::Gone(Box::new(piece)),
        });
        if sent.is_err() {
            self.counts.subtract(weight);
        }
        sent
    }

    /// Queues an item. If the queue is full, the item is merged by its key, or else dropped and counted. Returns false if the
    /// receiver was dropped.
    pub fn offer(&self, piece: T) -> bool {
        let mut overflow = self.overflow.lock();
        // An item must not overtake an earlier one with its key.
        let piece = if overflow.keys.is_empty() || self.queue.is_closed() {
            match self.try_send(piece) {
                Ok(()) => return true,
                Err(Refused::Gone(_)) => return false,
                Err(Refused::Full(piece)) => *piece,
            }
        } else {
            piece
        };

        if !overflow.insert(piece) {
            self.count_dropped();
        }
        true
    }

    /// Whether [`Self::try_send`] would find the queue too full for an item of this weight.
    pub fn is_full(&self, weight: usize) -> bool {
        let bytes = self.counts.bytes.load(Ordering::Relaxed);
        !self.queue.is_closed() && (self.queue.capacity() == 0 || !fits(bytes, weight))
    }

    /// Waits until the queue is not [full](Self::is_full).
    pub async fn wait_for_room(&self, weight: usize) {
        loop {
            // Registered before the check, so that no notification is missed.
            let taken = self.counts.taken.notified();
            if !self.is_full(weight) {
                return;
            }
            tokio::select! {
                () = taken => {}
                () = self.queue.closed() => return,
            }
        }
    }

    /// Queues an item as soon as there is room, for backends that store what is not taken. Returns false if the
    /// receiver was dropped.
    pub async fn send(&self, piece: T) -> bool {
        let Ok(place) = self.queue.reserve().await else {
            return false;
        };
        loop {
            // Registered before the check, so that no notification is missed.
            let taken = self.counts.taken.notified();
            if self.counts.try_add(piece.weight()) {
                place.send(piece);
                return true;
            }
            tokio::select! {
                () = taken => {}
                () = self.queue.closed() => return false,
            }
        }
    }

    /// The count of [`Receiver::handle_at_once`]. It is 1 until the subscriber has begun to read.
    pub fn handled_at_once(&self) -> usize {
        self.counts.at_once.load(Ordering::Relaxed).max(1)
    }

    /// Waits until [`Self::handled_at_once`] may have changed. Only one task may wait.
    pub async fn handled_at_once_changed(&self) {
        self.counts.at_once_changed.notified().await;
    }

    /// Counts an item that was dropped because the queue was full.
    pub fn count_dropped(&self) {
        self.count_lost(1);
    }

    /// Counts items that were lost before they reached this queue.
    pub fn count_lost(&self, pieces: u64) {
        self.counts.dropped.fetch_add(pieces, Ordering::Relaxed);
    }

    /// Waits until the receiver is dropped.
    pub async fn receiver_dropped(&self) {
        self.queue.closed().await;
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}
