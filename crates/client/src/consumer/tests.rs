//! Tests of how a consumer handles responses and signals, without a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use vltava_protocol::batch::BatchBuilder;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use vltava_protocol::messages::{FetchResponse, MetadataResponse};
use vltava_types::{ErrorCode, Offset, TimestampMs};

use super::group::{Joined, Membership, Signal};
use super::positions::{PartitionRequest, Start};
use super::requests::Completion;
use super::{
    ConsumeError, Consumer, ConsumerConfig, ConsumerEvent, GroupProtocol, MemberState, OffsetReset, TopicPartition,
};

/// A consumer with a group. Its cluster is unreachable, and its metadata says that broker 1 leads three partitions.
fn consumer() -> Consumer {
    let mut config = ConsumerConfig::new("127.0.0.1:1");
    config.group_id = Some("g".to_owned());
    config.auto_offset_reset = OffsetReset::None;
    config.enable_auto_commit = true;
    config.max_poll_records = 1;
    // Requests to the unreachable cluster fail without waiting.
    config.connection.timeout = Duration::ZERO;
    let partitions = (0..3).map(|index| make!(MetadataResponsePartition { partition_index: index, leader_id: 1 }));
    let topic = make!(MetadataResponseTopic { name: Some("t".into()), partitions: partitions.collect() });
    let mut consumer = Consumer::new(config);
    consumer.view.update(&make!(MetadataResponse { topics: vec![topic] }));
    consumer
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

/// The fetches that the consumer would send now.
fn fetches(consumer: &mut Consumer) -> Vec<PartitionRequest> {
    let (mut fetches, _) = consumer.positions.take_fetches(&consumer.view, |_| true);
    fetches.remove(&1).unwrap_or_default()
}

/// A partition's fetch result with `count` records, starting at offset 0.
fn records(partition_index: i32, count: i64) -> PartitionData {
    let mut batch = BatchBuilder::new();
    for _ in 0..count {
        batch.append(TimestampMs(0), None, Some(b"value"), &[]);
    }
    make!(PartitionData { partition_index, records: Some(batch.build()) })
}

fn fetched(requested: Vec<PartitionRequest>, partitions: Vec<PartitionData>) -> Completion {
    let topic = make!(FetchableTopicResponse { topic: "t".into(), partitions });
    Completion::Fetched(1, requested, Ok(make!(FetchResponse { responses: vec![topic] })))
}

#[tokio::test]
async fn an_offset_that_is_out_of_a_followers_range_is_tried_at_the_leader() {
    let mut consumer = consumer().with_rack("b");
    consumer.positions.assign([(partition(0), Start::Offset(Offset(3)))]);
    let requested = fetches(&mut consumer);
    assert_eq!(consumer.fetch_request(&requested).rack_id.as_str(), "b");
    let redirection = make!(PartitionData { preferred_read_replica: 2 });
    consumer.on_completion(fetched(requested, vec![redirection])).expect("no error");
    let requested = consumer.positions.take_fetches(&consumer.view, |_| true).0.remove(&2).expect("it is redirected");
    let refusal = make!(PartitionData { error_code: ErrorCode::OffsetOutOfRange.code() });
    consumer.on_completion(fetched(requested, vec![refusal])).expect("no reset policy is needed");
    assert_eq!(fetches(&mut consumer)[0].offset, Offset(3));
}

#[tokio::test]
async fn a_throttled_fetch_is_repeated_at_the_same_follower() {
    let mut consumer = consumer().with_rack("b");
    consumer.positions.assign([(partition(0), Start::Offset(Offset(3)))]);
    let requested = fetches(&mut consumer);
    let redirection = make!(PartitionData { preferred_read_replica: 2 });
    consumer.on_completion(fetched(requested, vec![redirection])).expect("no error");
    for throttle_time_ms in [100, 0] {
        let requested = consumer.positions.take_fetches(&consumer.view, |_| true).0.remove(&2).expect("it stays");
        let empty = make!(FetchResponse { throttle_time_ms });
        consumer.on_completion(Completion::Fetched(2, requested, Ok(empty))).expect("no error");
    }
    assert_eq!(fetches(&mut consumer)[0].offset, Offset(3), "no quota explains the second response");
}

/// Buffers `count` records in the consumer, which delivers one per poll.
fn buffer(consumer: &mut Consumer, count: i64) {
    consumer.positions.assign([(partition(0), Start::Offset(Offset(0)))]);
    let requested = fetches(consumer);
    consumer.on_completion(fetched(requested, vec![records(0, count)])).expect("no error");
}

/// Completes a rebalance in which this consumer is the group leader and no subscribed topic exists.
fn rebalance(consumer: &mut Consumer) {
    consumer.start_join(None);
    consumer.in_flight.clear();
    let membership = Membership { member_id: "m".to_owned(), generation: 1 };
    consumer.on_joined(Joined { membership, assignment: vec![], watched: Some(BTreeMap::new()) });
}

#[tokio::test]
async fn a_deleted_topic_does_not_cause_endless_rebalances() {
    let mut consumer = consumer();
    consumer.subscribe_matching(|_| true).expect("it has a group");
    let mut has_to_join_again = || {
        rebalance(&mut consumer);
        consumer.on_completion(Completion::Metadata(None, Ok(make!(MetadataResponse {})))).expect("no error");
        consumer.generation_id().is_none()
    };
    assert!(has_to_join_again(), "the subscription included the deleted topic");
    assert!(!has_to_join_again());
}

#[test]
fn a_pattern_subscription_does_not_create_topics() {
    let mut consumer = consumer();
    consumer.subscribe(["t"]).expect("it has a group");
    assert!(consumer.creates_topics());
    consumer.subscribe_matching(|_| true).expect("it has a group");
    assert!(!consumer.creates_topics());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_for_records_stays_in_its_group() {
    let mut consumer = consumer();
    consumer.subscribe(["t"]).expect("it has a group");
    rebalance(&mut consumer);
    // Send no requests, so that only time passes.
    consumer.metadata.is_wanted = false;
    let long = consumer.config.max_poll_interval * 2;
    assert_eq!(consumer.poll(long).await.expect("no error"), []);
    assert_eq!(consumer.generation_id(), Some(1));
}

#[tokio::test]
async fn close_repeats_an_auto_commit_that_may_not_be_stored() {
    let mut consumer = consumer();
    consumer.assign([(partition(0), Start::Offset(Offset(5)))]);
    consumer.next_commit = Some(Instant::now());
    consumer.auto_commit();
    assert_eq!(consumer.in_flight.len(), 1);
    consumer.close().await.expect_err("no broker is reachable");
}

#[tokio::test]
async fn close_repeats_a_rebalance_commit_that_may_not_be_stored() {
    let mut consumer = consumer();
    consumer.subscribe(["t"]).expect("it has a group");
    rebalance(&mut consumer);
    consumer.positions.assign([(partition(0), Start::Offset(Offset(5)))]);
    consumer.rejoin();
    assert_eq!(consumer.positions(), BTreeMap::new());
    consumer.close().await.expect_err("no broker is reachable");
}

#[tokio::test]
async fn a_member_with_a_backlog_joins_again_when_its_group_rebalances() {
    let mut consumer = consumer();
    consumer.subscribe(["t"]).expect("it has a group");
    consumer.membership.state = MemberState::Stable(Membership { member_id: "m".to_owned(), generation: 1 });
    buffer(&mut consumer, 3);
    assert_eq!(consumer.poll(Duration::ZERO).await.expect("a record").len(), 1);
    consumer.signal_sender.try_send(Signal::Rejoin).expect("the channel has capacity");
    assert_eq!(consumer.poll(Duration::ZERO).await.expect("no error"), []);
    assert!(matches!(consumer.membership.state, MemberState::Joining { .. }));
}

#[test]
fn an_error_for_one_partition_does_not_affect_the_others_in_a_fetch() {
    let mut consumer = consumer();
    consumer.assign((0..3).map(|index| (partition(index), Start::Offset(Offset(0)))));
    let requested = fetches(&mut consumer);
    let refused = make!(PartitionData { error_code: ErrorCode::TopicAuthorizationFailed.code() });
    let empty = make!(PartitionData { partition_index: 2 });
    let outcome = consumer.on_completion(fetched(requested, vec![refused, records(1, 1), empty]));
    assert!(matches!(outcome, Err(ConsumeError::Partition { partition, .. }) if partition.partition == 0));
    assert_eq!(consumer.take_up_to(1).len(), 1);
    let next: Vec<_> =
        fetches(&mut consumer).iter().map(|requested| (requested.partition.partition, requested.offset.0)).collect();
    assert_eq!(next, [(0, 0), (2, 0), (1, 1)], "the partition that was served goes last");
}

#[test]
fn a_partition_without_a_position_does_not_affect_the_others() {
    let mut consumer = consumer();
    consumer.assign((0..3).map(|index| (partition(index), Start::Committed)));
    let requested = consumer.positions.take_committed_lookups();
    let committed = consumer.with_epochs([(partition(1), Offset(4)), (partition(2), Offset(5))]);
    let outcome = consumer.on_completion(Completion::CommittedOffsets(requested, Ok(committed)));
    assert!(matches!(outcome, Err(ConsumeError::NoOffset(partition)) if partition.partition == 0));
    let next: Vec<_> =
        fetches(&mut consumer).iter().map(|requested| (requested.partition.partition, requested.offset.0)).collect();
    assert_eq!(next, [(1, 4), (2, 5)]);
    // The error repeats until the application seeks.
    assert_eq!(consumer.positions.take_committed_lookups().len(), 1);
}

#[tokio::test]
async fn commits_progress_while_records_are_buffered() {
    let mut consumer = consumer();
    buffer(&mut consumer, 3);
    let is_committed = Arc::new(AtomicBool::new(false));
    let commit = Arc::clone(&is_committed);
    consumer.in_flight.push(Box::pin(async move {
        commit.store(true, Ordering::Relaxed);
        Completion::Committed(Ok(()))
    }));
    assert_eq!(consumer.poll(Duration::ZERO).await.expect("a record").len(), 1);
    assert!(is_committed.load(Ordering::Relaxed));
}

#[test]
fn a_paused_partition_keeps_its_records_and_does_not_block_others() {
    let mut consumer = consumer();
    consumer.assign((0..2).map(|index| (partition(index), Start::Offset(Offset(0)))));
    let requested = fetches(&mut consumer);
    consumer.on_completion(fetched(requested, vec![records(0, 1), records(1, 1)])).expect("no error");
    assert!(consumer.pause(&partition(0)));
    assert!(!consumer.pause(&partition(2)), "it is not assigned");
    assert_eq!(consumer.take_up_to(1)[0].partition, 1);
    assert_eq!(consumer.take_up_to(1), []);
    assert_eq!(consumer.positions()[&partition(0)], Offset(0));
    consumer.resume(&partition(0));
    assert_eq!(consumer.take_up_to(1)[0].partition, 0);

    consumer.pause(&partition(1));
    consumer.seek(partition(1), Start::Offset(Offset(0)));
    assert_eq!(consumer.paused().collect::<Vec<_>>(), [&partition(1)]);
    assert_eq!(fetches(&mut consumer).len(), 1);
}

#[tokio::test]
async fn revoked_partitions_can_be_committed_and_lost_ones_cannot() {
    let cases = [
        (Signal::Rejoin, ConsumerEvent::Revoked(vec![partition(0)]), true),
        (Signal::JoinAsNewMember, ConsumerEvent::Lost(vec![partition(0)]), false),
    ];
    for (signal, event, can_commit) in cases {
        let mut consumer = consumer();
        consumer.subscribe(["t"]).expect("it has a group");
        rebalance(&mut consumer);
        buffer(&mut consumer, 3);
        consumer.signal_sender.try_send(signal).expect("the channel has capacity");
        assert_eq!(consumer.poll_event(Duration::ZERO).await.expect("an event"), event);
        assert_eq!(consumer.group_metadata().is_ok(), can_commit);
        assert_eq!(consumer.positions().contains_key(&partition(0)), can_commit);
        assert_eq!(consumer.poll(Duration::ZERO).await.expect("no error"), []);
        assert_eq!(consumer.assignment().count(), 0);
    }
}

#[test]
fn settings_of_the_other_group_protocol_are_refused() {
    for (protocol, name) in [("CONSUMER", "session.timeout.ms"), ("CLASSIC", "group.remote.assignor")] {
        let mut settings = [("group.protocol", protocol), (name, "1")].into_iter().collect();
        let error = GroupProtocol::from_settings(&mut settings).expect_err("refused");
        assert_eq!(error.to_string(), format!("{name} cannot be set when group.protocol={protocol}"));
    }
}
