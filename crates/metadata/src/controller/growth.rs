//! Raises the replication factor of topics that were created with fewer live brokers than requested replicas.
//!
//! The topic config [`TARGET`] holds the requested factor until it is reached. Replicas are added by reassignment, a
//! few partitions at a time. The replica order is chosen so that preferred leaderships spread over the new brokers.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, TopicId, TopicPartition};

use super::Controller;
use super::draft::Draft;
use super::placement::place_more;
use super::reassignment::reassign;
use crate::image::{ClusterImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};

/// The topic config that holds the replication factor to grow to.
pub(super) const TARGET: &str = "vltava.target.replication.factor";

/// How often topics are checked.
const INTERVAL_MS: i64 = 500;

/// The maximum number of partitions of one topic that grow at a time.
const MAX_GROWING: usize = 16;

impl Controller {
    /// Adds replicas to a few partitions of one topic, or deletes a target that has been reached.
    pub(super) fn grow_topics(&mut self, image: &ClusterImage, now_ms: i64) -> Vec<MetadataRecord> {
        if self.next_growth_ms.is_some_and(|due_at_ms| now_ms < due_at_ms) {
            return vec![];
        }
        self.next_growth_ms = Some(now_ms.saturating_add(INTERVAL_MS));
        let active = image.live_brokers().filter(|broker| image.is_active(broker.broker_id)).count();
        for (topic, target) in targets(image) {
            let mut draft = Draft::new(image, &self.config, &self.sessions);
            let is_reached = topic
                .indexed_partitions()
                .all(|(_, partition)| !partition.is_reassigning() && partition.replicas.len() >= target);
            if is_reached {
                let resource = ConfigResource::Topic(topic.topic_id);
                draft.push(MetadataRecord::Config { resource, name: TARGET.to_owned(), value: None });
            } else {
                grow(&mut draft, topic.topic_id, target.min(active));
            }
            let records = draft.into_records();
            if !records.is_empty() {
                return records;
            }
        }
        vec![]
    }
}

/// The topics that should grow, each with its target replication factor.
fn targets(image: &ClusterImage) -> impl Iterator<Item = (&TopicImage, usize)> {
    image.configs.iter().filter_map(|(resource, configs)| {
        let ConfigResource::Topic(topic_id) = resource else { return None };
        let target = configs.get(TARGET)?.trim().parse().ok().filter(|target| *target > 0)?;
        Some((&**image.topic(*topic_id)?, target))
    })
}

/// Adds replicas to partitions that have fewer than `count`.
fn grow(draft: &mut Draft<'_>, topic_id: TopicId, count: usize) {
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
    for (partition, current) in small.into_iter().take(MAX_GROWING.saturating_sub(growing)) {
        let added = place_more(draft, &current, count, &replicas);
        if added.is_empty() && draft.update(partition).target.replicas.len() == current.len() {
            continue;
        }
        added.iter().for_each(|replica| *replicas.entry(*replica).or_default() += 1);
        let mut target = [current, added].concat();
        let uses = |replica: &BrokerId| preferred.get(replica).copied().unwrap_or(0);
        let (first, least_used) = (target[0], target.iter().copied().min_by_key(uses).expect("there is a replica"));
        // Change the preferred leader only if that improves the balance, because it costs an election.
        if uses(&least_used) + 1 < uses(&first) {
            target.retain(|replica| *replica != least_used);
            target.insert(0, least_used);
            *preferred.entry(first).or_default() -= 1;
            *preferred.entry(least_used).or_default() += 1;
        }
        // This fails only if a replica's broker was unregistered. The operator who did that must reassign the
        // partition.
        let _ = reassign(draft, partition, &target, true);
    }
}
