//! Limits, timeouts and unusual batches in Produce and Fetch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_broker::partition::{Acks, AppendOptions, Partition};
use vltava_client::Connection;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, Origin, batches};
use vltava_protocol::compression::Compression;
use vltava_protocol::messages::{FetchRequest, Uuid};
use vltava_types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::serving::{error_name, fetch_request, produce, produce_request};
use crate::support::TestBroker;

const SMALL_SEGMENTS: (&str, &str) = ("log.segment.bytes", "1048576");

/// A broker with the topic `t`, that topic's only partition, and a connection.
async fn start(properties: &[(&str, &str)]) -> (TestBroker, Arc<Partition>, Connection) {
    let broker = TestBroker::start(properties).await;
    broker.create_topic("t", 1).await;
    let partition = broker.broker.replicas.partitions().remove(0);
    let connection = broker.connect().await;
    (broker, partition, connection)
}

fn one_record(mut builder: BatchBuilder, key: &str, length: usize) -> Bytes {
    builder.append(TimestampMs(1000), Some(key.as_bytes()), Some(&vec![0; length]), &[]);
    builder.build()
}

async fn append(connection: &mut Connection, batch: Bytes) {
    let outcome = produce(connection, 9, "t", Uuid::ZERO, -1, batch).await;
    assert!(outcome.starts_with("NONE"), "{outcome}");
}

async fn fetch(connection: &mut Connection, request: &FetchRequest) -> Vec<BatchHeader> {
    let response = connection.call(12, request).await.expect("an answer");
    let records = response.responses[0].partitions[0].records.as_ref().expect("never null");
    batches(records).map(|batch| batch.expect("a whole batch").header).collect()
}

#[tokio::test]
async fn a_backlog_does_not_wait_for_min_bytes() {
    let (_broker, _, mut connection) = start(&[SMALL_SEGMENTS]).await;
    for _ in 0..110 {
        append(&mut connection, one_record(BatchBuilder::new(), "key", 10_000)).await;
    }
    // Cut by the partition's limit (copied, then sent from the file), the response's limit, and the segment's end.
    for (partition_max_bytes, max_bytes, expected) in
        [(15_000, 8 << 20, 1), (55_000, 8 << 20, 5), (8 << 20, 55_000, 5), (8 << 20, 8 << 20, 104)]
    {
        let mut request = fetch_request(12, "t", Uuid::ZERO, 0);
        (request.min_bytes, request.max_bytes, request.max_wait_ms) = (1 << 20, max_bytes, i32::MAX);
        request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
        assert_eq!(fetch(&mut connection, &request).await.len(), expected);
    }
    // A read that reaches the end of the log still waits.
    for offset in [105, 109] {
        let mut request = fetch_request(12, "t", Uuid::ZERO, offset);
        (request.min_bytes, request.max_wait_ms) = (1 << 20, 100);
        let started = tokio::time::Instant::now();
        assert_eq!(fetch(&mut connection, &request).await.len() as i64, 110 - offset);
        assert!(started.elapsed() >= Duration::from_millis(100));
    }
}

#[tokio::test]
async fn every_fetch_of_a_compacted_log_begins_with_records() {
    let properties = [
        SMALL_SEGMENTS,
        ("log.cleanup.policy", "compact"),
        ("log.cleaner.backoff.ms", "50"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
    ];
    let (_broker, partition, mut connection) = start(&properties).await;
    append(&mut connection, one_record(BatchBuilder::new(), "A", 20_000)).await;
    // Compaction keeps the last batch of each producer, without its records.
    for id in 1..=12 {
        let builder = BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(0), Sequence(0));
        append(&mut connection, one_record(builder, "B", 400_000)).await;
    }
    let compacted = async {
        while partition.size_bytes() > 1_500_000 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), compacted).await.expect("the log is compacted");
    // The second round may be sent from the files.
    for offset in (0..=12).chain(0..=12) {
        let headers = fetch(&mut connection, &fetch_request(12, "t", Uuid::ZERO, offset)).await;
        assert_eq!(headers[0].base_offset, Offset(if offset == 0 { 0 } else { offset.max(10) }));
        assert!(headers.iter().rev().skip(1).all(|header| header.record_count == 1), "{headers:?}");
    }
}

#[tokio::test]
async fn the_produce_timeout_does_not_bound_the_leaders_flush() {
    let (_broker, _, mut connection) = start(&[("vltava.durability", "flush")]).await;
    for (acks, timeout_ms) in [(1, 0), (1, -1), (-1, 0)].repeat(10) {
        let mut request = produce_request("t", acks, one_record(BatchBuilder::new(), "key", 500_000));
        request.timeout_ms = timeout_ms;
        let response = connection.call(9, &request).await.expect("an answer");
        assert_eq!(error_name(response.responses[0].partition_responses[0].error_code), "NONE");
    }
}

#[tokio::test]
async fn records_without_timestamps_roll_by_the_clock() {
    for (segment_ms, timestamps, rolls) in
        [("20", [-1, -1], true), ("20", [5, -1], true), ("3600000", [-1, 1_700_000_000_000], false)]
    {
        let (broker, _, mut connection) = start(&[("log.roll.ms", segment_ms)]).await;
        for timestamp in timestamps {
            let mut builder = BatchBuilder::new();
            builder.append(TimestampMs(timestamp), None, None, &[]);
            append(&mut connection, builder.build()).await;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        assert_eq!(broker.log_dir().join("t-0/00000000000000000001.log").exists(), rolls, "{timestamps:?}");
    }
}

#[tokio::test]
async fn a_small_batch_overtakes_one_that_takes_long_to_decompress() {
    let (_broker, partition, _) = start(&[]).await;
    let [large, small] =
        [100 << 20, 100].map(|length| one_record(BatchBuilder::new().compression(Compression::Zstd), "key", length));
    let options = AppendOptions { origin: Origin::Client, acks: Acks::Leader, leader_epoch: None };
    let append_both = move || {
        // The only blocking thread is occupied until the small batch has been validated.
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
        let (release, occupied) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || occupied.recv());
        runtime.block_on(futures::future::join(partition.append_from_client(&large, &options), async {
            let appended = partition.append_from_client(&small, &options).await;
            drop(release);
            appended
        }))
    };
    let (large, small) = vltava_host::task::blocking(append_both).await;
    assert_eq!(small.expect("appended").base_offset, Offset(0));
    assert_eq!(large.expect("appended").base_offset, Offset(1));
}
