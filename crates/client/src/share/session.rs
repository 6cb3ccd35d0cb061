//! A share session with one broker: its epoch, its partitions and its locks. Owns no socket or clock.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use vltava_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use vltava_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, Uuid, WireId as _};
use vltava_protocol::share::{AcknowledgeType, CLOSE_SESSION_EPOCH, next_session_epoch};
use vltava_types::TopicId;

use super::PartitionId;
use super::locks::{Locks, Run};
use crate::TopicPartition;

/// Partitions with their names.
pub(super) type Partitions = BTreeMap<PartitionId, TopicPartition>;

/// It has one request in flight at a time. Acknowledgements get their own request, so no long poll delays their result.
#[derive(Default)]
pub(super) struct Session {
    /// Tells the records of this session from those of an earlier one.
    pub serial: u64,
    pub locks: BTreeMap<PartitionId, Locks>,
    /// While a request is in flight: when its response is overdue.
    pub due_at: Option<Instant>,
    /// The acknowledgements in flight.
    pub sent: BTreeMap<PartitionId, Vec<Run>>,
    /// Whether to renew the records that wait for a poll.
    pub must_renew: bool,
    /// Whether the last fetch had no error.
    pub is_healthy: bool,
    epoch: i32,
    /// As the broker knows them.
    partitions: BTreeSet<PartitionId>,
}

impl Session {
    pub fn new(serial: u64) -> Self {
        Self { serial, ..Self::default() }
    }

    pub fn has_acknowledgements(&self) -> bool {
        !self.sent.is_empty() || self.locks.values().any(Locks::has_unsent)
    }

    /// A request without ids and limits that changes the session's partitions to `wanted`.
    pub fn fetch_request(&mut self, wanted: &Partitions) -> ShareFetchRequest {
        let before = std::mem::replace(&mut self.partitions, wanted.keys().copied().collect());
        self.locks.retain(|id, locks| wanted.contains_key(id) || !locks.is_empty());
        for (id, name) in wanted {
            self.locks.entry(*id).or_insert_with(|| Locks::new(name.clone()));
        }
        let added =
            self.partitions.difference(&before).map(|id| (id.0, make!(FetchPartition { partition_index: id.1 })));
        let topics = by_topic(added, |topic_id, partitions| make!(FetchTopic { topic_id, partitions }));
        let forgotten = before.difference(&self.partitions).copied();
        let forgotten_topics_data =
            by_topic(forgotten, |topic_id, partitions| make!(ForgottenTopic { topic_id, partitions }));
        make!(ShareFetchRequest { share_session_epoch: self.take_epoch(), topics, forgotten_topics_data })
    }

    /// A request without ids for the unsent acknowledgements, if there are any.
    pub fn acknowledge_request(&mut self) -> Option<ShareAcknowledgeRequest> {
        let must_renew = std::mem::take(&mut self.must_renew);
        let unsent = self.locks.iter_mut().map(|(id, locks)| (*id, locks.take_unsent(must_renew)));
        self.sent = unsent.filter(|(_, runs)| !runs.is_empty()).collect();
        if self.sent.is_empty() {
            return None;
        }
        let partitions = self.sent.iter().map(|(&(topic_id, partition_index), runs)| {
            let acknowledgement_batches = runs.iter().map(batch).collect();
            (topic_id, make!(AcknowledgePartition { partition_index, acknowledgement_batches }))
        });
        let topics = by_topic(partitions, |topic_id, partitions| make!(AcknowledgeTopic { topic_id, partitions }));
        let is_renew_ack = self.sent.values().flatten().any(|run| run.kind == AcknowledgeType::Renew);
        Some(make!(ShareAcknowledgeRequest { share_session_epoch: self.take_epoch(), is_renew_ack, topics }))
    }

    pub fn close_request() -> ShareAcknowledgeRequest {
        make!(ShareAcknowledgeRequest { share_session_epoch: CLOSE_SESSION_EPOCH })
    }

    fn take_epoch(&mut self) -> i32 {
        let next = next_session_epoch(self.epoch);
        std::mem::replace(&mut self.epoch, next)
    }
}

fn batch(run: &Run) -> AcknowledgementBatch {
    let acknowledge_types = vec![run.kind as i8];
    make!(AcknowledgementBatch { first_offset: run.first, last_offset: run.last, acknowledge_types })
}

fn by_topic<P, T>(partitions: impl Iterator<Item = (TopicId, P)>, topic: impl Fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: BTreeMap<TopicId, Vec<P>> = BTreeMap::new();
    partitions.for_each(|(id, partition)| topics.entry(id).or_default().push(partition));
    topics.into_iter().map(|(id, partitions)| topic(id.to_wire(), partitions)).collect()
}
