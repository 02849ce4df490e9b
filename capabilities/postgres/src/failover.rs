//! Decides which servers may be used. The decision is a pure function of what the probes have last seen.
//!
//! A promotion begins a new timeline, so the primary with the highest timeline is the current one. The last answer of a server
//! counts until its next answer. An outage of the new primary therefore does not bring the old one back.

use crate::probe::{Log, Observation, Reaction};
use crate::target::Target;

/// Whether a server gets the statements that are meant for the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Usable,
    Silent,
    /// Another server has been promoted since this one was the primary.
    Superseded,
    /// Another server was promoted to the same timeline, and hosts could not agree on one of them.
    Contested,
    /// It is listed as a standby, and has not taken over.
    Standby,
}

/// The last observations of all servers. Those of the provider's address come first, and then the standbys.
#[derive(Clone, Copy)]
pub(crate) struct Survey<'a> {
    pub(crate) servers: &'a [Observation],
    /// The number of servers in the provider's address.
    pub(crate) listed: usize,
    pub(crate) target: Target,
    /// The recorded identity of the database, which counts while no listed server has answered.
    pub(crate) expected: Option<&'a str>,
}

impl<'a> Survey<'a> {
    /// The log of a server that is not in recovery.
    pub(crate) fn written_log(self, server: usize) -> Option<&'a Log> {
        let seen = &self.servers[server];
        seen.log.as_ref().filter(|_| seen.is_in_recovery == Some(false))
    }

    /// Whether `log` is known to belong to the database of the provider's address.
    pub(crate) fn is_of_database(self, log: &Log) -> bool {
        let mut known = self.servers[..self.listed]
            .iter()
            .filter_map(|seen| seen.log.as_ref())
            .peekable();
        if known.peek().is_none() {
            return self.expected == Some(&log.database);
        }
        known.all(|other| other.database == log.database)
    }

    /// Whether a server may become the primary. A standby's address may by mistake name a copy, or an unrelated database.
    fn is_candidate(self, server: usize) -> bool {
        let was_promoted = |own: &Log| {
            let mut written = (0..self.listed).filter_map(|other| self.written_log(other));
            own.end.timeline > 1
                && self.is_of_database(own)
                && written.all(|other| other.end.timeline < own.end.timeline)
        };
        server < self.listed || self.written_log(server).is_some_and(was_promoted)
    }

    fn has_rival(self, server: usize) -> bool {
        let log = |server: usize| {
            self.written_log(server)
                .filter(|_| self.servers[server].reaction == Reaction::Answers && self.is_candidate(server))
        };
        log(server).filter(|own| own.end.timeline > 1).is_some_and(|own| {
            let mut others = (0..self.servers.len()).filter_map(log);
            others.any(|other| {
                (&other.database, other.end.timeline) == (&own.database, own.end.timeline)
                    && other.started != own.started
            })
        })
    }

    pub(crate) fn verdict(self, server: usize) -> Verdict {
        let seen = &self.servers[server];
        let supersedes = |other: &Log| match &seen.log {
            Some(own) => own.database == other.database && own.end.timeline < other.end.timeline,
            // A server that has never answered may be the former primary.
            None => seen.is_in_recovery.is_none() && other.end.timeline > 1,
        };
        let candidates = (0..self.servers.len()).filter(|other| self.is_candidate(*other));
        if !self.is_candidate(server) {
            Verdict::Standby
        } else if self.target.writes()
            && candidates
                .filter_map(|other| self.written_log(other))
                .any(supersedes)
        {
            Verdict::Superseded
        } else if self.target.writes() && self.has_rival(server) {
            Verdict::Contested
        } else if seen.reaction == Reaction::Silent {
            Verdict::Silent
        } else {
            Verdict::Usable
        }
    }

    /// The first server that can take statements, with a preference for those that have answered their last probe.
    pub(crate) fn chosen(self) -> Option<usize> {
        let needs_primary = match self.target {
            // The address may list only standbys.
            Target::Any => self.servers.iter().any(|seen| seen.is_in_recovery == Some(false)),
            target => target.writes(),
        };
        let fits = |server: &usize| {
            self.verdict(*server) == Verdict::Usable
                && !(needs_primary && self.servers[*server].is_in_recovery == Some(true))
        };
        (0..self.servers.len())
            .filter(fits)
            .min_by_key(|server| self.servers[*server].reaction != Reaction::Answers)
    }
}

#[cfg(test)]
mod tests {
    use weft_capabilities::sql::consistency::Position;

    use super::*;

    /// Reads a server as its role, its timeline and its state, such as `P2 silent`.
    fn observation(text: &str) -> Observation {
        let (role, state) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let log = role[1..].parse().ok().map(|timeline| Log {
            database: state.ends_with("unrelated").to_string(),
            started: (state == "rival").to_string(),
            end: Position { timeline, lsn: 0 },
        });
        Observation {
            reaction: if state.starts_with("silent") {
                Reaction::Silent
            } else {
                Reaction::Answers
            },
            is_in_recovery: log.as_ref().map(|_| role.starts_with('S')),
            log,
        }
    }

    #[test]
    fn newest_primary_is_chosen_and_no_older_or_unrelated_one() {
        for (listed, standbys, chosen) in [
            ("P1, S1", "", Some(0)),
            ("P1 silent, S1", "", None),
            ("P1 silent, P1", "", Some(1)),
            ("P1, P2", "", Some(1)),
            ("P1, P2 silent", "", None),
            ("P1, P2 unrelated", "", Some(0)),
            ("S1 silent, S1", "", Some(1)),
            ("? silent, ?", "", Some(1)),
            ("P1", "S1, P2", Some(2)),
            ("S2", "P2", Some(1)),
            ("?", "P2", Some(1)),
            ("P1", "P2, P2 rival", None),
            ("P1", "P2, P2", Some(1)),
            ("P2", "P2 rival", Some(0)),
            ("? silent", "P2, P3", Some(2)),
            ("? silent", "P1", None),
            ("P2 silent", "P2", None),
            ("P1 silent", "P2 unrelated", None),
            ("? silent", "P2 unrelated", None),
            ("? silent", "P3 unrelated, P2", Some(2)),
            ("P1 silent unrelated", "P2", None),
        ] {
            let servers = Vec::from_iter(
                listed
                    .split(',')
                    .chain(standbys.split_terminator(','))
                    .map(observation),
            );
            let survey = Survey {
                servers: &servers,
                listed: listed.split(',').count(),
                target: Target::Any,
                expected: Some("false"),
            };
            assert_eq!(survey.chosen(), chosen, "{listed}; {standbys}");
            if listed == "? silent" {
                let unrecorded = Survey {
                    expected: None,
                    ..survey
                };
                assert_eq!(unrecorded.chosen(), None, "{standbys}");
            }
        }
    }
}
