//! Creates the stream of messages and the stream of dead letters, and makes them store the subjects of their apps.
//!
//! A stream answers every request on its subjects, and no two streams may share a subject. A new stream therefore claims only
//! the subjects of the apps that use it, and hosts add subjects as further apps begin to use it. A stream that an
//! earlier release has created may have the subjects of all apps. No stream is ever narrowed, and an operator's stream is never changed.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;
use weft_capabilities::{Backoff, Scope};

use super::{DEAD, StreamOptions};
use crate::error::Reason;
use crate::jetstream::{self, Failure, StreamConfig, StreamInfo, code, nanos};
use crate::lattice::catalog;
use crate::link::Connection;

/// Matches the subjects of all apps.
const ALL_APPS: &str = "weft-app.>";
/// The description of a stream to which hosts add subjects.
const GROWING: &str = "Weft adds the subjects of the apps that use this stream.";
/// How often subjects are added. An attempt fails only if another host has updated the stream at the same time.
const UPDATES_MAX: usize = 16;
/// The bounds of the pause after an update, in which an update that began at the same time can undo it.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(300);

/// The two streams of a provider.
pub(super) struct Streams {
    options: StreamOptions,
    /// The patterns of the other apps that have used the provider on this host.
    claimed: Mutex<BTreeSet<String>>,
    /// The size and the age that the main stream last had as limits. A provider sets its own limits only once, because it may connect
    /// again after its successor has set others.
    limits: Mutex<Option<(u64, u64)>>,
}

impl Streams {
    pub(super) fn new(options: StreamOptions) -> Self {
        Self {
            options,
            claimed: Mutex::default(),
            limits: Mutex::default(),
        }
    }

    /// Makes the streams store the subjects of `scope`, unless this host has done so before.
    pub(super) async fn claim(&self, connection: &Connection, scope: &Scope) -> Result<(), Reason> {
        // The shared scope has no such pattern, because `subjects` names its subjects.
        let Some(pattern) = scope
            .pattern(">")
            .ok()
            .filter(|_| self.options.app.as_ref() != Some(scope))
        else {
            return Ok(());
        };
        if !self.claimed.lock().contains(&pattern) {
            self.ensure_with(connection, Some(&pattern)).await?;
            self.claimed.lock().insert(pattern);
        }
        Ok(())
    }

    /// Checks both streams, creates them if they are missing, and adds the subjects that they lack.
    pub(super) async fn ensure(&self, connection: &Connection) -> Result<(), Reason> {
        self.ensure_with(connection, None).await
    }

    async fn ensure_with(&self, connection: &Connection, more: Option<&String>) -> Result<(), Reason> {
        let own = self.options.app.as_ref().and_then(|app| app.pattern(">").ok());
        let mut wanted = vec![own.unwrap_or_else(|| ALL_APPS.to_owned())];
        wanted.extend(
            self.claimed
                .lock()
                .iter()
                .chain(more)
                .chain(&self.options.subjects)
                .cloned(),
        );
        let kept = json!({ "retention": "interest", "discard": "new" });
        let main = self
            .make(connection, &self.options.name, &wanted, &wanted, kept)
            .await?;

        *self.limits.lock() = Some((main.max_bytes.cast_unsigned(), main.max_age));
        let as_dead =
            |subjects: &[String]| Vec::from_iter(subjects.iter().map(|subject| format!("{DEAD}.{subject}")));
        let first = if main.subjects.iter().any(|subject| subject == ALL_APPS) {
            vec![format!("{DEAD}.>")]
        } else {
            as_dead(&main.subjects)
        };
        let wanted = as_dead(if main.description == GROWING {
            &main.subjects
        } else {
            &wanted
        });
        let dead = json!({ "retention": "limits", "discard": "old" });
        self.make(connection, &self.options.dead(), &first, &wanted, dead)
            .await
            .map(drop)
    }

    /// Makes the stream `name` store the `wanted` subjects. If it is missing, it gets the `first` subjects and `config`.
    async fn make(
        &self,
        connection: &Connection,
        name: &str,
        first: &[String],
        wanted: &[String],
        config: Value,
    ) -> Result<StreamConfig, Reason> {
        let failed = |failure| match failure {
            Failure::Refused(refusal) if refusal.err_code == code::SUBJECTS_OVERLAP => Reason::away(format!(
                "the stream {name} cannot store `{}`, because another stream stores some of these subjects: set `stream` to \
                 the name of that stream, or use another NATS account",
                wanted.join(" ")
            )),
            failure => jetstream::reason(failure),
        };

        let info = match jetstream::info::<StreamInfo>(connection, name).await {
            Err(Failure::Refused(refusal)) if refusal.err_code == code::STREAM_NOT_FOUND => {
                self.create(connection, name, first, config).await
            }
            found => found,
        };
        let info = info.map_err(failed)?;
        let mut info = self.set_limits(connection, name, info).await;

        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        for _ in 0..UPDATES_MAX {
            let StreamInfo { config: found, .. } = info.map_err(failed)?;
            let is_stored = |wanted: &&String| found.subjects.iter().any(|stored| covers(stored, wanted));
            let Some(missing) = wanted.iter().find(|wanted| !is_stored(wanted)) else {
                return Ok(found);
            };

            self.check_may_add(name, &found, missing)?;
            Self::add_subjects(connection, name, wanted)
                .await
                .map_err(failed)?;

            sleep(backoff.next_spread()).await;
            info = jetstream::info(connection, name).await;
        }

        Err(Reason::away(format!(
            "other hosts keep changing the subjects of the stream {name}"
        )))
    }

    /// Creates the stream `name` with `subjects`, the settings in `config` and the provider's options.
    async fn create(
        &self,
        connection: &Connection,
        name: &str,
        subjects: &[String],
        mut config: Value,
    ) -> Result<StreamInfo, Failure> {
        config["name"] = name.into();
        config["description"] = GROWING.into();
        config["subjects"] = merged(subjects.iter().map(String::as_str)).into();
        config["storage"] = self.options.storage.name().into();
        config["num_replicas"] = self.options.replicas.into();
        config["max_bytes"] = self.options.bytes_max.into();
        config["max_age"] = nanos(self.options.age_max).into();
        catalog::place(connection, &mut config).await?;

        tracing::info!(stream = name, "creating a JetStream stream");
        jetstream::create_stream(connection, name, &config).await
    }

    /// Updates the size and age limits of the stream `name` if the provider owns that stream, and returns its state.
    async fn set_limits(
        &self,
        connection: &Connection,
        name: &str,
        found: StreamInfo,
    ) -> Result<StreamInfo, Failure> {
        // On the lattice's servers, the provider owns its streams.
        let known = *self.limits.lock();
        if connection.lattice().is_none() || (known.is_some() && name == self.options.name) {
            return Ok(found);
        }

        let (bytes, max_age) = known.unwrap_or((self.options.bytes_max, nanos(self.options.age_max)));
        // A limit below the present size would remove messages.
        let max_bytes = jetstream::limit(Some(bytes.max(found.state.bytes)));
        if max_bytes == found.config.max_bytes && max_age == found.config.max_age {
            return Ok(found);
        }

        let set = |config: &mut serde_json::Map<String, Value>| {
            config.extend([
                ("max_bytes".to_owned(), max_bytes.into()),
                ("max_age".to_owned(), max_age.into()),
            ])
        };
        jetstream::update(connection, name, set).await
    }

    /// Checks that this host may add `subject` to the stream `name`, whose settings are `found`.
    fn check_may_add(&self, name: &str, found: &StreamConfig, subject: &str) -> Result<(), Reason> {
        if found.description != GROWING {
            return Err(Reason::away(format!(
                "the stream {name} exists, but lacks the subject `{subject}`: add the subject to the stream, or \
                 choose another stream after the subscribers have finished the waiting messages"
            )));
        }

        Ok(())
    }

    /// Merges the `wanted` subjects into the subjects of the stream `name`.
    async fn add_subjects(connection: &Connection, name: &str, wanted: &[String]) -> Result<(), Failure> {
        let add = |config: &mut serde_json::Map<String, Value>| {
            let stored = config
                .get("subjects")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            let all = merged(
                stored
                    .filter_map(Value::as_str)
                    .chain(wanted.iter().map(String::as_str)),
            );
            config.insert("subjects".to_owned(), all.into());
        };

        jetstream::update(connection, name, add).await.map(drop)
    }
}

/// Whether the pattern `wide` matches every subject that the pattern `narrow` matches.
fn covers(wide: &str, narrow: &str) -> bool {
    let mut narrow = narrow.split('.');
    for token in wide.split('.') {
        match (token, narrow.next()) {
            (">", Some(_)) => return true,
            ("*", Some(other)) if other != ">" => {}
            (token, Some(other)) if token == other => {}
            _ => return false,
        }
    }
    narrow.next().is_none()
}

/// The patterns without those that another one covers, because the subjects of a stream must not overlap.
fn merged<'p>(patterns: impl Iterator<Item = &'p str>) -> Vec<String> {
    let patterns: BTreeSet<_> = patterns.collect();
    let is_needed = |pattern: &&&str| {
        !patterns
            .iter()
            .any(|other| other != *pattern && covers(other, pattern))
    };
    patterns
        .iter()
        .filter(is_needed)
        .map(|pattern| (*pattern).to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_patterns_keep_only_the_widest() {
        let patterns = ["a.*", "a.b", "a.*.c", "b.>", "b.*", "b", "c.*", "c.>", "c.>"];
        assert_eq!(merged(patterns.into_iter()), ["a.*", "a.*.c", "b", "b.>", "c.>"]);
    }
}
