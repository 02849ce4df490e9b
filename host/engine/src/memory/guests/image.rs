//! Charges an instance for the pages of a large initial memory that it has written.
//!
//! All instances of a component share its initial memory, the *image*, until they write to a page. An interpreter's image has
//! tens of megabytes, of which a request changes one or two. The first write to a page causes a page fault, so a [`WriteMeter`]
//! counts the faults of the thread while it runs the guest. Other faults of that thread count too, which errs on the safe side.
//!
//! A write cannot be refused. The meter therefore says at each epoch tick whether the guest may continue. One instruction can fill
//! a whole image, so the unwritten images of the guests that are on a processor must fit as well.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_os::platform;

use super::{Account, GUESTS, OWN_PER_FREE, Share};
use crate::memory::restored::drop_restored;

/// Smaller images are estimated, because measuring costs two system calls for each poll.
const MEASURED_LEN_MIN: u64 = 4 << 20;

/// The bytes that the guests on a processor could still write to their images.
static EXPOSED: AtomicU64 = AtomicU64::new(0);

/// The pages that one instance has written.
#[derive(Debug)]
pub struct ImageWrites(Mutex<Written>);

#[derive(Debug, Default)]
struct Written {
    bytes: u64,
    image_len: u64,
    memory_len: u64,
    /// The bytes that the instance is charged for its size, which include the pages by which its memory has grown.
    prepaid: u64,
    /// The written bytes beyond `prepaid`.
    share: Share,
}

impl ImageWrites {
    /// Returns `None` if the image is small, or if the system does not count one fault for each page.
    pub(super) fn of(account: &Arc<Account>, image_len: u64) -> Option<Arc<Self>> {
        (image_len >= MEASURED_LEN_MIN && platform::counts_page_faults()).then(|| {
            Arc::new(Self(Mutex::new(Written {
                image_len,
                share: Share::empty(Some(account.clone())),
                ..Written::default()
            })))
        })
    }

    pub(super) fn resize(&self, image_len: u64, memory_len: u64, prepaid: u64) {
        let mut written = self.0.lock();
        written.image_len = image_len;
        written.memory_len = memory_len.max(image_len);
        written.prepaid = prepaid;
    }

    fn add(&self, bytes: u64) {
        let mut written = self.0.lock();
        written.bytes = (written.bytes + bytes).min(written.memory_len);

        let unpaid = written.bytes.saturating_sub(written.prepaid);
        written.share.raise_to(unpaid);
    }

    fn unwritten_len(&self) -> u64 {
        let written = self.0.lock();
        written.image_len.saturating_sub(written.bytes)
    }

    /// A running guest is ended later than a new one is refused, so that an overload rejects calls before they start.
    fn fits(&self) -> bool {
        let [used, max] = [&GUESTS.used, &GUESTS.max].map(|bytes| bytes.load(Relaxed));
        !is_at_risk(used, EXPOSED.load(Relaxed), max)
            && !self.0.lock().share.is_unfair(&GUESTS, 0, 2 * OWN_PER_FREE)
    }
}

/// Whether guests exceed the budget `max`, or could use up most of the host's headroom before the next check. Below half of the
/// budget, `exposed` is ignored, because a machine with many processors would otherwise run nothing.
fn is_at_risk(used: u64, exposed: u64, max: u64) -> bool {
    used > max || used > max / 2 && used + exposed > max.saturating_add(max / 12)
}

/// Measures the writes of one invocation. All methods must be called on the thread that polls the invocation.
#[derive(Debug, Default)]
pub struct WriteMeter {
    image: Weak<ImageWrites>,
    running: Option<Running>,
}

/// The start of a period in which the guest is on a processor.
#[derive(Debug)]
struct Running {
    faults: u64,
    exposed: u64,
}

impl Drop for Running {
    fn drop(&mut self) {
        EXPOSED.fetch_sub(self.exposed, Relaxed);
    }
}

impl WriteMeter {
    /// Charges the faults from now on to `image`.
    pub fn watch(&mut self, image: &Arc<ImageWrites>) {
        self.pause();
        self.image = Arc::downgrade(image);
        self.resume();
    }

    /// Notes that the thread begins to run the guest.
    pub fn resume(&mut self) {
        self.running = self.image.upgrade().map(|image| {
            let exposed = image.unwritten_len();
            EXPOSED.fetch_add(exposed, Relaxed);
            Running {
                faults: faults_of_thread(),
                exposed,
            }
        });
    }

    /// Charges the faults since [`Self::resume`].
    pub fn pause(&mut self) {
        if let Some((running, image)) = self.running.take().zip(self.image.upgrade()) {
            let faults = faults_of_thread().saturating_sub(running.faults);
            image.add(faults * rustix::param::page_size() as u64);
        }
    }

    /// Charges the faults so far, and returns whether the host has room for the guest to continue.
    pub fn may_continue(&mut self) -> bool {
        self.pause();
        self.resume();
        self.image
            .upgrade()
            .is_none_or(|image| image.fits() || drop_restored() && image.fits())
    }
}

fn faults_of_thread() -> u64 {
    platform::thread_page_faults().map_or(0, |count| count as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwritten_images_count_only_when_the_budget_is_half_used() {
        for (used, exposed, expected) in [
            (500, 5_000, false),
            (700, 600, false),
            (700, 601, true),
            (1_201, 0, true),
        ] {
            assert_eq!(is_at_risk(used, exposed, 1_200), expected, "{used} and {exposed}");
        }
    }
}
