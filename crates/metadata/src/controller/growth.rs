//! Raises the replication factor of topics that were created with fewer live brokers than they should have replicas.
//!
//! The topic config [`TARGET`] holds a requested factor until it is reached. A topic for which nobody chose a factor is
//! in [`ClusterImage::growing_topics`] instead, which clients do not see. Replicas are added by reassignment, a few
//! partitions at a time. The replica order is chosen so that preferred leaderships spread over the new brokers.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, TopicId, TopicPartition};

use super::draft::Draft;
use super::placement::place_more;
use super::reassignment::reassign;
use super::{Controller, CreateTopic};
use crate::features::CONTROLLER_VERSION;
use crate::image::{ClusterImage, PartitionImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};
use crate::replica_defaults::FULL_REPLICATION_FACTOR;

/// The topic config that holds the replication factor to grow to.
pub(super) const TARGET: &str = "vltava.target.replication.factor";

/// How often topics are checked.
const INTERVAL_MS: i64 = 500;

/// The maximum number of partitions of one topic that grow at a time.
const MAX_GROWING: usize = 16;

/// The maximum number of partitions of all growing topics that copy records at a time.
const MAX_COPYING: usize = 64;

impl Controller {
    /// Adds replicas to a few partitions, and deletes the targets that have been reached.
    pub(super) fn grow_topics(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        if self.next_growth_ms.is_some_and(|due_at_ms| now_ms < due_at_ms) {
            return vec![];
        }
        self.next_growth_ms = Some(now_ms.saturating_add(INTERVAL_MS));
        let mut draft = Draft::new(image, &self.config, &self.sessions);
        let active = image.live_brokers().filter(|broker| image.is_active(broker.broker_id)).count();
        let partitions = targets(image).flat_map(|(topic, _)| &topic.partitions);
        let mut budget = MAX_COPYING.saturating_sub(partitions.filter(|it| is_copying(image, it)).count());
        for (topic, target) in targets(image) {
            let have_settled_at =
                |count: usize| topic.partitions.iter().all(|it| !it.is_reassigning() && it.replicas.len() >= count);
            if have_settled_at(target) {
                end_growth(&mut draft, topic.topic_id);
            } else if budget > 0 && !have_settled_at(target.min(active)) {
                grow(&mut draft, topic.topic_id, target.min(active), &mut budget);
            }
        }
        draft.into_records()
    }
}

/// Whether topics without a chosen replication factor can grow.
pub(super) fn is_default_enabled(image: &ClusterImage) -> bool {
    CONTROLLER_VERSION.level(image) >= 6
}

/// Records that a new topic with `replication_factor` replicas should have more.
pub(super) fn on_topic_created(draft: &mut Draft<'_>, request: &CreateTopic, replication_factor: i16) {
    let topic_id = request.topic_id;
    let is_chosen = request.replication_factor != -1
        || !request.assignments.is_empty()
        || draft.config.default_replication_factor.is_some();
    if replication_factor < request.replication_factor {
        let value = Some(request.replication_factor.to_string());
        draft.push(MetadataRecord::Config {
            resource: ConfigResource::Topic(topic_id),
            name: TARGET.to_owned(),
            value,
        });
    } else if !is_chosen && replication_factor < FULL_REPLICATION_FACTOR && is_default_enabled(&draft.image) {
        draft.push(MetadataRecord::TopicGrowth { topic_id, is_growing: true });
    }
}

/// Keeps the replicas that the topic has, unless it has a [`TARGET`].
pub(super) fn end_default_growth(draft: &mut Draft<'_>, topic_id: TopicId) {
    if draft.image.growing_topics.contains_key(&topic_id) {
        draft.push(MetadataRecord::TopicGrowth { topic_id, is_growing: false });
    }
}

fn end_growth(draft: &mut Draft<'_>, topic_id: TopicId) {
    let resource = ConfigResource::Topic(topic_id);
    if draft.image.config(&resource, TARGET).is_some() {
        draft.push(MetadataRecord::Config { resource, name: TARGET.to_owned(), value: None });
    }
    end_default_growth(draft, topic_id);
}

/// The topics that should grow, each with its target replication factor. Those with a [`TARGET`] come first.
fn targets(image: &ClusterImage) -> impl Iterator<Item = (&TopicImage, usize)> {
    let requested = image.configs.iter().filter_map(|(resource, configs)| {
        let ConfigResource::Topic(topic_id) = resource else { return None };
        let target = configs.get(TARGET)?.trim().parse().ok().filter(|target| *target > 0)?;
        Some((*topic_id, target))
    });
    let unrequested =
        image.growing_topics.keys().filter(|id| image.config(&ConfigResource::Topic(**id), TARGET).is_none());
    let by_default = unrequested.map(|id| (*id, usize::from(FULL_REPLICATION_FACTOR.unsigned_abs())));
    requested.chain(by_default).filter_map(|(topic_id, target)| Some((&**image.topic(topic_id)?, target)))
}

/// A reassignment that only waits for a broker to return does not keep other partitions from growing.
fn is_copying(image: &ClusterImage, partition: &PartitionImage) -> bool {
    let is_behind = |replica: &BrokerId| image.is_active(*replica) && !partition.isr.contains(replica);
    partition.leader.is_some() && partition.adding_replicas.iter().any(is_behind)
}

/// Adds replicas to partitions that have fewer than `count`, and charges those partitions to `budget`.
fn grow(draft: &mut Draft<'_>, topic_id: TopicId, count: usize, budget: &mut usize) {
    let topic = draft.image.topic(topic_id).expect("the topic exists");
    let mut replicas: BTreeMap<BrokerId, usize> = BTreeMap::new();
    let mut preferred: BTreeMap<BrokerId, usize> = BTreeMap::new();
    let mut growing = 0;
    let mut small = vec![];
    for (index, partition) in topic.indexed_partitions() {
        // Replace an adding replica whose broker may never return. A reassignment that also removes replicas is an
        // operator's, and is left alone.
        let is_stranded = |replica: &BrokerId| {
            let is_chosen = partition.removing_replicas.is_empty() && partition.adding_replicas.contains(replica);
            is_chosen && draft.is_long_absent(*replica)
        };
        let current: Vec<BrokerId> =
            partition.replicas.iter().copied().filter(|replica| !is_stranded(replica)).collect();
        current.iter().for_each(|replica| *replicas.entry(*replica).or_default() += 1);
        if let Some(leader) = current.first() {
            *preferred.entry(*leader).or_default() += 1;
        }
        if partition.is_reassigning() && current.len() == partition.replicas.len() {
            growing += 1;
        } else if current.len() < count && partition.leader.is_some() {
            small.push((TopicPartition { topic_id, partition: index }, current));
        }
    }
    for (partition, current) in small.into_iter().take(MAX_GROWING.saturating_sub(growing).min(*budget)) {
        let added = place_more(draft, &current, count, &replicas);
        if added.is_empty() && draft.update(partition).target.replicas.len() == current.len() {
            continue;
        }
        added.iter().for_each(|replica| *replicas.entry(*replica).or_default() += 1);
        let mut target = [current, added].concat();
        let uses = |replica: &BrokerId| preferred.get(replica).copied().unwrap_or(0);
        let first = target[0];
        let least_used = target.iter().copied().min_by_key(uses).expect("there is a replica");
        // Change the preferred leader only if that improves the balance, because it costs an election.
        if uses(&least_used) + 1 < uses(&first) {
            target.retain(|replica| *replica != least_used);
            target.insert(0, least_used);
            *preferred.entry(first).or_default() -= 1;
            *preferred.entry(least_used).or_default() += 1;
        }
        // This fails only if a replica's broker was unregistered. The operator who did that must reassign the
        // partition.
        if reassign(draft, partition, &target, true).is_ok() {
            *budget -= 1;
        }
    }
}
