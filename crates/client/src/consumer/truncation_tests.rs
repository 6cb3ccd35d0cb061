//! A consumer that fetches from a model of a leader, whose log is truncated and extended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{FutureExt as _, StreamExt as _};
use tracing::{Event, Metadata, Subscriber, span};
use vltava_protocol::batch::BatchBuilder;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use vltava_protocol::messages::{FetchResponse, MetadataResponse};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::requests::Completion;
use super::{ConsumeError, Consumer, ConsumerConfig, OffsetReset, ResetCause, Start, TopicPartition};

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

/// It learns no broker's address, and its bootstrap address is invalid, so it opens no connection.
fn consumer(reset: OffsetReset, start: Start) -> Consumer {
    let mut consumer = Consumer::new(ConsumerConfig { auto_offset_reset: reset, ..ConsumerConfig::new("none") });
    let partitions = vec![make!(MetadataResponsePartition { leader_id: 1 })];
    let topic = make!(MetadataResponseTopic { name: Some("t".into()), partitions });
    consumer.view.update(&make!(MetadataResponse { topics: vec![topic] }));
    consumer.assign([(partition(), start)]);
    consumer.metadata.is_wanted = false;
    consumer
}

/// Answers one fetch as a leader whose record at each offset has the epoch `log[offset]`.
fn fetch(consumer: &mut Consumer, log: &[i32]) -> Result<(), ConsumeError> {
    let requested = consumer.positions.take_fetches(&consumer.view, |_| true).0.remove(&1).unwrap();
    let request = consumer.fetch_request(&requested);
    let offset = requested[0].offset.0 as usize;
    let last_epoch = request.topics[0].partitions[0].last_fetched_epoch;
    let end = log.partition_point(|epoch| *epoch <= last_epoch);
    let epoch = end.checked_sub(1).map_or(last_epoch, |last| log[last]);
    let mut data = make!(PartitionData { high_watermark: log.len() as i64 });
    if last_epoch >= 0 && (epoch < last_epoch || end < offset) {
        data.diverging_epoch = make!(EpochEndOffset { epoch, end_offset: end as i64 });
    } else if log.len() < offset {
        data.error_code = ErrorCode::OffsetOutOfRange.code();
    } else {
        let batches = (offset..log.len()).flat_map(|offset| {
            let mut batch =
                BatchBuilder::new().base_offset(Offset(offset as i64)).leader_epoch(LeaderEpoch(log[offset]));
            batch.append(TimestampMs(0), None, None, &[]);
            batch.build()
        });
        data.records = Some(batches.collect());
    }
    let topic = make!(FetchableTopicResponse { topic: "t".into(), partitions: vec![data] });
    consumer.on_completion(Completion::Fetched(1, requested, Ok(make!(FetchResponse { responses: vec![topic] }))))
}

fn resets(consumer: &mut Consumer) -> Vec<(i64, i64, ResetCause)> {
    consumer.take_position_resets().iter().map(|reset| (reset.from.0, reset.to.0, reset.cause)).collect()
}

/// Counts log events.
#[derive(Default)]
struct Warnings(AtomicUsize);

impl Subscriber for Warnings {
    fn event(&self, _: &Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Two logs share a prefix. Then each of three epochs adds up to two records to one of them.
#[test]
fn after_any_truncation_the_consumer_continues_where_the_logs_diverge() {
    let warnings = Arc::new(Warnings::default());
    let _subscriber = tracing::subscriber::set_default(Arc::clone(&warnings));
    for case in 0..3 * 5_usize.pow(3) {
        let mut old = vec![0; 3];
        let mut new = vec![0; 1 + case % 3];
        for epoch in 1..=3 {
            let choice = case / 3 / 5_usize.pow(epoch - 1) % 5;
            if choice < 3 { &mut old } else { &mut new }.extend(vec![epoch as i32; [0, 1, 2, 1, 2][choice]]);
        }
        new.extend([4; 9]);
        let common = old.iter().zip(&new).take_while(|(old, new)| old == new).count();

        let mut consumer = consumer(OffsetReset::Latest, Start::Offset(Offset(0)));
        fetch(&mut consumer, &old).unwrap();
        assert_eq!(consumer.take_up_to(usize::MAX).len(), old.len());
        let mut fetches = (0..5).map(|_| fetch(&mut consumer, &new).map(|()| consumer.take_up_to(usize::MAX)).unwrap());
        let read = fetches.find(|records| !records.is_empty()).unwrap();
        assert_eq!((read[0].offset.0 as usize, read.len()), (common, new.len() - common), "{old:?} {new:?}");
        assert_eq!(warnings.0.swap(0, Ordering::Relaxed) > 0, common < old.len());
        let reported = resets(&mut consumer).last().map(|(_, to, cause)| (*to as usize, *cause));
        assert_eq!(reported, (common < old.len()).then_some((common, ResetCause::Truncation)), "{old:?} {new:?}");
    }
}

#[test]
fn without_a_reset_policy_a_truncation_is_an_error_until_the_application_seeks() {
    let mut consumer = consumer(OffsetReset::None, Start::Offset(Offset(0)));
    fetch(&mut consumer, &[0, 0, 0]).unwrap();
    consumer.take_up_to(3);
    for _ in 0..2 {
        assert!(matches!(fetch(&mut consumer, &[0, 1, 1, 1]), Err(ConsumeError::NoOffset(_))));
        assert_eq!(consumer.position(&partition()), Some(Offset(3)));
    }
    assert_eq!(resets(&mut consumer), [(3, 1, ResetCause::Truncation)]);
    consumer.seek(partition(), Start::Offset(Offset(1)));
    fetch(&mut consumer, &[0, 1, 1, 1]).unwrap();
    assert_eq!(consumer.take_up_to(9).len(), 3);
}

#[test]
fn the_next_owner_detects_a_truncation_by_the_committed_epoch() {
    let mut first = consumer(OffsetReset::Latest, Start::Offset(Offset(0)));
    fetch(&mut first, &[0, 0, 2, 2]).unwrap();
    first.take_up_to(4);
    let epoch = |offset| first.with_epochs([(partition(), Offset(offset))])[&partition()].leader_epoch.0;
    assert_eq!([0, 2, 3, 4, 5].map(epoch), [0, 2, 2, 2, -1]);

    let mut next = consumer(OffsetReset::Latest, Start::Committed);
    let requested = next.positions.take_committed_lookups();
    next.on_completion(Completion::CommittedOffsets(requested, Ok(first.with_epochs(first.positions())))).unwrap();
    fetch(&mut next, &[0, 0, 2, 3, 3]).unwrap();
    assert_eq!(resets(&mut next), [(4, 3, ResetCause::Truncation)]);
}

#[test]
fn a_reset_after_an_offset_out_of_range_is_reported_and_a_first_position_is_not() {
    for (start, expected) in [(Start::Offset(Offset(7)), vec![(7, 2, ResetCause::OutOfRange)]), (Start::Latest, vec![])]
    {
        let mut consumer = consumer(OffsetReset::Latest, start);
        if start != Start::Latest {
            fetch(&mut consumer, &[0, 0]).unwrap();
        }
        let requested = consumer.positions.take_leader_lookups(&consumer.view).0.remove(&1).unwrap();
        let listed = vec![(requested[0].0.clone(), Ok(Some(Offset(2))))];
        consumer.on_completion(Completion::Listed(requested, Ok(listed))).unwrap();
        assert_eq!(resets(&mut consumer), expected);
    }
}

#[tokio::test]
async fn a_dropped_stream_leaves_the_position_after_its_last_record() {
    let mut consumer = consumer(OffsetReset::None, Start::Offset(Offset(0)));
    fetch(&mut consumer, &[0; 10]).unwrap();
    let offsets: Vec<_> = consumer.stream().take(3).map(|record| record.unwrap().offset.0).collect().await;
    assert_eq!(offsets, [0, 1, 2]);
    assert_eq!(consumer.positions(), BTreeMap::from([(partition(), Offset(3))]));
    assert_eq!(consumer.into_stream().next().now_or_never().unwrap().unwrap().unwrap().offset, Offset(3));
}
