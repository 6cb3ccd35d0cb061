//! Reads one partition of a Fetch.

use std::ops::Range;
use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::fetch_response::AbortedTransaction;
use vltava_types::{BrokerId, ErrorCode, Offset, PartitionIndex, TopicPartition};

use super::{Limits, bytes, is_unknown_or_denied};
use crate::Broker;
use crate::api::request::routing::{epoch_of_client, hosted_partition};
use crate::api::{Piece, RequestContext};
use crate::fetch::read_replica::{Candidate, preferred_follower, returns_to_leader};
use crate::fetch::sessions::{PartitionKey, PartitionUpdate, Position, TopicKey};
use crate::partition::{FetchResult, Isolation, Partition, ReadMode, ReadRequest, ReadResult};

/// The state of one partition during a request.
pub struct Target {
    pub id: Option<TopicPartition>,
    pub partition: Option<Arc<Partition>>,
    pub position: Position,
    /// The follower that the client should fetch from instead. If set, the broker responds at once and without records.
    pub preferred_replica: Option<BrokerId>,
    /// The leader, if this broker can no longer serve the client as a follower. It may accompany an error.
    pub return_to: Option<BrokerId>,
    /// The result of the last read.
    pub result: Result<ReadResult, ErrorCode>,
    pub aborted: Vec<AbortedTransaction>,
    /// The records are being downloaded from the object store.
    pub is_pending: bool,
    /// The last read could not afford a large first batch.
    pub lacked_memory: bool,
    /// The last read needed a blocking thread.
    pub was_cold: bool,
    /// The size of the records in `result`, and of those that were counted since.
    pub found_bytes: usize,
    /// The offset after those records.
    next_offset: Offset,
    /// A size limit or the end of a segment left readable records behind.
    pub has_backlog: bool,
    /// Another replica is in the client's rack. Its progress can make it the preferred one, and wakes no watcher.
    may_be_redirected: bool,
    /// This broker is a follower outside the client's rack, and an in-sync replica is in that rack.
    is_in_wrong_rack: bool,
}

/// What the response's limits leave for one partition, in bytes.
#[derive(Clone, Copy)]
pub struct Allowance {
    pub records: usize,
    pub copied: usize,
    pub at_least_one_batch: bool,
    /// Otherwise cold records are left for a later request.
    pub may_block: bool,
}

impl Target {
    pub fn new(context: &RequestContext<'_>, key: &PartitionKey, position: Position) -> Self {
        let topic_id = match &key.topic {
            TopicKey::Id(id) if context.image.topic(*id).is_some() => Ok(*id),
            TopicKey::Id(_) => Err(ErrorCode::UnknownTopicId),
            TopicKey::Name(name) => context.image.topic_id(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        };
        let found = topic_id.and_then(|id| hosted_partition(context.broker, &context.image, id, key.partition));
        let id = topic_id.ok().map(|topic_id| TopicPartition { topic_id, partition: PartitionIndex(key.partition) });
        let result = Err(found.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError));
        Self {
            id,
            partition: found.ok(),
            position,
            preferred_replica: None,
            return_to: None,
            result,
            aborted: vec![],
            is_pending: false,
            lacked_memory: false,
            was_cold: false,
            found_bytes: 0,
            next_offset: Offset(position.fetch_offset),
            has_backlog: false,
            may_be_redirected: false,
            is_in_wrong_rack: false,
        }
    }

    pub fn choose_replica(&mut self, context: &RequestContext<'_>, client_rack: &str) {
        let Some(partition) = &self.partition else { return };
        let rack = |id| context.image.broker(id).and_then(|broker| broker.rack.as_deref());
        let followers = partition.followers_with(Offset(self.position.fetch_offset));
        let candidates =
            followers.into_iter().map(|(id, log_end_offset)| Candidate { id, log_end_offset, rack: rack(id) });
        self.preferred_replica = preferred_follower(client_rack, rack(context.broker.node_id), candidates);
        let is_near = |id: &BrokerId| rack(*id) == Some(client_rack);
        let state = context.image.partition(partition.id().topic_id, partition.id().partition);
        self.may_be_redirected =
            !is_near(&context.broker.node_id) && state.is_some_and(|state| state.replicas.iter().any(is_near));
        self.is_in_wrong_rack = self.may_be_redirected
            && state.is_some_and(|state| state.leader != Some(context.broker.node_id) && state.isr.iter().any(is_near));
    }

    pub fn record_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, ReadResult::record_bytes)
    }

    /// The size of the records that were copied into memory.
    pub fn copied_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, |result| result.records.len())
    }

    /// The records that were read, if there are any.
    pub fn records(&self) -> Option<Piece> {
        let result = self.result.as_ref().ok()?;
        let in_file = result.region.clone().map(Piece::File);
        in_file.or_else(|| (!result.records.is_empty()).then(|| Piece::Bytes(result.records.clone())))
    }

    /// The offsets that the client gets. `None` if it gets an error, or is sent to another replica.
    pub fn delivered(&self) -> Option<(TopicPartition, Range<i64>)> {
        if self.result.is_err() || self.must_report() {
            return None;
        }
        Some((self.id?, self.position.fetch_offset..self.next_offset.value()))
    }

    pub fn deny(&mut self, error: ErrorCode) {
        (self.partition, self.preferred_replica, self.result) = (None, None, Err(error));
        self.return_to = None;
    }

    /// Clients keep fetching a deleted or denied topic for a while. That must not end the wait for their other topics.
    pub fn is_gone(&self) -> bool {
        self.result.as_ref().is_err_and(|error| is_unknown_or_denied(*error))
    }

    /// Whether the result ends the request's wait, even without records.
    pub fn must_report(&self) -> bool {
        match &self.result {
            _ if self.return_to.is_some() => true,
            Ok(result) => result.diverging.is_some() || self.preferred_replica.is_some(),
            Err(ErrorCode::UnknownLeaderEpoch) => false,
            // Clients retry at once, so after a failure of the object store the request waits as if there were no records.
            Err(ErrorCode::KafkaStorageError) => !self.is_remote(),
            // A topic that was deleted while this request waited is reported at once.
            Err(_) => !self.is_gone() || self.partition.is_some(),
        }
    }

    /// Whether the records come from the object store.
    pub fn is_remote(&self) -> bool {
        self.partition.as_ref().is_some_and(|partition| {
            partition.is_serving() && Offset(self.position.fetch_offset) < partition.local_log_start_offset()
        })
    }

    pub fn update(&self) -> PartitionUpdate {
        let result = self.result.as_ref();
        let has_records = self.record_bytes() > 0;
        let must_report = result.is_err() || self.must_report();
        let is_active = has_records || must_report || self.has_backlog || self.is_pending || self.may_be_redirected;
        PartitionUpdate {
            has_records,
            high_watermark: result.map_or(Offset(-1), |result| result.high_watermark),
            log_start_offset: result.map_or(Offset(-1), |result| result.log_start_offset),
            must_report,
            is_error: result.is_err(),
            idle_as: self.id.filter(|_| !is_active),
        }
    }

    /// Reads from the client's position.
    pub async fn read(&mut self, broker: &Broker, limits: &Limits, allowance: Allowance) {
        let is_unsuitable = self.is_unsuitable(limits);
        // Clients drop the records of a response that names another replica.
        self.return_to = if is_unsuitable { self.other_leader(broker) } else { None };
        self.read_records(broker, limits, allowance).await;
        if limits.client_rack.is_none() || !returns_to_leader(self.result.as_ref().err().copied(), is_unsuitable) {
            self.return_to = None;
        } else if self.result.is_err() {
            self.return_to = self.other_leader(broker);
        }
    }

    /// Whether the client has a rack, and the leader should choose another replica for it.
    fn is_unsuitable(&self, limits: &Limits) -> bool {
        limits.client_rack.is_some()
            && (self.is_in_wrong_rack || self.partition.as_ref().is_some_and(|partition| partition.is_out_of_sync()))
    }

    /// The leader, if that is another broker. `None` too if the client has another leader epoch, because one of the two
    /// then needs new metadata.
    fn other_leader(&self, broker: &Broker) -> Option<BrokerId> {
        let id = self.id?;
        let image = broker.image();
        let state = image.partition(id.topic_id, id.partition)?;
        let client_epoch = epoch_of_client(self.position.current_leader_epoch);
        if client_epoch.is_some_and(|epoch| epoch != state.leader_epoch) {
            return None;
        }
        state.leader.filter(|leader| *leader != broker.node_id)
    }

    async fn read_records(&mut self, broker: &Broker, limits: &Limits, allowance: Allowance) {
        let request = self.request(limits, allowance);
        let Some(read) = self.fetch(broker, request, allowance.may_block).await else { return };
        self.is_pending = read.as_ref().is_ok_and(|read| read.is_pending);
        (self.found_bytes, self.next_offset, self.has_backlog) = (0, request.offset, false);
        self.result = read.map(|FetchResult { read, aborted, .. }| {
            let aborted = aborted.iter().map(|aborted| {
                let producer_id = aborted.producer_id.value();
                let first_offset = aborted.first_offset.value();
                make!(AbortedTransaction { producer_id, first_offset })
            });
            self.aborted = aborted.collect();
            self.on_found(&read, limits.isolation);
            ReadResult { records: broker.unsent_records.count(read.records), ..read }
        });
    }

    /// Counts the records after those found so far, so that a long wait does not read the same ones at every append.
    /// Returns `false` if there were none so far, or if more than the end of the log has changed.
    pub async fn count_new_records(&mut self, broker: &Broker, limits: &Limits, allowance: Allowance) -> bool {
        let before = match &self.result {
            Ok(result) if self.found_bytes > 0 && !self.is_unsuitable(limits) => {
                (result.leader_epoch, result.log_start_offset)
            }
            _ => return false,
        };
        let whole = self.request(limits, allowance);
        let request = ReadRequest {
            offset: self.next_offset,
            max_bytes: whole.max_bytes.saturating_sub(self.found_bytes),
            at_least_one_batch: false,
            last_fetched_epoch: None,
            ..whole
        };
        let Some(Ok(FetchResult { read, .. })) = self.fetch(broker, request, allowance.may_block).await else {
            return false;
        };
        self.on_found(&read, limits.isolation);
        // A response ends with its segment, so after a roll no further append can add to it.
        (read.leader_epoch, read.log_start_offset) == before
            && self.partition.as_ref().is_some_and(|partition| partition.is_in_active_segment(whole.offset))
    }

    fn on_found(&mut self, read: &ReadResult, isolation: Isolation) {
        let end_offset = match isolation {
            Isolation::ReadUncommitted => read.high_watermark,
            Isolation::ReadCommitted => read.last_stable_offset,
        };
        self.found_bytes += read.record_bytes();
        self.next_offset = read.next_offset().unwrap_or(self.next_offset);
        self.has_backlog = self.next_offset < end_offset;
    }

    fn request(&self, limits: &Limits, allowance: Allowance) -> ReadRequest {
        let is_redirected = self.preferred_replica.or(self.return_to).is_some();
        ReadRequest {
            offset: Offset(self.position.fetch_offset),
            max_bytes: if is_redirected { 0 } else { bytes(self.position.max_bytes).min(allowance.records) },
            max_copied_bytes: allowance.copied,
            at_least_one_batch: allowance.at_least_one_batch && !is_redirected,
            isolation: limits.isolation,
            current_leader_epoch: epoch_of_client(self.position.current_leader_epoch),
            last_fetched_epoch: epoch_of_client(self.position.last_fetched_epoch),
            allow_follower: limits.allow_follower,
        }
    }

    /// `None` if there is no replica to read.
    async fn fetch(
        &mut self,
        broker: &Broker,
        request: ReadRequest,
        may_block: bool,
    ) -> Option<Result<FetchResult, ErrorCode>> {
        let partition = self.partition.as_ref()?;
        let warm = partition.read_records(&request, ReadMode::Warm);
        self.was_cold = warm.as_ref().is_ok_and(|fetched| fetched.is_cold);
        if !self.was_cold || !may_block {
            return Some(warm);
        }
        let disk = partition.disk();
        let partition = Arc::clone(partition);
        let unsent_records = broker.unsent_records.clone();
        let read = move || {
            // Other reads may have used up memory while this one was queued.
            let max_copied_bytes = request.max_copied_bytes.min(unsent_records.share());
            let lacked_memory = unsent_records.is_exhausted();
            let at_least_one_batch = request.at_least_one_batch && !lacked_memory;
            let request = ReadRequest { max_copied_bytes, at_least_one_batch, ..request };
            (partition.read_records(&request, ReadMode::Cold), lacked_memory)
        };
        let (read, lacked_memory) = disk.cold_reads.run(read).await;
        self.lacked_memory = lacked_memory;
        Some(read)
    }
}
