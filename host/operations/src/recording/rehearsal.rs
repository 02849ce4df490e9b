//! Replays this host's recordings of successful calls on a revision that gets no calls yet.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;
use weft_api::{RecordingSummary, Rehearsal, RehearsalFinding};
use weft_compose::deploy::rollout::Canary;
use weft_compose::text::one_line;
use weft_compose::{ActorName, ActorRecord, LinkRecord, RouteRecord};
use weft_control_plane::desired::Desired;
use weft_control_plane::reconcile::RecordingStore as _;
use weft_control_plane::secret::opened::name_of;
use weft_observability::step;
use weft_observability::trace::step::fail;
use weft_runtime::tape::format::Recording;

use super::Recordings;
use super::replay::{Loaded, Secrets, secrets_of};
use super::verdict::Verdict;

/// The number of recordings for a manifest that does not set `rehearse`.
const COUNT_DEFAULT: u64 = 200;
/// A rehearsal ends within the time that a request to another host may take. The remaining recordings are not judged.
const TIME_MAX: Duration = Duration::from_secs(150);
const REASON_LEN_MAX: usize = 200;
const UNREADABLE: &str = "the recording can't be read";

type Actors = BTreeMap<ActorName, (ActorRecord, Vec<LinkRecord>)>;

/// The state that all replays of one rehearsal share.
struct Revisions<'a> {
    new: &'a Actors,
    current: Actors,
    secrets: Secrets,
    loaded: Loaded,
}

impl Recordings {
    /// Replays recent recordings on `canary`. Nothing is written or sent.
    pub async fn run_rehearsal(self: Arc<Self>, canary: Arc<Canary>, desired: Arc<Desired>) -> Rehearsal {
        let step = step!("rehearse", weft.app = canary.manifest.app.value.as_str());
        let rehearsal = self
            .replay_recent(&canary, desired)
            .instrument(step.clone())
            .await;
        if rehearsal.broken > 0 {
            fail(&step, &rehearsal.lines()[0]);
        }
        rehearsal
    }

    async fn replay_recent(self: &Arc<Self>, canary: &Canary, desired: Arc<Desired>) -> Rehearsal {
        let (app, until) = (&canary.manifest.app.value, Instant::now() + TIME_MAX);
        let count = canary
            .manifest
            .rollout
            .as_ref()
            .and_then(|rollout| rollout.rehearse)
            .unwrap_or(COUNT_DEFAULT);
        let chosen = varied(self.disk.list(usize::MAX, |summary| {
            summary.app == app.as_str() && !summary.failed
        }));
        let current = desired.actors.iter().filter(|(name, _)| name.app_name() == *app);
        let current: Actors = current
            .map(|(name, record)| {
                (
                    name.clone(),
                    (ActorRecord::clone(record), desired.links_of(name).to_vec()),
                )
            })
            .collect();
        let sources: BTreeMap<_, _> = current
            .values()
            .chain(canary.actors.values())
            .flat_map(|(record, _)| secrets_of(record))
            .collect();
        let is_kept = |route: &RouteRecord| {
            canary
                .manifest
                .triggers
                .iter()
                .any(|trigger| trigger.trigger.as_route() == Some(route))
        };
        let routes = desired.triggers.values().filter_map(|trigger| trigger.as_route());
        let rerouted: HashSet<_> = routes
            .filter(|route| route.app == *app && !is_kept(route))
            .filter_map(|route| Some(route.actor.as_ref()?.to_string()))
            .collect();
        let (vault, own_app) = (self.vault.clone(), app.clone());
        let secrets = tokio::task::spawn_blocking(move || {
            let read = |source| match name_of(&own_app, &source) {
                Some(name) => vault.open_record(&name, desired.secrets.get(&name)?).ok(),
                None => vault.read(&source).ok(),
            };
            sources
                .into_iter()
                .filter_map(|(name, source)| Some((name, read(source)?)))
                .collect()
        });
        let mut revisions = Revisions {
            new: &canary.actors,
            current,
            secrets: secrets.await.unwrap_or_default(),
            loaded: Loaded::default(),
        };
        let mut rehearsal = Rehearsal::default();
        for (call, summary) in chosen.into_iter().take(count as usize) {
            let judged = timeout_at(until, self.judge(&summary.id, &mut revisions)).await;
            let (verdict, reason) = judged.unwrap_or_else(|_| {
                (
                    Verdict::NotJudged,
                    format!("the rehearsal reached its limit of {} s", TIME_MAX.as_secs()),
                )
            });
            let (verdict, reason) = if verdict == Verdict::Same
                && call.contains(" /")
                && rerouted.contains(&summary.actor)
            {
                (Verdict::NotJudged, "the actor's result is the same, but one of its routes has changed, and routes are not rehearsed".to_owned())
            } else {
                (verdict, reason)
            };
            self.count(app, verdict.as_str());
            let has_evidence = verdict != Verdict::NotJudged && !is_rejected(&summary);
            let finding = RehearsalFinding {
                verdict: verdict.as_str().to_owned(),
                call,
                reason: one_line(&reason, REASON_LEN_MAX),
                id: summary.id,
                count: 1,
            };
            let [same, differs, broken, not_judged] = [
                Verdict::Same,
                Verdict::Differs,
                Verdict::Broken,
                Verdict::NotJudged,
            ]
            .map(|kind| u64::from(kind == verdict));
            let findings = Vec::from_iter((verdict != Verdict::Same).then_some(finding));
            rehearsal = rehearsal.merged(Rehearsal {
                same,
                differs,
                broken,
                not_judged,
                findings,
                has_evidence,
                unanswered: Vec::new(),
            });
        }
        if self.condition().is_some()
            || rehearsal
                .findings
                .iter()
                .any(|finding| finding.reason.starts_with(UNREADABLE))
        {
            rehearsal.unanswered.push(format!(
                "{}: the host can't write or read some of its recordings",
                self.host
            ));
        }
        rehearsal
    }

    async fn judge(self: &Arc<Self>, id: &str, revisions: &mut Revisions<'_>) -> (Verdict, String) {
        let _turn = self.rehearsing.lock().await;
        let recording = match self.read(id, true).await {
            Ok(recording) => recording,
            Err(error) => {
                return (Verdict::NotJudged, format!("{UNREADABLE}: {}", error.kind()));
            }
        };
        let Revisions {
            new,
            current,
            secrets,
            loaded,
        } = revisions;
        let report = self
            .replayer
            .replay(with_actors(recording.clone(), new), secrets, loaded)
            .await;
        // A rotated secret, or a change in an earlier deploy, must not be blamed on this revision.
        if report.verdict == Verdict::Broken
            && self
                .replayer
                .replay(with_actors(recording, current), secrets, loaded)
                .await
                .verdict
                == Verdict::Broken
        {
            return (
                Verdict::NotJudged,
                format!("the replay also fails on the current revision: {}", report.reason),
            );
        }
        (report.verdict, report.reason)
    }
}

fn is_rejected(summary: &RecordingSummary) -> bool {
    summary.outcome.starts_with("status 4")
}

fn with_actors(mut recording: Recording, actors: &Actors) -> Recording {
    recording.actors.retain(|_, setup| {
        let Some((actor, links)) = actors.get(&setup.actor.name) else {
            return false;
        };
        setup.actor.clone_from(actor);
        setup.links.clone_from(links);
        true
    });
    recording
}

/// Orders recordings so that each endpoint gets a turn before any endpoint gets another. Returns each with its endpoint, in
/// which `*` stands for the segments of a path that look like ids.
fn varied(newest_first: Vec<RecordingSummary>) -> Vec<(String, RecordingSummary)> {
    let is_id =
        |part: &str| part.parse::<u8>().is_ok() || part.chars().filter(char::is_ascii_digit).count() >= 3;
    let mut turns = HashMap::<String, usize>::new();
    let mut all = Vec::from_iter(newest_first.into_iter().map(|summary| {
        let parts = summary.call.split('/').map(|part| {
            if is_id(part) && summary.call.contains(' ') {
                "*"
            } else {
                part
            }
        });
        let endpoint = Vec::from_iter(parts).join("/");
        // The rejected requests of a scanner have many paths, so they share their turns.
        let turn = *turns
            .entry(if is_rejected(&summary) {
                summary.outcome.clone()
            } else {
                endpoint.clone()
            })
            .and_modify(|turn| *turn += 1)
            .or_default();
        (turn, endpoint, summary)
    }));
    all.sort_by_key(|(turn, ..)| *turn);
    all.into_iter()
        .map(|(_, endpoint, summary)| (endpoint, summary))
        .collect()
}
