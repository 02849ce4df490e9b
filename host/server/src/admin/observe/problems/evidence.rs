//! Gathers the evidence for [`weft_api::problems`] with the permissions of a [`Client`].

use std::time::Duration;

use futures::future::{OptionFuture, join, join_all};
use http::StatusCode;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use weft_api::problems::{ActorHistory, Deployment, Evidence, Inquiry, Problems, SAMPLE_S, problems};
use weft_api::{
    AppQuery, ByName, ConditionKind, ConditionQuery, DeadMessageQuery, DiagnosticsQuery, Empty, Hosts, Op,
    ProviderQuery, RolloutQuery, Span, Stats, StatsQuery, StatsRow, TracesQuery, ops,
};
use weft_os::clock::seconds_now;

use super::{Answered, Client};

/// How long a route may take. The routes are usually read in two rounds, which together stay below the timeouts of clients.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the list of controllers may take. It only groups the problems.
const CONTROLLERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The most rows of each list of the statistics.
const ROWS_MAX: usize = 5_000;
/// The number of an actor's latest failures whose traces are compared with the requests to servers.
const FAILURES_MAX: usize = 10;
/// Requests to servers are searched in this many seconds, which the longer window of the statistics covers.
const OUTGOING_S: u64 = 70;
/// What is usual ends this many seconds before the present, so that it has little of an incident that has just begun.
const USUAL_UNTIL_S: u64 = 30;

/// Why a piece of evidence is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Unread {
    /// The client lacks the permission, so the evidence does not concern it.
    Denied,
    /// The read failed for this reason, so further problems may exist.
    Failed(String),
}

impl Unread {
    /// Decodes the response of another host.
    ///
    /// # Errors
    /// The response is a refusal or a failure, or is not an `R`.
    pub(super) fn decode<R: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<R, Self> {
        match status {
            StatusCode::OK => serde_json::from_slice(body).map_err(|error| Self::Failed(error.to_string())),
            StatusCode::FORBIDDEN => Err(Self::Denied),
            _ => {
                let problem = serde_json::from_slice::<weft_api::Problem>(body);
                Err(Self::Failed(
                    problem.map_or_else(|_| status.to_string(), |problem| problem.detail),
                ))
            }
        }
    }
}

/// Finds the problems of a lattice. Evidence that the client may not read is left out.
pub(super) async fn collect(client: &Client) -> Problems {
    let reader = Reader {
        client,
        unchecked: Mutex::default(),
    };
    let mut evidence = reader.overview().await;
    if evidence.has_rare_endpoints() {
        let query = StatsQuery {
            window_s: Some(600),
            details: true,
            ..StatsQuery::default()
        };
        evidence.add_rare_endpoints(&reader.stats(query).await);
    }
    reader.add_details(&mut evidence).await;

    let mut unchecked = reader.unchecked.into_inner();
    unchecked.sort();
    unchecked.dedup();
    Problems {
        problems: problems(&evidence),
        unchecked,
        unanswered: evidence.unanswered(),
    }
}

struct Reader<'a> {
    client: &'a Client,
    /// The descriptions of the reads that have failed.
    unchecked: Mutex<Vec<String>>,
}

impl Reader<'_> {
    /// Reads the evidence that is always needed.
    async fn overview(&self) -> Evidence {
        let conditions = ConditionQuery {
            hosts: true,
            ..Default::default()
        };
        let stats = |window_s: Option<u64>| StatsQuery {
            limit: Some(ROWS_MAX),
            window_s,
            details: window_s.is_none(),
            ..Default::default()
        };
        let rollouts = RolloutQuery {
            hosts: true,
            ..Default::default()
        };
        let dead = DeadMessageQuery {
            limit: Some(20),
            ..Default::default()
        };

        let (conditions, minute, moment, apps, providers, hosts, diagnostics, rollouts, schedules, dead) = tokio::join!(
            self.read(ops::LIST_CONDITIONS, conditions),
            self.read(ops::GET_STATS, stats(None)),
            self.read(ops::GET_STATS, stats(Some(2))),
            self.read(ops::LIST_APPS, AppQuery::default()),
            self.read(ops::LIST_PROVIDERS, ProviderQuery::default()),
            self.read(ops::LIST_HOSTS, ByName::default()),
            self.read(ops::GET_DIAGNOSTICS, DiagnosticsQuery::default()),
            self.read(ops::LIST_ROLLOUTS, rollouts),
            self.read(ops::LIST_SCHEDULES, ByName::default()),
            self.read(ops::LIST_DEAD_MESSAGES, dead),
        );

        let (dead_messages, errors) = dead.map(|dead| (dead.messages, dead.errors)).unwrap_or_default();
        self.unchecked.lock().extend(errors);
        let hides_hosts = matches!(hosts, Err(Unread::Denied));
        let Hosts { hosts, gone } = hosts.unwrap_or_default();

        Evidence {
            now: seconds_now(),
            conditions: conditions.unwrap_or_default(),
            windows: [minute, moment].map(Result::unwrap_or_default),
            apps: apps.map(|listed| listed.apps).unwrap_or_default(),
            providers: providers.map(|listed| listed.providers).unwrap_or_default(),
            hosts,
            gone,
            hides_hosts,
            diagnostics: diagnostics.unwrap_or_default(),
            rollouts: rollouts.map(|listed| listed.rollouts).unwrap_or_default(),
            schedules: schedules.map(|listed| listed.schedules).unwrap_or_default(),
            dead_messages,
            ..Evidence::default()
        }
    }

    /// Reads the evidence that explains what the overview has shown.
    async fn add_details(&self, evidence: &mut Evidence) {
        let conditions = &evidence.conditions.conditions;
        let has = |kind| conditions.iter().any(|condition| condition.kind == kind);
        // The controllers matter only as the cause of a condition of the lattice.
        let needs_controllers = has(ConditionKind::Lattice) || has(ConditionKind::Election);
        let needs_placements = evidence.hides_hosts && has(ConditionKind::ActorUnplaced);

        let inquiry = Inquiry::of(evidence);
        let now = evidence.now;
        let needs_requests = inquiry.needs_failed_requests || inquiry.needs_rejected_requests;
        let (
            histories,
            by_host,
            provider_failures,
            outgoing,
            deployments,
            usual,
            slowest_host,
            controllers,
            actors,
        ) = tokio::join!(
            join_all(
                inquiry
                    .failing_actors
                    .into_iter()
                    .map(|actor| self.history(actor))
            ),
            join_all(
                inquiry
                    .actors_by_host
                    .into_iter()
                    .map(|actor| self.by_host(actor))
            ),
            join_all(
                inquiry
                    .failing_providers
                    .into_iter()
                    .map(|provider| self.provider_failures(provider))
            ),
            OptionFuture::from(
                needs_requests.then(|| self.outgoing_requests(inquiry.needs_rejected_requests))
            ),
            join_all(
                inquiry
                    .deploys
                    .into_iter()
                    .map(|(app, start)| self.deployment(app, start, now))
            ),
            OptionFuture::from(inquiry.needs_usual.then(|| self.usual(now, None))),
            OptionFuture::from(
                inquiry
                    .slowest_host
                    .map(|host| join(self.minute_on(host.clone()), self.usual(now, Some(host))))
            ),
            OptionFuture::from(needs_controllers.then(|| self.controllers())),
            OptionFuture::from(needs_placements.then(|| self.read(ops::LIST_ACTORS, ByName::default())))
        );

        let actors = actors.into_iter().flatten().flat_map(|listed| listed.actors);
        evidence.placements = actors
            .filter_map(|actor| Some((actor.name, actor.placed_on?)))
            .collect();
        evidence.histories = histories.into_iter().collect();
        evidence.by_host = by_host.into_iter().collect();
        evidence.provider_failures = provider_failures.into_iter().collect();
        evidence.outgoing_requests = outgoing.unwrap_or_default();
        evidence.deployments = deployments.into_iter().collect();
        evidence.usual = usual.unwrap_or_default();
        (evidence.slowest_host, evidence.usual_on_slowest_host) = slowest_host.unwrap_or_default();
        evidence.controllers = controllers.flatten().unwrap_or_default();
    }

    /// The response of an operation. A failure is noted, unless the client lacks the permission.
    async fn read<Q, R>(&self, op: Op<Q, Empty, R>, query: Q) -> Result<R, Unread>
    where
        Q: Answered<R>,
    {
        let route = op.path.trim_start_matches("/v1/");
        let late = |_| {
            Err(Unread::Failed(format!(
                "no answer within {} s",
                READ_TIMEOUT.as_secs()
            )))
        };
        let answer = timeout(READ_TIMEOUT, query.answer(op, self.client))
            .await
            .unwrap_or_else(late);

        if let Err(Unread::Failed(reason)) = &answer {
            self.unchecked.lock().push(format!("{route}: {reason}"));
        }
        answer
    }

    /// The names of the controllers. Without them, no problem is missing, so a failure is not noted.
    async fn controllers(&self) -> Option<Vec<String>> {
        let answer = timeout(CONTROLLERS_TIMEOUT, self.client.controllers());
        let controllers = answer.await.ok()?.ok()?.controllers;
        Some(
            controllers
                .into_iter()
                .map(|controller| controller.name)
                .collect(),
        )
    }

    /// The statistics that `query` selects, with all rows unless it has a limit.
    async fn stats(&self, query: StatsQuery) -> Stats {
        let limit = query.limit.or(Some(ROWS_MAX));
        self.read(ops::GET_STATS, StatsQuery { limit, ..query })
            .await
            .unwrap_or_default()
    }

    /// The latest spans that `query` selects, newest first.
    async fn latest(&self, limit: usize, query: TracesQuery) -> Vec<Span> {
        let query = TracesQuery {
            since: Some(seconds_now().saturating_sub(OUTGOING_S)),
            limit: Some(limit),
            ..query
        };
        let listed = self.read(ops::LIST_TRACES, query).await;
        listed.map(|listed| listed.traces).unwrap_or_default()
    }

    /// The calls of an app around the sample that begins at `start`.
    async fn deployment(&self, app: String, start: u64, now: u64) -> (String, Deployment) {
        let of_app = |window_s, until| {
            self.stats(StatsQuery {
                name: Some(app.clone()),
                window_s: Some(window_s),
                until,
                details: true,
                ..StatsQuery::default()
            })
        };
        let end = start + SAMPLE_S;
        let since_end = now
            .checked_sub(end)
            .map(|seconds| of_app(seconds.clamp(1, 60), None));

        let (before, during, after) = tokio::join!(
            of_app(60, Some(start)),
            of_app(1, Some(end)),
            OptionFuture::from(since_end)
        );
        let after = after.unwrap_or_default();
        (
            app,
            Deployment {
                before,
                during,
                after,
            },
        )
    }

    async fn usual(&self, now: u64, host: Option<String>) -> Stats {
        let until = now.saturating_sub(USUAL_UNTIL_S);
        self.stats(StatsQuery {
            window_s: Some(3_600),
            until: Some(until - until % SAMPLE_S),
            host,
            ..StatsQuery::default()
        })
        .await
    }

    async fn minute_on(&self, host: String) -> Stats {
        self.stats(StatsQuery {
            host: Some(host),
            ..StatsQuery::default()
        })
        .await
    }

    async fn by_host(&self, actor: String) -> (String, Vec<StatsRow>) {
        let stats = self
            .stats(StatsQuery {
                name: Some(actor.clone()),
                ..StatsQuery::default()
            })
            .await;
        (actor, stats.hosts)
    }

    /// The latest requests to outside servers that failed. A search for the rejected ones too must read all spans.
    async fn outgoing_requests(&self, with_rejected: bool) -> Vec<Span> {
        let query = TracesQuery {
            search: Some("url.full= error.type=".to_owned()),
            failed: !with_rejected,
            ..TracesQuery::default()
        };
        self.latest(200, query).await
    }

    async fn provider_failures(&self, provider: String) -> (String, Vec<Span>) {
        let query = TracesQuery {
            search: Some(format!("weft.provider={provider} weft.capability=")),
            failed: true,
            ..TracesQuery::default()
        };
        (provider, self.latest(FAILURES_MAX, query).await)
    }

    async fn history(&self, actor: String) -> (String, ActorHistory) {
        let samples = StatsQuery {
            window_s: Some(3_600),
            history: true,
            limit: Some(0),
            name: Some(actor.clone()),
            ..StatsQuery::default()
        };
        let failures = TracesQuery {
            actor: Some(actor.clone()),
            failed: true,
            ..TracesQuery::default()
        };

        let (stats, failures) = tokio::join!(self.stats(samples), self.latest(FAILURES_MAX, failures));
        (
            actor,
            ActorHistory {
                samples: stats.history,
                failures,
            },
        )
    }
}
