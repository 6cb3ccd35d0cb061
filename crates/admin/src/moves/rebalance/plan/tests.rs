use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_client::admin::Partition;

use super::{Broker, Hosted, Move, State, plan};

type Cluster = BTreeMap<Partition, Hosted>;

fn live(ids: std::ops::RangeInclusive<i32>) -> Vec<Broker> {
    ids.map(|id| Broker { id, rack: None, state: State::Live }).collect()
}

fn cluster<'a>(partitions: impl IntoIterator<Item = (&'a str, Vec<i32>)>) -> Cluster {
    let partitions = partitions.into_iter().zip(0..);
    partitions.map(|((topic, replicas), i)| ((topic.to_owned(), i), Hosted { replicas, removing: vec![] })).collect()
}

fn after(hosted: &Cluster, moves: &[Move]) -> Cluster {
    let mut hosted = hosted.clone();
    hosted.extend(moves.iter().map(|m| (m.partition.clone(), Hosted { replicas: m.to.clone(), removing: vec![] })));
    hosted
}

/// For each broker, how many partitions have it among their first `positions` replicas.
fn counts(hosted: &Cluster, brokers: &[Broker], positions: usize) -> Vec<usize> {
    let count = |id: i32| hosted.values().filter(|h| h.destination().iter().take(positions).any(|r| *r == id)).count();
    brokers.iter().map(|broker| count(broker.id)).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

fn copies(moves: &[Move]) -> usize {
    moves.iter().flat_map(Move::added).count()
}

/// Partitions of two topics with one replication factor, on the first few of `brokers` brokers.
fn clusters(brokers: i32) -> impl Strategy<Value = Cluster> {
    (1..=brokers, 1..=3_usize).prop_flat_map(|(old, factor)| {
        let replicas = Just((1..=old).collect::<Vec<_>>()).prop_shuffle();
        let replicas = replicas.prop_map(move |ids| ids.into_iter().take(factor).collect::<Vec<_>>());
        prop::collection::vec((prop_oneof![Just("a"), Just("b")], replicas), 0..30).prop_map(cluster)
    })
}

fn mixed_brokers() -> impl Strategy<Value = Vec<Broker>> {
    let state = prop_oneof![6 => Just(State::Live), 1 => Just(State::Excluded), 1 => Just(State::Fenced)];
    prop::collection::vec((0..3_u8, state), 6).prop_map(|brokers| {
        let brokers = brokers.into_iter().zip(1..);
        brokers.map(|((rack, state), id)| Broker { id, rack: Some(rack.to_string()), state }).collect()
    })
}

#[test]
fn a_new_broker_gets_its_share_of_every_topic() {
    let hosted = cluster(["a", "b"].into_iter().flat_map(|topic| vec![(topic, vec![1]); 4]));
    let moves = plan(&hosted, &live(1..=2));
    assert_eq!(moves.iter().map(|m| m.partition.0.as_str()).collect::<Vec<_>>(), ["a", "a", "b", "b"]);
}

#[test]
fn leaders_are_balanced_without_copying() {
    let hosted = cluster(vec![("t", vec![1, 2, 3]); 3]);
    let moves = plan(&hosted, &live(1..=3));
    assert_eq!((moves.len(), copies(&moves)), (2, 0));
    assert_eq!(counts(&after(&hosted, &moves), &live(1..=3), 1), [1, 1, 1]);
}

#[test]
fn a_reassignment_in_progress_counts_as_complete() {
    let mut hosted = cluster(vec![("t", vec![1]); 2]);
    hosted.insert(("t".to_owned(), 0), Hosted { replicas: vec![2, 1], removing: vec![1] });
    assert_eq!(plan(&hosted, &live(1..=2)), []);
}

#[test]
fn a_new_rack_takes_the_replicas_that_share_one() {
    let mut brokers = live(1..=4);
    for (broker, rack) in brokers.iter_mut().zip(["a", "a", "b", "c"]) {
        broker.rack = Some(rack.to_owned());
    }
    let moves = plan(&cluster([("t", vec![1, 3]), ("t", vec![2, 1])]), &brokers);
    assert_eq!(moves, [Move { partition: ("t".to_owned(), 1), from: vec![2, 1], to: vec![2, 4] }]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(73), ..ProptestConfig::with_cases(300) })]

    #[test]
    fn replicas_and_leaders_end_balanced_with_the_fewest_copies(hosted in clusters(6)) {
        let brokers = live(1..=6);
        let moves = plan(&hosted, &brokers);
        let balanced = after(&hosted, &moves);
        prop_assert!(spread(&counts(&balanced, &brokers, usize::MAX)) <= 1);
        prop_assert!(spread(&counts(&balanced, &brokers, 1)) <= 1);
        // The fullest brokers keep the remainder, and each replica above a broker's share must be copied.
        let mut before = counts(&hosted, &brokers, usize::MAX);
        before.sort_unstable_by(|one, other| other.cmp(one));
        let total: usize = before.iter().sum();
        let surplus = |(rank, count): (usize, &usize)| count.saturating_sub(total / 6 + usize::from(rank < total % 6));
        prop_assert_eq!(copies(&moves), before.iter().enumerate().map(surplus).sum::<usize>());
    }

    #[test]
    fn moves_respect_racks_and_broker_states(hosted in clusters(6), brokers in mixed_brokers()) {
        let broker = |id: i32| brokers.iter().find(|broker| broker.id == id).unwrap();
        let racks = |ids: &[i32]| ids.iter().map(|id| &broker(*id).rack).collect::<BTreeSet<_>>().len();
        let moves = plan(&hosted, &brokers);
        for Move { from, to, .. } in &moves {
            let (old, new): (BTreeSet<_>, BTreeSet<_>) = (from.iter().collect(), to.iter().collect());
            prop_assert_eq!((to.len(), new.len()), (from.len(), from.len()));
            prop_assert!(racks(to) >= racks(from));
            prop_assert!(old.symmetric_difference(&new).all(|id| broker(**id).state == State::Live));
            prop_assert!(to.iter().all(|id| broker(*id).state != State::Fenced));
            prop_assert!(to[0] == from[0] || broker(to[0]).state == State::Live);
        }
        let balanced = after(&hosted, &moves);
        prop_assert!(plan(&balanced, &brokers).is_empty());
        if brokers.iter().all(|broker| broker.state != State::Fenced) {
            for first in &brokers {
                let peers = brokers.iter().filter(|other| other.rack == first.rack && other.state == State::Live);
                prop_assert!(spread(&counts(&balanced, &peers.cloned().collect::<Vec<_>>(), usize::MAX)) <= 1);
            }
        }
    }
}
