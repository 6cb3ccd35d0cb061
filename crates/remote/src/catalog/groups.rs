//! Saves the groups' positions in tiered topics, in one document for each partition of `__consumer_offsets`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use vltava_host::clock;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_metadata::remote::Generation;
use vltava_types::{ErrorCode, PartitionIndex, TimestampMs, TopicId};

use crate::layout;
use crate::node::Node;
use crate::status::Job;
use crate::store::Store;

/// Applies if the upload interval is longer.
const MAX_INTERVAL: Duration = Duration::from_secs(300);

/// The broker's group coordinators.
pub trait Coordinators: Send + Sync {
    /// All groups of a partition of `__consumer_offsets`. Fails unless it is loaded here.
    fn groups(&self, partition: PartitionIndex) -> BoxFuture<'_, Result<Vec<Group<TopicId>>, ErrorCode>>;

    /// Gives a group the positions that it lacks, and returns their number.
    fn restore(&self, group: Group<TopicId>) -> BoxFuture<'_, Result<usize, ErrorCode>>;
}

/// `T` identifies a topic: by its id in a cluster, and by its generation in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group<T> {
    pub id: String,
    pub is_share_group: bool,
    pub positions: Vec<Position<T>>,
}

/// A committed offset, or a share group's start offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position<T> {
    pub topic: T,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

impl<T> Group<T> {
    /// Gives each position a new topic and offset, or drops it. `None` if no position is left.
    pub(crate) fn translate<U>(self, to: impl Fn(&Position<T>) -> Option<(U, i64)>) -> Option<Group<U>> {
        let positions = Vec::from_iter(self.positions.into_iter().filter_map(|position| {
            let (topic, offset) = to(&position)?;
            Some(Position { topic, offset, partition: position.partition, metadata: position.metadata })
        }));
        (!positions.is_empty()).then_some(Group { id: self.id, is_share_group: self.is_share_group, positions })
    }
}

pub async fn run(node: &Node, store: &dyn Store, coordinators: &dyn Coordinators) {
    let mut saved = BTreeMap::new();
    let mut time = TimestampMs(0);
    let mut job = node.job("group-positions");
    loop {
        let interval = node.duration("vltava.remote.storage.upload.interval.ms").min(MAX_INTERVAL);
        job.wait(interval.max(node.task_interval())).await;
        let image = node.image();
        let has_tiered = image.remote.next_generation != Generation::default();
        let Some(topic) = image.topic_by_name(CONSUMER_OFFSETS_TOPIC).filter(|_| has_tiered) else {
            job.succeed();
            continue;
        };
        let Some(store_id) = node.store_id() else { continue };
        time = clock::now().max(TimestampMs(time.0 + 1));
        let adoptions = node.access().map(|access| access.adoptions);
        let led = topic.indexed_partitions().filter(|(_, state)| state.leader == Some(node.config.node_id));
        let keys = Vec::from_iter(led.map(|(partition, state)| ((store_id, adoptions), partition, state.leader_epoch)));
        let before = std::mem::take(&mut saved);
        let mut failure = None;
        for key @ (_, partition, _) in keys {
            let Ok(groups) = coordinators.groups(partition).await else { continue };
            let groups = of_tiered_topics(groups, &image);
            if before.get(&key) != Some(&groups) {
                let directory = format!("{}/{partition}", layout::groups_directory(store_id));
                let name = layout::groups_document(image.offset, time);
                let content = (!groups.is_empty()).then_some(&groups);
                if let Err(error) = super::replace(store, &directory, &name, content).await {
                    failure = Some(format!("cannot save the positions of groups: {error}"));
                    break;
                }
            }
            saved.insert(key, groups);
        }
        job.succeed_if(failure.is_none());
        node.problems.report(Job::Groups, failure);
    }
}

fn of_tiered_topics(groups: Vec<Group<TopicId>>, image: &ClusterImage) -> Vec<Group<u64>> {
    let to_store = |position: &Position<TopicId>| Some((image.remote.topics.get(&position.topic)?.0, position.offset));
    groups.into_iter().filter_map(|group| group.translate(to_store)).collect()
}
