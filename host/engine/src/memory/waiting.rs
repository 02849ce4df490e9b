//! Lists the invocations that have responded, and that wait for nothing but a timer.
//!
//! Such an invocation has no slot, but its instance still occupies the pool and memory. It is therefore *displaced* if a new
//! invocation needs those.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::guests;

/// The most invocations of one actor that wait for timers. By default, as many can run, so they need at most as much memory again.
const WAITING_MAX: usize = 1_000;

/// Tells an invocation that it is displaced. The invocation drops the inner sender after its instance.
type Displace = oneshot::Sender<oneshot::Sender<()>>;
/// When the timer of an invocation is due, and a number that makes the key unique.
type Key = (Instant, u64);
type Waits = HashMap<Arc<str>, BTreeMap<Key, Displace>>;

/// The waiting invocations of each actor. The pool and the memory belong to the whole process.
static WAITING: LazyLock<Mutex<Waits>> = LazyLock::new(Mutex::default);

/// Says that an invocation must end. Drop it after the instance, because that wakes the invocation that needs the room.
pub struct Displaced {
    _successor: Option<oneshot::Sender<()>>,
}

/// An entry of [`WAITING`], which is removed on drop.
struct Entry<'a> {
    actor: &'a Arc<str>,
    key: Key,
}

impl<'a> Entry<'a> {
    fn new(actor: &'a Arc<str>, due: Instant, displace: Displace) -> Self {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let key = (due, NUMBER.fetch_add(1, Relaxed));

        let mut waiting = WAITING.lock();
        let own = waiting.entry(actor.clone()).or_default();
        own.insert(key, displace);

        // An invocation is also displaced when its sender is dropped.
        if own.len() > WAITING_MAX {
            own.pop_last();
        } else if !guests::have_room() {
            take_least_urgent(&mut waiting);
        }
        Self { actor, key }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut waiting = WAITING.lock();
        let Some(own) = waiting.get_mut(self.actor) else {
            return;
        };

        own.remove(&self.key);
        if own.is_empty() {
            waiting.remove(self.actor);
        }
    }
}

/// Takes the latest timer of the actor with the most timers, because that timer is the most likely to be forgotten.
fn take_least_urgent(waiting: &mut Waits) -> Option<Displace> {
    let (_, displace) = waiting.values_mut().max_by_key(|own| own.len())?.pop_last()?;
    Some(displace)
}

/// Ends one waiting invocation, and waits until its instance has left the pool. Returns `false` if no invocation is waiting.
pub async fn displace_one() -> bool {
    let Some(displace) = take_least_urgent(&mut WAITING.lock()) else {
        return false;
    };

    let (successor, is_gone) = oneshot::channel();
    let _ = displace.send(successor);
    let _ = is_gone.await;
    true
}

/// Lists an invocation of `actor` whose timer is `due`, until `wait` ends.
///
/// # Errors
/// If the invocation is displaced first.
pub async fn unless_displaced<T>(
    actor: &Arc<str>,
    due: Instant,
    wait: impl Future<Output = T>,
) -> Result<T, Displaced> {
    let (displace, displaced) = oneshot::channel();
    let _entry = Entry::new(actor, due, displace);

    tokio::select! {
        ended = wait => Ok(ended),
        successor = displaced => Err(Displaced { _successor: successor.ok() }),
    }
}
