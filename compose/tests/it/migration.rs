//! Tests migrations with random interleavings of events: hosts write, crash, are cut off and come back, and the driver
//! is killed. All acknowledged writes must be in the provider's current backend.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;
use weft_compose::encoding::{VERSION, decode, encode};
use weft_compose::migration::{Action, BackendConfig, MigrationRecord, Observed, Step, decide};
use weft_compose::{HostName, ProviderName};

const HOSTS: usize = 3;
const KEYS: u8 = 4;

fn place(backend: &str) -> BackendConfig {
    BackendConfig {
        backend: backend.to_owned(),
        config: BTreeMap::new(),
        host: None,
    }
}

fn record() -> MigrationRecord {
    MigrationRecord {
        region: None,
        keeps_history: false,
        v: VERSION,
        provider: "default/shop/carts".parse::<ProviderName>().unwrap(),
        from: place("old"),
        to: place("new"),
        step: Step::Checking,
        pass: 0,
        hosts: BTreeSet::new(),
        replace: false,
        force: false,
        leave_behind: false,
        created: BTreeMap::new(),
        reason: None,
        by: "someone".to_owned(),
        at: "2026-01-01T00:00:00Z".to_owned(),
    }
}

fn name(host: usize) -> HostName {
    format!("h{host}").parse().unwrap()
}

type Store = BTreeMap<u8, u64>;

/// A model of a host, with the gate that wraps the provider there.
#[derive(Default, Clone)]
struct Host {
    run: u64,
    cut_off: bool,
    /// Its copy of the control store, which survives a restart: the migration, and whether the provider has the new
    /// backend.
    known: (Option<MigrationRecord>, bool),
    applied: u64,
    /// The pass for which it tracks keys.
    tracking: Option<u64>,
    tracked: BTreeSet<u8>,
    writes_paused: bool,
    /// The keys of running writes, and whether they go to the new backend.
    running: VecDeque<(u8, bool)>,
}

impl Host {
    /// Applies its copy of the records; `false` if running writes must end first.
    fn take(&mut self, old: &Store, new: &mut Store, tables: bool) -> bool {
        let Some(record) = self.known.0.clone() else {
            (self.writes_paused, self.tracking) = (false, None);
            return true;
        };
        match record.step {
            Step::Checking | Step::Failed => (self.writes_paused, self.tracking) = (false, None),
            Step::Copying => {
                if self.tracking != Some(record.pass) {
                    if !self.running.is_empty() {
                        return false;
                    }
                    self.tracked.clear();
                    self.tracking = Some(record.pass);
                }
                self.writes_paused = false;
            }
            Step::Holding | Step::Draining | Step::Switched => {
                self.writes_paused = true;
                if !self.running.is_empty() {
                    return false;
                }
                if record.step == Step::Draining && self.tracking == Some(record.pass) && !tables {
                    for key in &self.tracked {
                        new.insert(*key, old[key]);
                    }
                }
            }
        }
        true
    }
}

#[derive(Default)]
struct Migrator {
    runs: Option<(u64, Vec<(usize, u64)>)>,
    /// Keys that are left to copy.
    left: Option<Vec<u8>>,
    /// Keys that are left to compare while writes are paused.
    undrained: Option<Vec<u8>>,
}

struct World {
    /// Whether writes can't be tracked, so that the driver compares all data while they are paused.
    tables: bool,
    old: Store,
    new: Store,
    acknowledged: Store,
    values: u64,
    hosts: Vec<Host>,
    record: Option<MigrationRecord>,
    is_new: bool,
    index: u64,
    mover: Migrator,
    paused_too_long: bool,
}

#[derive(Debug, Clone)]
enum Event {
    Write(usize, u8),
    Finish(usize),
    Apply(usize),
    Crash(usize),
    CutOff(usize),
    Heal(usize),
    Drive,
    KillMover,
    Impatient,
}

impl World {
    fn new(tables: bool) -> Self {
        let mut world = Self {
            tables,
            old: Store::new(),
            new: Store::new(),
            acknowledged: Store::new(),
            values: 0,
            hosts: vec![Host::default(); HOSTS],
            record: Some(record()),
            is_new: false,
            index: 1,
            mover: Migrator::default(),
            paused_too_long: false,
        };
        // A host that is cut off before the migration begins is unknown to the lattice, so none is in this model.
        while world.record.as_ref().unwrap().step == Step::Checking {
            world.drive();
        }
        world
    }

    fn happen(&mut self, event: &Event) {
        match *event {
            Event::Write(at, key) => {
                let host = &mut self.hosts[at];
                if !host.writes_paused {
                    if host.tracking.is_some() {
                        host.tracked.insert(key);
                    }
                    let is_new = host.known.1;
                    host.running.push_back((key, is_new));
                }
            }
            Event::Finish(at) => {
                if let Some((key, is_new)) = self.hosts[at].running.pop_front() {
                    self.values += 1;
                    let store = if is_new { &mut self.new } else { &mut self.old };
                    store.insert(key, self.values);
                    self.acknowledged.insert(key, self.values);
                }
            }
            Event::Apply(at) => self.apply(at),
            Event::Crash(at) => {
                let host = &mut self.hosts[at];
                *host = Host {
                    run: host.run + 1,
                    cut_off: host.cut_off,
                    known: host.known.clone(),
                    ..Host::default()
                };
                host.take(&self.old, &mut self.new, self.tables);
            }
            Event::CutOff(at) => self.hosts[at].cut_off = true,
            Event::Heal(at) => {
                self.hosts[at].cut_off = false;
                self.apply(at);
            }
            Event::Drive => self.drive(),
            Event::KillMover => self.mover = Migrator::default(),
            Event::Impatient => self.paused_too_long = true,
        }
    }

    fn apply(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        if host.cut_off {
            return;
        }
        host.known.0 = self.record.clone();
        if host.take(&self.old, &mut self.new, self.tables) {
            host.known.1 = self.is_new;
            host.applied = self.index;
        }
    }

    fn drive(&mut self) {
        let Some(record) = self.record.clone() else {
            return;
        };
        let there = self.hosts.iter().enumerate().filter(|(_, host)| !host.cut_off);
        let runs: Vec<_> = there.clone().map(|(at, host)| (at, host.run)).collect();
        let is_there = |host: &HostName| runs.iter().any(|(at, _)| name(*at) == *host);
        let mover = &mut self.mover;
        let seen = Observed {
            provider: Some(if self.is_new {
                record.to.clone()
            } else {
                record.from.clone()
            }),
            same_runs: mover.runs == Some((record.pass, runs.clone())),
            missing: record
                .hosts
                .iter()
                .filter(|host| !is_there(host))
                .cloned()
                .collect(),
            applied: there.clone().all(|(_, host)| host.applied == self.index),
            checked: Some(Ok(())),
            copied: mover.left.as_ref().is_some_and(Vec::is_empty),
            drained: !self.tables || mover.undrained.as_ref().is_some_and(Vec::is_empty),
            refused: None,
            paused_too_long: std::mem::take(&mut self.paused_too_long),
            writing_hosts: &record.hosts | &runs.iter().map(|(at, _)| name(*at)).collect(),
            ..Observed::default()
        };
        let put = match decide(&record, &seen) {
            Action::Wait(_) | Action::Check => return,
            Action::Copy => {
                let left = mover.left.get_or_insert_with(|| (0..KEYS).collect());
                if let Some(key) = left.pop()
                    && let Some(value) = self.old.get(&key)
                {
                    self.new.insert(key, *value);
                }
                return;
            }
            Action::Drain => {
                let left = mover.undrained.get_or_insert_with(|| (0..KEYS).collect());
                if let Some(key) = left.pop() {
                    match self.old.get(&key) {
                        Some(value) => self.new.insert(key, *value),
                        None => self.new.remove(&key),
                    };
                }
                return;
            }
            Action::Put(put) => {
                if put.pass != record.pass {
                    *mover = Migrator {
                        runs: Some((put.pass, runs)),
                        left: None,
                        undrained: None,
                    };
                }
                Some(put)
            }
            Action::Switch(put) => {
                self.is_new = true;
                Some(put)
            }
            Action::End => None,
        };
        self.record = put;
        self.index += 1;
    }

    /// Checks that all acknowledged writes are in the provider's current backend.
    fn check(&self) {
        let store = if self.is_new { &self.new } else { &self.old };
        for (key, value) in &self.acknowledged {
            assert_eq!(store.get(key), Some(value), "{key} at {:?}", self.record);
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    let host = 0..HOSTS;
    prop_oneof![
        6 => (host.clone(), 0..KEYS).prop_map(|(at, key)| Event::Write(at, key)),
        6 => host.clone().prop_map(Event::Finish),
        8 => host.clone().prop_map(Event::Apply),
        1 => host.clone().prop_map(Event::Crash),
        1 => host.clone().prop_map(Event::CutOff),
        2 => host.prop_map(Event::Heal),
        8 => Just(Event::Drive),
        1 => Just(Event::KillMover),
        1 => Just(Event::Impatient),
    ]
}

#[test]
fn missing_host_blocks_a_migration_and_forcing_it_reports_what_may_be_lost() {
    let mut record = MigrationRecord {
        step: Step::Copying,
        pass: 1,
        hosts: [name(1), name(2)].into(),
        ..record()
    };
    let seen = Observed {
        provider: Some(record.from.clone()),
        same_runs: true,
        missing: vec![name(2)],
        applied: true,
        copied: true,
        ..Observed::default()
    };
    let Action::Wait(why) = decide(&record, &seen) else {
        panic!("the migration continued without h2");
    };
    assert!(why.contains("h2") && why.contains("--force"), "{why}");
    record.force = true;
    assert!(matches!(decide(&record, &seen), Action::Put(put) if put.step == Step::Holding));
}

#[test]
fn changing_a_provider_during_its_migration_cancels_the_migration() {
    for step in [Step::Checking, Step::Copying, Step::Holding, Step::Draining] {
        let record = MigrationRecord { step, ..record() };
        for provider in [None, Some(place("another"))] {
            let seen = Observed {
                provider,
                same_runs: true,
                applied: true,
                ..Observed::default()
            };
            assert_eq!(decide(&record, &seen), Action::End, "{step}");
        }
    }
}

#[test]
fn migration_fails_without_copying_if_the_new_backend_has_data() {
    let seen = Observed {
        provider: Some(place("old")),
        checked: Some(Err("it holds keys of the app already".to_owned())),
        ..Observed::default()
    };
    let Action::Put(put) = decide(&record(), &seen) else {
        panic!("data was copied to it");
    };
    assert_eq!(put.step, Step::Failed);
    assert!(!put.is_active());
    assert_eq!(put.reason.as_deref(), Some("it holds keys of the app already"));
}

#[test]
fn migration_fails_before_the_switch_if_the_new_backend_refuses_data() {
    for step in [Step::Copying, Step::Holding, Step::Draining] {
        let record = MigrationRecord { step, ..record() };
        let seen = Observed {
            provider: Some(record.from.clone()),
            same_runs: true,
            applied: true,
            copied: true,
            refused: Some("a text is no number".to_owned()),
            ..Observed::default()
        };
        let Action::Put(put) = decide(&record, &seen) else {
            panic!("the migration continued at {step}");
        };
        assert_eq!(
            (put.step, put.reason.as_deref()),
            (Step::Failed, Some("a text is no number"))
        );
    }
}

#[test]
fn stored_form_of_a_migration_is_unchanged() {
    let record = MigrationRecord {
        step: Step::Copying,
        pass: 2,
        hosts: [name(1)].into(),
        ..record()
    };
    let stored = include_str!("../golden/move.json");
    let written = String::from_utf8(encode(&record)).unwrap();
    assert_eq!(
        written,
        stored.trim_end(),
        "other hosts have records as in move.json: add a new version"
    );
    assert_eq!(
        decode::<MigrationRecord>("move", stored.as_bytes()).unwrap(),
        record
    );
    let newer = stored.replacen('{', "{\"of_a_later_version\":[1],", 1);
    assert_eq!(
        decode::<MigrationRecord>("move", newer.as_bytes()).unwrap(),
        record
    );
    let other = stored.replace("\"v\":1", "\"v\":2");
    assert!(decode::<MigrationRecord>("move", other.as_bytes()).is_err());
}

#[test]
fn changing_only_operational_options_needs_no_migration() {
    let with = |config: &[(&str, &str)]| BackendConfig {
        config: config
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect(),
        ..place("redis")
    };
    let plain = with(&[("url", "redis://a")]);
    assert!(plain.has_same_data(&with(&[("url", "redis://a"), ("timeoutMs", "50")])));
    assert!(!plain.has_same_data(&with(&[("url", "redis://b")])));
    let on = |host: &str| BackendConfig {
        host: Some(host.parse().unwrap()),
        ..place("redb")
    };
    assert!(on("eu-1").has_same_data(&on("eu-1")));
    assert!(!on("eu-1").has_same_data(&on("eu-2")));
}

mod slow {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn migration_loses_no_acknowledged_write_whichever_hosts_crash_or_disconnect(
            events in proptest::collection::vec(event(), 0..250),
            tables in any::<bool>(),
        ) {
            let mut world = World::new(tables);
            for event in &events {
                world.happen(event);
                world.check();
            }
            // When all hosts are reachable and none crashes, the migration must end.
            for _ in 0..200 {
                for at in 0..HOSTS {
                    world.happen(&Event::Finish(at));
                    world.happen(&Event::Heal(at));
                }
                world.happen(&Event::Drive);
                world.check();
            }
            prop_assert!(world.record.is_none() && world.is_new, "{:?}", world.record);
            prop_assert!(world.hosts.iter().all(|host| !host.writes_paused && host.known.1));
        }
    }
}
