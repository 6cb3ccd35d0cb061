use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_types::PartitionIndex;

use super::*;

const STEM: &str = "00000000000000000005.00000000000000000009-2-000000ab";

#[test]
fn the_names_in_existing_buckets_stay_valid() {
    let id = SegmentId { base_offset: Offset(5), end_offset: Offset(9), leader_epoch: LeaderEpoch(2), nonce: 0xab };
    let directory = partition_directory(StoreId(255), &PartitionName::new("orders", PartitionIndex(3)), Generation(7));
    let expected = ["json", "log"].map(|suffix| format!("cluster-00000000000000ff/topics/orders-7/3/{STEM}.{suffix}"));
    assert_eq!(SegmentKeys::new(&directory, id).for_deletion(), expected);
}

#[test]
fn other_names_are_not_parsed() {
    for suffix in ["", ".index", ".log.bak", "-1.log", ".log.log"] {
        assert_eq!(parse_segment_object(&format!("{STEM}{suffix}")), None, "{suffix}");
    }
    assert_eq!(parse_segment_object("5.9-2-ab.log"), None);
    assert_eq!(["orders", "orders-", "orders-07", "orders-+7"].map(parse_topic_directory), [None; 4]);
    assert_eq!(["cluster-", "cluster-ff", "cluster-00000000000000FF"].map(parse_cluster_directory), [None; 3]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..Default::default() })]

    #[test]
    fn every_key_is_parsed_and_fits_a_file_system(
        (store, generation, nonce) in any::<(u64, u64, u32)>(),
        topic in "[a-z0-9._-]{1,249}",
        (base, end, epoch) in (0_i64.., 0_i64.., 0_i32..),
    ) {
        let id = SegmentId { base_offset: Offset(base), end_offset: Offset(end), leader_epoch: LeaderEpoch(epoch), nonce };
        let name = PartitionName::new(&topic, PartitionIndex(0));
        for key in SegmentKeys::new(&partition_directory(StoreId(store), &name, Generation(generation)), id).for_deletion() {
            let parts = Vec::from_iter(key.split('/'));
            prop_assert!(parts.iter().all(|part| part.len() <= 255));
            prop_assert_eq!(parse_cluster_directory(parts[0]), Some(StoreId(store)));
            prop_assert_eq!(parse_topic_directory(parts[2]), Some(Generation(generation)));
            prop_assert_eq!(parse_segment_object(parts[4]), Some(id));
        }
    }
}
