//! The cost of an event does not grow with its group, and jobs over all groups run in bounded rounds.
//!
//! Cost is counted in allocated bytes, which do not depend on the machine's load.

use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};

use super::*;
use crate::group::GroupResponse;

/// A group in which each member is static and names the same 26 topics. No new target assignment is due.
fn group_of(members: usize) -> World {
    let mut world = World::new(ConsumerGroupConfig::default());
    world.cluster.lock().unwrap().default_timings.assignment_interval_ms = i32::MAX;
    ('a'..='z').for_each(|name| world.set_topic(&name.to_string(), 4));
    (0..members).for_each(|index| join_static(&mut world, index));
    world
}

fn join_static(world: &mut World, index: usize) {
    let request = make!(ConsumerGroupHeartbeatRequest {
        member_id: format!("member-{index}").into(),
        instance_id: Some(format!("instance-{index}").into()),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(('a'..='z').map(|name| name.to_string().into()).collect()),
    });
    world.send(|_, token| consumer_heartbeat(token, request, Some(&Partitions::new())));
}

fn member_count(world: &World) -> usize {
    world.service.0.consumer_group("g").expect("the group exists").members.len()
}

/// `work` is proportional to the size that it is given.
fn check_linear(work: impl Fn(usize) -> allocation_counter::AllocationInfo) {
    let [usual, tenfold] = [100, 1000].map(|size| work(size).bytes_total);
    assert!(tenfold <= 15 * usual, "ten times the members allocate {tenfold} bytes instead of {usual}");
}

#[test]
fn joining_is_linear() {
    check_linear(|members| {
        let mut world = group_of(0);
        let cost = allocation_counter::measure(|| (0..members).for_each(|index| join_static(&mut world, index)));
        assert_eq!(member_count(&world), members);
        cost
    });
}

#[test]
fn expiry_after_a_failover_is_linear() {
    check_linear(|members| {
        let mut world = group_of(members);
        world.failover();
        let cost = allocation_counter::measure(|| world.advance(45_000));
        assert_eq!(member_count(&world), 0);
        cost
    });
}

#[test]
fn a_pattern_follows_topics_that_change_among_unrelated_ones() {
    let mut world = World::new(ConsumerGroupConfig::default());
    let matched_after = |world: &mut World, changes: &[(&str, i32)]| {
        changes.iter().for_each(|(name, count)| world.set_topic(name, *count));
        let request = make!(ConsumerGroupHeartbeatRequest {
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some("[tu]".into()),
        });
        // The second heartbeat finds the patterns stored, so that later ones match only the changed names.
        for _ in 0..2 {
            world.send(|_, token| consumer_heartbeat(token, request.clone(), Some(&Partitions::new())));
        }
        world.service.0.consumers.stored["g"].patterns["[tu]"].topics.iter().map(String::as_str).collect::<String>()
    };
    assert_eq!(matched_after(&mut world, &[]), "t");
    assert_eq!(matched_after(&mut world, &[("a", 1)]), "t");
    assert_eq!(matched_after(&mut world, &[("b", 1), ("u", 1)]), "tu");
    assert_eq!(matched_after(&mut world, &[("a", 0)]), "tu");
    world.append_limit = Some(1);
    assert_eq!(matched_after(&mut world, &[("t", 0)]), "tu", "the log has refused the pattern's record");
    world.append_limit = None;
    assert_eq!(matched_after(&mut world, &[]), "u");
}

fn commit(world: &mut World, group_id: &str, topic: &str) {
    let partitions = vec![make!(OffsetCommitRequestPartition { committed_offset: 1 })];
    let topics =
        vec![make!(OffsetCommitRequestTopic { name: topic.into(), topic_id: topic_id(topic).to_wire(), partitions })];
    let request = make!(OffsetCommitRequest {
        group_id: group_id.into(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: -1,
        topics,
    });
    world.send(|_, token| ServiceEvent::Classic(GroupEvent::OffsetCommit { token, caller: caller(9), request }));
}

/// Runs the due timers and returns the number of records of each step.
fn rounds(world: &mut World) -> Vec<usize> {
    let mut rounds = Vec::new();
    while let Some(decision) = world.service.expire(world.now()) {
        rounds.push(decision.records.len());
        world.execute(decision);
    }
    rounds
}

#[test]
fn retention_examines_each_group_once_in_bounded_rounds() {
    let mut world = World::new(ConsumerGroupConfig::default());
    (0..2_500).for_each(|index| commit(&mut world, &format!("old-{index}"), "t"));
    world.advance(world.service.0.config.offsets_retention_ms as u64 / 2);
    (0..4_000).for_each(|index| commit(&mut world, &format!("new-{index}"), "t"));
    world.now_ms *= 2;
    assert_eq!(rounds(&mut world), [0, 0, 1000, 1000, 500]);
    assert_eq!(world.service.0.replicated.offsets.len(), 4_000);
}

#[test]
fn offsets_of_a_deleted_topic_are_removed_in_bounded_rounds() {
    let mut world = World::new(ConsumerGroupConfig::default());
    (0..2_500).for_each(|index| commit(&mut world, &format!("group-{index}"), "t"));
    commit(&mut world, "group-0", "u");
    let exists = Arc::new(|name: &str, _| name != "t");
    let first = world.service.handle(ServiceEvent::Classic(GroupEvent::TopicsDeleted { exists }), world.now());
    assert_eq!(first.records.len(), 1000);
    world.execute(first);
    assert_eq!(rounds(&mut world), [1000, 500]);
    let token = world.send(|_, token| ServiceEvent::Classic(GroupEvent::CommittedOffsets { token, limit: 0 }));
    let Ok(ServiceResponse::Classic(GroupResponse::CommittedOffsets(left))) = &world.replies[&token] else {
        panic!("unexpected kind of response")
    };
    assert_eq!(left.untold, 1);
}
