//! How members join, move and leave.

use super::*;

#[test]
fn newcomers_share_partitions_until_the_assignment_interval_ends() {
    let mut world = World::new();
    assert_eq!(world.heartbeat("a", "t"), [0, 1, 2, 3]);
    assert_eq!(world.heartbeat("b", "t"), [2, 3]);
    world.advance(999);
    assert_eq!(world.heartbeat("a", ""), [0, 1, 2, 3], "the assignor has not run");
    world.advance(1);
    assert_eq!([world.heartbeat("a", ""), world.heartbeat("b", "")], [[0, 1], [2, 3]]);

    let length = world.log.len();
    world.advance(5000);
    world.set_topic('u', 1);
    assert_eq!(world.request("a", world.epoch("a"), "").assignment, None);
    assert_eq!(world.log.len(), length, "a stable group writes nothing");
    world.leave("a");
    assert_eq!(world.heartbeat("b", ""), [0, 1, 2, 3]);
}

#[test]
fn one_member_takes_a_leavers_partitions_until_the_assignment_interval_ends() {
    let mut world = World::new();
    world.set_topic('t', 6);
    for member in ["a", "b", "c"] {
        world.heartbeat(member, "t");
    }
    let loads = |world: &mut World| ["a", "b"].map(|member| world.heartbeat(member, "").len());
    world.advance(1000);
    assert_eq!(loads(&mut world), [2, 2]);
    world.leave("c");
    assert_eq!(loads(&mut world), [4, 2], "the assignor has not run");
    world.advance(1000);
    assert_eq!(loads(&mut world), [3, 3]);
    world.leave("a");
    world.leave("b");
    assert!(world.coordinator.shares.targets.is_empty());
}

#[test]
fn an_assignment_is_repeated_until_it_arrives() {
    let mut world = World::new();
    for member in ["a", "b", "a"] {
        world.heartbeat(member, "t");
    }
    world.failover();
    for _ in 0..2 {
        assert!(world.request("a", world.epoch("a"), "").assignment.is_some());
    }
    assert_eq!(world.heartbeat("a", ""), [0, 1]);
}

#[test]
fn a_refused_heartbeat_changes_nothing() {
    let mut world = World::new();
    Arc::make_mut(&mut world.cluster.lock().unwrap().default_share_config).max_size = 1;
    assert_eq!(world.request("a", 1, "").error_code, ErrorCode::GroupIdNotFound.code());
    world.heartbeat("a", "t");
    let length = world.log.len();
    for (member, epoch, topics, error) in [
        (" ", 0, "t", ErrorCode::InvalidRequest),
        ("a", 0, "", ErrorCode::InvalidRequest),
        ("a", -2, "", ErrorCode::InvalidRequest),
        ("a", 9, "u", ErrorCode::FencedMemberEpoch),
        ("b", 1, "", ErrorCode::UnknownMemberId),
        ("b", -1, "", ErrorCode::UnknownMemberId),
        ("b", 0, "t", ErrorCode::GroupMaxSizeReached),
    ] {
        assert_eq!(world.request(member, epoch, topics).error_code, error.code(), "{member} {epoch}");
    }
    assert_eq!(world.log.len(), length);
    assert_eq!(world.request("a", 0, "t").error_code, 0, "a member may rejoin a full group");
}

#[test]
fn a_session_restarts_at_a_failover_and_its_expiry_is_repeated_until_it_is_stored() {
    let mut world = World::new();
    let members = |world: &World| world.coordinator.describe_share_group("g").members.len();
    world.heartbeat("a", "t");
    world.advance(44_999);
    world.failover();
    world.advance(44_999);
    assert_eq!(members(&world), 1);
    world.append_limit = 0;
    world.advance(1);
    world.append_limit = usize::MAX;
    world.advance(crate::group::consumer::EXPIRY_RETRY_MS);
    assert_eq!(members(&world), 0);
}

#[test]
fn an_added_partition_starts_at_0_and_a_deleted_topic_leaves_nothing() {
    let mut world = World::new();
    world.heartbeat("a", "t");
    world.set_topic('t', 5);
    assert_eq!(world.heartbeat("a", ""), [0, 1, 2, 3, 4]);
    assert_eq!(world.start_offsets(), [None, None, None, None, Some(0)]);
    world.set_topic('t', 0);
    assert!(world.heartbeat("a", "").is_empty());
    assert_eq!(world.start_offsets(), []);
}
