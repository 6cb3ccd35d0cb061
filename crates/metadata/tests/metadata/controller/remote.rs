//! Tiered storage: the rules for its configs, and the changes of remote logs.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_metadata::codec::{decode_records, encode_records};
use vltava_metadata::controller::remote::{RemoteChange, RemoteLeader};
use vltava_metadata::controller::{ControllerConfig, ControllerRequest, ControllerResponse};
use vltava_metadata::remote::{Claim, Generation, Holder, RemoteSegment, SegmentId, StoreId};
use vltava_metadata::{ClusterImage, MetadataRecord};
use vltava_types::ErrorCode::{self, InvalidConfig, InvalidUpdateVersion, NotLeaderOrFollower};
use vltava_types::{BrokerId, Offset, PartitionIndex, TimestampMs, TopicPartition};

use crate::controller::world::World;

const STORE: StoreId = StoreId(7);
const CREATE: &str = "create t on=1 remote.storage.enable=true";
const ELECT: [&str; 2] = ["down 1", "up 1"];
const RECREATE: [&str; 2] = ["delete t", CREATE];
const TOGGLE: [&str; 2] = [
    "config topic:t remote.storage.enable=false remote.log.delete.on.disable=true",
    "config topic:t remote.storage.enable=true",
];

/// A cluster with the tiered topic `t`.
fn world() -> World {
    let log_properties = [("log.retention.ms".to_owned(), "1000".to_owned())].into();
    let mut world = World::new(ControllerConfig { has_remote_storage: true, log_properties, ..Default::default() });
    run(&mut world, ["up 1", CREATE]);
    assert_eq!(change(&mut world, claim(STORE, 1, false)), Ok(()));
    world
}

fn run(world: &mut World, lines: [&str; 2]) {
    for line in lines {
        world.run(line);
        check_snapshot(&world.image);
    }
}

fn change(world: &mut World, change: RemoteChange) -> Result<(), ErrorCode> {
    let before = world.image.clone();
    let ControllerResponse::ChangeRemote(result) = world.call(&ControllerRequest::ChangeRemote(change)) else {
        unreachable!("the response is of the request's kind");
    };
    assert!(result.is_ok() || world.image == before, "a refused change has no effect");
    check_snapshot(&world.image);
    result.map(drop).map_err(|error| error.code)
}

fn check_snapshot(image: &ClusterImage) {
    let mut loaded = ClusterImage::default();
    loaded.replay_all(&decode_records(&encode_records(&image.to_records())).expect("our own records"));
    assert_eq!(loaded.remote, image.remote);
}

fn leader(world: &World) -> RemoteLeader {
    let topic_id = world.image.topic_id("t").expect("the topic exists");
    let partition = TopicPartition { topic_id, partition: PartitionIndex(0) };
    let leader_epoch = world.partition(partition).leader_epoch;
    RemoteLeader { partition, generation: world.image.remote.topics[&topic_id], leader_epoch }
}

fn append(leader: RemoteLeader, base: i64, end: i64) -> RemoteChange {
    let id =
        SegmentId { base_offset: Offset(base), end_offset: Offset(end), leader_epoch: leader.leader_epoch, nonce: 0 };
    let segment = RemoteSegment { id, size_bytes: 10, max_timestamp: TimestampMs(1), uploaded_at: TimestampMs(2) };
    RemoteChange::Append { leader, store_id: STORE, segment, epochs: vec![(leader.leader_epoch, id.base_offset)] }
}

const fn claim(store_id: StoreId, sequence: u64, moves_segments: bool) -> RemoteChange {
    let holder = Holder { broker_id: BrokerId(1), interval_ms: 1 };
    RemoteChange::ClaimStore { holder, store_id, claim: Claim { sequence, nonce: store_id.0 }, moves_segments }
}

fn moved(leader: RemoteLeader, store_id: StoreId, base: i64, end: i64) -> RemoteChange {
    let RemoteChange::Append { mut segment, .. } = append(leader, base, end) else { unreachable!() };
    (segment.id.nonce, segment.size_bytes) = (1, 7);
    RemoteChange::Move { leader, store_id, segment }
}

const fn trim(leader: RemoteLeader, start: i64) -> RemoteChange {
    RemoteChange::Trim { leader, start_offset: Offset(start) }
}

#[test]
fn an_upload_must_follow_the_remote_log_and_may_be_repeated() {
    let mut world = world();
    let leader = leader(&world);
    for (base, end) in [(5, 10), (10, 20), (5, 10)] {
        assert_eq!(change(&mut world, append(leader, base, end)), Ok(()));
    }
    for (base, end) in [(0, 5), (10, 21), (19, 30), (20, 20)] {
        assert_eq!(change(&mut world, append(leader, base, end)), Err(InvalidUpdateVersion));
    }
    let log = &world.image.remote.logs[&leader.partition];
    assert_eq!((log.start_offset().0, log.end_offset().0, log.segments().len()), (5, 20, 2));
    assert_eq!(change(&mut world, trim(leader, 25)), Ok(()));
    assert_eq!(change(&mut world, append(leader, 20, 30)), Err(InvalidUpdateVersion));
}

#[test]
fn a_former_leader_or_generation_is_fenced() {
    for (lines, generation, segment_count) in [(ELECT, 0, 1), (TOGGLE, 1, 0), (RECREATE, 1, 0)] {
        let mut world = world();
        let former = leader(&world);
        assert_eq!(change(&mut world, append(former, 0, 5)), Ok(()));
        run(&mut world, lines);
        assert_eq!(change(&mut world, append(former, 5, 9)), Err(NotLeaderOrFollower));
        assert_eq!(change(&mut world, trim(former, 5)), Err(NotLeaderOrFollower));
        assert_eq!(
            (leader(&world).generation, world.image.remote.segment_count),
            (Generation(generation), segment_count)
        );
    }
}

#[test]
fn a_directory_with_segments_is_remembered_until_they_have_moved() {
    let mut world = world();
    let leader = leader(&world);
    let upload = append(leader, 0, 5);
    let second = StoreId(8);
    let third = StoreId(9);
    for (request, is_accepted, former) in [
        (claim(STORE, 1, false), true, vec![]),
        (claim(second, 1, true), false, vec![]),
        (claim(second, 3, true), false, vec![]),
        (claim(second, 2, true), true, vec![]),
        (upload.clone(), false, vec![]),
        (claim(STORE, 3, false), true, vec![]),
        (upload, true, vec![]),
        (append(leader, 6, 9), true, vec![]),
        (claim(second, 4, false), false, vec![]),
        (claim(second, 4, true), true, vec![STORE]),
        (claim(second, 5, false), true, vec![STORE]),
        (claim(third, 6, true), true, vec![second, STORE]),
        (moved(leader, second, 6, 9), false, vec![second, STORE]),
        (moved(leader, third, 0, 5), false, vec![second, STORE]),
        (moved(leader, third, 6, 9), true, vec![second, STORE]),
        (moved(leader, third, 6, 9), true, vec![second, STORE]),
        (RemoteChange::EndMove { store_id: third }, false, vec![second, STORE]),
        (moved(leader, third, 2, 5), false, vec![second, STORE]),
        (trim(leader, 2), true, vec![second, STORE]),
        (moved(leader, third, 2, 5), true, vec![second, STORE]),
        (RemoteChange::EndMove { store_id: second }, false, vec![second, STORE]),
        (RemoteChange::EndMove { store_id: third }, true, vec![]),
    ] {
        assert_eq!(change(&mut world, request.clone()).is_ok(), is_accepted, "{request:?}");
        assert_eq!(world.image.remote.former_stores, former, "{request:?}");
    }
}

#[test]
fn a_merge_replaces_whole_adjacent_segments_of_the_current_leader() {
    let mut world = world();
    let leader = leader(&world);
    let merge = |base, end| {
        let RemoteChange::Move { segment, .. } = moved(leader, STORE, base, end) else { unreachable!() };
        RemoteChange::Merge { leader, store_id: STORE, segment }
    };
    for (base, end) in [(0, 5), (5, 10), (10, 20), (20, 30), (31, 40)] {
        assert_eq!(change(&mut world, append(leader, base, end)), Ok(()));
    }
    for (base, end) in [(5, 10), (4, 20), (5, 19), (20, 40), (31, 50)] {
        assert_eq!(change(&mut world, merge(base, end)), Err(InvalidUpdateVersion));
    }
    assert_eq!([merge(5, 20), merge(5, 20)].map(|it| change(&mut world, it)), [Ok(()); 2]);
    let log = &world.image.remote.logs[&leader.partition];
    assert_eq!(Vec::from_iter(log.segments().map(|it| it.id.end_offset.0)), [5, 20, 30, 40]);
    assert_eq!((log.size_bytes(), world.image.remote.segment_count), (37, 4));
    run(&mut world, ELECT);
    assert_eq!(change(&mut world, merge(0, 20)), Err(NotLeaderOrFollower));
    world.commit(&[MetadataRecord::FeatureLevel { name: "remote.storage.version".to_owned(), level: 1 }]);
    assert_eq!(change(&mut world, merge(0, 20)), Err(InvalidConfig));
}

#[test]
fn tiered_storage_needs_its_setting_and_its_feature_level() {
    let mut plain = World::new(ControllerConfig::default());
    run(&mut plain, ["up 1", CREATE]);
    assert_eq!(plain.image.topic_id("t"), None);

    let mut world = world();
    world.run("delete t");
    world.commit(&[MetadataRecord::FeatureLevel { name: "remote.storage.version".to_owned(), level: 0 }]);
    assert!(world.run(CREATE).contains("vltava features upgrade"));
    assert_eq!(change(&mut world, claim(StoreId(8), 2, false)), Err(InvalidConfig));
}

#[test]
fn conflicting_configs_are_refused_for_new_and_existing_topics() {
    for (configs, expected) in [
        ("cleanup.policy=compact,delete", "only supports topics with cleanup.policy=delete"),
        ("local.retention.ms=1001", "more than retention.ms property value: 1000"),
        ("local.retention.ms=-1", "must not be -1 as retention.ms"),
        ("retention.bytes=5 local.retention.bytes=6", "more than retention.bytes"),
        ("retention.bytes=0 local.retention.bytes=-1", "must not be -1 as retention.bytes"),
        ("remote.copy.lag.ms=1001", "must not exceed local.retention.ms (effective value: 1000)"),
        ("local.retention.bytes=5 remote.copy.lag.bytes=6", "must not exceed local.retention.bytes"),
        ("remote.log.copy.disable=true local.retention.ms=5", "identical value"),
    ] {
        for command in ["create u on=1 remote.storage.enable=true", "config topic:t"] {
            let output = world().run(&format!("{command} {configs}"));
            assert!(output.contains(expected), "{configs}: {output}");
        }
        assert_eq!(world().run(&format!("create untiered on=1 {configs}")), "1x1");
    }
    for configs in [
        "local.retention.ms=1000 remote.copy.lag.ms=1000",
        "retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=5000",
        "remote.log.copy.disable=true",
    ] {
        assert_eq!(world().run(&format!("create u on=1 remote.storage.enable=true {configs}")), "1x1");
    }
}

#[test]
fn uploaded_records_are_not_deleted_by_accident() {
    for configs in ["remote.storage.enable=false", "!remote.storage.enable", "replace retention.ms=5"] {
        let output = world().run(&format!("config topic:t {configs}"));
        assert!(output.contains("invalid to disable remote storage"), "{configs}: {output}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    /// The model is the log start offset and a list of every upload. Each step also checks the snapshot.
    #[test]
    fn a_remote_log_matches_its_model(steps in prop::collection::vec((0..16, 1..9_i64), 0..25)) {
        let mut world = world();
        let mut start = 0;
        let mut end = 0;
        let mut uploads = vec![];
        for (kind, number) in steps {
            let leader = leader(&world);
            match kind {
                0 => {
                    run(&mut world, if number < 5 { TOGGLE } else { RECREATE });
                    (start, end, uploads) = (0, 0, vec![]);
                }
                1..4 => run(&mut world, ELECT),
                4..8 => {
                    let offset = (start + 2 * number - 4).max(0);
                    prop_assert_eq!(change(&mut world, trim(leader, offset)), Ok(()));
                    (start, end) = (start.max(offset), end.max(offset));
                }
                _ => {
                    prop_assert_eq!(change(&mut world, append(leader, end, end + number)), Ok(()));
                    uploads.push((end + number, leader.leader_epoch));
                    end += number;
                }
            }
            uploads.retain(|(end, _)| start < *end);
            let log = world.image.remote.logs.get(&leader.partition).cloned().unwrap_or_default();
            prop_assert_eq!((log.start_offset().0, log.end_offset().0), (start, end));
            prop_assert_eq!((world.image.remote.segment_count, log.size_bytes()), (uploads.len(), 10 * uploads.len() as u64));
            prop_assert!(log.epochs().len() <= uploads.len());
            for offset in start - 1..=end {
                let upload = uploads.iter().find(|(end, _)| offset < *end);
                prop_assert_eq!(log.segment_from(Offset(offset)).map(|it| it.id.end_offset.0), upload.map(|it| it.0));
                prop_assert_eq!(log.epoch_of(Offset(offset)), upload.filter(|_| start <= offset).map(|it| it.1));
            }
        }
    }
}
