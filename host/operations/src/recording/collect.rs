//! Turns the finished tapes of a call into one stored recording.
//!
//! A host that runs a nested call for another host cannot know whether the caller will fail. It therefore holds the tape in
//! memory, and the caller's host asks for it. Both hosts remove the secrets that they know.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use weft_api::{RecordedParts, RecordingFile, RecordingSummary, ops};
use weft_compose::{AppName, HostName};
use weft_control_plane::desired::Desired;
use weft_control_plane::progress::Progress;
use weft_mesh::Mesh;
use weft_runtime::tape::Finished;
use weft_values::recording::format::{FUNCTION, Recording, VERSION};

use super::{Recordings, hidden, verdict};

/// The most tapes that are completed with one request to each other host.
const BATCH_LEN_MAX: usize = 256;
/// The pause before each batch, in which callees on other hosts finish. It also limits the rate of writes.
const BATCH_PAUSE: Duration = Duration::from_millis(100);
const PARTS_WAIT: Duration = Duration::from_secs(2);
/// The most bytes of tapes in one answer to another host.
const PARTS_LEN_MAX: usize = 8 << 20;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The digits that the ids of all invocations of one request share.
const REQUEST_DIGITS: usize = 16;

impl Recordings {
    /// Stores the kept tapes, and deletes old recordings, until the future is dropped.
    pub async fn run(self: Arc<Self>, mesh: Option<Arc<Mesh>>, progress: watch::Receiver<Progress>) {
        let this = self.clone();
        let _ = spawn_blocking(move || this.disk.load()).await;
        let mut swept = Instant::now();
        loop {
            if self.kept.lock().tapes.is_empty() {
                let _ = timeout(SWEEP_INTERVAL, self.has_kept.notified()).await;
            }
            let batch: Vec<_> = (0..BATCH_LEN_MAX).map_while(|_| self.kept.lock().pop()).collect();
            if !batch.is_empty() {
                sleep(BATCH_PAUSE).await;
                let desired = progress.borrow().desired.clone();
                self.store_all(batch, mesh.as_deref(), &desired).await;
            }
            if swept.elapsed() >= SWEEP_INTERVAL {
                swept = Instant::now();
                self.held.lock().trim();
                let this = self.clone();
                let desired = progress.borrow().desired.clone();
                let _ =
                    spawn_blocking(move || this.disk.sweep(|summary| is_outdated(summary, &desired))).await;
            }
        }
    }

    /// Deletes the recordings of the apps that were deleted between two states.
    pub(super) async fn delete_those_of_deleted_apps(self: &Arc<Self>, before: &Desired, now: &Desired) {
        let deleted: HashSet<_> = before
            .apps
            .keys()
            .filter(|app| !now.apps.contains_key(*app))
            .map(AppName::to_string)
            .collect();
        if !deleted.is_empty() {
            self.counts
                .lock()
                .retain(|app, _| !deleted.contains(app.as_str()));
            let this = self.clone();
            let _ = spawn_blocking(move || this.disk.sweep(|summary| deleted.contains(&summary.app))).await;
        }
    }

    async fn store_all(self: &Arc<Self>, batch: Vec<Arc<Finished>>, mesh: Option<&Mesh>, desired: &Desired) {
        let converted =
            spawn_blocking(|| Vec::from_iter(batch.into_iter().map(|tape| (recording_of(&tape), tape))));
        let mut batch = converted.await.unwrap_or_default();
        batch.retain(|(recording, tape)| {
            desired
                .apps
                .get(&recording.app)
                .is_some_and(|app| tape.recorder.since.is_none() || tape.recorder.since == app.record_since)
        });

        for (recording, _) in &mut batch {
            self.name_parameters(recording).await;
        }

        let lacking = || {
            batch
                .iter()
                .map(|(recording, _)| recording)
                .filter(|recording| !open_spans(recording).is_empty())
        };
        let request = RecordedParts {
            requests: lacking()
                .map(|recording| recording.id[..REQUEST_DIGITS].to_owned())
                .collect(),
        };

        let mut files = Vec::new();
        if let Some(mesh) = mesh.filter(|_| !request.requests.is_empty()) {
            let read_parts = ops::READ_RECORDED_PARTS.body(&request);
            let hosts = hosts_of(
                mesh,
                desired,
                &lacking().map(|recording| &recording.app).collect(),
            );
            let asked = hosts
                .iter()
                .map(|host| timeout(PARTS_WAIT, mesh.peers().post(host, &read_parts)));
            files.extend(join_all(asked).await.into_iter().flatten().flatten());
        }

        let this = self.clone();
        let store = move || {
            // A chain of calls may have returned to this host.
            files.push(this.parts(&request));
            let parts = files
                .into_iter()
                .filter(|file| file.version <= VERSION)
                .flat_map(|file| file.recordings);
            let parts = parts.filter_map(|part| serde_json::from_value::<Recording>(part).ok());
            let mut parts = parts
                .filter_map(|part| Some((part.invocations.first()?.parent.clone()?, part)))
                .collect();

            let mut last_error = None;
            for (mut recording, tape) in batch {
                join(&mut recording, &mut parts);
                let stored = this
                    .store(&mut recording, &tape)
                    .map_err(|error| last_error = Some(error));
                this.count(&recording.app, stored.unwrap_or("failed"));
            }

            // One app's oversized recording is not a problem of the host.
            this.note_writes(last_error.filter(|error| error.kind() != io::ErrorKind::FileTooLarge));
        };
        let _ = spawn_blocking(store).await;
    }

    /// Adds the names of parameters to the calls of functions, so that the search for credentials can use them.
    async fn name_parameters(&self, recording: &mut Recording) {
        let components = &self.replayer.components;
        for invocation in &mut recording.invocations {
            let calls = [&mut invocation.input].into_iter().chain(&mut invocation.calls);
            let calls = Vec::from_iter(calls.filter(|call| call.name == FUNCTION));
            let digest = recording
                .actors
                .get(&invocation.actor)
                .filter(|_| !calls.is_empty());
            let Some(digest) = digest.and_then(|setup| setup.actor.component.parse().ok()) else {
                continue;
            };
            let Ok(component) = components.get(digest).await else {
                continue;
            };
            for call in calls {
                let text = |field: &str| call.args[field].as_str().unwrap_or_default();
                call.params = component
                    .description
                    .parameter_names(text("interface"), text("function"));
            }
        }
    }

    /// Returns the outcome for the metric. Blocks.
    fn store(&self, recording: &mut Recording, tape: &Finished) -> io::Result<&'static str> {
        hidden::hide_secrets(recording, &tape.recorder.secrets);
        let key = self.sealing_key()?;
        hidden::take_credentials(recording);
        hidden::seal(recording, &key.recipient);

        let first = &recording.invocations[0];
        let setup = &tape.recorder.setup;
        let incomplete = recording
            .invocations
            .iter()
            .find_map(|invocation| invocation.incomplete.clone());
        let incomplete =
            incomplete.or_else(|| verdict::lacks_callee(recording).then(|| verdict::LACKS_CALLEE.to_owned()));
        let outcome = if incomplete.is_some() {
            "incomplete"
        } else {
            "stored"
        };

        let summary = RecordingSummary {
            id: recording.id.clone(),
            trace_id: format!("{:032x}", tape.trace_id),
            app: recording.app.to_string(),
            actor: setup.actor.name.to_string(),
            revision: setup.revision,
            record_since: tape.recorder.since.clone(),
            host: self.host.clone(),
            at_ms: first.at_ms,
            call: verdict::label(&first.input),
            route: first.ending.route.clone(),
            outcome: verdict::outcome(first),
            failed: recording.invocations.iter().any(verdict::has_failed),
            incomplete,
            bytes: 0,
        };
        self.disk.write(summary, recording, &key).map(|()| outcome)
    }

    /// The held tapes of some requests. Blocks.
    pub fn parts(&self, asked: &RecordedParts) -> RecordingFile {
        let requests: HashSet<_> = asked
            .requests
            .iter()
            .filter_map(|id| u128::from_str_radix(id, 16).ok())
            .collect();
        let mut tapes = Vec::new();
        if !requests.is_empty() {
            let held = self.held.lock();
            tapes.extend(
                held.tapes
                    .iter()
                    .filter(|(_, tape)| requests.contains(&(tape.id.0 >> 64)))
                    .map(|(_, tape)| tape.clone()),
            );
        }
        let mut len = 0;
        let recordings = tapes.iter().map_while(|tape| {
            len += tape.log.size();
            let mut part = (len <= PARTS_LEN_MAX).then(|| recording_of(tape))?;
            hidden::hide_secrets(&mut part, &tape.recorder.secrets);
            Some(json!(part))
        });
        RecordingFile {
            version: VERSION,
            recordings: recordings.collect(),
        }
    }
}

/// Whether a recording belongs to a deleted app whose name another app has taken while this host was away.
pub fn is_outdated(summary: &RecordingSummary, desired: &Desired) -> bool {
    let app = summary
        .app
        .parse()
        .ok()
        .and_then(|app: AppName| desired.apps.get(&app));
    summary.record_since.is_some() && app.is_some_and(|app| app.record_since != summary.record_since)
}

/// The other hosts that may run an actor of `apps`.
fn hosts_of(mesh: &Mesh, desired: &Desired, apps: &BTreeSet<&AppName>) -> Vec<HostName> {
    let actors: Vec<_> = desired
        .actors
        .keys()
        .filter(|actor| apps.contains(&actor.app_name()))
        .collect();
    let members = mesh.members();
    let hosts: BTreeSet<HostName> = members
        .iter()
        .filter_map(|member| member.host.name.parse().ok())
        .collect();
    hosts
        .into_iter()
        .filter(|host| *host != mesh.name && actors.iter().any(|actor| desired.is_placed(actor, host)))
        .collect()
}

/// Converts a tape and its nested tapes. The result still contains secrets.
fn recording_of(tape: &Finished) -> Recording {
    let mut actors = BTreeMap::new();
    let mut invocations = Vec::new();
    let mut open = vec![tape];
    while let Some(tape) = open.pop() {
        let setup = &tape.recorder.setup;
        let mut invocation = tape.log.to_invocation();
        invocation.actor = setup.key();
        invocation.parent = tape.parent.map(|span| format!("{span:016x}"));
        actors.entry(setup.key()).or_insert_with(|| setup.clone());

        // The caller has seen only the last attempt of a call that was retried.
        let spans: HashSet<_> = invocation
            .calls
            .iter()
            .filter_map(|call| u64::from_str_radix(call.span.as_ref()?, 16).ok())
            .collect();
        open.extend(
            tape.nested
                .iter()
                .rev()
                .filter(|nested| nested.parent.is_some_and(|span| spans.contains(&span))),
        );

        invocations.push(invocation);
    }

    Recording {
        id: tape.id.to_string(),
        app: tape.recorder.setup.actor.name.app_name(),
        actors,
        invocations,
        credentials: None,
        expected: None,
    }
}

/// The spans of the calls within the app whose callees are not in the recording.
fn open_spans(recording: &Recording) -> Vec<String> {
    verdict::calls_without_callee(recording)
        .filter_map(|call| call.span.clone())
        .collect()
}

/// Moves the parts that belong to `recording` into it.
fn join(recording: &mut Recording, parts: &mut HashMap<String, Recording>) {
    let mut spans = open_spans(recording);
    while let Some(span) = spans.pop() {
        if let Some(part) = parts.remove(&span).filter(|part| part.app == recording.app) {
            spans.extend(open_spans(&part));
            recording.actors.extend(part.actors);
            recording.invocations.extend(part.invocations);
        }
    }
}
