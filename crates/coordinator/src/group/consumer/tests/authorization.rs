//! With an authorizer, a pattern matches only the topics that a member may describe.

use super::*;

fn world() -> World {
    let mut world = World::new(ConsumerGroupConfig { has_authorizer: true, ..ConsumerGroupConfig::default() });
    world.set_topic("u", 1);
    world
}

/// A member that may describe the topics in `visible` joins, or joins again, with a pattern for all topics.
fn join_seeing(world: &mut World, member_id: &str, visible: &'static str) {
    world.send(|_, token| ServiceEvent::FilteredConsumerGroupHeartbeat {
        token,
        caller: caller(1),
        request: make!(ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some(".*".into()),
            topic_partitions: Some(vec![]),
        }),
        new_member: new_member(token),
        describable: Arc::new(|topic| visible.contains(topic)),
    });
}

fn matched(world: &World) -> String {
    world.service.0.consumers.stored["g"].patterns[".*"].topics.iter().map(String::as_str).collect()
}

#[test]
fn a_pattern_follows_the_acls() {
    let mut world = world();
    join_seeing(&mut world, "a", "t");
    assert_eq!(matched(&world), "t");
    world.cluster.lock().unwrap().topics_version += 1;
    join_seeing(&mut world, "a", "u");
    assert_eq!(matched(&world), "u");
}

#[test]
fn members_with_different_permissions_do_not_flap_the_matches() {
    let mut world = world();
    join_seeing(&mut world, "a", "t");
    join_seeing(&mut world, "b", "u");
    assert_eq!(matched(&world), "t");
}

#[test]
fn an_expiry_leaves_pattern_resolution_to_the_next_heartbeat() {
    let mut world = world();
    join_seeing(&mut world, "a", "tv");
    world.advance(30_000);
    join_seeing(&mut world, "b", "tv");
    world.set_topic("v", 1);
    world.advance(30_000);
    assert_eq!(world.service.0.consumers.stored["g"].members.len(), 1);
    assert_eq!(matched(&world), "t");
    join_seeing(&mut world, "b", "tv");
    assert_eq!(matched(&world), "tv");
}
