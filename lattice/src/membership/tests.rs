use super::*;

fn address(at: u64) -> Address {
    Address::new(&format!("h{at}"), 1).unwrap()
}

/// Hosts that receive each other's messages at once, unless they are isolated.
struct Lattice {
    views: Vec<View>,
    isolated: BTreeSet<usize>,
    stopped: BTreeSet<usize>,
    now: Duration,
    changes: Vec<(usize, Member)>,
}

impl Lattice {
    fn new(len: u64) -> Self {
        let view = |at| View::new(address(at), "eu", false, Bytes::new(), Duration::ZERO);
        Self {
            views: (0..len).map(view).collect(),
            isolated: BTreeSet::new(),
            stopped: BTreeSet::new(),
            now: Duration::ZERO,
            changes: Vec::new(),
        }
    }

    fn seconds(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now += HEARTBEAT;
            for at in 0..self.views.len() {
                if !self.stopped.contains(&at) {
                    let effects = self.views[at].tick(self.now);
                    self.apply(at, effects);
                }
            }
        }
    }

    fn apply(&mut self, from: usize, effects: Vec<Effect>) {
        for effect in effects {
            if let Effect::Changed(member) = effect {
                self.changes.push((from, member));
                continue;
            }
            if self.isolated.contains(&from) {
                continue;
            }
            for to in 0..self.views.len() {
                if self.isolated.contains(&to) || self.stopped.contains(&to) {
                    continue;
                }
                let effects = match &effect {
                    Effect::SendHeartbeat(_, beat) if self.receives(to, from) => {
                        self.views[to].apply_heartbeat(beat.clone(), self.now)
                    }
                    Effect::PublishDigest(digest) => self.views[to].apply_digest(digest.clone(), self.now),
                    _ => Vec::new(),
                };
                self.apply(to, effects);
            }
        }
    }

    fn receives(&self, at: usize, of: usize) -> bool {
        match self.views[at].subscription {
            HeartbeatSubscription::Nothing => false,
            HeartbeatSubscription::Own => at == of,
            HeartbeatSubscription::All => true,
        }
    }

    fn alive(&self, at: usize) -> usize {
        let members = self.views[at].members();
        members
            .iter()
            .filter(|member| member.standing == Standing::Alive)
            .count()
    }

    fn standing(&self, at: usize, of: u64) -> Standing {
        let members = self.views[at].members();
        let found = members.iter().find(|member| member.address == address(of));
        found.map_or(Standing::Gone, |member| member.standing)
    }

    fn leaders(&self) -> Vec<usize> {
        (0..self.views.len())
            .filter(|at| self.views[*at].is_region_leader() && !self.stopped.contains(at))
            .collect()
    }
}

#[test]
fn hosts_that_start_together_find_each_other_and_have_one_leader() {
    let mut lattice = Lattice::new(10);
    lattice.seconds(6);
    for at in 0..10 {
        assert_eq!(lattice.alive(at), 10, "h{at}");
    }
    assert_eq!(lattice.leaders(), [0]);
    let subscribed = |lattice: &Lattice, subscription| -> Vec<_> {
        let of = |at: &usize| lattice.views[*at].subscription == subscription;
        (0..10).filter(of).collect()
    };
    assert_eq!(subscribed(&lattice, HeartbeatSubscription::All), [0]);
    lattice.seconds(10);
    assert_eq!(
        subscribed(&lattice, HeartbeatSubscription::Nothing),
        (1..10).collect::<Vec<_>>()
    );
}

#[test]
fn a_failed_leader_is_suspect_and_gone_as_soon_as_any_other_host() {
    let mut lattice = Lattice::new(5);
    lattice.seconds(20);
    lattice.stopped.insert(0);
    lattice.seconds(4);
    assert_eq!(lattice.leaders(), [1]);
    assert_eq!(lattice.standing(3, 0), Standing::Suspect);
    assert_eq!(lattice.alive(3), 4);
    lattice.seconds(3);
    assert_eq!(lattice.standing(3, 0), Standing::Gone);
    assert_eq!(lattice.alive(3), 4);
}

/// A host takes over because the leader's messages are late, and marks other hosts as suspect. When digests arrive
/// again, they must not seem to continue its view. Otherwise the wrong statuses would stay, because the real leader has
/// no change to report for those hosts.
#[test]
fn a_leader_whose_term_ends_drops_the_statuses_that_it_determined() {
    let mut lattice = Lattice::new(3);
    lattice.seconds(6);
    let first = lattice.views[0].heartbeat_for("eu");
    let last = lattice.views[0].digests_sent;
    let mut view = lattice.views.remove(2);
    let mut now = lattice.now;
    for _ in 0..8 {
        now += HEARTBEAT;
        for effect in view.tick(now) {
            if let Effect::SendHeartbeat(_, beat) = effect {
                view.apply_heartbeat(beat, now);
            }
        }
    }
    assert!(view.is_region_leader());
    let standing = |view: &View, at: u64| {
        let members = view.members();
        let found = members.iter().find(|member| member.address == address(at));
        found.map(|member| member.standing)
    };
    assert_eq!(standing(&view, 1), Some(Standing::Suspect));
    let digest = |number, all, hosts: &[u64]| Digest {
        by: address(0),
        region: "eu".to_owned(),
        number: last + number,
        all,
        patches: Vec::new(),
        hosts: hosts
            .iter()
            .map(|at| Record {
                address: address(*at),
                standing: Standing::Alive,
                edition: 1,
                details: Bytes::new(),
                controller: false,
            })
            .collect(),
    };
    view.apply_digest(digest(8, false, &[]), now);
    let number = first.number + 8;
    view.apply_heartbeat(Heartbeat { number, ..first }, now);
    view.apply_digest(digest(9, false, &[]), now);
    assert!(!view.is_region_leader() && view.incomplete_regions.contains("eu"));
    view.apply_digest(digest(10, true, &[0, 1, 2]), now);
    assert_eq!(standing(&view, 1), Some(Standing::Alive));
    assert!(!view.incomplete_regions.contains("eu"));
}

#[test]
fn a_silent_host_is_suspect_then_gone_and_alive_again_with_its_next_heartbeat() {
    let mut lattice = Lattice::new(5);
    lattice.seconds(6);
    lattice.stopped.insert(4);
    lattice.seconds(3);
    assert_eq!(lattice.standing(2, 4), Standing::Alive);
    lattice.seconds(1);
    assert_eq!(lattice.standing(2, 4), Standing::Suspect);
    lattice.seconds(3);
    assert_eq!(lattice.standing(2, 4), Standing::Gone);
    lattice.stopped.remove(&4);
    lattice.seconds(4);
    assert_eq!(lattice.standing(2, 4), Standing::Alive);
}

#[test]
fn the_next_host_by_rank_takes_over_when_leaders_fail() {
    let mut lattice = Lattice::new(5);
    lattice.seconds(6);
    lattice.stopped.extend([0, 1]);
    lattice.seconds(12);
    assert_eq!(lattice.leaders(), [2]);
    for at in 2..5 {
        assert_eq!(lattice.alive(at), 3, "h{at}");
    }
    lattice.stopped.clear();
    lattice.seconds(8);
    assert_eq!(lattice.leaders(), [0]);
    assert_eq!(lattice.alive(4), 5);
}

#[test]
fn an_isolated_host_marks_no_other_as_failed() {
    let mut lattice = Lattice::new(5);
    lattice.seconds(6);
    for at in [0, 3] {
        lattice.isolated = BTreeSet::from([at]);
        lattice.changes.clear();
        lattice.seconds(30);
        assert!(lattice.views[at].is_isolated());
        assert_eq!(lattice.alive(at), 5, "h{at} marked others as failed");
        assert!(lattice.changes.iter().all(|(by, _)| *by != at));
        assert_eq!(lattice.alive((at + 1) % 5), 4);
        lattice.isolated.clear();
        lattice.changes.clear();
        lattice.seconds(8);
        for at in 0..5 {
            assert_eq!(lattice.alive(at), 5);
        }
        let gone = |(_, member): &(usize, Member)| member.standing == Standing::Gone;
        assert!(
            !lattice.changes.iter().any(gone),
            "a host was marked as gone after the connection was restored"
        );
    }
}

#[test]
fn no_host_is_marked_as_gone_when_all_are_isolated_at_once() {
    let mut lattice = Lattice::new(8);
    lattice.seconds(6);
    lattice.changes.clear();
    lattice.isolated = (0..8).collect();
    lattice.seconds(60);
    lattice.isolated.clear();
    lattice.seconds(10);
    assert_eq!(lattice.changes, []);
    assert_eq!(lattice.leaders(), [0]);
}

#[test]
fn a_host_that_leaves_is_gone_without_a_timeout() {
    let mut lattice = Lattice::new(4);
    lattice.seconds(6);
    lattice.views[3].set_standing(Standing::Leaving);
    lattice.seconds(2);
    assert_eq!(lattice.standing(1, 3), Standing::Leaving);
    lattice.views[3].set_standing(Standing::Gone);
    lattice.seconds(1);
    lattice.stopped.insert(3);
    lattice.seconds(1);
    assert_eq!(lattice.standing(1, 3), Standing::Gone);
}

#[test]
fn other_regions_learn_that_the_last_hosts_of_a_region_have_left() {
    for (len, uptime_s) in [(2, 5), (2, 30), (3, 5), (3, 30)] {
        let mut lattice = Lattice::new(len);
        for view in &mut lattice.views[1..] {
            *view = View::new(view.me.address.clone(), "us", false, Bytes::new(), Duration::ZERO);
        }
        lattice.seconds(uptime_s);

        for view in &mut lattice.views[1..] {
            view.set_standing(Standing::Leaving);
        }
        lattice.seconds(4);
        assert_eq!(
            lattice.standing(0, 1),
            Standing::Leaving,
            "{len} hosts, {uptime_s} s"
        );

        for at in 1..lattice.views.len() {
            lattice.views[at].set_standing(Standing::Gone);
            lattice.seconds(1);
            lattice.stopped.insert(at);
        }
        assert_eq!(lattice.views[0].members().len(), 1, "{len} hosts, {uptime_s} s");
    }
}

#[test]
fn changed_details_reach_all_hosts_and_a_controller_leads_first() {
    let mut lattice = Lattice::new(4);
    lattice.views[2].me.controller = true;
    lattice.seconds(6);
    lattice.views[3].set_details(Bytes::from_static(b"zone=b"));
    lattice.seconds(2);
    assert_eq!(lattice.leaders(), [2]);
    let members = lattice.views[1].members();
    assert_eq!(members[3].details, "zone=b");
    assert!(members[2].controller);
}

/// Two overtaken digests arrive in sequence, so nothing seems to be missing although their statuses are outdated. Late
/// digests must be ignored, and only a full digest makes up for a missed digest.
#[test]
fn a_late_digest_is_ignored_and_a_missed_one_replaced_by_a_full_one() {
    let mut view = View::new(address(1), "eu", false, Bytes::new(), Duration::ZERO);
    let now = Duration::from_secs(1);
    let digest = |number, all, standing| Digest {
        by: address(9),
        region: "us".to_owned(),
        number,
        all,
        patches: Vec::new(),
        hosts: vec![Record {
            address: address(5),
            standing,
            edition: 1,
            details: Bytes::new(),
            controller: false,
        }],
    };
    let is_known = |view: &View| view.members().iter().any(|member| member.address == address(5));
    view.apply_digest(digest(1, true, Standing::Alive), now);
    view.apply_digest(digest(4, false, Standing::Gone), now);
    view.apply_digest(digest(2, false, Standing::Alive), now);
    view.apply_digest(digest(3, false, Standing::Alive), now);
    assert!(!is_known(&view));
    assert!(view.incomplete_regions.contains("us"));
    view.apply_digest(digest(5, false, Standing::Gone), now);
    assert!(view.incomplete_regions.contains("us"));
    view.apply_digest(digest(6, true, Standing::Alive), now);
    assert!(is_known(&view) && !view.incomplete_regions.contains("us"));
}

/// The host that is next in rank is suspended. It then receives a digest which says that another host is gone, followed
/// by an older heartbeat from that host. Applying the heartbeat would keep the host in its view indefinitely, because
/// the leader has no further change to report.
#[test]
fn a_removed_host_stays_removed_when_a_stale_heartbeat_arrives() {
    let mut lattice = Lattice::new(4);
    lattice.seconds(6);
    let last = lattice.views[3].heartbeat_for("eu");
    lattice.stopped.insert(3);
    lattice.seconds(8);
    assert_eq!(lattice.standing(1, 3), Standing::Gone);
    // As in the second in which it is first by rank and its term has not begun.
    lattice.views[1].subscription = HeartbeatSubscription::All;
    let late = Heartbeat {
        number: last.number + 1,
        ..last
    };
    let now = lattice.now;
    lattice.views[1].apply_heartbeat(late, now);
    assert_eq!(lattice.standing(1, 3), Standing::Gone);
}

#[test]
fn a_host_without_digests_subscribes_to_its_own_heartbeat_before_it_takes_over() {
    let mut lattice = Lattice::new(3);
    lattice.seconds(20);
    assert_eq!(lattice.views[1].subscription, HeartbeatSubscription::Nothing);
    lattice.stopped.insert(0);
    lattice.seconds(2);
    assert_eq!(lattice.views[1].subscription, HeartbeatSubscription::Own);
    assert!(!lattice.views[1].is_isolated());
    lattice.seconds(1);
    assert_eq!(lattice.leaders(), [1]);
}

#[test]
fn hosts_of_a_region_without_digests_are_suspect_until_one_arrives() {
    let mut view = View::new(address(1), "eu", false, Bytes::new(), Duration::ZERO);
    let other = Record {
        address: address(9),
        standing: Standing::Alive,
        edition: 1,
        details: Bytes::new(),
        controller: false,
    };
    let digest = |number, all| Digest {
        by: address(9),
        region: "us".to_owned(),
        number,
        all,
        patches: Vec::new(),
        hosts: if all { vec![other.clone()] } else { Vec::new() },
    };
    let second = Duration::from_secs(1);
    let beats = |view: &mut View, from: u32, to: u32| {
        for at in from..to {
            for effect in view.tick(second * at) {
                if let Effect::SendHeartbeat(_, beat) = effect {
                    view.apply_heartbeat(beat, second * at);
                }
            }
        }
    };
    let standing = |view: &View| view.members().last().unwrap().standing;
    view.apply_digest(digest(1, true), second);
    assert_eq!(standing(&view), Standing::Alive);
    beats(&mut view, 1, 10);
    assert_eq!(standing(&view), Standing::Suspect);
    // A digest was missed, so a full one is requested in that region.
    view.apply_digest(digest(7, false), second * 10);
    assert_eq!(standing(&view), Standing::Alive);
    let effects = view.tick(second * 10);
    assert!(effects.iter().any(
        |effect| matches!(effect, Effect::SendHeartbeat(region, beat) if region == "us" && beat.wants_all)
    ));
    view.apply_digest(digest(8, true), second * 11);
    let effects = view.tick(second * 11);
    assert!(
        !effects
            .iter()
            .any(|effect| matches!(effect, Effect::SendHeartbeat(region, _) if region == "us"))
    );
}

proptest::proptest! {
    #[test]
    fn a_patch_turns_any_details_into_any_others(old in "[ab]{0,8}", new in "[ab]{0,8}") {
        let record = |edition, details: &str| Record {
            address: address(1),
            standing: Standing::Alive,
            edition,
            details: Bytes::copy_from_slice(details.as_bytes()),
            controller: false,
        };
        let patch = record(5, &new).patch_from(&record(3, &old)).unwrap();

        proptest::prop_assert_eq!(patch.base, record(3, &old).fingerprint());
        proptest::prop_assert_eq!(record(3, &old).patched(&patch), Some(record(5, &new)));
        // A patch from the network may not fit.
        let beyond = crate::envelope::DetailsPatch { removed: old.len() + 1, ..patch };
        proptest::prop_assert_eq!(record(3, &old).patched(&beyond), None);
    }
}

/// Whether the leader's next digest is full, its numbers of whole entries and of patches, and how far its number has advanced.
fn digest_after_change(lattice: &mut Lattice) -> (bool, usize, usize, u64) {
    let leader = &mut lattice.views[0];
    let before = leader.digests_sent;
    leader.set_details(before.to_string().into());
    let Some(Effect::PublishDigest(digest)) = leader.publish_digest(lattice.now) else {
        panic!("the host does not lead")
    };
    (
        digest.all,
        digest.hosts.len(),
        digest.patches.len(),
        digest.number - before,
    )
}

#[test]
fn a_patch_skips_a_number_and_may_follow_a_full_digest() {
    let mut lattice = Lattice::new(3);
    lattice.seconds(20);
    assert_eq!(digest_after_change(&mut lattice), (false, 0, 1, 2));

    // The others have missed that digest, and request a full one.
    lattice.seconds(1 + JOIN_WAIT.as_secs() as u32);
    assert_eq!(digest_after_change(&mut lattice), (false, 0, 1, 2));
}

#[test]
fn a_host_that_missed_a_patch_is_current_with_the_next_digest() {
    let mut lattice = Lattice::new(3);
    lattice.seconds(20);

    for (details, misses) in [("a", true), ("b", false)] {
        lattice.isolated = BTreeSet::from_iter(misses.then_some(2));
        lattice.views[0].set_details(details.into());
        lattice.now += HEARTBEAT;
        let effects = lattice.views[0].tick(lattice.now);
        lattice.apply(0, effects);
    }
    assert_eq!(lattice.views[2].members()[0].details, "b");
}

#[test]
fn a_leader_answers_one_request_between_two_ticks_and_none_after_a_pause() {
    let mut lattice = Lattice::new(3);
    lattice.seconds(20);
    let request = Heartbeat {
        wants_all: true,
        ..lattice.views[2].heartbeat_for("eu")
    };
    let answers = |lattice: &mut Lattice, after: Duration| {
        let effects = lattice.views[0].apply_heartbeat(request.clone(), lattice.now + after);
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::PublishDigest(digest) if digest.all))
    };

    assert!(answers(&mut lattice, HEARTBEAT / 4));
    assert!(!answers(&mut lattice, HEARTBEAT / 2));
    lattice.seconds(1);
    assert!(!answers(&mut lattice, HEARTBEAT * 4));
}

#[test]
fn a_patch_without_its_entry_counts_as_a_gap() {
    let mut view = View::new(address(1), "eu", false, Bytes::new(), Duration::ZERO);
    let record = |edition| Record {
        address: address(9),
        standing: Standing::Alive,
        edition,
        details: edition.to_string().into(),
        controller: false,
    };
    let full = Digest {
        by: address(9),
        region: "us".to_owned(),
        number: 1,
        all: true,
        hosts: vec![record(6)],
        patches: Vec::new(),
    };
    view.apply_digest(full.clone(), HEARTBEAT);

    let patch = Digest {
        number: 3,
        all: false,
        hosts: Vec::new(),
        patches: Vec::from_iter(record(7).patch_from(&record(5))),
        ..full
    };
    let effects = view.apply_digest(patch, HEARTBEAT);
    assert!(
        matches!(&effects[..], [Effect::SendHeartbeat(region, beat)] if region == "us" && beat.wants_all)
    );
}
