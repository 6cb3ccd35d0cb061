//! Compares the newest image with the bucket and with the replicas' logs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_broker::remote::layout::{self, SegmentKeys};
use vltava_metadata::ClusterImage;
use vltava_metadata::remote::SegmentId;
use vltava_protocol::batch::{batches, records};
use vltava_sim::Cluster;
use vltava_types::Offset;

use crate::tiering::bucket::segment_of;
use crate::tiering::{BROKERS, SECOND, World};

#[derive(Default)]
pub struct Invariants {
    next_check: Duration,
    /// The objects whose records are in the ledgers.
    decoded: BTreeSet<String>,
    grace: Duration,
    /// When the newest image last listed each object, within the grace period.
    listed_at: BTreeMap<String, Duration>,
}

impl Invariants {
    pub fn new(grace: Duration) -> Self {
        Self { grace, ..Self::default() }
    }

    pub fn check(&mut self, cluster: &Cluster, world: &World) {
        for image in BROKERS.into_iter().filter_map(|broker| Some(cluster.view(broker)?.image())) {
            if world.image().offset < image.offset {
                world.image.replace(image);
                allow_deletion_of_toggled_topics(world);
            }
        }
        if self.next_check <= cluster.elapsed() {
            self.next_check = cluster.elapsed() + SECOND / 5;
            self.check_segments(world, cluster.elapsed());
            check_local_logs(cluster, world);
        }
    }

    fn check_segments(&mut self, world: &World, now: Duration) {
        let image = world.image();
        let bucket = world.bucket.lock();
        assert!(image.remote.former_stores.len() <= bucket.read_only.len(), "the cluster has left its own directory");
        self.listed_at.retain(|_, at| now + SECOND / 5 < *at + self.grace);
        for key in self.listed_at.keys() {
            assert!(bucket.objects.contains_key(key), "{key} was deleted before the end of its grace period");
        }
        for (topic, id, keys) in recorded(&image) {
            let intact = |key: &str| {
                let (_, path) = key.split_once('/').unwrap();
                let stores = image.remote.store_id.iter().chain(&image.remote.former_stores);
                let keys = stores.map(|store_id| format!("{}/{path}", layout::cluster_directory(*store_id)));
                let copies = Vec::from_iter(keys.filter_map(|key| bucket.objects.get_key_value(&key)));
                assert!(!copies.is_empty(), "{key} is recorded, but not in the store");
                let found = copies.into_iter().find(|(key, object)| **object == bucket.sent[*key]);
                found.unwrap_or_else(|| panic!("{key} is recorded, but corrupt"))
            };
            intact(&keys.manifest);
            let (key, object) = intact(&keys.records);
            let mut ledger = world.ledger(topic);
            self.listed_at.insert(key.clone(), now);
            if self.decoded.insert(key.clone()) {
                world.count("segments", 1);
                ledger.uploaded_end = ledger.uploaded_end.max(id.end_offset);
                for batch in batches(object).map(Result::unwrap).filter(|batch| !batch.header.is_control()) {
                    for record in records(&object.slice_ref(batch.bytes), 1 << 20).unwrap().map(Result::unwrap) {
                        // The first batch may begin with deleted records, which are not part of the segment.
                        if id.base_offset <= record.offset {
                            ledger.add(record.offset, record.timestamp, record.value.unwrap());
                        }
                    }
                }
            }
        }
    }
}

/// The objects of segments that are not recorded, and all objects of topics that are no longer tiered. An unrecorded
/// copy of several recorded segments stays until they change.
pub fn orphans(world: &World) -> Vec<String> {
    let image = world.image();
    let store_id = image.remote.store_id.unwrap();
    let listed = BTreeSet::from_iter(recorded(&image).flat_map(|(.., keys)| keys.for_deletion()));
    let topics = format!("{}/", layout::topics_directory(store_id));
    let is_orphan = |key: &&String| {
        let Some((directory, _)) = key.strip_prefix(&topics).and_then(|rest| rest.split_once('/')) else {
            return false;
        };
        let is_tiered =
            image.remote.topics.values().any(|live| Some(*live) == layout::parse_topic_directory(directory));
        let is_merge = |id| image.remote.logs.values().any(|log| log.can_merge(id));
        !is_tiered || (segment_of(key).is_some_and(|id| !is_merge(id)) && !listed.contains(*key))
    };
    world.bucket.lock().objects.keys().filter(is_orphan).cloned().collect()
}

fn recorded(image: &ClusterImage) -> impl Iterator<Item = (&str, SegmentId, SegmentKeys)> {
    image.remote.logs.iter().flat_map(move |(id, log)| {
        let topic = image.topic_name(id.topic_id).unwrap();
        let generation = image.remote.topics[&id.topic_id];
        log.segments().map(move |segment| {
            let directory = layout::topic_directory(image.remote.store_id.unwrap(), topic, generation);
            (topic, segment.id, SegmentKeys::new(&format!("{directory}/{}", id.partition), segment.id))
        })
    })
}

/// Every replica's log continues the remote log, which has no gap.
fn check_local_logs(cluster: &Cluster, world: &World) {
    let image = world.image();
    for (id, _) in image.partitions().filter(|(id, _)| image.remote.topics.contains_key(&id.topic_id)) {
        let topic = image.topic_name(id.topic_id).unwrap();
        let log = image.remote.logs.get(&id).cloned().unwrap_or_default();
        let mut end = log.start_offset().max(world.ledger(topic).deletable_end);
        for segment in log.segments() {
            assert!(segment.id.base_offset <= end, "{topic}: offset {end} is in neither tier");
            end = end.max(segment.id.end_offset);
        }
        for broker in BROKERS {
            let replica = cluster.view(broker).and_then(|view| view.broker()?.replicas.partition(id));
            let start = replica.map_or(Offset(0), |replica| replica.local_log_start_offset());
            world.ledger(topic).local_starts.insert(broker, start);
            assert!(start <= end, "{topic}: offsets {end}..{start} are in neither tier on broker {broker}");
        }
    }
}

/// Disabling tiered storage may delete what was sent to the store until then, and nothing else.
fn allow_deletion_of_toggled_topics(world: &World) {
    let image = world.image();
    let bucket = world.bucket.lock();
    for (topic, ledger) in world.ledgers.borrow_mut().iter_mut().filter(|(_, ledger)| ledger.is_toggled) {
        let current = image.topic_id(topic).and_then(|id| image.remote.topics.get(&id)).copied();
        let has_ended = |name: &str| name.starts_with(topic) && layout::parse_topic_directory(name) != current;
        let ended = bucket.sent.keys().filter(|key| key.split('/').any(has_ended));
        ledger.deletable_end =
            ended.map(|key| segment_of(key).unwrap().end_offset).fold(ledger.deletable_end, Offset::max);
    }
}
