//! Notes which clients ask for a group's offsets, or commit them without being members. Polls would miss a consumer that
//! crashes within seconds, and would never see one that assigns partitions itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_history::findings::groups::{Consumer, Partition, Visit, VisitKind, Workers};
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_types::{ErrorCode, PartitionIndex, TopicPartition};

use super::watcher::consumer;
use crate::api::RequestContext;

/// The most visits between two polls. Further ones go unnoticed.
const MAX_VISITS: usize = 20_000;

/// The most groups with visits between two polls. Their ids may be long.
const MAX_GROUPS: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct Visits {
    pending: Mutex<Pending>,
    workers: Mutex<Arc<Workers>>,
}

#[derive(Debug, Default)]
struct Pending {
    by_group: BTreeMap<String, BTreeMap<(TopicPartition, VisitKind), Arc<Consumer>>>,
    count: usize,
}

impl Visits {
    /// Call it if the request has named its partitions, as a consumer's does.
    pub(crate) fn on_offset_fetch(&self, context: &RequestContext<'_>, response: &OffsetFetchResponseGroup) {
        let partitions = response.topics.iter().flat_map(|topic| {
            let found = topic.partitions.iter().filter(|partition| partition.error_code == ErrorCode::None.code());
            found.map(|partition| {
                let kind =
                    if partition.committed_offset < 0 { VisitKind::FoundNoOffset } else { VisitKind::FoundOffset };
                (topic.name.as_str(), partition.partition_index, kind)
            })
        });
        self.note(context, &response.group_id, partitions);
    }

    pub(crate) fn on_commit(&self, context: &RequestContext<'_>, group_id: &str, partitions: &[(&str, i32)]) {
        self.note(context, group_id, partitions.iter().map(|(topic, index)| (*topic, *index, VisitKind::Committed)));
    }

    pub(super) fn set_workers(&self, workers: Workers) {
        *self.workers.lock() = Arc::new(workers);
    }

    /// The visits since the last call, by group. They count as made at `since_ms`.
    pub(super) fn take(
        &self,
        since_ms: i64,
        mut name: impl FnMut(TopicPartition) -> Option<Partition>,
    ) -> BTreeMap<String, Vec<Visit>> {
        let pending = std::mem::take(&mut *self.pending.lock());
        let by_group = pending.by_group.into_iter().map(|(group_id, visits)| {
            let visits = visits.into_iter().filter_map(|((id, kind), consumer)| {
                Some(Visit { kind, consumer, partition: name(id)?, at_ms: since_ms })
            });
            (group_id, visits.collect())
        });
        by_group.collect()
    }

    fn note<'a>(
        &self,
        context: &RequestContext<'_>,
        group_id: &str,
        partitions: impl Iterator<Item = (&'a str, i32, VisitKind)>,
    ) {
        let address = context.connection.peer.ip().to_canonical().to_string();
        let consumer = consumer(None, context.client_id.unwrap_or_default(), &address);
        let workers = Arc::clone(&self.workers.lock());
        let partitions = partitions.filter(|(_, _, kind)| workers.is_relevant(group_id, &consumer.client, *kind));
        let visits = Vec::from_iter(partitions.filter_map(|(topic, index, kind)| {
            let topic_id = context.image.topic_id(topic)?;
            let partition = PartitionIndex(index);
            context.image.partition(topic_id, partition)?;
            Some((TopicPartition { topic_id, partition }, kind))
        }));
        if visits.is_empty() {
            return;
        }
        let Pending { by_group, count } = &mut *self.pending.lock();
        if by_group.len() >= MAX_GROUPS && !by_group.contains_key(group_id) {
            return;
        }
        let known = by_group.entry(group_id.to_owned()).or_default();
        for visit in visits {
            if *count < MAX_VISITS && known.insert(visit, Arc::clone(&consumer)).is_none() {
                *count += 1;
            }
        }
    }
}
