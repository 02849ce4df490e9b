//! Reports the state of the process, of apps, stores and controllers at each collection of the metrics.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use weft_capabilities::sql::jobs::JobState;
use weft_compose::AppName;
use weft_compose::release::Release;
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::progress::Progress;
use weft_engine::system::SystemFacts;
use weft_mesh::Mesh;
use weft_observability::metrics::catalog::*;
use weft_observability::metrics::{Readings, nanos};
use weft_os::clock::process_cpu_time;
use weft_os::clock::seconds_now;
use weft_runtime::snapshot::Snapshot;

use super::{Disk, Monitoring, resident_memory};

impl Monitoring {
    pub(crate) fn report(&self, system: &SystemFacts, out: &mut Readings) {
        let progress = self.deployer.progress();
        self.report_host(&progress, out);
        report_process(system, Disk::of(&self.data), out);
        report_conditions(&progress, out);
        self.deployer.invoker.push.report(out);
        report_links_and_jobs(&self.deployer.invoker.state.load(), out);

        for (name, app) in &progress.desired.apps {
            out.add(&APP_REVISION, [name.as_str()], app.revision);
        }
        for (app, record) in &progress.desired.verbosities {
            out.add(
                &APP_VERBOSE,
                [app.as_str()],
                u64::from(seconds_now() < record.until),
            );
        }

        for (_, record) in progress.desired.scheduled_backups() {
            if let Some(last) = &record.last {
                let age = Duration::from_secs(seconds_now().saturating_sub(last.at));
                out.add(&BACKUP_AGE, [record.provider.as_str()], nanos(age));
                out.add(&BACKUP_SIZE, [record.provider.as_str()], last.bytes);
            }
        }

        for (name, guard) in &*progress.guards {
            out.add_latency(&PROVIDER_DURATION, name.as_str(), &guard.health.latency);
        }
        for (name, record) in &progress.desired.providers {
            out.add(&PROVIDER_INFO, [name.as_str(), &record.backend], 1);
        }

        let measured = self.measured.lock().clone();
        self.report_attention(&progress, &measured.failed_work, out);
        for (name, usage) in measured
            .stores
            .iter()
            .filter_map(|(name, usage)| Some((name, (*usage)?)))
        {
            out.add(&PROVIDER_USAGE, [name.as_str()], usage.bytes);
            usage
                .bytes_max
                .inspect(|bytes| out.add(&PROVIDER_LIMIT, [name.as_str()], *bytes));
        }
        for ((kind, app), at) in &measured.marks.last {
            out.add(&EVENT_TIME, [kind, app], *at);
        }

        if let Some(mesh) = &self.status.mesh {
            out.add(&LATTICE_BUILDS, [], mesh.monitor().builds().len() as u64);
            out.add(&LATTICE_SERVERS, ["expected"], mesh.settings.servers.len() as u64);
            measured
                .servers_heard
                .inspect(|heard| out.add(&LATTICE_SERVERS, ["heard"], *heard as u64));
            measured
                .clock_skew
                .inspect(|skew| out.add(&CLOCK_SKEW, [], nanos(*skew)));
            report_placements(mesh, &progress, out);
            report_controllers(mesh, out);
        }
    }

    fn report_host(&self, progress: &Progress, out: &mut Readings) {
        let region = self
            .status
            .mesh
            .as_ref()
            .map_or_else(|| "default".to_owned(), |mesh| mesh.place().region);
        out.add(
            &BUILD_INFO,
            [
                &self.status.host_id,
                &region,
                env!("CARGO_PKG_VERSION"),
                &Release::CURRENT.level().to_string(),
            ],
            1,
        );
        let cordon = self
            .status
            .mesh
            .as_ref()
            .and_then(|mesh| progress.desired.cordons.get(&mesh.name));
        let current = match (self.status.readiness(), cordon) {
            (Err(state), _) => state.trim_end(),
            (Ok(()), Some(cordon)) if cordon.drain => "draining",
            (Ok(()), Some(_)) => "cordoned",
            (Ok(()), None) => "ready",
        };
        for state in ["starting", "ready", "cordoned", "draining"] {
            out.add(&HOST_STATE, [state], (state == current).into());
        }

        // The alert on a missing host lasts for an hour.
        const STOP_REPORTED_S: u64 = 2 * 3_600;
        let now = weft_os::clock::seconds_now();
        out.add(&HOST_CRASHES, [], self.runs.recent_crashes(now));
        for (host, gone) in &progress.desired.gone {
            if gone.is_orderly && now.saturating_sub(gone.since) < STOP_REPORTED_S {
                out.add(&HOST_STOPPED, [host.as_str()], 1);
            }
        }
    }
}

fn report_process(system: &SystemFacts, disk: Option<Disk>, out: &mut Readings) {
    for (metric, number) in [
        (&PROCESS_CPU_TIME, Some(nanos(process_cpu_time()))),
        (&PROCESS_MEMORY, resident_memory()),
        (&PROCESS_MEMORY_LIMIT, system.memory),
        (
            &PROCESS_FILES,
            fs::read_dir("/proc/self/fd")
                .ok()
                .map(|files| files.count() as u64),
        ),
        (&PROCESS_FILES_LIMIT, system.open_files),
        (&DISK_SIZE, disk.map(Disk::size)),
        (&DISK_AVAILABLE, disk.map(|disk| disk.available)),
    ] {
        number.inspect(|number| out.add(metric, [], *number));
    }
}

fn report_conditions(progress: &Progress, out: &mut Readings) {
    let series = |condition: Condition| (condition.kind.label(), condition.subject, condition.app);
    // Alerts use these series, so they exist before a backup or a replica fails.
    let backups = progress
        .desired
        .scheduled_backups()
        .map(|(_, record)| (ConditionKind::Backup, &record.provider));
    let stores = progress
        .desired
        .providers
        .values()
        .filter(|record| record.capability.is_store());
    let watched = backups.chain(stores.map(|record| (ConditionKind::Replication, &record.name)));
    let mut counts: BTreeMap<_, u64> = watched
        .map(|(kind, name)| {
            (
                series(Condition::in_app(kind, name.app_name(), name, String::new())),
                0,
            )
        })
        .collect();

    for condition in progress.all_conditions() {
        *counts.entry(series(condition)).or_default() += 1;
    }

    for ((kind, subject, app), count) in &counts {
        out.add(
            &CONDITION_ACTIVE,
            [*kind, subject, app.as_ref().map_or("", AppName::as_str)],
            *count,
        );
    }
}

fn report_links_and_jobs(state: &Snapshot, out: &mut Readings) {
    report_link_calls(state, out);
    report_injected_faults(state, out);
    report_jobs(state, out);
}

/// Reports how many calls the options of each link have retried, rejected or returned as failures.
fn report_link_calls(state: &Snapshot, out: &mut Readings) {
    // During a rollout, a link has one state for each revision.
    let mut interventions = BTreeMap::<_, u64>::new();
    for link in &state.link_states {
        for (outcome, count) in [
            ("retried", &link.retried),
            ("rejected", &link.rejected),
            ("returned", &link.returned),
        ] {
            *interventions
                .entry((&link.actor, &link.link, outcome))
                .or_default() += count.load(Relaxed);
        }
    }

    for ((actor, link, outcome), count) in interventions {
        out.add(&LINK_CALLS, [actor.as_str(), &link.to_string(), outcome], count);
    }
}

/// Reports how many calls each injected fault has delayed or failed.
fn report_injected_faults(state: &Snapshot, out: &mut Readings) {
    for fault in &state.faults {
        let actor = fault.record.actor.as_str();
        let interface = fault.record.interface.to_string();
        for (outcome, count) in [("delayed", &fault.delayed), ("failed", &fault.failed)] {
            out.add(
                &FAULTS_INJECTED,
                [actor, &interface, outcome],
                count.load(Relaxed),
            );
        }
    }
}

/// Reports the attempts and the stored jobs of each queue.
fn report_jobs(state: &Snapshot, out: &mut Readings) {
    for queue in state.queues.values().map(|queue| &queue.state) {
        let app = queue.app.as_str();
        let actor = queue.name.actor.as_str();
        let provider = queue.name.provider.as_str();

        let attempts = &queue.attempts;
        for (outcome, count) in [
            ("done", &attempts.done),
            ("failed", &attempts.failed),
            ("dead", &attempts.dead),
            ("postponed", &attempts.postponed),
        ] {
            out.add(
                &JOB_ATTEMPTS,
                [app, actor, provider, outcome],
                count.load(Relaxed),
            );
        }

        // The last counts of a table that can't be read would look like a healthy queue.
        let counts = *queue.counts.lock();
        if let Some(counts) = counts.filter(|_| queue.error.lock().is_none()) {
            for state in JobState::ALL {
                out.add(
                    &JOBS_STORED,
                    [app, actor, provider, state.as_str()],
                    counts.of(state),
                );
            }
            out.add(&JOBS_OLDEST_AGE, [app, actor, provider], nanos(counts.oldest));
        }
    }
}

fn report_placements(mesh: &Mesh, progress: &Progress, out: &mut Readings) {
    let (Some(serving), desired) = (mesh.serving_hosts(), &progress.desired) else {
        return;
    };
    let mut below: BTreeMap<_, u64> = desired.apps.keys().map(|app| (app.clone(), 0)).collect();
    for (name, hosts) in &desired.placements {
        let actor = desired
            .actors
            .get(name)
            .filter(|_| !desired.manual_placements.contains_key(name));
        let wanted = actor
            .and_then(|actor| actor.placement.as_ref()?.hosts)
            .unwrap_or(hosts.len().max(1));
        let pending = progress.pending_hosts.get(name);
        let runs = |host: &&_| {
            serving.contains_key(*host) && pending.is_none_or(|pending| !pending.hosts.contains(*host))
        };
        let running = hosts.iter().filter(runs).count();
        out.add(&PLACEMENT_HOSTS, [name.as_str(), "wanted"], wanted as u64);
        out.add(&PLACEMENT_HOSTS, [name.as_str(), "running"], running as u64);
        *below.entry(name.app_name()).or_default() += u64::from(running < wanted);
    }
    for (app, actors) in below {
        out.add(&APP_BELOW_MINIMUM, [app.as_str()], actors);
    }
}

fn report_controllers(mesh: &Mesh, out: &mut Readings) {
    let Some(status) = mesh
        .controllers()
        .status()
        .filter(weft_control::Status::is_leader)
    else {
        return;
    };
    let active = status
        .voters()
        .filter(|voter| voter.is_active != Some(false))
        .count();
    out.add(
        &CONTROLLER_TOLERANCE,
        [],
        active.saturating_sub(status.voters().count() / 2 + 1) as u64,
    );
    // Deduplicate by name, because a host that has lost its copy of the store appears as two members.
    let lags: BTreeMap<_, _> = status
        .members
        .iter()
        .filter_map(|member| Some((&member.name, member.behind?)))
        .collect();
    for (name, behind) in lags {
        out.add(&CONTROLLER_LAG, [name], behind);
    }
}
