//! Schedules: actors are called at times that a cron expression gives.
//!
//! Owns which tick is due. It must not know the clock, or which host makes the call.

use std::fmt;
use std::str::FromStr;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{DeclaredTrigger, Trigger, TriggerRecord, differing};
use crate::call::{self, ActorCall};
use crate::encoding::{VERSION, known_version};
use crate::fault::{FaultKind, Span};
use crate::name::{ActorName, AppName, ProviderName, ScheduleName};
use crate::text::excerpt;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional, required};
use crate::yaml::tree::{Entry, Node};
use crate::yaml::write::Keys;

/// The longest cron expression, in bytes: each minute and hour can be listed.
pub(crate) const EVERY_LEN_MAX: usize = 512;
/// The longest name of a time zone, in bytes.
const ZONE_LEN_MAX: usize = 64;
const UTC: &str = "UTC";
/// A tick that is later than this counts as missed. The limit is longer than an election or the restart of a host.
const LATE_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Why the times of a schedule cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimetableError {
    /// The cron expression is invalid.
    #[error("{0}")]
    Cron(String),
    /// This machine does not know the time zone.
    #[error("{0}")]
    Zone(String),
}

/// A schedule of an actor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// Its full name.
    pub name: ScheduleName,
    /// The actor that is called.
    pub actor: ActorName,
    /// The cron expression.
    pub every: String,
    /// The time zone of the expression, by its IANA name.
    pub timezone: String,
    /// The request or function call to make.
    pub call: ActorCall,
    /// The policy for missed ticks.
    pub missed: Missed,
}

/// The policy for ticks that were missed while the controllers had no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Missed {
    /// None of them runs.
    Skip,
    /// The last of them runs.
    Run,
}

impl FromStr for Missed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "skip" => Ok(Self::Skip),
            "run" => Ok(Self::Run),
            _ => Err(format!("expected `run` or `skip`, not `{}`", excerpt(text))),
        }
    }
}

/// The times of a schedule.
#[derive(Debug, Clone)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
    missed: Missed,
}

/// A tick that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick {
    /// Its time.
    pub at: Timestamp,
    /// Whether it runs; if not, it was missed.
    pub runs: bool,
}

impl ScheduleRecord {
    /// Its times.
    ///
    /// # Errors
    /// If this build or this machine does not know the expression or the time zone; the text says which.
    pub fn timetable(&self) -> Result<Timetable, TimetableError> {
        Ok(Timetable {
            cron: cron(&self.every).map_err(TimetableError::Cron)?,
            zone: zone(&self.timezone).map_err(TimetableError::Zone)?,
            missed: self.missed,
        })
    }
}

impl Reader {
    /// Reads the cron expression of the key `every`.
    pub(crate) fn cron(&mut self, entry: &Entry) -> Option<String> {
        let text = self.text("every", &entry.node)?;
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        self.fits("every", &text, EVERY_LEN_MAX, entry.node.span)
            .then_some(())?;
        self.checked("every", &entry.node, cron(&text)).map(|_| text)
    }
}

impl Timetable {
    /// The times of a cron expression in UTC.
    pub(crate) fn in_utc(every: &str) -> Result<Self, String> {
        Ok(Self {
            cron: cron(every)?,
            zone: TimeZone::UTC,
            missed: Missed::Run,
        })
    }

    /// The first tick after `time`.
    #[must_use]
    pub fn after(&self, time: Timestamp) -> Option<Timestamp> {
        let next = self.cron.find_next_occurrence(&self.in_zone(time)?, false);
        Some(next.ok()?.timestamp())
    }

    /// The latest tick after `last` that is due at `now`.
    #[must_use]
    pub fn due(&self, last: Timestamp, now: Timestamp) -> Option<Tick> {
        let first = self.after(last).filter(|first| *first <= now)?;
        let latest = self.cron.find_previous_occurrence(&self.in_zone(now)?, true);
        let at = latest.map_or(first, |latest| latest.timestamp().clamp(first, now));
        Some(Tick {
            at,
            runs: self.missed == Missed::Run || now.duration_since(at) <= LATE_MAX,
        })
    }

    fn in_zone(&self, time: Timestamp) -> Option<jiff::ZonedDateTime> {
        Some(
            Timestamp::from_second(time.as_second())
                .ok()?
                .to_zoned_datetime(self.zone.clone()),
        )
    }
}

fn cron(text: &str) -> Result<Cron, String> {
    let parser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed);
    // The rule of Vixie cron for daylight saving time.
    let parser = parser
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .sloppy_ranges(true)
        .build();
    let parsed = if text.is_ascii() {
        parser.parse(text).map_err(|error| error.to_string())
    } else {
        Err("it contains non-ASCII characters".to_owned())
    };
    let cron = parsed.map_err(|error| {
        format!(
            "`{}` is not a cron expression ({}): expected minute, hour, day, month and weekday, such as \"0 7 * * \
             1-5\" or \
             \"*/5 * * * *\"",
            excerpt(text),
            error.trim_end_matches('.')
        )
    })?;
    match cron.find_next_occurrence(&Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC), true) {
        Ok(_) => Ok(cron),
        Err(_) => Err(format!(
            "`{}` matches no date: check its day and month",
            excerpt(text)
        )),
    }
}

fn zone(name: &str) -> Result<TimeZone, String> {
    let known = TimeZone::get(name).or_else(|_| jiff::tz::TimeZoneDatabase::bundled().get(name));
    known.map_err(|_| {
        format!(
            "`{}` is not a time zone: expected an IANA name, such as `Europe/Oslo` or `UTC`",
            excerpt(name)
        )
    })
}

impl fmt::Display for ScheduleRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "schedule {}", self.name)
    }
}

pub(crate) static KEYS: Object = Object {
    place: "a schedule",
    keys: &[
        required("actor", "Actor of this app that is called.", Shape::Label),
        required(
            "every",
            "Cron expression: minute, hour, day, month and weekday, optionally preceded by a field for seconds; or \
             `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`.",
            Shape::Text {
                len_max: EVERY_LEN_MAX,
            },
        ),
        required(
            "call",
            "Call to make: `METHOD /PATH`, or a function without parameters as `INTERFACE.FUNCTION`.",
            call::SHAPE,
        ),
        optional(
            "name",
            "Name of the schedule, unique within the app. Default: the actor's name.",
            Shape::Label,
        ),
        optional(
            "timezone",
            "Time zone of the expression, by its IANA name. Default: `UTC`.",
            Shape::Text {
                len_max: ZONE_LEN_MAX,
            },
        ),
        optional(
            "missed",
            "Policy for runs that are more than a minute late: `run` makes up for the latest missed run, and `skip` \
             skips them all. Default: `run`.",
            Shape::Text { len_max: 4 },
        ),
    ],
};

impl TriggerRecord for ScheduleRecord {
    const LIST: &'static str = "schedules";
    const PREFIX: &'static str = "schedule/";

    fn read(reader: &mut Reader, node: &Node) -> Option<DeclaredTrigger> {
        let found = reader.faults.count();
        let fields = reader.object(node.span, node, &KEYS)?;
        let actor = reader.actor_of(&fields);
        let name = fields.get("name").and_then(|name| reader.label(&name.node));
        let every = fields.get("every").and_then(|entry| reader.cron(entry));
        let timezone = fields.get("timezone").and_then(|entry| {
            let text = reader.line(entry, ZONE_LEN_MAX)?;
            let zone = reader.checked("timezone", &entry.node, zone(&text))?;
            Some(zone.iana_name().map_or(text, str::to_owned))
        });
        let call = reader.parsed_field(&fields, "call");
        let missed = reader.parsed_field(&fields, "missed");
        let declared = actor.filter(|_| reader.faults.count() == found)?;
        let actor = declared.value;
        let name = name.as_deref().unwrap_or(actor.name());
        Some(DeclaredTrigger {
            actor: declared.span,
            provider: Span::default(),
            trigger: Trigger::Schedule(Self {
                v: VERSION,
                name: ScheduleName::new(actor.namespace(), actor.app(), name).ok()?,
                actor,
                every: every?,
                timezone: timezone.unwrap_or_else(|| UTC.to_owned()),
                call: call?,
                missed: missed.unwrap_or(if reader.is_retained {
                    Missed::Skip
                } else {
                    Missed::Run
                }),
            }),
        })
    }

    fn write(&self) -> Keys {
        let mut keys = Keys::default();
        keys.text("actor", self.actor.name());
        if self.name.name() != self.actor.name() {
            keys.text("name", self.name.name());
        }
        keys.text("every", &self.every);
        if self.timezone != UTC {
            keys.text("timezone", &self.timezone);
        }
        keys.text("call", &self.call.to_string());
        keys.plain("missed", self.missed);
        keys
    }

    fn keys(&self) -> Vec<String> {
        vec![format!("{}{}", Self::PREFIX, self.name)]
    }

    fn app_of_key(key: &str) -> Option<Option<AppName>> {
        Some(Some(key.parse::<ScheduleName>().ok()?.app_name()))
    }

    fn app(&self) -> AppName {
        self.actor.app_name()
    }

    fn actor(&self) -> Option<&ActorName> {
        Some(&self.actor)
    }

    fn provider(&self) -> Option<&ProviderName> {
        None
    }

    fn label(&self, _: &str) -> String {
        format!("schedule {}", self.name.name())
    }

    fn changes(&self, before: &Self) -> Vec<String> {
        differing([
            ("actor", self.actor != before.actor),
            ("every", self.every != before.every),
            ("timezone", self.timezone != before.timezone),
            ("call", self.call != before.call),
            ("missed", self.missed != before.missed),
        ])
    }

    fn duplicate(first: u32, _: &str) -> FaultKind {
        FaultKind::Found(format!(
            "the schedule in line {first} has the same name: give each schedule a unique `name`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn oslo(every: &str, missed: Missed) -> Timetable {
        Timetable {
            cron: cron(every).unwrap(),
            zone: zone("europe/oslo").unwrap(),
            missed,
        }
    }

    /// The times of day in UTC at which ticks run, if the clock is read each minute for four hours.
    fn ticks(every: &str, from: &str) -> Vec<String> {
        let times = oslo(every, Missed::Skip);
        let from = from.parse::<Timestamp>().unwrap();
        let mut last = from;
        let due = (1..240).filter_map(|minute| {
            let tick = times.due(last, from + SignedDuration::from_millis(minute * 60_000 + 7))?;
            last = tick.at;
            tick.runs.then(|| tick.at.strftime("%H:%M").to_string())
        });
        due.collect()
    }

    #[test]
    fn a_fixed_time_runs_once_when_clocks_change_and_an_interval_keeps_its_pace() {
        let spring = "2026-03-28T23:00:00Z";
        let autumn = "2026-10-24T23:00:00Z";
        for fixed in ["30 2 * * *", "30 2,14 * * *"] {
            assert_eq!(ticks(fixed, spring), ["01:00"]);
            assert_eq!(ticks(fixed, autumn), ["00:30"]);
        }
        for night in [spring, autumn] {
            assert_eq!(ticks("30 * * * *", night), ["23:30", "00:30", "01:30", "02:30"]);
        }
    }

    #[test]
    fn of_missed_ticks_the_last_one_runs_or_none() {
        let time = |text: &str| format!("2026-01-{text}Z").parse::<Timestamp>().unwrap();
        let due = |missed, now| oslo("0 7 * * MON-fri", missed).due(time("05T06:00:00"), time(now));
        let at = time("09T06:00:00");
        assert_eq!(due(Missed::Run, "11T12:00:00"), Some(Tick { at, runs: true }));
        assert_eq!(due(Missed::Skip, "11T12:00:00"), Some(Tick { at, runs: false }));
        assert_eq!(due(Missed::Skip, "09T06:00:59"), Some(Tick { at, runs: true }));
        // The clock of a new leader is behind.
        assert_eq!(due(Missed::Run, "05T05:59:00"), None);
    }

    #[test]
    fn expressions_without_a_tick_are_refused() {
        for text in [
            "",
            "5m",
            "* * * *",
            "61 * * * *",
            "0 0 30 2 *",
            "*/0 * * * *",
            "@reboot",
        ] {
            assert!(cron(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn the_next_tick_of_any_accepted_expression_is_later(text in "((\\*|[0-9]{1,2}|[0-9*/,#LW?+-]{1,4}) ){5,6}") {
            if let Ok(cron) = cron(&text) {
                let times = Timetable { cron, zone: TimeZone::UTC, missed: Missed::Skip };
                prop_assert!(times.after(Timestamp::UNIX_EPOCH) > Some(Timestamp::UNIX_EPOCH));
            }
        }
    }
}
