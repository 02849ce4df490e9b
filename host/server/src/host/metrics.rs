//! Connects the parts of a host to the metrics that are read at each collection.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use weft_compose::rollout::Phase;
use weft_control_plane::progress::Progress;
use weft_ingress::handler::Handler;
use weft_ingress::workers::Workers;
use weft_observability::HostMetrics;
use weft_observability::metrics::{LifecycleReport, PoolState, RolloutReport, StateReport};

use super::guests::Guests;
use crate::admin::Services;
use crate::capacity;
use crate::status::HostStatus;

pub(super) fn observe_requests(metrics: &HostMetrics, handler: &Handler, workers: Arc<Workers>) {
    let active = handler.active.clone();
    metrics.observe_active_requests(move || active.load(Ordering::Relaxed));
    let shared = tokio::runtime::Handle::current();
    metrics.observe_tasks(move || (workers.alive_tasks() + shared.metrics().num_alive_tasks()) as u64);
}

pub(super) fn observe(
    metrics: &HostMetrics,
    status: &Arc<HostStatus>,
    services: &Arc<Services>,
    guests: &Guests,
    progress: watch::Receiver<Progress>,
) {
    let system = guests.system.clone();
    let kept = guests.reusable_slots.clone();
    let slots = services.pool_slots.clone();
    metrics.observe_app_slots(move || slots.report());
    if let Some(commands) = services.commands.clone() {
        metrics.observe_processes(move || commands.reports());
    }
    metrics.observe_state(move || {
        let progress = progress.borrow();
        let count = |len: usize| len as u64;
        StateReport {
            desired_index: progress.reconciled.0,
            applied_index: progress.applied.0,
            actors: count(progress.desired.actors.len()),
            providers: count(progress.desired.providers.len()),
            links: count(progress.desired.links.values().map(|links| links.len()).sum()),
            secrets: count(progress.desired.secrets.len()),
            conditions: count(progress.all_conditions().len()),
        }
    });
    let (guards, moves) = (services.deployer.clone(), services.mover.reports.clone());
    metrics.observe_providers(move || guards.progress().provider_reports(), move || moves.keys());
    let quotas = services.deployer.clone();
    metrics.observe_quotas(move || {
        quotas
            .progress()
            .quotas
            .values()
            .map(|quota| quota.report())
            .collect()
    });
    let (host, parts) = (status.clone(), services.clone());
    metrics.observe_lifecycle(move || lifecycle(&host, &parts));
    let monitoring = services.monitoring.clone();
    metrics.observe_certificates(move |tell| {
        for (name, at) in monitoring.expiries() {
            tell(&name, SystemTime::UNIX_EPOCH + Duration::from_secs(at));
        }
    });
    let monitoring = services.monitoring.clone();
    let parts = services.clone();
    metrics.observe(move |readings| {
        monitoring.report(&system, readings);
        parts
            .recordings
            .report(&parts.deployer.progress().desired, readings);
    });
    let ingress = status.ingress.clone();
    metrics.observe_connections(move || u64::from(ingress.connections()));
    let components = services.deployer.components().clone();
    metrics.observe_components_loaded(move || components.loaded_len() as u64);
    let components = services.deployer.components().clone();
    metrics.observe_pool(move || {
        let engine = components.engine();
        let pool = engine.usage();
        PoolState {
            limit: engine.report().slots.map_or(0, |_| engine.slots().into()),
            live: pool.live,
            warm_memories: pool.warm_memories,
            warm_bytes: pool.warm_bytes,
            restored: pool.restored,
            kept: u64::from(kept.used()),
        }
    });
}

fn lifecycle(status: &HostStatus, services: &Services) -> LifecycleReport {
    let Progress {
        desired, canaries, ..
    } = services.deployer.progress();
    let rollouts = canaries.iter().filter_map(|(app, canary)| {
        let (record, counts) = (desired.rollouts.get(app)?, canary.stats.counts());
        Some(RolloutReport {
            app: app.as_str().into(),
            step: record.step as u64 + u64::from(record.phase != Phase::Probing),
            calls: [
                ("ok", counts.calls.saturating_sub(counts.errors)),
                ("failed", counts.errors),
            ],
        })
    });
    let regions = capacity::of_regions(status, &desired, status.capacity_target)
        .into_iter()
        .flatten();
    LifecycleReport {
        rollouts: rollouts.collect(),
        unmet_placements: desired
            .plans_in_effect()
            .filter(|(_, plan)| plan.unmet.is_some())
            .count() as u64,
        schedule_runs: services.leader.runs.report(),
        hosts_wanted: regions
            .map(|(name, region)| (name.into(), region.wanted))
            .collect(),
    }
}
