//! Handlers for `GET`: the deployed objects, and their state on this host.
//!
//! All data in a response is consistent: it comes from the records that the reconciler applied last.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;

use axum::Json;
use axum::extract::{Query, State};
use weft_api as api;
use weft_api::{ByName, ops};
use weft_compose::capability::is_single_host;
use weft_compose::capability::standbys;
use weft_compose::credentials::shown as shown_option;
use weft_compose::{CommandRecord, LinkTarget, MigrationRecord, ProviderRecord, RouteRecord, Trigger};
use weft_control_plane::condition::ConditionKind;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::Member;
use weft_lattice::envelope::Standing;
use weft_operations::moves::Report;
use weft_providers::health::HealthState;
use weft_providers::lattice_store::{LatticeStore, REPLICAS};
use weft_runtime::artifact::started::{NoImage, Started};
use weft_runtime::snapshot::{ActorState, Snapshot};

use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;
use crate::admin::transport::other_hosts;
use crate::admin::transport::problem::{Checked, Problem};

/// A lost host lists as many actors as its record will have.
const GONE_ACTORS_MAX: usize = 200;

type Answer<T> = Result<Json<T>, Problem>;
type NameFilter = Checked<Query<ByName>>;

pub(crate) async fn host(State(admin): State<Admin>) -> Json<api::Host> {
    Json(admin.status.describe())
}

pub(crate) async fn hosts(
    State(admin): State<Admin>,
    Checked(Query(filter)): NameFilter,
) -> Answer<api::Hosts> {
    let progress = admin.services.deployer.progress();
    let desired = &progress.desired;
    let is_named = |host: &String| filter.name.as_ref().is_none_or(|name| host == name);

    let mut hosts = present_hosts(&admin, &progress);
    hosts.retain(|host| is_named(&host.host));
    for seen in hosts.iter_mut().filter_map(|host| host.seen.as_mut()) {
        seen.cordoned = seen
            .name
            .parse()
            .is_ok_and(|name| desired.cordons.contains_key(&name));
    }

    let mut gone = gone_hosts(&admin, &progress);
    gone.retain(|gone| is_named(&gone.host) && !hosts.iter().any(|host| host.host == gone.host));

    Ok(Json(api::Hosts { hosts, gone }))
}

/// Lists this host and the other hosts that are not lost, sorted by name.
fn present_hosts(admin: &Admin, progress: &Progress) -> Vec<api::Host> {
    let mut hosts = vec![own_host(admin, progress)];
    let Some(mesh) = &admin.status.mesh else {
        return hosts;
    };

    let own = mesh.address();
    let members = mesh.members();
    let others = members
        .iter()
        .filter(|member| Some(member.host.address.as_str()) != own.as_deref());
    hosts.extend(others.filter(|member| !member.is_lost()).map(other_host));

    if mesh.is_isolated() {
        // This host keeps the last reports of the others, but cannot tell whether they still run.
        for seen in hosts[1..].iter_mut().filter_map(|host| host.seen.as_mut()) {
            "suspect".clone_into(&mut seen.standing);
        }
    }

    hosts.sort_by(|a, b| a.host.cmp(&b.host));
    hosts
}

/// Describes this host, with the details that other hosts report in their heartbeats.
fn own_host(admin: &Admin, progress: &Progress) -> api::Host {
    let mut own = admin.status.describe();
    let lattice = own.lattice.clone();
    own.seen = Some(api::Seen {
        name: own.host.clone(),
        standing: "alive".to_owned(),
        address: lattice.as_ref().and_then(|lattice| lattice.address.clone()),
        controller: lattice.as_ref().map(|lattice| lattice.controller),
        labels: lattice.map(|lattice| lattice.labels),
        applied_index: progress.applied.0,
        conditions: len(&progress.all_conditions()),
        pending_components: admin.status.components.pending_len() as u64,
        starting: !progress.has_started,
        store: None,
        refuses_store: None,
        cordoned: false,
    });
    own
}

/// Lists the hosts that are recorded as gone, and then the lost hosts that have no record yet.
fn gone_hosts(admin: &Admin, progress: &Progress) -> Vec<api::GoneHost> {
    let desired = &progress.desired;
    let recorded = desired.gone.iter().map(|(name, record)| api::GoneHost {
        host: name.to_string(),
        version: record.version.clone(),
        labels: record.labels.clone(),
        since: record.since,
        actors: texts(record.actors.iter()),
        drained: desired.cordons.get(name).is_some_and(|cordon| cordon.drain),
        stopped: record.is_orderly,
    });

    let placed_on = |name: &str| {
        let placed = desired
            .placements
            .iter()
            .filter(|(_, hosts)| hosts.iter().any(|host| host.as_str() == name));
        texts(placed.map(|(actor, _)| actor).take(GONE_ACTORS_MAX))
    };

    let silent = admin.status.mesh.iter().flat_map(|mesh| mesh.unrecorded_losses());
    let silent =
        silent.filter(|(member, _)| !desired.gone.keys().any(|name| name.as_str() == member.host.name));
    let silent = silent.map(|(member, age)| api::GoneHost {
        actors: placed_on(&member.host.name),
        host: member.host.name,
        version: member.details.version,
        labels: member.details.labels,
        since: weft_os::clock::seconds_now().saturating_sub(age.as_secs()),
        drained: false,
        stopped: false,
    });

    recorded.chain(silent).collect()
}

/// Another host: what it reports about itself, and its state as seen by this host.
fn other_host(member: &Member) -> api::Host {
    let details = member.details.clone();
    let state = match member.standing {
        Standing::Leaving => "draining",
        _ => "ready",
    };
    api::Host {
        host: details.name.clone(),
        version: details.version,
        commit: details.commit,
        state: state.to_owned(),
        http: details.http,
        seen: Some(api::Seen {
            name: details.name,
            standing: format!("{:?}", member.standing).to_lowercase(),
            address: Some(member.host.address.as_str().to_owned()),
            controller: Some(member.host.controller),
            labels: Some(details.labels),
            applied_index: details.applied,
            conditions: details.conditions as u64,
            pending_components: details.pending_components as u64,
            starting: member.details.compiles_at_start(),
            store: details.store,
            refuses_store: details.refuses,
            cordoned: false,
        }),
        ..api::Host::default()
    }
}

pub(crate) async fn apps(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(filter)): Checked<Query<api::AppQuery>>,
) -> Answer<api::Apps> {
    let progress = admin.progress(&scope);
    let desired = &progress.desired;
    let only = completed(&scope, "app", filter.name.as_deref(), desired.apps.keys())?;
    let apps = desired
        .apps
        .iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));

    // Grouped by app first, so that each list is only iterated once.
    let actors = by_app(desired.actors.keys(), |actor| actor.app_name());
    let providers = by_app(desired.providers.keys(), |provider| provider.app_name());
    let routes = desired.triggers.values().filter_map(|trigger| match &**trigger {
        Trigger::Route(route) => Some(route),
        _ => None,
    });
    let routes = by_app(routes, |route| route.app.clone());

    let query = api::ConditionQuery {
        hosts: filter.hosts,
        name: None,
    };
    let conditions = crate::admin::observe::conditions::find(&admin, &scope, &sender, &query)
        .await
        .conditions;
    let conditions = by_app(conditions.iter(), |condition| condition.app.clone());

    let slots = admin.services.pool_slots.report();
    let slots: HashMap<_, _> = slots.iter().map(|slots| (&*slots.app, slots)).collect();
    let apps = apps.map(|(name, record)| {
        let slots = slots.get(name.as_str());
        api::App {
            name: name.to_string(),
            revision: record.revision,
            version: record.version.clone(),
            description: record.description.clone(),
            reserve: record.reserve,
            reserved: slots.map(|slots| slots.root_reserved),
            used: slots.map(|slots| slots.root_used),
            manifest: record.manifest.clone(),
            by: record.by.clone(),
            at: record.at.clone(),
            actors: texts(actors.get(name).into_iter().flatten()),
            providers: texts(providers.get(name).into_iter().flatten()),
            routes: shown(routes.get(name).map_or(&[][..], Vec::as_slice)),
            conditions: conditions.get(&Some(name.to_string())).map_or(0, |of| len(of)),
            verbosity: desired
                .verbosities
                .get(name)
                .and_then(|record| super::verbosity::shown(record)),
        }
    });

    Ok(Json(api::Apps {
        index: desired.index.of_store().0,
        apps: apps.collect(),
    }))
}

pub(crate) async fn actors(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(filter)): NameFilter,
) -> Answer<api::Actors> {
    let progress = admin.progress(&scope);
    let desired = &progress.desired;
    let state = admin.services.state.load();
    let only = completed(&scope, "actor", filter.name.as_deref(), desired.actors.keys())?;

    let actors = desired
        .actors
        .iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));
    let actors = actors.map(|(name, record)| {
        let here = running(&state, name);
        let running = here.map(|state| &state.actor);
        let links = desired.links_of(name).iter();
        api::Actor {
            name: name.to_string(),
            revision: record.revision,
            placed_on: desired.placements.get(name).map(|hosts| texts(hosts.iter())),
            host_labels: record
                .placement
                .as_ref()
                .map(|placement| placement.host_labels.clone())
                .unwrap_or_default(),
            planned: desired.plans.contains_key(name) && !desired.manual_placements.contains_key(name),
            applied_revision: running.map(|actor| actor.revision),
            component: record.component.clone(),
            component_bytes: running.map(|actor| actor.component.description.len as u64),
            loaded: here.map(|state| state.component().is_loaded() || state.actor.component.is_loaded()),
            start_up: here
                .and_then(|state| state.component().start_up())
                .map(describe_start_up),
            http: running.map(|actor| actor.component.description.http),
            running: running.map(|actor| actor.admission.running().into()),
            waiting: running.map(|actor| actor.admission.waiting().into()),
            concurrency: record.limits.concurrency,
            limits: record.limits.clone(),
            idempotent: record.idempotent.clone(),
            allow_from: texts(record.allow_from.iter()),
            config: record.config.keys().cloned().collect(),
            secrets: record.secrets.clone(),
            links: links
                .map(|link| api::ActorLink {
                    interface: link.interface.to_string(),
                    target: link.target.clone(),
                })
                .collect(),
        }
    });

    Ok(Json(api::Actors {
        index: progress.reconciled.0,
        actors: actors.collect(),
    }))
}

pub(crate) async fn providers(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    Checked(Query(filter)): Checked<Query<api::ProviderQuery>>,
) -> Answer<api::Providers> {
    let progress = admin.progress(&scope);
    let desired = &progress.desired;
    let only = completed(
        &scope,
        "provider",
        filter.name.as_deref(),
        desired.providers.keys(),
    )?;
    let providers = desired
        .providers
        .iter()
        .filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));
    let providers = providers.map(|(_, record)| provider(&admin, &progress, record));
    let mut providers: Vec<_> = providers.collect();

    let is_moving = |provider: &api::Provider| {
        provider
            .moving
            .as_ref()
            .is_some_and(|moving| moving.reason.is_none() && !has_report(moving))
    };
    let needs_others = providers
        .iter()
        .any(|provider| provider.command.is_some() || is_moving(provider));
    if let Some(mesh) = admin
        .status
        .mesh
        .as_ref()
        .filter(|_| filter.hosts && needs_others)
    {
        let others = other_hosts::ask(
            mesh,
            (&scope, sender.as_str()),
            &ops::LIST_PROVIDERS.request(),
            other_hosts::FROM_MEMORY,
        )
        .await;
        let others = others
            .into_iter()
            .filter_map(|(host, answer)| Some((host, answer?.providers)));
        let by_host: BTreeMap<_, _> = others
            .chain([(mesh.name.to_string(), providers.clone())])
            .collect();
        add_moves(&mut providers, &by_host);
        add_processes(&mut providers, by_host);
    }

    Ok(Json(api::Providers {
        index: desired.index.of_store().0,
        providers,
    }))
}

/// Describes a provider as this host sees it.
fn provider(admin: &Admin, progress: &Progress, record: &ProviderRecord) -> api::Provider {
    let name = &record.name;
    let desired = &progress.desired;

    let health = progress.guards.get(name).map(|guard| guard.health.state());
    let state = health.as_ref().map(|health| health.as_str().to_owned());
    let (since, reason) = match health {
        Some(HealthState::Up(since)) => (Some(since), None),
        Some(HealthState::Down { since, reason, .. }) => (Some(since), Some(reason)),
        Some(HealthState::Unknown) | None => (None, None),
    };

    let links =
        desired.links.values().flat_map(|links| links.iter()).filter(
            |link| matches!(&link.target, LinkTarget::Provider { name: target, .. } if target == name),
        );
    let commands = admin.services.commands.as_ref();
    // Passwords in clear text are hidden; references to secrets are shown.
    let config = record.config.iter();
    let config = config.map(|(key, text)| (key.clone(), shown_option(key, text)));

    api::Provider {
        name: name.to_string(),
        revision: record.revision,
        capability: record.capability,
        exports: record
            .exports
            .interfaces()
            .map(|(name, functions)| (name.clone(), functions.clone()))
            .collect(),
        backend: record.backend.clone(),
        host: admin
            .status
            .mesh
            .as_ref()
            .filter(|_| is_single_host(&record.backend))
            .and_then(|mesh| mesh.homes().home_of(record.host.as_ref()))
            .map(|host| host.to_string()),
        region: progress
            .guards
            .get(name)
            .and_then(|guard| Some(guard.replication()?.primary_region()?.to_string()))
            .or_else(|| record.region.clone())
            .or_else(|| {
                admin
                    .status
                    .mesh
                    .as_ref()?
                    .homes()
                    .regions_of(record, desired)
                    .pop()
            }),
        survives: survives(record, admin.status.mesh.as_deref()).map(str::to_owned),
        replicas: replicas(record, admin.status.mesh.as_deref()),
        host_labels: desired
            .home_labels
            .get(name)
            .map(|home| home.labels.clone())
            .unwrap_or_default(),
        allow_from: texts(record.allow_from.iter()),
        command: record.command.clone().map(CommandRecord::without_secrets),
        process: commands.and_then(|commands| commands.process(name)),
        served_on: Vec::new(),
        starting_on: None,
        config: config.collect(),
        open: !progress
            .conditions
            .iter()
            .any(|condition| condition.concerns(ConditionKind::is_of_provider, name.as_str())),
        linked_by: texts(links.map(|link| &link.actor)),
        state,
        since,
        reason,
        backup: record.backup.as_ref().map(|policy| {
            api::BackupStatus::of(
                policy,
                desired.backups.get(name).map(|results| &**results),
                weft_os::clock::seconds_now(),
            )
        }),
        moving: desired
            .migrations
            .get(name)
            .map(|record| migration(record, admin.services.mover.reports.report(name))),
    }
}

fn has_report(moving: &api::Move) -> bool {
    moving.keys.is_some() || moving.waiting.is_some()
}

/// Takes the progress of each move from the leader, which alone knows it.
fn add_moves(providers: &mut [api::Provider], by_host: &BTreeMap<String, Vec<api::Provider>>) {
    for provider in providers {
        let Some(own) = provider.moving.as_mut().filter(|own| !has_report(own)) else {
            continue;
        };
        let reports = by_host
            .values()
            .flatten()
            .filter(|other| other.name == provider.name);
        let mut moves = reports.filter_map(|other| other.moving.as_ref());
        if let Some(found) =
            moves.find(|other| has_report(other) && (&other.at, other.step) == (&own.at, own.step))
        {
            own.clone_from(found);
        }
    }
}

/// Notes on which hosts the process of each external provider serves, and on which it is still starting.
fn add_processes(providers: &mut [api::Provider], by_host: BTreeMap<String, Vec<api::Provider>>) {
    let mut by_name: HashMap<_, _> = providers
        .iter_mut()
        .map(|provider| (provider.name.clone(), provider))
        .collect();
    for (host, reports) in by_host {
        for report in reports {
            let Some(provider) = by_name.get_mut(&report.name).filter(|_| report.command.is_some()) else {
                continue;
            };
            let state = report.state.as_deref();
            let is_starting = report.process.as_ref().is_some_and(|process| {
                // The process of a store has no health check of its own.
                let is_ready = process.ready.unwrap_or(state == Some("up"));
                !(process.serves() && is_ready && process.missing_functions == 0)
            });
            let starting_on = provider.starting_on.get_or_insert_default();
            starting_on.extend((is_starting || state == Some("down")).then(|| host.clone()));
            provider.served_on.extend(
                report
                    .process
                    .is_some_and(|process| process.serves())
                    .then(|| host.clone()),
            );
        }
    }
}

/// A migration, without the new backend's configuration, which may contain a password.
fn migration(record: &MigrationRecord, report: Option<Report>) -> api::Move {
    let copied = report.as_ref().map(|report| &report.copied);
    api::Move {
        step: record.step,
        to: record.to.backend.clone(),
        to_host: record.to.host.as_ref().map(ToString::to_string),
        pass: record.pass,
        reason: record.reason.clone(),
        waiting: report.as_ref().and_then(|report| report.waiting.clone()),
        keys: copied.map(|copied| copied.keys.load(Relaxed)),
        changed: copied.map(|copied| copied.changed.load(Relaxed)),
        bytes: copied.map(|copied| copied.bytes.load(Relaxed)),
        total: copied.and_then(|copied| copied.total()),
        per_second: copied.and_then(|copied| copied.per_second()),
        remaining_seconds: copied.and_then(|copied| copied.remaining_seconds()),
        by: record.by.clone(),
        at: record.at.clone(),
    }
}

fn texts<T: ToString>(all: impl Iterator<Item = T>) -> Vec<String> {
    all.map(|one| one.to_string()).collect()
}

fn len<T>(all: &[T]) -> u64 {
    all.len() as u64
}

pub(crate) async fn subscriptions(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(filter)): NameFilter,
) -> Answer<api::Subscriptions> {
    let progress = admin.progress(&scope);
    let listed = triggers(&admin, &scope, &filter, &progress)?;
    let listed = listed.filter_map(|(trigger, served, reason)| match trigger {
        Trigger::Subscription(record) => Some(api::Subscription {
            actor: record.actor.to_string(),
            provider: record.provider.to_string(),
            subject: record.subject.clone(),
            group: record.group.clone(),
            shared: record.shared,
            ordered: record.ordered,
            served,
            reason,
        }),
        _ => None,
    });
    Ok(Json(api::Subscriptions {
        index: progress.desired.index.of_store().0,
        subscriptions: listed.collect(),
    }))
}

pub(crate) async fn watches(
    State(admin): State<Admin>,
    scope: Scope,
    Checked(Query(filter)): NameFilter,
) -> Answer<api::Watches> {
    let progress = admin.progress(&scope);
    let listed = triggers(&admin, &scope, &filter, &progress)?;
    let listed = listed.filter_map(|(trigger, served, reason)| match trigger {
        Trigger::Watch(record) => Some(api::Watch {
            actor: record.actor.to_string(),
            provider: record.provider.to_string(),
            bucket: record.bucket.clone(),
            keys: record.keys.clone(),
            shared: record.shared,
            served,
            reason,
        }),
        _ => None,
    });
    Ok(Json(api::Watches {
        index: progress.desired.index.of_store().0,
        watches: listed.collect(),
    }))
}

/// Returns the triggers of the requested actor or of all actors, each with whether it runs here and, if not, why.
fn triggers<'a>(
    admin: &Admin,
    scope: &Scope,
    filter: &ByName,
    progress: &'a Progress,
) -> Result<impl Iterator<Item = (&'a Trigger, bool, Option<String>)>, Problem> {
    let state = admin.services.state.load_full();
    let known = progress.desired.actors.keys();
    let only = completed(scope, "actor", filter.name.as_deref(), known)?;
    let listed = progress.desired.triggers.values();
    let listed = listed.filter(move |trigger| only.as_ref().is_none_or(|only| Some(only) == trigger.actor()));
    Ok(listed.map(move |trigger| {
        let subject = trigger.to_string();
        let mut of_subject = progress.conditions.iter().filter(|one| one.subject == subject);
        let reason = of_subject.next().map(|condition| condition.reason.clone());
        let served = reason.is_none() && trigger.actor().and_then(|actor| running(&state, actor)).is_some();
        (&**trigger, served, reason)
    }))
}

pub(super) fn completed<'a, N: Clone + std::fmt::Display + 'a>(
    scope: &Scope,
    kind: &str,
    name: Option<&str>,
    known: impl Iterator<Item = &'a N> + Clone,
) -> Result<Option<N>, Problem> {
    name.map(|name| scope.complete(kind, name, known)).transpose()
}

fn by_app<'a, T: 'a, A: Eq + std::hash::Hash>(
    all: impl Iterator<Item = &'a T>,
    app_of: impl Fn(&T) -> A,
) -> HashMap<A, Vec<&'a T>> {
    let mut by_app = HashMap::<A, Vec<&T>>::new();
    for one in all {
        by_app.entry(app_of(one)).or_default().push(one);
    }
    by_app
}

/// The distinct routes of an app.
fn shown(all: &[&RouteRecord]) -> Vec<api::Route> {
    let mut seen = HashSet::new();
    let routes = all.iter().filter(|route| {
        seen.insert((
            &route.host,
            &route.path,
            &route.methods,
            &route.headers,
            &route.actor,
            route.exact,
        ))
    });
    let shown = routes.map(|route| api::Route {
        actor: route.target_name(),
        options: route.options.names(),
        files: route.files_digest().cloned(),
        redirect: route
            .options
            .redirect
            .as_ref()
            .map(|redirect| redirect.to.clone()),
        host: route.host.clone(),
        path: route.path.clone(),
        methods: route.methods.clone(),
        headers: route.headers.clone(),
        strip_prefix: route.strip_prefix,
        exact: route.exact,
    });
    shown.collect()
}

pub(super) fn running<'a>(state: &'a Snapshot, name: &weft_compose::ActorName) -> Option<&'a ActorState> {
    state.find(name).map(|index| state.actor(index))
}

/// The number of copies of a provider's data, if Weft knows it.
fn replicas(record: &weft_compose::ProviderRecord, mesh: Option<&weft_mesh::Mesh>) -> Option<usize> {
    match LatticeStore::of(record, mesh.map(|mesh| &mesh.servers)) {
        Some(store) => store.servers.survey()?.healthy_replicas(&store.name),
        None if record.capability.is_store() && is_single_host(&record.backend) => Some(1),
        None => Some(standbys(&record.config).count() + 1).filter(|count| *count > 1),
    }
}

/// The worst failure that the data of a provider survives.
fn survives(record: &weft_compose::ProviderRecord, mesh: Option<&weft_mesh::Mesh>) -> Option<&'static str> {
    match LatticeStore::of(record, mesh.map(|mesh| &mesh.servers)) {
        _ if !record.capability.is_store() && record.backend != "jetstream" => None,
        Some(store) if store.servers.survey()?.healthy_replicas(&store.name)? >= REPLICAS => Some("machine"),
        None if record.backend == weft_providers::MEMORY => Some("nothing"),
        None if !is_single_host(&record.backend) => Some("external"),
        _ => Some("restart"),
    }
}

fn describe_start_up(started: &Started) -> String {
    match started.refusal() {
        None if started.has_image() => "once".to_owned(),
        None | Some(NoImage::Postponed(_)) => "not yet".to_owned(),
        Some(NoImage::Repeats { reason, .. }) => format!("for each call, because {reason}"),
        Some(NoImage::Failed(_)) => "for each call, because it has failed: see the host's log".to_owned(),
    }
}
