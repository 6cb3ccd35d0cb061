//! One behaviour each. tests/differential compares the responses with Kafka's.

use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::streams_group_heartbeat_request::{CopartitionGroup, Endpoint, TaskOffset};
use vltava_protocol::messages::{OffsetCommitRequest, StrBytes};
use vltava_types::ErrorCode;

use super::*;
use crate::group::consumer::tests::{join, leave};
use crate::group::{GroupEvent, GroupResponse};
use crate::records::consumer_group::Partitions;

fn statuses(response: &Response) -> String {
    let statuses = response.status.iter().flatten().map(|it| format!("{} {}", it.status_code, it.status_detail));
    statuses.collect::<Vec<_>>().join("; ")
}

fn commit(world: &mut World, member_id: &str, epoch: i32, partition_index: i32) -> ErrorCode {
    let partitions = vec![make!(OffsetCommitRequestPartition { partition_index, committed_offset: 7 })];
    let request = make!(OffsetCommitRequest {
        group_id: "g".into(),
        member_id: member_id.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![make!(OffsetCommitRequestTopic { name: "t".into(), partitions })],
    });
    let token =
        world.send(|_, token| ServiceEvent::Classic(GroupEvent::OffsetCommit { token, caller: caller(9), request }));
    let Ok(ServiceResponse::Classic(GroupResponse::OffsetCommit(response))) = &world.replies[&token] else {
        panic!("unexpected response")
    };
    ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
}

#[test]
fn tasks_wait_for_source_topics_and_then_for_internal_topics() {
    let mut world = World::with_topics(0);
    let mut client = Client::new("a", "a");
    assert_eq!(statuses(&client.beat(&mut world)), "1 Source topics t are missing.");
    world.set_topic("t", 2);
    let result = world.heartbeat(client.request()).unwrap();
    assert_eq!(statuses(&result.response), "3 Internal topics are missing: c, r");
    assert_eq!(
        Vec::from_iter(result.missing_topics.iter().map(|it| (it.name.as_str(), it.partitions))),
        [("c", 2), ("r", 2)]
    );
    client.on_response(&result.response);
    world.set_topic("c", 3);
    assert_eq!(
        statuses(&client.beat(&mut world)),
        "2 Existing topic c has different number of partitions: expected 2, found 3"
    );
    assert_eq!(world.group().state_name(), "NotReady");
    world.set_partitions(2);
    assert_eq!(statuses(&client.beat(&mut world)), "");
    assert_eq!(show(&client.assigned), "0_0 0_1 1_0 1_1");
}

#[test]
fn a_repartition_topic_follows_the_source_that_it_is_joined_with() {
    let mut world = World::with_topics(0);
    let mut request = Client::new("a", "a").request();
    let second = &mut request.topology.as_mut().unwrap().subtopologies[1];
    second.source_topics = vec!["u".into()];
    second.copartition_groups =
        vec![make!(CopartitionGroup { source_topics: vec![0], repartition_source_topics: vec![0] })];
    world.set_topic("t", 2);
    world.set_topic("u", 5);
    let missing = world.heartbeat(request).unwrap().missing_topics;
    assert_eq!(Vec::from_iter(missing.iter().map(|topic| topic.partitions)), [5, 5]);
}

#[test]
fn an_invalid_or_oversized_topology_changes_nothing() {
    type Edit = fn(&mut Vec<Subtopology>);
    let cases: [(Edit, &str); 7] = [
        (|all| all[0].repartition_sink_topics.clear(), "never used as a sink"),
        (|all| all[1].subtopology_id = "0".into(), "appears twice"),
        (|all| all[0].subtopology_id = "0".repeat(33).into(), "longer than 32 bytes"),
        (
            |all| all[0].copartition_groups = vec![make!(CopartitionGroup { source_topics: vec![1] })],
            "index without a topic",
        ),
        (
            |all| all[1].repartition_source_topics[0].partitions = 39_999,
            "reads 40001 partitions, and the limit is 40000",
        ),
        (|all| all.resize(1001, Subtopology::default()), "1001 subtopologies, and the limit is 1000"),
        (|all| all[0].source_topics = vec![StrBytes::from("t".repeat(249)); 4000], "the limit is 921600"),
    ];
    for (edit, expected) in cases {
        let mut world = World::with_topics(0);
        let mut request = Client::new("a", "a").request();
        world.set_topic("t", 2);
        edit(&mut request.topology.as_mut().unwrap().subtopologies);
        let response = world.heartbeat(request).unwrap().response;
        assert_eq!(response.error_code, ErrorCode::StreamsInvalidTopology.code(), "{expected}");
        assert!(response.error_message.as_ref().unwrap().contains(expected), "{response:?}");
        assert!(world.log.is_empty() && world.service.0.streams.volatile.is_empty());
    }
}

#[test]
fn unknown_tasks_and_repeated_offsets_are_refused() {
    let mut world = World::with_topics(2);
    let mut client = Client::new("a", "a");
    client.beat(&mut world);
    let edits: [fn(&mut Request); 3] = [
        |request| request.standby_tasks = Some(vec![make!(TaskIds { subtopology_id: "2".into() })]),
        |request| request.active_tasks = Some(vec![make!(TaskIds { subtopology_id: "0".into(), partitions: vec![2] })]),
        |request| request.task_offsets = Some(vec![TaskOffset::default(); 2]),
    ];
    for edit in edits {
        let mut request = client.request();
        edit(&mut request);
        assert_eq!(world.heartbeat(request).unwrap().response.error_code, ErrorCode::InvalidRequest.code());
    }
}

#[test]
fn the_largest_topology_fits_the_records_of_one_member() {
    let mut world = World::with_topics(20_000);
    let mut client = Client::new("a", "a");
    client.beat(&mut world);
    assert_eq!(client.assigned.len(), 40_000);
    assert!(world.log.iter().flat_map(|record| &record.value).all(|value| value.len() < 450 * 1024));
}

#[test]
fn a_task_changes_its_role_on_a_member_within_one_assignment() {
    let mut world = World::with_topics(2);
    world.configure(|config| config.standby_replicas = 1);
    let mut clients = [Client::new("a", "a"), Client::new("b", "b")];
    let [a, b] = &mut clients;
    a.beat(&mut world);
    b.beat(&mut world);
    assert_eq!(show(&b.assigned), "(1_0)", "the active tasks are not released");
    a.beat(&mut world);
    assert_eq!(show(&a.assigned), "0_0 1_0 (1_1)");
    world.settle(&mut clients);
    let [a, b] = &mut clients;
    assert_eq!(show(&b.assigned), "0_1 1_1 (1_0)");
    a.leave(&mut world, -1);
    for lost in 0..2 {
        assert_eq!(world.heartbeat(b.request()).unwrap().response.error_code, 0, "after {lost} lost responses");
    }
    b.beat(&mut world);
    assert_eq!(show(&b.assigned), "0_0 0_1 1_0 1_1");
}

#[test]
fn an_earlier_epoch_commits_only_the_tasks_held_since_then() {
    let mut world = World::with_topics(2);
    let mut clients = [Client::new("a", "a"), Client::new("b", "b")];
    let first_epoch = clients[0].beat(&mut world).member_epoch;
    world.settle(&mut clients);
    assert_eq!(commit(&mut world, "a", first_epoch, 0), ErrorCode::None);
    assert_eq!(commit(&mut world, "a", first_epoch, 1), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit(&mut world, "b", first_epoch, 1), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit(&mut world, "", -1, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn a_member_that_does_not_revoke_is_removed() {
    let mut world = World::with_topics(2);
    let mut a = Client::new("a", "a");
    let mut b = Client::new("b", "b");
    a.beat(&mut world);
    for _ in 0..3 {
        b.beat(&mut world);
        assert_eq!((world.heartbeat(a.request()).unwrap().response.error_code, b.assigned.len()), (0, 0));
        world.advance(20_000);
    }
    b.beat(&mut world);
    assert_eq!(b.assigned.len(), 4);
}

#[test]
fn endpoints_are_sent_when_they_change_and_not_after_a_failover() {
    let mut world = World::with_topics(2);
    let mut clients = [Client::new("a", "a"), Client::new("b", "b")];
    world.settle(&mut clients);
    let mut known = -1;
    let mut endpoints = |world: &mut World, client: &Client| {
        let mut request = client.request();
        request.user_endpoint = Some(make!(Endpoint { host: client.id.as_str().into(), port: 80 }));
        request.endpoint_information_epoch = known;
        let response = world.heartbeat(request).unwrap().response;
        known = response.endpoint_information_epoch;
        let hosts =
            response.partitions_by_user_endpoint?.into_iter().map(|it| (it.user_endpoint.host, it.active_partitions));
        let hosts = hosts.flat_map(|(host, topics)| {
            topics.into_iter().map(move |it| format!("{host}:{}{:?}", it.topic, it.partitions))
        });
        Some(hosts.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(endpoints(&mut world, &clients[0]).unwrap(), "a:t[0] a:r[0]");
    assert_eq!(endpoints(&mut world, &clients[1]).unwrap(), "a:t[0] a:r[0] b:t[1] b:r[1]");
    world.failover();
    assert_eq!(endpoints(&mut world, &clients[1]), None);
    world.configure(|config| config.timings.assignment_interval_ms = 1_000);
    clients[0].leave(&mut world, -1);
    assert_eq!(endpoints(&mut world, &clients[1]).unwrap(), "b:t[1] b:r[1]");
}

#[test]
fn an_empty_group_converts_in_both_directions_and_keeps_its_offsets() {
    let mut world = World::with_topics(2);
    for _ in 0..2 {
        let mut client = Client::new("a", "a");
        client.beat(&mut world);
        assert_eq!(commit(&mut world, "a", client.epoch, 0), ErrorCode::None);
        world.send(|_, token| join(token, 3, "", None, &Partitions::new()));
        assert!(world.service.0.live.is_empty(), "a group with members does not convert");
        client.leave(&mut world, -1);

        world.send(|_, token| join(token, 3, "", None, &Partitions::new()));
        let refused = world.heartbeat(Client::new("a", "a").request()).unwrap().response;
        assert_eq!(refused.error_code, ErrorCode::GroupIdNotFound.code());
        let member_id = world.service.0.live["g"].members.keys().next().unwrap().clone();
        world.send(|_, token| leave(token, &member_id));
        world.failover();
        assert!(world.service.0.streams.stored.is_empty() && world.service.0.replicated.offsets.contains_key("g"));
    }
}

#[test]
fn a_conversion_that_is_never_completed_keeps_old_offsets() {
    let mut world = World::with_topics(2);
    let mut client = Client::new("a", "a");
    let retention_ms = world.service.0.config.offsets_retention_ms as u64;
    world.configure(|config| config.timings.session_timeout_ms = i32::MAX);
    client.beat(&mut world);
    commit(&mut world, "a", client.epoch, 0);
    world.advance(2 * retention_ms);
    client.leave(&mut world, -1);
    // This version is answered with MEMBER_ID_REQUIRED.
    world.send(|_, token| join(token, 5, "", None, &Partitions::new()));
    world.advance(retention_ms / 2);
    world.failover();
    world.advance(retention_ms / 4);
    assert!(world.service.0.streams.stored.is_empty() && world.service.0.replicated.offsets.contains_key("g"));
}

#[test]
fn an_empty_group_expires_with_its_offsets() {
    let mut world = World::with_topics(2);
    let mut client = Client::new("a", "a");
    let retention_ms = world.service.0.config.offsets_retention_ms as u64;
    world.configure(|config| config.timings.session_timeout_ms = i32::MAX);
    client.beat(&mut world);
    commit(&mut world, "a", client.epoch, 0);
    world.advance(2 * retention_ms);
    client.leave(&mut world, -1);
    world.advance(retention_ms - 1);
    assert!(world.service.0.replicated.offsets.contains_key("g"));
    world.advance(600_000);
    assert!(!world.service.0.exists("g"));
    world.failover();
}
