//! Runs the membership of many hosts on a simulated network, with the details of real hosts.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::task::JoinSet;
use tokio::time::sleep;
use weft_compose::release::Release;
use weft_lattice::subject::Subjects;
use weft_lattice::testing::sim::{Faults, Sim, SimTransport};

use super::*;

const REGIONS: usize = 3;
/// The first hosts keep a list of members. They are the leaders of the regions, and one other host of each region.
const LISTING: usize = 2 * REGIONS;

struct Host {
    transport: SimTransport,
    membership: Membership,
    details: Details,
    list: MemberList,
    work: Arc<Work>,
    /// Keeps `list` current, unless it is empty.
    task: JoinSet<()>,
}

/// What a host has done to keep its list current.
#[derive(Default)]
struct Work {
    updates: AtomicUsize,
    parsed: AtomicUsize,
    rebuilds: AtomicUsize,
}

impl Work {
    /// The numbers of updates, of parsed details and of rebuilds since the last call.
    fn take(&self) -> [usize; 3] {
        [&self.updates, &self.parsed, &self.rebuilds].map(|count| count.swap(0, Relaxed))
    }
}

impl Host {
    async fn start(sim: &Sim, number: usize, is_listing: bool) -> Self {
        let region = format!("r{}", number % REGIONS);
        let details = Details {
            name: format!("host-{number}"),
            labels: [("region".to_owned(), region.clone())].into(),
            http: "10.0.0.1:8080".to_owned(),
            version: "0.6.0".to_owned(),
            applied: 998,
            utilization: Some(5),
            store: Some("5".repeat(32)),
            level: Release::CURRENT.level(),
            mount_id: "7".repeat(16),
            max_payload: Some(1 << 20),
            ..Details::default()
        };

        let transport = sim.join();
        let membership = Membership::start(
            Arc::new(transport.clone()),
            Subjects::new("sim").unwrap(),
            Address::new(&details.name, 1).unwrap(),
            &region,
            number < REGIONS,
            details.to_bytes(),
        );
        let membership = membership.await.unwrap();

        let list = MemberList::default();
        let work = Arc::<Work>::default();
        let mut task = JoinSet::new();
        if is_listing {
            task.spawn(follow(membership.clone(), list.clone(), work.clone()));
        }

        Self {
            transport,
            membership,
            details,
            list,
            work,
            task,
        }
    }

    fn apply_commit(&mut self) {
        self.details.applied += 1;
        self.membership.set_details(self.details.to_bytes()).unwrap();
    }

    fn view(&self) -> Vec<(Standing, Details)> {
        let members = self.list.load();
        members
            .iter()
            .map(|member| (member.standing, member.details.clone()))
            .collect()
    }
}

async fn follow(membership: Membership, list: MemberList, work: Arc<Work>) {
    let evicted = BTreeSet::new();
    let (mut reports, mut batch) = Reports::subscribe(&membership, &list);
    loop {
        let suspicion = Suspicion {
            is_isolated: membership.is_isolated(),
            evicted: &evicted,
        };
        let update = list.update(&batch, &suspicion);

        work.updates.fetch_add(1, Relaxed);
        work.parsed.fetch_add(update.parsed, Relaxed);
        work.rebuilds.fetch_add(update.replaced.is_some().into(), Relaxed);
        batch = reports.next(&list).await;
    }
}

async fn lattice(sim: &Sim, len: usize) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 0..len {
        hosts.push(Host::start(sim, number, number < LISTING).await);
    }
    // A host that has started stops listening to its own heartbeat after ten seconds.
    sleep(Duration::from_millis(14_500)).await;
    hosts
}

/// Asserts that each host with a list has the present details of all hosts.
#[track_caller]
fn assert_current(hosts: &[Host]) {
    let mut expected = Vec::from_iter(hosts.iter().map(|host| (Standing::Alive, host.details.clone())));
    expected.sort_by(|a, b| a.1.name.cmp(&b.1.name));

    for host in hosts.iter().filter(|host| !host.task.is_empty()) {
        assert!(
            host.view() == expected,
            "{} has an outdated view",
            host.details.name
        );
    }
}

/// The bytes that one commit adds to the traffic of all hosts.
async fn bytes_of_commit(sim: &Sim, hosts: &mut [Host]) -> u64 {
    let total = |hosts: &[Host]| -> u64 { hosts.iter().map(|host| sim.traffic_of(&host.transport).1).sum() };
    let start = total(hosts);
    sleep(Duration::from_secs(2)).await;
    let idle = total(hosts) - start;

    hosts.iter_mut().for_each(Host::apply_commit);
    sleep(Duration::from_secs(2)).await;
    assert_current(hosts);
    total(hosts) - start - 2 * idle
}

async fn commit_sends_a_tenth_of_the_whole_entries(len: usize) {
    let sim = Sim::new(1, Faults::default());
    let mut hosts = lattice(&sim, len).await;
    let with_patches = bytes_of_commit(&sim, &mut hosts).await;

    let pairs = (len * len) as u64;
    let whole_len = hosts[0].details.to_bytes().len() as u64;
    assert!(
        10 * with_patches <= pairs * whole_len,
        "{with_patches} bytes for entries of {whole_len} bytes"
    );
    assert!(
        with_patches <= 20 * pairs,
        "{with_patches} bytes for {pairs} pairs of hosts"
    );
}

#[tokio::test(start_paused = true)]
async fn commit_among_300_hosts_sends_a_tenth_of_the_whole_entries() {
    commit_sends_a_tenth_of_the_whole_entries(300).await;
}

#[tokio::test(start_paused = true)]
async fn digest_with_changed_members_is_one_update_that_parses_only_those() {
    let sim = Sim::new(1, Faults::default());
    let mut hosts = lattice(&sim, 60).await;
    let observer = hosts[REGIONS].work.clone();

    for changed in [1, 7, 19] {
        observer.take();
        let of_one_region = hosts.iter_mut().skip(1).step_by(REGIONS).rev();
        of_one_region.take(changed).for_each(Host::apply_commit);
        sleep(Duration::from_secs(3)).await;

        assert_eq!(observer.take(), [1, changed, 0]);
        assert_current(&hosts);
    }

    for host in hosts.iter().skip(1 + LISTING).step_by(REGIONS).take(5) {
        host.transport.crash();
    }
    sleep(Duration::from_secs(10)).await;
    // The five hosts become suspect together and are gone together, with unchanged details.
    assert_eq!(observer.take(), [2, 0, 2]);
    assert_eq!(hosts[REGIONS].list.load().len(), 55);
}

#[tokio::test(start_paused = true)]
async fn hosts_that_miss_digests_or_join_later_end_with_the_same_view() {
    for seed in 0..8 {
        let sim = Sim::new(seed, Faults::default());
        let mut hosts = lattice(&sim, 12).await;

        sim.set_faults(Faults {
            loss: 0.2,
            ..Faults::default()
        });
        for number in 12..20 {
            hosts.iter_mut().for_each(Host::apply_commit);
            hosts.push(Host::start(&sim, number, true).await);
            sleep(Duration::from_millis(1_100)).await;
        }
        sim.set_faults(Faults::default());
        sleep(Duration::from_secs(10)).await;
        assert_current(&hosts);

        hosts.iter_mut().for_each(Host::apply_commit);
        sleep(Duration::from_millis(2_100)).await;
        assert_current(&hosts);
    }
}

#[tokio::test(start_paused = true)]
async fn list_that_lags_behind_the_reports_catches_up_and_drops_the_hosts_that_have_gone() {
    let sim = Sim::new(1, Faults::default());
    let mut hosts = lattice(&sim, 9).await;
    let list = MemberList::default();
    let suspicion = Suspicion {
        is_isolated: false,
        evicted: &BTreeSet::new(),
    };
    let (mut reports, present) = Reports::subscribe(&hosts[0].membership, &list);
    list.update(&present, &suspicion);

    hosts.pop().unwrap().transport.crash();
    sleep(Duration::from_secs(10)).await;
    for _ in 0..2_000 {
        hosts[0].apply_commit();
    }
    list.update(&reports.next(&list).await, &suspicion);

    let members = list.load();
    assert_eq!(members.len(), 8);
    assert_eq!(members[0].details, hosts[0].details);
}

mod slow {
    #[tokio::test(start_paused = true)]
    async fn commit_among_1000_hosts_sends_a_tenth_of_the_whole_entries() {
        super::commit_sends_a_tenth_of_the_whole_entries(1_000).await;
    }
}
