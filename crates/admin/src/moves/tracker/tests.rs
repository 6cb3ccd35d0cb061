use std::collections::BTreeSet;

use vltava_protocol::make;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_types::{TopicId, Uuid};

use super::{Assignment, Move, Obstacle, Partition, ROUNDS_UNTIL_OVERRIDDEN, Round, Tracker};
use crate::moves::Hosted;

fn t(index: i32) -> Partition {
    ("t".to_owned(), index)
}

/// Three brokers. t-0 and t-1 move from broker 1 to brokers 2 and 3. The first move has started.
fn one_move_in_progress() -> (Tracker, Assignment) {
    let mut cluster = Assignment {
        brokers: (1..=3).map(|broker_id| make!(DescribeClusterBroker { broker_id })).collect(),
        topic_ids: [("t".to_owned(), TopicId(Uuid([1; 16])))].into(),
        ..Assignment::default()
    };
    (0..2).for_each(|index| settle(&mut cluster, index, 1));
    let plan = (0..2).map(|index| Move { partition: t(index), from: vec![1], to: vec![index + 2] });
    let mut tracker = Tracker::new(plan.collect(), &cluster);
    assert_eq!(started(&round(&mut tracker, &cluster)), [0]);
    cluster.hosted.insert(t(0), Hosted { replicas: vec![2, 1], removing: vec![1] });
    cluster.adding.insert(t(0), vec![2]);
    (tracker, cluster)
}

fn settle(cluster: &mut Assignment, index: i32, broker: i32) {
    cluster.hosted.insert(t(index), Hosted { replicas: vec![broker], removing: vec![] });
    cluster.adding.remove(&t(index));
}

fn round(tracker: &mut Tracker, cluster: &Assignment) -> Round {
    tracker.observe(cluster);
    tracker.next_round(cluster, &cluster.adding.keys().cloned().collect(), 1)
}

fn started(round: &Round) -> Vec<i32> {
    round.start.iter().map(|m| m.partition.1).collect()
}

#[test]
fn moves_start_as_others_complete() {
    let (mut tracker, mut cluster) = one_move_in_progress();
    assert!(round(&mut tracker, &cluster).start.is_empty());
    assert_eq!(tracker.own_moves(&cluster), [t(0)]);
    settle(&mut cluster, 0, 2);
    assert_eq!(started(&round(&mut tracker, &cluster)), [1]);
    settle(&mut cluster, 1, 3);
    assert_eq!(round(&mut tracker, &cluster).left, 0);
    assert!(tracker.failed().is_empty());
}

#[test]
fn a_topic_that_is_created_again_is_left_alone() {
    let (mut tracker, mut cluster) = one_move_in_progress();
    settle(&mut cluster, 0, 1);
    cluster.topic_ids.insert("t".to_owned(), TopicId(Uuid([2; 16])));
    assert_eq!(tracker.observe(&cluster), BTreeSet::from([t(0), t(1)]));
    assert_eq!(round(&mut tracker, &cluster).left, 0);
    assert!(tracker.failed().is_empty());
}

#[test]
fn a_cancelled_move_fails_and_is_not_started_again() {
    let (mut tracker, mut cluster) = one_move_in_progress();
    settle(&mut cluster, 0, 1);
    for _ in 0..ROUNDS_UNTIL_OVERRIDDEN {
        assert!(tracker.failed().is_empty(), "the broker may not know of the move yet");
        round(&mut tracker, &cluster);
    }
    assert!(tracker.failed().contains_key(&t(0)));
    settle(&mut cluster, 1, 3);
    tracker.replan(vec![Move { partition: t(0), from: vec![1], to: vec![2] }]);
    assert_eq!(round(&mut tracker, &cluster).left, 0);
}

#[test]
fn a_move_that_another_command_has_replaced_is_not_cancelled() {
    let (tracker, mut cluster) = one_move_in_progress();
    cluster.hosted.insert(t(0), Hosted { replicas: vec![3, 1], removing: vec![1] });
    assert!(tracker.own_moves(&cluster).is_empty());
    settle(&mut cluster, 0, 1);
    assert_eq!(tracker.own_moves(&cluster), [t(0)], "a broker that lags shows no move");
}

#[test]
fn a_blocked_move_lets_others_start_and_is_stuck_once_it_is_the_last() {
    let (mut tracker, mut cluster) = one_move_in_progress();
    cluster.brokers[1].is_fenced = true;
    let next = round(&mut tracker, &cluster);
    assert_eq!((started(&next), next.is_stuck()), (vec![1], false));
    settle(&mut cluster, 1, 3);
    let next = round(&mut tracker, &cluster);
    assert!(next.is_stuck());
    assert_eq!(next.blocked, [(Obstacle::Down([2].into()), vec![t(0)])].into());
}

#[test]
fn a_partition_without_a_leader_does_not_start() {
    let (mut tracker, mut cluster) = one_move_in_progress();
    settle(&mut cluster, 0, 2);
    cluster.leaderless.insert(t(1));
    let next = round(&mut tracker, &cluster);
    assert!(next.is_stuck() && next.start.is_empty());
    cluster.leaderless.clear();
    assert_eq!(started(&round(&mut tracker, &cluster)), [1]);
}

#[test]
fn the_deletion_of_a_move_that_an_earlier_run_started_is_reported() {
    let (_, cluster) = one_move_in_progress();
    let mut resumed = Tracker::new(vec![], &cluster);
    assert_eq!(round(&mut resumed, &cluster).left, 1);
    assert_eq!(resumed.observe(&Assignment::default()), BTreeSet::from([t(0)]));
    assert!(resumed.observe(&Assignment::default()).is_empty());
}
