use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::membership::Standing;
use crate::subject::Subjects;

const NOW: u64 = 1_000_000;

fn row(at: u64, revision: u64, ring: Ring) -> Row {
    let subjects = Subjects::new("test").unwrap();
    let address = Address::new("h", at).unwrap();
    let control = subjects.control(address.as_str()).unwrap();
    Row {
        subject: subjects.call(address.as_str(), "default").unwrap(),
        peer: Arc::new(Peer::new(address, Some(control))),
        revision,
        ring,
    }
}

fn targets(rings: &[Ring]) -> Targets {
    Targets {
        rows: (0..).zip(rings).map(|(at, ring)| row(at, 1, *ring)).collect(),
        weights: vec![(1, 100)],
        last_tried: None,
    }
}

const TARGET: &str = "default/shop/api";

/// How often each row is chosen in 10,000 calls.
fn chosen(targets: &Targets, tried: &[usize]) -> BTreeMap<usize, u32> {
    let mut random = 7_u64;
    let mut counts = BTreeMap::new();
    for _ in 0..10_000 {
        random = super::super::client::mix(random);
        if let Some(at) = targets.choose(TARGET, tried, NOW, random) {
            *counts.entry(at).or_default() += 1;
        }
    }
    counts
}

#[test]
fn a_call_goes_to_the_nearest_ring_and_to_the_next_when_that_is_full() {
    let targets = targets(&[Ring::Far, Ring::Zone, Ring::Host, Ring::Zone, Ring::Region]);
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [2]);
    targets.rows[2].peer.record_reply(1_000, false, NOW);
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [1, 3]);
    targets.rows[1].peer.record_reply(1_500, false, NOW);
    targets.rows[3].peer.eject();
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [4]);
    targets.rows[4].peer.set_standing(Standing::Suspect);
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [0]);
    targets.rows[0].peer.record_reply(0, true, NOW);
    // All that remain are full or worse: the nearest of those that reply is chosen.
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [2]);
    assert_eq!(chosen(&targets, &[2, 1, 4]).into_keys().collect::<Vec<_>>(), [3]);
    assert_eq!(
        chosen(&targets, &[2, 1, 4, 3]).into_keys().collect::<Vec<_>>(),
        [0]
    );
    assert!(chosen(&targets, &[0, 1, 2, 3, 4]).is_empty());
}

#[test]
fn hosts_of_a_ring_share_calls_and_a_busy_one_gets_fewer() {
    let targets = targets(&[Ring::Zone; 4]);
    for count in chosen(&targets, &[]).into_values() {
        assert!(
            (2_200..2_800).contains(&count),
            "{count} of 10,000 for one of four"
        );
    }
    let busy = &targets.rows[1].peer;
    let _calls: Vec<_> = (0..10).map(|_| busy.begin(NOW, false)).collect();
    let counts = chosen(&targets, &[]);
    // It would have to be both of the two random choices.
    assert_eq!(counts.get(&1), None);
    assert_eq!(counts.len(), 3);
}

#[test]
fn a_reported_load_counts_less_the_older_it_is() {
    let targets = targets(&[Ring::Host, Ring::Zone]);
    targets.rows[0].peer.record_reply(1_999, false, NOW - 150);
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [0]);
    targets.rows[0].peer.record_reply(1_999, false, NOW - 50);
    assert_eq!(chosen(&targets, &[]).into_keys().collect::<Vec<_>>(), [1]);
}

#[test]
fn a_revision_gets_its_weight_before_distance_counts_and_all_calls_when_it_is_alone() {
    let mut targets = targets(&[Ring::Host, Ring::Far]);
    targets.rows[1].revision = 2;
    targets.weights = vec![(1, 95), (2, 5)];
    let counts = chosen(&targets, &[]);
    assert!((350..650).contains(&counts[&1]), "{counts:?}");
    assert_eq!(chosen(&targets, &[0]), BTreeMap::from([(1, 10_000)]));
    targets.rows[0].peer.eject();
    assert_eq!(chosen(&targets, &[]), BTreeMap::from([(1, 10_000)]));
    // A revision without weight is only called if no other can be reached.
    targets.weights = vec![(1, 100), (2, 0)];
    targets.rows[0].peer.record_reply(0, false, NOW);
    assert_eq!(chosen(&targets, &[]), BTreeMap::from([(0, 10_000)]));
    assert_eq!(chosen(&targets, &[0]), BTreeMap::from([(1, 10_000)]));
}

#[test]
fn two_timeouts_eject_a_host_until_it_replies() {
    let targets = targets(&[Ring::Zone]);
    let peer = &targets.rows[0].peer;
    assert!(!peer.record_timeout(NOW));
    assert!(peer.record_timeout(NOW) && peer.is_ejected());
    peer.record_reply(0, false, NOW);
    assert!(!peer.is_ejected());
    // The host has answered a later request, so it is not silent.
    assert!(!peer.record_timeout(NOW - 1) && !peer.record_timeout(NOW - 1));
}

proptest! {
    #[test]
    fn each_host_is_chosen_once_until_none_is_left(
        rings in prop::collection::vec(0..4_usize, 0..12),
        revisions in prop::collection::vec(0..3_u64, 12),
        states in prop::collection::vec(0..5_u8, 12),
        randoms in prop::collection::vec(any::<u64>(), 13),
    ) {
        let mut targets = targets(&rings.iter().map(|ring| Ring::ALL[*ring]).collect::<Vec<_>>());
        targets.weights = vec![(0, 1), (1, 3)];
        for ((row, revision), state) in targets.rows.iter_mut().zip(revisions).zip(states) {
            row.revision = revision;
            match state {
                0 => row.peer.record_reply(2_000, false, NOW),
                1 => { row.peer.eject(); }
                2 => row.peer.set_standing(Standing::Leaving),
                _ => {}
            }
        }
        let mut tried = Vec::new();
        for random in randoms {
            match targets.choose(TARGET, &tried, NOW, random) {
                Some(at) => { prop_assert!(!tried.contains(&at)); tried.push(at); }
                None => prop_assert_eq!(tried.len(), rings.len()),
            }
        }
        prop_assert_eq!(tried.len(), rings.len());
    }
}

#[test]
fn host_that_rejected_a_target_is_skipped_for_that_target_only_and_not_for_long() {
    let targets = Targets {
        rows: vec![row(0, 1, Ring::Zone), row(1, 1, Ring::Far)],
        weights: Vec::new(),
        last_tried: None,
    };
    let [near, far] = [0, 1].map(|at| &targets.rows[at].peer);
    near.record_full(TARGET, NOW, NOW);
    assert_eq!(targets.choose(TARGET, &[], NOW, 0), Some(1));
    assert_eq!(targets.choose("default/shop/web", &[], NOW, 0), Some(0));
    assert_eq!(targets.choose(TARGET, &[], NOW + 1_000, 0), Some(0));
    assert!(targets.has_room(TARGET, &[0], NOW));

    far.record_full(TARGET, NOW + 1, NOW + 1);
    assert!(!targets.has_room(TARGET, &[], NOW + 1));
    near.record_full(TARGET, NOW + 2, NOW + 2);
    assert_eq!(targets.choose(TARGET, &[], NOW + 2, 0), Some(1));
    near.record_room(TARGET, NOW + 2);
    assert_eq!(targets.choose(TARGET, &[], NOW + 2, 0), Some(0));
}
