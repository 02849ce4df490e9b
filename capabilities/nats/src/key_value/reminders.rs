//! Hides the earlier values of an expired key, so that a crash of the server cannot bring them back.
//!
//! The server does not record that a message was replaced (nats-server#8505). After a crash, it finds the replaced message in its files
//! again, unless the subject has a later message. That is harmless if the replaced message has expired too ([`super::revived`]).
//!
//! A write whose value expires before the message that it replaces therefore leaves a *reminder* in the stream. Each host looks for due
//! reminders, and writes a marker for their expired keys. The marker stays as long as the replaced message would have stayed.
//! The value itself has the usual TTL, so other clients need not know reminders.
//!
//! The subject of a reminder is `=due.SLOT.UNTIL.KEY`, where `KEY` stands for the four tokens of the key. A *slot* is a period of a few
//! seconds, so a host finds the due reminders without reading the others. `UNTIL` is the slot at whose start the marker may expire.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::{Instant, sleep};
use weft_capabilities::error_chain;

use super::expiry::{Due, FOREVER, now_ms};
use super::stream::{Stream, marker};
use crate::jetstream::{self, Failure};
use crate::link::{Connection, Link};
use crate::subjects::Subjects;

/// The first token of a reminder's subject. No namespace is encoded like that.
const TOKEN: &str = "=due";
/// The length of a slot, and the interval at which a host looks for reminders. Two slots and [`GRACE_MS`] are shorter than
/// [`super::stream::MARKER_TTL`], so the server's own marker hides the earlier values meanwhile, if the stream has such markers.
const SLOT_MS: u64 = 5_000;
/// The time for the server to remove an expired value, and for a new reminder to arrive before its slot ends.
const GRACE_MS: u64 = 2_000;
/// The factor between the steps to which distant slots are rounded.
const STEP_FACTOR: u64 = 16;
/// How often a host lists all reminders. That finds a reminder which was written into a past slot, for example because of a wrong clock.
const FULL_SWEEP_INTERVAL: Duration = Duration::from_mins(10);
/// A host that has missed more slots lists all reminders instead of asking for each slot.
const MISSED_SLOTS_MAX: u64 = 12;
/// The number of sweeps that fail in a row until the host warns. An election of the stream's leader is over by then.
const FAILURES_UNTIL_WARNING: u32 = 6;
/// The number of reminders that a host handles at once, which leaves most of the connection to actors.
const AT_ONCE: usize = 8;

type StreamLink = Link<Arc<Stream>>;

/// The request to keep a message in the subject of a key until the key's earlier values have expired.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reminder {
    slot: u64,
    /// The slot at whose start the earlier values have expired, or [`FOREVER`].
    until: u64,
    /// The subject of the key, without the prefix of the bucket.
    key: String,
}

impl Reminder {
    /// The reminder for a value that expires at `due`, and replaces a message that would have stayed until `replaced_until_ms`.
    /// Returns `None` if the value stays at least as long.
    pub(super) fn after_write(key: &str, due: Due, replaced_until_ms: u64) -> Option<Self> {
        (replaced_until_ms > due.at_ms()).then(|| {
            let now_ms = now_ms();
            Self {
                slot: slot_for(key, due.at_ms(), now_ms),
                until: until_for(replaced_until_ms, now_ms),
                key: key.to_owned(),
            }
        })
    }

    fn parse(prefix: &str, subject: &str) -> Option<Self> {
        let rest = subject.strip_prefix(prefix)?.strip_prefix(TOKEN)?;
        let (slot, rest) = rest.strip_prefix('.')?.split_once('.')?;
        let (until, key) = rest.split_once('.')?;

        Some(Self {
            slot: slot.parse().ok()?,
            until: match until {
                "never" => FOREVER,
                slot => slot.parse().ok()?,
            },
            key: key.to_owned(),
        })
    }

    pub(super) fn subject(&self, prefix: &str) -> String {
        let Self { slot, until, key } = self;
        match *until {
            FOREVER => format!("{prefix}{TOKEN}.{slot}.never.{key}"),
            until => format!("{prefix}{TOKEN}.{slot}.{until}.{key}"),
        }
    }

    /// Stores the reminder. `written` is the sequence of the expiring value, which must be stored already.
    pub(super) async fn store(
        &self,
        connection: &Connection,
        stream: &Stream,
        prefix: &str,
        written: u64,
    ) -> Result<(), Failure> {
        let payload = format!("{written} {}", stream.created().unwrap_or_default());

        // The header of a marker keeps other clients from listing the reminder as a key.
        let stored = jetstream::publish(
            connection,
            self.subject(prefix),
            Some(marker(None)),
            payload.into(),
        );
        skip_if_full(stored.await.map(drop), ())
    }

    /// Marks the key if it has expired, or leaves a later reminder if it is still alive. Then removes this reminder.
    async fn handle(self, connection: &Connection, stream: &Stream, prefix: &str) -> Result<(), Failure> {
        let subject = self.subject(prefix);
        let question = json!({ "last_by_subj": subject });
        let Some(stored) = jetstream::stored(connection, stream.name(), &question).await? else {
            return Ok(());
        };

        let written = sequence_in(&stored.payload, stream.current(connection).await.created);
        self.hide_earlier_values(connection, stream, prefix, written.unwrap_or_default())
            .await?;

        jetstream::purge(connection, stream.name(), &subject, Some(stored.sequence + 1)).await
    }

    async fn hide_earlier_values(
        self,
        connection: &Connection,
        stream: &Stream,
        prefix: &str,
        written: u64,
    ) -> Result<(), Failure> {
        let subject = format!("{prefix}{}", self.key);
        let until_ms = self.until.saturating_mul(SLOT_MS);
        if until_ms <= now_ms() {
            return Ok(());
        }

        // A message from before the expiring value exists only if a crash has already brought it back.
        let last = stream.last(connection, &subject).await?;
        let is_revived = last.sequence < written;
        if !is_revived && last.stays_until_ms >= until_ms {
            return Ok(());
        }

        let is_alive = !is_revived && last.value.is_some();
        if !is_alive {
            let marked = stream.mark_expired(connection, &subject, last.sequence, until_ms);
            if skip_if_full(marked.await, true)? {
                return Ok(());
            }
        }

        // If another write has prevented the marker, the key is checked again at once.
        let due_ms = if is_alive { last.stays_until_ms } else { 0 };
        let later = Self {
            slot: slot_for(&self.key, due_ms, now_ms()),
            ..self
        };
        later.store(connection, stream, prefix, written).await
    }
}

/// A full stream takes neither reminders nor markers. Its keys expire without them, so that the stream gets room again.
fn skip_if_full<T>(written: Result<T, Failure>, skipped: T) -> Result<T, Failure> {
    match written {
        Err(Failure::Refused(refusal)) if refusal.means_full() => Ok(skipped),
        written => written,
    }
}

/// The step to which a slot is rounded. It grows with the distance from `now_ms`, so that all writes of a key share a few reminders.
fn step_for(slot: u64, now_ms: u64) -> u64 {
    let distance = slot.saturating_sub(now_ms / SLOT_MS).max(1);
    STEP_FACTOR.pow(distance.ilog(STEP_FACTOR))
}

/// The slot in which `key` is checked if it expires at `due_ms`. A distant slot is rounded down, so such a key is checked several times.
fn slot_for(key: &str, due_ms: u64, now_ms: u64) -> u64 {
    // Each key has its own offset, because a crowded slot would delay the markers of later slots.
    let offset = u64::from_str_radix(&jetstream::hash(key, 8), 16).unwrap_or_default();

    let slot = due_ms.max(now_ms).saturating_add(GRACE_MS) / SLOT_MS;
    slot - slot.wrapping_add(offset) % step_for(slot, now_ms)
}

/// A slot at whose start a message with the expiry `due_ms` has expired. No margin is added, because a marker hands its own time on
/// to the next marker of its key.
fn until_for(due_ms: u64, now_ms: u64) -> u64 {
    if due_ms == FOREVER {
        return FOREVER;
    }
    let slot = due_ms.div_ceil(SLOT_MS);
    slot.next_multiple_of(step_for(slot, now_ms))
}

/// The sequence in a reminder's payload, if it is from the stream that was `created` at that time. In a copy with new sequences,
/// that number would make live values look revived.
fn sequence_in(payload: &[u8], created: Option<Timestamp>) -> Option<u64> {
    let (sequence, of_stream) = str::from_utf8(payload).ok()?.split_once(' ')?;
    let is_own = of_stream.parse::<Timestamp>().ok()? == created?;
    sequence.parse().ok().filter(|_| is_own)
}

/// How far a host has handled the reminders.
struct Progress {
    /// The first slot that has not been swept.
    next_slot: u64,
    fully_swept: Instant,
}

/// Handles due reminders until the link is closed. `prefix` begins the subjects of all keys.
pub(super) async fn sweep(link: Arc<StreamLink>, prefix: String) {
    let mut progress = Progress {
        next_slot: 0,
        fully_swept: Instant::now(),
    };
    let mut failures = 0_u32;

    while let Some((_, stream)) = link.up().await {
        if stream.takes_reminders() {
            let swept = sweep_ended_slots(&link, &prefix, &mut progress).await;
            failures = if swept.is_ok() {
                0
            } else {
                failures.saturating_add(1)
            };

            if let Err(failure) = swept
                && failures == FAILURES_UNTIL_WARNING
            {
                tracing::warn!(
                    stream = stream.name(),
                    error = error_chain(&failure),
                    "failed to mark expired keys, so their earlier values can return after a crash of the NATS server"
                );
            }
        }

        sleep(Duration::from_millis(SLOT_MS)).await;
    }
}

async fn sweep_ended_slots(link: &StreamLink, prefix: &str, progress: &mut Progress) -> Result<(), Failure> {
    let current = now_ms() / SLOT_MS;
    let has_fallen_behind = current.saturating_sub(progress.next_slot) > MISSED_SLOTS_MAX;

    if has_fallen_behind || progress.fully_swept.elapsed() > FULL_SWEEP_INTERVAL {
        handle_before(link, prefix, &format!("{prefix}{TOKEN}.>"), current).await?;
        progress.fully_swept = Instant::now();
    } else {
        for slot in progress.next_slot..current {
            handle_before(link, prefix, &format!("{prefix}{TOKEN}.{slot}.>"), current).await?;
        }
    }

    progress.next_slot = current;
    Ok(())
}

/// Handles the reminders that match `filter`, and whose slots are before the slot `current`.
async fn handle_before(link: &StreamLink, prefix: &str, filter: &str, current: u64) -> Result<(), Failure> {
    let (_, stream) = link.connection().await?;
    let handle = |reminder: Reminder| {
        link.within(link.deadline(), async move {
            let (connection, stream) = link.connection().await?;
            reminder.handle(&connection, &stream, prefix).await
        })
    };

    let mut subjects = Subjects::new(stream.name(), filter);
    while let Some(section) = subjects.next_on(link).await? {
        let due: Vec<_> = section
            .iter()
            .filter_map(|subject| Reminder::parse(prefix, subject))
            .filter(|reminder| reminder.slot < current)
            .collect();
        stream::iter(due)
            .map(Ok)
            .try_for_each_concurrent(AT_ONCE, handle)
            .await?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    proptest! {
        #[test]
        fn key_is_checked_soon_after_it_has_expired_and_only_a_few_times_before(
            key in "[a-z]{8}",
            start_ms in NOW_MS..2 * NOW_MS,
            ttl_ms in prop_oneof![1..200_000_u64, 1..3_650 * DAY_MS],
        ) {
            let due_ms = start_ms + ttl_ms;
            let mut now_ms = start_ms;
            let mut checks = 0;
            while now_ms < due_ms + GRACE_MS {
                let slot_end_ms = (slot_for(&key, due_ms, now_ms) + 1) * SLOT_MS;
                prop_assert!(slot_end_ms >= now_ms + GRACE_MS);
                now_ms = slot_end_ms;
                checks += 1;
            }

            prop_assert!(now_ms <= due_ms + GRACE_MS + SLOT_MS);
            prop_assert!(checks <= 7);
        }

        #[test]
        fn time_of_a_marker_stays_near_the_expiry_however_often_it_is_handed_on(
            start_ms in NOW_MS..2 * NOW_MS,
            ttl_ms in prop_oneof![1..200_000_u64, 1..3_650 * DAY_MS],
        ) {
            let due_ms = start_ms + ttl_ms;
            let until_ms = (0..100).fold(due_ms, |until_ms, round| until_for(until_ms, start_ms + round) * SLOT_MS);

            prop_assert!((due_ms..=due_ms + 2 * ttl_ms + 2 * SLOT_MS).contains(&until_ms));
        }

        #[test]
        fn any_time_gives_a_reminder_that_its_subject_describes(due_ms: u64, until_ms in prop_oneof![any::<u64>(), Just(FOREVER)]) {
            let reminder = Reminder {
                slot: slot_for("key", due_ms, NOW_MS),
                until: until_for(until_ms, NOW_MS),
                key: "default.shop.=.key".to_owned(),
            };
            prop_assert_eq!(Reminder::parse("$KV.b.", &reminder.subject("$KV.b.")), Some(reminder));
        }
    }

    #[test]
    fn key_that_is_written_every_second_has_few_reminders() {
        let writes = (NOW_MS..NOW_MS + DAY_MS).step_by(1_000);
        let slots: HashSet<_> = writes
            .map(|now_ms| slot_for("key", now_ms + DAY_MS, now_ms))
            .collect();
        assert!(slots.len() <= 6, "{slots:?}");
    }

    #[test]
    fn keys_with_the_same_long_ttl_do_not_crowd_a_slot() {
        let keys = (0..1_000).map(|number| number.to_string());
        let slots: HashSet<_> = keys.map(|key| slot_for(&key, NOW_MS + DAY_MS, NOW_MS)).collect();
        assert!(slots.len() > 800, "{}", slots.len());
    }

    #[test]
    fn sequence_counts_only_in_the_stream_for_which_it_was_written() {
        let payload = b"7 2027-01-01T00:00:00.5Z";
        for (created, sequence) in [
            ("2027-01-01T00:00:00.500Z", Some(7)),
            ("2027-01-02T00:00:00Z", None),
            ("", None),
        ] {
            assert_eq!(sequence_in(payload, created.parse().ok()), sequence);
        }
    }
}
