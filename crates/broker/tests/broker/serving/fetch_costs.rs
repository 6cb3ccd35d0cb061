//! A fetch reads only what has changed, and misses no change.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use vltava_acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use vltava_broker::metrics::TopicCounter;
use vltava_broker::partition::{Acks, AppendOptions, Isolation, Partition, ReadMode, ReadRequest};
use vltava_metadata::{MetadataRecord, PartitionChange};
use vltava_protocol::batch::{Origin, batches};
use vltava_protocol::messages::fetch_request::ForgottenTopic;
use vltava_protocol::messages::fetch_response::PartitionData;
use vltava_types::{EndTxnMarker, PartitionIndex, ProducerIdAndEpoch, TopicPartition};

use super::*;

/// A `read_committed` consumer of the topic `t`, with a session.
struct Consumer {
    connection: Connection,
    offsets: BTreeMap<i32, i64>,
    /// The offsets that the session has.
    sent: BTreeMap<i32, i64>,
    session: (i32, i32),
}

impl Consumer {
    async fn new(broker: &TestBroker, partitions: i32) -> Self {
        let offsets = (0..partitions).map(|index| (index, 0)).collect();
        Self { connection: broker.connect().await, offsets, sent: BTreeMap::new(), session: (0, 0) }
    }

    /// Waits for `min_bytes` without a time limit.
    async fn poll(&mut self, min_bytes: usize) -> BTreeMap<i32, PartitionData> {
        let mut request = request(self.offsets.iter().filter(|(index, offset)| self.sent.get(index) != Some(offset)));
        let partitions = self.sent.keys().copied().filter(|index| !self.offsets.contains_key(index)).collect();
        request.forgotten_topics_data = vec![make!(ForgottenTopic { topic: "t".into(), partitions })];
        (request.session_id, request.session_epoch) = self.session;
        (request.min_bytes, request.max_wait_ms) = (min_bytes as i32, i32::MAX);
        let response = self.connection.call(12, &request).await.expect("an answer");
        (self.session, self.sent) = ((response.session_id, self.session.1 + 1), self.offsets.clone());
        let partitions = by_index(response);
        for (index, data) in &partitions {
            let last = batches(records(data)).last().map(|batch| batch.expect("a whole batch").header);
            self.offsets.extend(last.map(|last| (*index, last.next_offset().value())));
        }
        partitions
    }

    async fn read_without_session(&mut self, offsets: &BTreeMap<i32, i64>) -> BTreeMap<i32, PartitionData> {
        by_index(self.connection.call(12, &request(offsets.iter())).await.expect("an answer"))
    }
}

fn request<'a>(offsets: impl Iterator<Item = (&'a i32, &'a i64)>) -> FetchRequest {
    let wanted =
        |(&partition, &fetch_offset)| make!(FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20 });
    let topics = vec![make!(FetchTopic { topic: "t".into(), partitions: offsets.map(wanted).collect() })];
    make!(FetchRequest { isolation_level: 1, session_epoch: -1, topics })
}

fn by_index(response: FetchResponse) -> BTreeMap<i32, PartitionData> {
    assert_eq!(error_name(response.error_code), "NONE");
    response.responses.into_iter().flat_map(|topic| topic.partitions).map(|data| (data.partition_index, data)).collect()
}

fn records(data: &PartitionData) -> &[u8] {
    data.records.as_ref().expect("never null")
}

async fn start(partitions: i32, properties: &[(&str, &str)]) -> (TestBroker, Consumer) {
    let broker = TestBroker::start(properties).await;
    broker.create_topic("t", partitions).await;
    let consumer = Consumer::new(&broker, partitions).await;
    (broker, consumer)
}

fn partition(broker: &TestBroker, index: i32) -> Arc<Partition> {
    let topic_id = broker.broker.image().topic_id("t").expect("it was created");
    broker.broker.replicas.partition(TopicPartition { topic_id, partition: PartitionIndex(index) }).expect("hosted")
}

async fn append(partition: &Arc<Partition>, batch: &Bytes) {
    let options = AppendOptions { origin: Origin::Client, acks: Acks::All, leader_epoch: None };
    let appended = partition.append_from_client(batch, &options).await.expect("appended");
    partition.wait_for_acks(Acks::All, &appended).await.expect("committed");
}

async fn apply(broker: &TestBroker, record: MetadataRecord) {
    broker.controller.commit(&[record]);
    let offset = vltava_broker::controller::Controller::images(&*broker.controller).borrow().offset;
    broker.broker.replicas.applied_images().wait_for(|image| offset <= image.offset).await.expect("applied");
}

/// Lets a request that was sent begin to wait. The tests also pass if it has not.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(2)).await;
}

#[tokio::test]
async fn a_session_returns_the_partitions_that_changed_and_counts_all() {
    let (broker, mut consumer) = start(50, &[]).await;
    consumer.poll(0).await;
    for index in 0..50 {
        let (polled, ()) = tokio::join!(consumer.poll(1), async {
            pause().await;
            append(&partition(&broker, index), &batch(&["a"])).await;
        });
        assert_eq!(polled.into_keys().collect::<Vec<_>>(), [index]);
    }
    // A request that names the partitions reads them all.
    consumer.sent.clear();
    consumer.poll(0).await;
    let counted = broker.broker.counters().topics(&broker.broker.image()).0.get(TopicCounter::FetchRequests);
    assert_eq!(counted, 52 * 50);
}

#[tokio::test]
async fn a_wait_for_min_bytes_reads_each_byte_at_most_twice() {
    let (broker, mut consumer) = start(1, &[]).await;
    let partition = partition(&broker, 0);
    let batch = batch(&["a"]);
    let (polled, ()) = tokio::join!(consumer.poll(50 * batch.len()), async {
        for _ in 0..50 {
            pause().await;
            append(&partition, &batch).await;
        }
    });
    assert_eq!((records(&polled[&0]).len(), polled[&0].high_watermark), (50 * batch.len(), 50));
    let read = partition.read_bytes() as usize / batch.len();
    assert!(read <= 100, "{read} batches");
    assert_eq!(partition.traffic().fetched_bytes.load(Ordering::Relaxed) as usize, 50 * batch.len());
}

#[tokio::test]
async fn a_roll_ends_a_wait_for_min_bytes() {
    let (broker, mut consumer) = start(1, &[("log.segment.bytes", "1048576")]).await;
    let partition = partition(&broker, 0);
    let batch = batch(&[&"a".repeat(530_000)]);
    append(&partition, &batch).await;
    let mut waiting = request(consumer.offsets.iter());
    (waiting.min_bytes, waiting.max_wait_ms, waiting.max_bytes) = (2 << 20, i32::MAX, 4 << 20);
    waiting.topics[0].partitions[0].partition_max_bytes = 4 << 20;
    let (response, ()) = tokio::join!(consumer.connection.call(12, &waiting), async {
        while partition.read_bytes() == 0 {
            pause().await;
        }
        append(&partition, &batch).await;
    });
    assert_eq!(records(&by_index(response.expect("an answer"))[&0]).len(), batch.len());
}

#[tokio::test]
async fn an_overtaken_request_takes_no_change_from_its_successor() {
    let (broker, mut first) = start(2, &[]).await;
    first.poll(0).await;
    let mut waiting = request([].into_iter());
    let marker = partition(&broker, 0);
    (waiting.session_id, waiting.session_epoch) = first.session;
    (waiting.min_bytes, waiting.max_wait_ms) = (1 << 20, i32::MAX);
    append(&marker, &batch(&["a"])).await;
    let mut second = Consumer { sent: first.sent, session: (first.session.0, 2), ..Consumer::new(&broker, 2).await };
    let (overtaken, ()) = tokio::join!(first.connection.call(12, &waiting), async {
        while marker.read_bytes() == 0 {
            pause().await;
        }
        second.poll(1).await;
        tokio::join!(second.poll(1), async {
            pause().await;
            append(&partition(&broker, 1), &batch(&["b"])).await;
        });
    });
    assert_eq!(second.offsets, [(0, 1), (1, 1)].into());
    assert_eq!(error_name(overtaken.expect("an answer").error_code), "INVALID_FETCH_SESSION_EPOCH");
}

/// Partitions that do not exist are read by every request. The pool holds one such request.
#[tokio::test]
async fn a_session_survives_a_wait_for_request_memory() {
    let (broker, _) = start(1, &[("vltava.request.max.memory.bytes", "16777216")]).await;
    let mut consumers = [Consumer::new(&broker, 12_000).await, Consumer::new(&broker, 12_000).await];
    for _ in 0..3 {
        let polled = futures::future::join_all(consumers.iter_mut().map(|consumer| consumer.poll(0))).await;
        assert!(polled.iter().all(|partitions| partitions.len() >= 11_999));
    }
}

/// The broker serves requests on the test's thread.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_full_response_searches_few_further_partitions() {
    let read_calls = || {
        let text = String::from_utf8(vltava_host::fs::read("/proc/thread-self/io").unwrap()).unwrap();
        text.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok()).unwrap()
    };
    let (broker, mut consumer) = start(100, &[]).await;
    for index in 0..100 {
        append(&partition(&broker, index), &batch(&[&"a".repeat(10_000)])).await;
    }
    let mut request = request(consumer.offsets.iter());
    let before = read_calls();
    request.max_bytes = 15_000;
    let fetched = by_index(consumer.connection.call(12, &request).await.expect("an answer"));
    let calls = read_calls() - before;
    assert!(calls < 50, "{calls}");
    assert_eq!(fetched.values().filter(|data| !records(data).is_empty()).count(), 1);
    assert_eq!(fetched.values().filter(|data| data.high_watermark == 1).count(), 100);
}

#[tokio::test]
async fn records_from_before_a_restart_are_not_limited_by_the_memory_share() {
    let (broker, mut consumer) = start(8, &[]).await;
    for index in 0..8 {
        append(&partition(&broker, index), &batch(&[&index.to_string().repeat(900_000)])).await;
    }
    let before = consumer.poll(1).await;
    let broker = broker.restart(&[]).await;
    apply(&broker, MetadataRecord::NoOp).await;
    assert!(Consumer::new(&broker, 8).await.poll(1).await == before);
}

#[tokio::test]
async fn a_cold_backlog_does_not_hold_up_new_records() {
    let (broker, _) = start(21, &[]).await;
    let large = batch(&[&"a".repeat(1_000_000)]);
    for index in 0..20 {
        append(&partition(&broker, index), &large).await;
    }
    let broker = broker.restart(&[]).await;
    apply(&broker, MetadataRecord::NoOp).await;
    append(&partition(&broker, 20), &batch(&["new"])).await;
    let mut consumer = Consumer::new(&broker, 21).await;
    // Where the file system cannot read without waiting, only the recent batches are warm.
    let request = ReadRequest {
        offset: vltava_types::Offset(0),
        max_bytes: 1000,
        max_copied_bytes: 1000,
        at_least_one_batch: true,
        isolation: Isolation::ReadCommitted,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        allow_follower: false,
    };
    let polled = consumer.poll(1).await;
    let is_warm = !partition(&broker, 20).read_records(&request, ReadMode::Warm).expect("it leads").is_cold;
    assert!(records(&polled[&19]).is_empty());
    assert!(!is_warm || !records(&polled[&20]).is_empty());
    consumer.poll(1).await;
    assert!(consumer.offsets.values().all(|offset| *offset == 1));
}

#[tokio::test]
async fn a_session_agrees_with_a_full_read_after_any_changes() {
    const PARTITIONS: i32 = 6;
    let authorizer = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
    let (broker, mut consumer) = start(PARTITIONS, &[authorizer, ("allow.everyone.if.no.acl.found", "true")]).await;
    let steps = proptest::collection::vec((0..100, 0..PARTITIONS), 2000);
    let steps = steps.new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let mut known = BTreeMap::new();
    let mut open = BTreeMap::new();
    for (step, (action, index)) in steps.into_iter().enumerate() {
        let mut check = async |consumer: &mut Consumer| check(consumer, &mut known, step).await;
        let partition = partition(&broker, index);
        let topic_id = partition.id().topic_id;
        match action {
            0..15 => append(&partition, &batch(&["a"])).await,
            15..25 => match open.remove(&partition.id()) {
                Some(producer) => end_transaction(&partition, producer, action < 20),
                None => drop(open.insert(partition.id(), begin_transaction(&partition, step as i64).await)),
            },
            25..30 => drop(partition.delete_records_before(None).expect("deleted")),
            30..38 => drop(consumer.offsets.insert(index, partition.log_start_offset().value())),
            38..40 if index > 0 => drop(consumer.offsets.remove(&index)),
            40 => {
                for leader in [None, Some(support::NODE)].map(Some) {
                    let partition = PartitionIndex(index);
                    let change =
                        PartitionChange { topic_id, partition, leader, bump_leader_epoch: true, ..Default::default() };
                    apply(&broker, MetadataRecord::PartitionChange(change)).await;
                    check(&mut consumer).await;
                }
            }
            41 => {
                apply(&broker, MetadataRecord::Acl(denial())).await;
                check(&mut consumer).await;
                apply(&broker, MetadataRecord::RemoveAcl(denial())).await;
            }
            42 => {
                broker.broker.replicas.extend_lease(Instant::now());
                check(&mut consumer).await;
                broker.broker.replicas.extend_lease(Instant::now() + Duration::from_hours(1));
            }
            43 if index < 2 => {
                apply(&broker, MetadataRecord::RemoveTopic { topic_id }).await;
                check(&mut consumer).await;
                broker.create_topic("t", PARTITIONS).await;
            }
            _ => check(&mut consumer).await,
        }
    }
}

/// `known` holds what the session has last reported of each partition, without records.
async fn check(consumer: &mut Consumer, known: &mut BTreeMap<i32, PartitionData>, step: usize) {
    let offsets = consumer.offsets.clone();
    let mut expected = consumer.read_without_session(&offsets).await;
    known.retain(|index, data| offsets.contains_key(index) && data.error_code == 0);
    known.extend(consumer.poll(0).await);
    // A broker without a lease serves again after its first probes, which may end between the two requests.
    if *known != expected && expected.values().any(|data| error_name(data.error_code) == "NOT_LEADER_OR_FOLLOWER") {
        expected = consumer.read_without_session(&offsets).await;
    }
    assert_eq!(*known, expected, "step {step}");
    for data in known.values_mut() {
        (data.records, data.aborted_transactions) = (Some(Bytes::new()), Some(vec![]));
    }
}

async fn begin_transaction(partition: &Arc<Partition>, id: i64) -> ProducerIdAndEpoch {
    let producer = ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(0) };
    let guard = partition.begin_verification(producer, Sequence(0), false).expect("it leads").expect("a new producer");
    partition.end_verification(guard, true);
    let mut builder = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0)).transactional();
    builder.append(vltava_host::clock::now(), None, Some(b"v"), &[]);
    append(partition, &builder.build()).await;
    producer
}

fn end_transaction(partition: &Arc<Partition>, producer: ProducerIdAndEpoch, is_commit: bool) {
    let marker = EndTxnMarker { producer, is_commit, bumps_epoch: false, coordinator_epoch: 0, serial: Some(1) };
    partition.append_marker(&marker, partition.leader_epoch().expect("it leads")).expect("appended");
}

fn denial() -> AclBinding {
    AclBinding {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: "t".into(),
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Deny,
    }
}
