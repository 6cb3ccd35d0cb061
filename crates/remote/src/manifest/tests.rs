use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_protocol::batch::BatchBuilder;

use super::*;

/// One batch for each offset and timestamp.
fn block(records: &[(i64, i64)]) -> Bytes {
    let batches = records.iter().flat_map(|&(offset, timestamp)| {
        let mut builder = BatchBuilder::new().base_offset(Offset(offset));
        builder.append(TimestampMs(timestamp), None, None, &[]);
        builder.build()
    });
    batches.collect()
}

#[test]
fn blocks_index_a_segment_with_gaps() {
    let blocks = [block(&[(5, 90), (6, 70)]), block(&[(9, 80)])];
    let mut manifest = Manifest { base_offset: 4, ..Manifest::default() };
    for block in &blocks {
        manifest.add_block(block);
    }
    let RemoteSegment { id, size_bytes, max_timestamp, .. } = manifest.segment(LeaderEpoch(0), 0);
    assert_eq!((id.base_offset.0, id.end_offset.0, max_timestamp.0), (4, 10, 90));
    assert_eq!(size_bytes, blocks.concat().len() as u64);
    assert_eq!(manifest.blocks[1].range(), blocks[0].len() as u64..size_bytes);
    assert_eq!([4, 6, 7, 9, 10].map(|offset| manifest.blocks_from(Offset(offset)).len()), [2, 2, 1, 1, 0]);
}

#[test]
fn a_blocks_checksum_covers_its_offsets() {
    let mut manifest = Manifest::default();
    manifest.add_block(&block(&[(0, 1)]));
    let candidates = [block(&[(0, 1)]), block(&[(2, 1)]), Bytes::new()];
    assert_eq!(candidates.map(|bytes| manifest.blocks[0].matches(&bytes)), [true, false, false]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..Default::default() })]

    #[test]
    fn exactly_the_overlapping_transactions_are_listed(
        log in prop::collection::vec((0..4_i64, any::<bool>()), 60),
        (start, length) in (0..60_i64, 1..20_i64),
    ) {
        let mut manifest = Manifest::default();
        let mut open = BTreeMap::new();
        for (offset, (producer, is_marker)) in (0..).zip(log) {
            if !is_marker {
                open.entry(producer).or_insert(offset);
            } else if let Some(first) = open.remove(&producer) {
                let stable = open.values().copied().min().unwrap_or(offset + 1);
                manifest.aborted.push(Aborted(producer, first, offset, stable));
            }
        }
        let overlapping = manifest.aborted.iter().filter(|Aborted(_, first, last, _)| *first < start + length && start <= *last);
        let expected = Vec::from_iter(overlapping.copied().map(AbortedTransaction::from));
        prop_assert_eq!(manifest.aborted_within(Offset(start)..Offset(start + length)), expected);
    }
}
