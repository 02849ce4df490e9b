//! Scheduled backups of a provider: the setting in the manifest, the record of the last result, and when a backup is due.
//!
//! This module must not know the clock, or how a backup is made.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::fault::Spanned;
use crate::name::ProviderName;
use crate::trigger::schedule::{EVERY_LEN_MAX, Timetable};
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional, required};
use crate::yaml::tree::Entry;

/// The number of backups that are kept by default.
pub const KEEP_DEFAULT: u32 = 24;
/// The limit of `keep`. A limit is needed because each backup lists all retained backups.
const KEEP_MAX: u64 = 10_000;
/// The longest reason of a failure that is stored, in characters.
const REASON_LEN_MAX: usize = 500;
/// The pause after the first failure, in seconds. It doubles with each failure, up to [`RETRY_MAX_S`].
const RETRY_MIN_S: u64 = 15;
const RETRY_MAX_S: u64 = 900;
/// A backup is overdue if it is late by one period of its schedule. That period is clamped to this range of seconds.
const GRACE_MIN_S: u64 = 60;
const GRACE_MAX_S: u64 = 3_600;

/// When a provider is backed up, and where to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The cron expression, in UTC.
    pub every: String,
    /// The blob store that receives the backups. It belongs to the same app.
    pub to: ProviderName,
    /// How many backups are kept.
    pub keep: u32,
}

/// The results of a provider's scheduled backups. All times are seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The provider that is backed up.
    pub provider: ProviderName,
    /// When the leader first saw the provider's setting.
    pub since: u64,
    /// The last backup that succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<LastBackup>,
    /// The last attempt, if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<BackupFailure>,
}

/// A backup that succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// When it began.
    pub at: u64,
    /// Its size in bytes.
    pub bytes: u64,
    /// The name and the revision of the blob store that received it. After a change, that store may lack the backup.
    #[serde(default)]
    pub target: String,
}

/// Attempts that failed in a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// When the first attempt failed.
    pub since: u64,
    /// When the last attempt failed.
    pub at: u64,
    /// The number of attempts.
    pub count: u32,
    /// Why the last attempt failed.
    pub reason: String,
}

impl BackupRecord {
    /// The record of a schedule that began at `since`, before its first attempt.
    pub fn new(provider: ProviderName, since: u64) -> Self {
        Self {
            v: crate::encoding::VERSION,
            provider,
            since,
            last: None,
            failure: None,
        }
    }

    /// Notes the result of an attempt from `began` to `now`. Returns the words for an event if backups fail or succeed from now on. Other
    /// results are no events, so that backups do not push other events out.
    pub fn note(&mut self, result: Result<LastBackup, String>, began: u64, now: u64) -> Option<&'static str> {
        let before = self.failure.take();
        match result {
            Ok(backup) => {
                self.last = Some(backup);
                before.map(|_| "succeeds again")
            }
            Err(reason) => {
                self.failure = Some(BackupFailure {
                    since: before.as_ref().map_or(began, |before| before.since),
                    at: now,
                    count: before.as_ref().map_or(0, |before| before.count).saturating_add(1),
                    reason: crate::text::one_line(&reason, REASON_LEN_MAX),
                });
                before.is_none().then_some("fails")
            }
        }
    }
}

/// Why a schedule of backups is not valid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPolicy(String);

impl BackupPolicy {
    /// Checks a policy that does not come from a manifest.
    ///
    /// # Errors
    /// If the cron expression is not valid, or `keep` is out of range.
    pub fn check(&self) -> Result<(), InvalidPolicy> {
        if !(1..=KEEP_MAX).contains(&self.keep.into()) {
            return Err(InvalidPolicy(format!(
                "between 1 and {KEEP_MAX} backups can be kept"
            )));
        }
        if self.every.len() > EVERY_LEN_MAX {
            return Err(InvalidPolicy(format!(
                "a schedule is limited to {EVERY_LEN_MAX} bytes"
            )));
        }
        Timetable::in_utc(&self.every).map(drop).map_err(InvalidPolicy)
    }

    /// The first tick of the schedule after `time`.
    fn tick_after(&self, time: u64) -> Option<u64> {
        let time = Timestamp::from_second(i64::try_from(time).ok()?).ok()?;
        let tick = Timetable::in_utc(&self.every).ok()?.after(time)?;
        u64::try_from(tick.as_second()).ok()
    }

    /// Whether a backup should begin `now`. The first backup begins at once.
    pub fn is_due(&self, record: &BackupRecord, now: u64) -> bool {
        // A time in the future was written by a clock that was ahead, and must not stop the backups.
        let has_ticked =
            |at| at > now.saturating_add(GRACE_MIN_S) || self.tick_after(at).is_some_and(|tick| tick <= now);
        match (&record.failure, &record.last) {
            (Some(failure), _) => {
                let pause = RETRY_MIN_S << failure.count.saturating_sub(1).min(8);
                has_ticked(failure.at) || failure.at.saturating_add(pause.min(RETRY_MAX_S)) <= now
            }
            (None, Some(last)) => has_ticked(last.at),
            (None, None) => true,
        }
    }

    /// Returns the time at which the next backup was due, if that backup is overdue at `now`.
    pub fn overdue_since(&self, record: &BackupRecord, now: u64) -> Option<u64> {
        let due = match &record.last {
            Some(last) => self.tick_after(last.at)?,
            None => record.since,
        };
        let next = self.tick_after(due)?;
        let period = self.tick_after(next)? - next;
        (now > due + period.clamp(GRACE_MIN_S, GRACE_MAX_S)).then_some(due)
    }
}

pub(crate) static KEYS: Object = Object {
    place: "a provider's `backup`",
    keys: &[
        required(
            "every",
            "Cron expression in UTC, as in a schedule, such as `@hourly` or `0 3 * * *`.",
            Shape::Text {
                len_max: EVERY_LEN_MAX,
            },
        ),
        required(
            "to",
            "Provider of this app with the capability `blob-store` that receives the backups.",
            Shape::Label,
        ),
        optional(
            "keep",
            "Number of backups that are kept. The oldest is deleted once a new one is complete. Default: 24.",
            Shape::Count(1..=KEEP_MAX),
        ),
    ],
};

impl Reader {
    /// Reads the key `backup` of a provider. The returned span points at the value of `to`.
    pub(crate) fn backup(&mut self, has_backups: bool, entry: &Entry) -> Option<Spanned<BackupPolicy>> {
        if !has_backups {
            let text = "only the backends `redb`, `sqlite` and `fs`, and stores on `nats` without a `url`, are backed up by Weft: remove this key, and use the \
                        backend's own backup tools";
            return self.checked("backup", &entry.node, Err(text.to_owned()));
        }
        let fields = self.object(entry.key_span, &entry.node, &KEYS)?;
        let every = fields.get("every").and_then(|entry| self.cron(entry));
        let keep = fields
            .get("keep")
            .and_then(|entry| self.count(entry, &(1..=KEEP_MAX)));
        let to = fields.get("to")?;
        let name = self.label(&to.node)?;
        self.known_provider(&name, to.node.span);
        let policy = BackupPolicy {
            every: every?,
            to: self.own_provider(&name)?,
            keep: keep
                .and_then(|keep| u32::try_from(keep).ok())
                .unwrap_or(KEEP_DEFAULT),
        };
        Some(Spanned::new(policy, to.node.span))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;

    fn hourly(last: Option<u64>, failure: Option<(u64, u32)>) -> (BackupPolicy, BackupRecord) {
        let policy = BackupPolicy {
            every: "@hourly".to_owned(),
            to: "a/b/safe".parse().unwrap(),
            keep: 1,
        };
        let record = BackupRecord {
            v: 1,
            provider: "a/b/c".parse().unwrap(),
            since: HOUR,
            last: last.map(|at| LastBackup {
                at,
                bytes: 1,
                target: String::new(),
            }),
            failure: failure.map(|(at, count)| BackupFailure {
                since: at,
                at,
                count,
                reason: String::new(),
            }),
        };
        (policy, record)
    }

    #[test]
    fn backup_is_due_at_first_at_each_tick_and_after_a_growing_pause() {
        for (last, failure, now, expected) in [
            (None, None, HOUR, true),
            (Some(HOUR), None, 2 * HOUR - 1, false),
            (Some(HOUR), None, 2 * HOUR, true),
            (Some(9 * HOUR), None, 2 * HOUR, true),
            (None, Some((HOUR, 1)), HOUR + 14, false),
            (None, Some((HOUR, 1)), HOUR + 15, true),
            (None, Some((HOUR, 1_000)), HOUR + 899, false),
            (None, Some((HOUR, 1_000)), HOUR + 900, true),
        ] {
            let (policy, record) = hourly(last, failure);
            assert_eq!(policy.is_due(&record, now), expected, "{record:?} {now}");
        }
    }

    #[test]
    fn backup_is_overdue_one_period_after_its_tick() {
        let (policy, record) = hourly(Some(HOUR), None);
        assert_eq!(policy.overdue_since(&record, 3 * HOUR), None);
        assert_eq!(policy.overdue_since(&record, 3 * HOUR + 1), Some(2 * HOUR));
        assert_eq!(
            policy.overdue_since(&hourly(None, None).1, 2 * HOUR + 1),
            Some(HOUR)
        );
    }

    #[test]
    fn setting_is_checked_and_written_as_it_was_read() {
        let parse = |backend: &str, target: &str| {
            let text = format!(
                "apiVersion: weft/v1\nname: a\nproviders:\n  safe: {{ capability: {target} }}\n  db: {{ capability: sql, backend: \
                 {backend}, backup: {{ every: '@hourly', to: safe }} }}"
            );
            crate::parse("app.yaml", &text).map_err(|faults| faults.to_string())
        };
        let written = parse("sqlite", "blob-store, backend: fs").unwrap().to_yaml();
        assert!(written.contains("keep: 24"), "{written}");
        assert_eq!(crate::parse("app.yaml", &written).unwrap().to_yaml(), written);
        for (backend, target, expected) in [
            ("postgres", "blob-store, backend: fs", "only the backends"),
            ("sqlite", "key-value, backend: redb", "not a blob store"),
            (
                "sqlite",
                "blob-store, backend: memory",
                "lost when its host stops",
            ),
            (
                "sqlite",
                "blob-store, backend: fs, backup: { every: '@daily', to: safe }",
                "a `backup` of its own",
            ),
        ] {
            let fault = parse(backend, target).unwrap_err();
            assert!(fault.contains(expected), "{fault}");
        }
    }
}
