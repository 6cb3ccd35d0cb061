use vltava_metadata::remote::{Generation, RemoteRecord, RemoteSegment, SegmentId};
use vltava_metadata::{ClusterImage, MetadataRecord, PartitionRecord};
use vltava_types::{LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TimestampMs, TopicId, TopicPartition};

use super::is_obsolete;
use super::notice::Notice;

fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId::from_random([1; 16]), partition: PartitionIndex(index) }
}

fn segment(base: i64, epoch: i32, nonce: u32) -> SegmentId {
    SegmentId { base_offset: Offset(base), end_offset: Offset(base + 10), leader_epoch: LeaderEpoch(epoch), nonce }
}

/// Generation 3 and leader epoch 5. The leader of epoch 4 has uploaded the offsets below 30, and the log starts at 15.
fn image() -> ClusterImage {
    let mut image = ClusterImage::default();
    let partition = partition(0);
    let topic_id = partition.topic_id;
    let time = TimestampMs(0);
    let uploaded =
        |base| RemoteSegment { id: segment(base, 4, 0), size_bytes: 1, max_timestamp: time, uploaded_at: time };
    image.replay_all(&[
        MetadataRecord::Topic { topic_id, name: "t".to_owned() },
        MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition: partition.partition,
            replicas: vec![],
            isr: vec![],
            eligible_leader_replicas: vec![],
            last_known_eligible_replicas: vec![],
            last_known_leader: None,
            adding_replicas: vec![],
            removing_replicas: vec![],
            leader: None,
            leader_recovering: false,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(5),
        }),
        MetadataRecord::Remote(RemoteRecord::Topic { topic_id, generation: Some(Generation(3)) }),
        MetadataRecord::Remote(RemoteRecord::Append {
            partition,
            segments: [0, 10, 20].map(uploaded).into(),
            epochs: vec![],
        }),
        MetadataRecord::Remote(RemoteRecord::Trim { partition, start_offset: Offset(15) }),
    ]);
    image
}

#[test]
fn a_segment_is_obsolete_only_if_no_later_image_can_list_it() {
    for (case, index, generation, id, expected) in [
        ("recorded", 0, 3, segment(20, 4, 0), false),
        ("partly trimmed", 0, 3, segment(10, 4, 0), false),
        ("the leader's next upload", 0, 3, segment(30, 5, 0), false),
        ("of a later leader", 0, 3, segment(50, 6, 0), false),
        ("of a later partition", 1, 3, segment(0, 0, 0), false),
        ("of a later generation", 0, 4, segment(0, 0, 0), false),
        ("trimmed", 0, 3, segment(0, 4, 0), true),
        ("another attempt at a recorded range", 0, 3, segment(20, 4, 1), true),
        ("overlaps the remote log", 0, 3, segment(29, 5, 0), true),
        ("of a former leader", 0, 3, segment(30, 4, 0), true),
        ("of a former generation", 0, 2, segment(30, 5, 0), true),
    ] {
        assert_eq!(is_obsolete(&image(), partition(index), Generation(generation), id), expected, "{case}");
        assert!(!is_obsolete(&ClusterImage::default(), partition(index), Generation(generation), id), "{case}");
    }
}

#[test]
fn a_copy_of_an_unmoved_segment_may_still_be_recorded() {
    let mut image = image();
    let partition = partition(0);
    image.replay(&MetadataRecord::Remote(RemoteRecord::Unmoved { partition, end_offset: Offset(20) }));
    let found = [0, 10, 20].map(|base| is_obsolete(&image, partition, Generation(3), segment(base, 4, 1)));
    assert_eq!(found, [true, false, true]);
}

#[test]
fn a_snapshot_remembers_that_a_deleted_topic_is_obsolete() {
    let mut image = image();
    let mut loaded = ClusterImage::default();
    image.replay(&MetadataRecord::RemoveTopic { topic_id: partition(0).topic_id });
    loaded.replay_all(&image.to_records());
    assert!(is_obsolete(&loaded, partition(0), Generation(3), segment(20, 4, 0)));
}

#[test]
fn a_merge_is_obsolete_only_once_it_cannot_be_recorded() {
    let check = |image: &ClusterImage, base, end, epoch| {
        let id = SegmentId { end_offset: Offset(end), ..segment(base, epoch, 1) };
        is_obsolete(image, partition(0), Generation(3), id)
    };
    let mut image = image();
    let found = [(10, 30, 4), (10, 40, 5), (10, 40, 4), (10, 30, 3), (10, 25, 4), (0, 30, 4)];
    assert_eq!(found.map(|(base, end, epoch)| check(&image, base, end, epoch)), [false, false, true, true, true, true]);
    let first = *image.remote.logs[&partition(0)].segments().next().unwrap();
    let segment = RemoteSegment { id: SegmentId { end_offset: Offset(30), ..first.id }, ..first };
    image.replay(&MetadataRecord::Remote(RemoteRecord::Merge { partition: partition(0), segment }));
    assert_eq!([check(&image, 10, 30, 4), check(&image, 20, 30, 4)], [true, true]);
}

#[test]
fn the_period_runs_while_an_object_stays_obsolete_for_the_same_owner() {
    let review = |notice: &Notice, unlisted: &[(&str, bool)], adoptions, now| {
        notice.review(unlisted.iter().map(|(name, is_obsolete)| ((*name).to_owned(), *is_obsolete)), adoptions, now)
    };
    let all = [("a", true), ("b", true), ("c", false), ("foreign", false)];
    let first = review(&Notice::of_foreign(["foreign".to_owned()].into()), &all, 1, 10);
    let mut second = review(&review(&first, &all[1..], 1, 20), &all, 1, 30);
    assert_eq!(second.take_due(9), [""; 0]);
    assert_eq!(second.take_due(29), ["b", "foreign"]);
    assert_eq!(review(&first, &all, 2, 40).take_due(39), [""; 0]);
}
