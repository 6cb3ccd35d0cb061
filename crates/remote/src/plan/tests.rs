use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_metadata::remote::{RemoteRecord, RemoteSegment, SegmentId};
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_types::{LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use super::*;

const NOW: TimestampMs = TimestampMs(100);
const EAGER: TieringConfig = TieringConfig {
    local_retention_bytes: -1,
    local_retention_ms: -1,
    copy_lag_bytes: -1,
    copy_lag_ms: 0,
    is_copy_disabled: false,
};

/// Segments between these offsets. Here and in [`local`], a record has one byte, and a segment's time is its end offset.
fn remote(bounds: &[i64], start: i64) -> RemoteLog {
    let partition = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };
    let segments = bounds.windows(2).map(|it| RemoteSegment {
        id: SegmentId { base_offset: Offset(it[0]), end_offset: Offset(it[1]), leader_epoch: LeaderEpoch(0), nonce: 0 },
        size_bytes: it[1].abs_diff(it[0]),
        max_timestamp: TimestampMs(it[1]),
        uploaded_at: NOW,
    });
    let mut image = ClusterImage::default();
    image.replay(&MetadataRecord::Remote(RemoteRecord::Append {
        partition,
        segments: segments.collect(),
        epochs: vec![],
    }));
    image.replay(&MetadataRecord::Remote(RemoteRecord::Trim { partition, start_offset: Offset(start) }));
    RemoteLog::clone(&image.remote.logs[&partition])
}

fn local(bounds: &[i64], remote: &RemoteLog) -> Vec<Pending> {
    let segments = Vec::from_iter(bounds.windows(2).map(|it| SegmentInfo {
        base_offset: Offset(it[0]),
        size_bytes: it[1].abs_diff(it[0]),
        largest_timestamp: TimestampMs(it[1]),
    }));
    pending_of(&segments, remote.end_offset(), Offset(bounds[bounds.len() - 1]), remote)
}

/// For two closed segments and the active one.
fn due(config: TieringConfig, stable: i64, is_overdue: bool) -> Option<i64> {
    upload_end(&local(&[0, 10, 20, 25], &RemoteLog::default()), &config, Offset(stable), is_overdue, NOW)
        .map(Offset::value)
}

#[test]
fn only_what_follows_the_remote_log_is_pending() {
    let pending = local(&[0, 10, 20, 25], &remote(&[0, 10, 12, 14], 0));
    let found = Vec::from_iter(pending.iter().map(|it| (it.end_offset.0, it.size_bytes, it.is_closed)));
    assert_eq!(found, [(20, 6, true), (25, 5, false)]);
    assert_eq!(local(&[0, 10, 10], &remote(&[0, 10], 0)), []);
}

#[test]
fn closed_and_stable_segments_are_due() {
    assert_eq!([9, 10, 19, 25].map(|stable| due(EAGER, stable, false)), [None, Some(10), Some(10), Some(20)]);
    assert_eq!(due(TieringConfig { is_copy_disabled: true, ..EAGER }, 25, true), None);
}

#[test]
fn overdue_or_expired_records_are_due_up_to_the_last_stable_offset() {
    assert_eq!([7, 25].map(|stable| due(EAGER, stable, true)), [Some(7), Some(25)]);
    let by_time = |local_retention_ms| due(TieringConfig { local_retention_ms, ..EAGER }, 23, false);
    assert_eq!([75, 76].map(by_time), [Some(23), Some(20)]);
    assert_eq!(due(TieringConfig { local_retention_bytes: 0, ..EAGER }, 25, false), Some(25));
}

#[test]
fn either_copy_lag_releases_a_segment() {
    for (copy_lag_ms, copy_lag_bytes, expected) in
        [(91, -1, None), (90, -1, Some(10)), (-1, 16, None), (-1, 15, Some(10)), (90, 5, Some(20)), (-1, -1, Some(25))]
    {
        let config = TieringConfig { copy_lag_ms, copy_lag_bytes, ..EAGER };
        assert_eq!(due(config, 25, true), expected, "{config:?}");
    }
}

#[test]
fn a_timestamp_far_in_the_future_does_not_delay_uploads() {
    let config = TieringConfig { copy_lag_ms: 50, copy_lag_bytes: -1, ..EAGER };
    let mut pending = local(&[0, 10, 20, 25], &RemoteLog::default());
    for (timestamp, expected) in [(NOW.0 + 1, None), (i64::MAX, Some(Offset(20)))] {
        pending[0].max_timestamp = TimestampMs(timestamp);
        assert_eq!(upload_end(&pending, &config, Offset(25), false, NOW), expected);
    }
}

#[test]
fn retention_covers_both_tiers_below_the_high_watermark() {
    let remote = remote(&[0, 10, 20], 0);
    let start = |retention_ms, retention_bytes, is_deleted| {
        let config = TopicConfig { retention_ms, retention_bytes, is_deleted, ..TopicConfig::default() };
        retention_start(&remote, &local(&[10, 20, 30, 40], &remote), &config, Offset(39), NOW).map(Offset::value)
    };
    assert_eq!([-1, 90, 89, 0].map(|ms| start(ms, -1, true)), [None, None, Some(10), Some(30)]);
    assert_eq!([31, 30, 20, 0].map(|bytes| start(-1, bytes, true)), [None, Some(10), Some(20), Some(30)]);
    assert_eq!(start(0, 0, false), None);
}

#[test]
fn records_without_a_timestamp_do_not_expire_before_their_upload() {
    let pending = [Pending { end_offset: Offset(9), size_bytes: 9, max_timestamp: TimestampMs(-1), is_closed: true }];
    let config = TopicConfig { retention_ms: 1, ..TopicConfig::default() };
    assert_eq!(retention_start(&RemoteLog::default(), &pending, &config, Offset(9), NOW), None);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..Default::default() })]

    /// Former leaders rolled and uploaded at other offsets than this one.
    #[test]
    fn retention_keeps_at_least_its_bytes(
        uploads in prop::collection::btree_set(1..100_i64, 0..8),
        rolls in prop::collection::btree_set(1..100_i64, 0..8),
        start in 0..50_i64,
        retention_bytes in 0..100_i64,
    ) {
        let remote = remote(&Vec::from_iter([0].into_iter().chain(uploads)), start);
        let pending = local(&Vec::from_iter([0].into_iter().chain(rolls).chain([100])), &remote);
        let config = TopicConfig { retention_ms: -1, retention_bytes, ..TopicConfig::default() };
        if let Some(Offset(next)) = retention_start(&remote, &pending, &config, Offset(100), NOW) {
            prop_assert!(start < next && retention_bytes <= 100 - next);
        }
    }
}
