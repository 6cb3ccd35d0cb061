//! Starts a consumer's metadata, offset and fetch requests, and handles their results.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::fetch_response::PartitionData;
use vltava_protocol::messages::list_offsets_request::ListOffsetsTopic;
use vltava_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, MetadataResponse};
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use super::added::GroupTopics;
use super::committed::CommittedOffset;
use super::decode::{Aborted, Decoder};
use super::group::Joined;
use super::positions::{LogEnds, PartitionError, PartitionRequest};
use super::{Buffered, ConsumeError, Consumer, IsolationLevel, MemberState, OffsetReset, Subscription, TopicPartition};
use crate::messages::list_offsets_request;
use crate::network::{Network, Purpose};
use crate::{ClientError, ClusterView};

/// The newest versions that identify topics by name.
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;

/// If a lookup, or a fetch after `fetch.max.wait.ms`, is this late, the consumer checks whether the leader has changed.
const LEADER_CHECK_AFTER: Duration = Duration::from_secs(1);

/// A preferred read replica lasts for `metadata.max.age.ms`, but at least this long, so that it gets a fetch.
const MIN_READ_REPLICA_TIME: Duration = Duration::from_secs(1);

pub(super) type InFlightRequest = Pin<Box<dyn Future<Output = Completion> + Send>>;

type Listed = Vec<(PartitionRequest, Result<Option<Offset>, ErrorCode>)>;

/// The result of a request that the consumer started.
pub(super) enum Completion {
    /// The requested topics (all if `None`) and the response.
    Metadata(Option<Vec<String>>, Result<MetadataResponse, ClientError>),
    GroupTopics(Result<BTreeSet<String>, ConsumeError>),
    Joined(Result<Joined, ConsumeError>),
    Committed(Result<(), ConsumeError>),
    CommittedOffsets(Vec<PartitionRequest>, Result<BTreeMap<TopicPartition, CommittedOffset>, ConsumeError>),
    Listed(Vec<(PartitionRequest, i64)>, Result<Listed, ClientError>),
    Fetched(i32, Vec<PartitionRequest>, Result<FetchResponse, ClientError>),
}

impl Consumer {
    /// Starts all requests that are due.
    pub(super) fn step(&mut self) {
        let now = Instant::now();
        let max_age = self.config.metadata_max_age;
        self.metadata.is_wanted |= self.metadata.received_at.is_some_and(|at| at + max_age <= now);
        if self.leader_check_at().is_some_and(|at| at <= now) {
            self.metadata.is_wanted = true;
        }
        self.start_metadata();
        self.positions.expire_read_replicas(now);
        if self.awaits_group_topics() {
            self.start_group_topics();
            return self.start_fetches();
        }
        if self.is_subscribed() && self.membership.state == MemberState::Outside && self.metadata.received_at.is_some()
        {
            self.join();
        }
        if now < self.not_before {
            return;
        }
        if let Some(group) = self.group.clone() {
            let requested = self.positions.take_committed_lookups();
            if !requested.is_empty() {
                self.in_flight.push(Box::pin(async move {
                    let partitions: Vec<_> = requested.iter().map(|requested| requested.partition.clone()).collect();
                    let committed = group.committed(&partitions).await;
                    Completion::CommittedOffsets(requested, committed)
                }));
            }
        } else {
            // Without a group nothing is committed.
            for requested in self.positions.take_committed_lookups() {
                let _ = self.positions.on_found(&requested, None);
            }
        }
        let (lookups, lacks_leader) = self.positions.take_leader_lookups(&self.view);
        self.metadata.is_wanted |= lacks_leader;
        for (broker, requested) in lookups {
            let network = self.network.clone();
            let isolation_level = self.config.isolation_level;
            self.in_flight.push(Box::pin(async move {
                let listed = list_offsets(&network, broker, &requested, isolation_level).await;
                Completion::Listed(requested, listed)
            }));
        }
        self.start_fetches();
    }

    /// Whether the default reset policy will need the group's topics. They must be known before the consumer joins.
    fn awaits_group_topics(&self) -> bool {
        self.config.auto_offset_reset == OffsetReset::LatestThenEarliest
            && self.group.is_some()
            && !matches!(self.added.group_topics, GroupTopics::Known(_))
            && (self.is_subscribed() || self.positions.needs_committed_lookup())
    }

    fn start_group_topics(&mut self) {
        if self.added.group_topics == GroupTopics::Unknown
            && self.metadata.received_at.is_some()
            && let Some(group) = self.group.clone()
        {
            self.added.group_topics = GroupTopics::Requested;
            self.in_flight.push(Box::pin(async move { Completion::GroupTopics(group.committed_topics().await) }));
        }
    }

    /// The next time at which the poll must wake up even without a response.
    pub(super) fn next_event(&self) -> Option<Instant> {
        let now = Instant::now();
        let events = [
            self.metadata.received_at.map(|at| at + self.config.metadata_max_age),
            self.metadata_not_before().filter(|_| self.metadata.is_wanted && !self.metadata.is_in_flight),
            self.leader_check_at(),
            Some(self.not_before),
            // Waiting for records counts as polling, so wake up to refresh `last_poll` for the heartbeat task.
            Some(now + self.config.heartbeat_interval.min(self.config.max_poll_interval / 2)),
        ];
        events.into_iter().flatten().filter(|at| now < *at).min()
    }

    pub(super) fn start_fetches(&mut self) {
        if Instant::now() < self.not_before {
            return;
        }
        let fetching = &self.fetching;
        let (fetches, lacks_leader) = self.positions.take_fetches(&self.view, |broker| !fetching.contains_key(&broker));
        self.metadata.is_wanted |= lacks_leader;
        for (broker, requested) in fetches {
            let request = self.fetch_request(&requested);
            let timeout = self.config.fetch_max_wait + self.config.connection.timeout;
            let response = self.network.submit(broker, Purpose::Fetch, FETCH_VERSION, &request, timeout);
            self.fetching.insert(broker, Instant::now());
            self.in_flight.push(Box::pin(async move {
                let response = match response {
                    Ok(response) => response.receive_throttled(|response| response.throttle_time_ms).await,
                    Err(error) => Err(error),
                };
                Completion::Fetched(broker, requested, response)
            }));
        }
    }

    pub(super) fn on_completion(&mut self, completion: Completion) -> Result<(), ConsumeError> {
        let outcome = match completion {
            Completion::Metadata(requested, response) => self.on_metadata(requested.as_deref(), response),
            Completion::GroupTopics(Ok(topics)) => {
                self.added.group_topics = GroupTopics::Known(topics);
                Ok(())
            }
            Completion::GroupTopics(Err(error)) => {
                self.added.group_topics = GroupTopics::Unknown;
                Err(error)
            }
            Completion::Joined(Ok(joined)) => {
                self.on_joined(joined);
                Ok(())
            }
            Completion::Joined(Err(error)) => {
                self.membership.state = MemberState::Outside;
                Err(error)
            }
            Completion::Committed(outcome) => {
                if outcome.is_err() {
                    self.committed.clear();
                }
                Ok(())
            }
            Completion::CommittedOffsets(requested, Ok(committed)) => first_error(requested.iter().map(|requested| {
                let found = committed.get(&requested.partition).map(|found| (found.value.offset, found.leader_epoch));
                let outcome = match found {
                    None if self.added.contains(&requested.partition) => self.positions.on_added(requested),
                    _ => self.positions.on_committed(requested, found),
                };
                self.handle_partition_outcome(&requested.partition, outcome)
            })),
            Completion::CommittedOffsets(requested, Err(error)) => {
                requested.iter().for_each(|requested| self.positions.on_no_response(requested));
                // If the member was removed from the group, its heartbeats will report that.
                if self.generation().is_some() { Ok(()) } else { Err(error) }
            }
            Completion::Listed(_, Ok(listed)) => first_error(listed.into_iter().map(|(requested, result)| {
                let outcome = match result {
                    Ok(offset) => self.positions.on_found(&requested, offset),
                    Err(code) => Err(self.positions.on_refused(&requested, code)),
                };
                self.handle_partition_outcome(&requested.partition, outcome)
            })),
            Completion::Listed(requested, Err(error)) => {
                requested.iter().for_each(|(requested, _)| self.positions.on_no_response(requested));
                self.refresh_leaders();
                report_if_permanent(error)
            }
            Completion::Fetched(broker, requested, response) => self.on_fetched(broker, &requested, response),
        };
        self.positions.unlogged_resets.drain(..).for_each(crate::warning::warn);
        outcome
    }

    fn on_fetched(
        &mut self,
        broker: i32,
        requested: &[PartitionRequest],
        response: Result<FetchResponse, ClientError>,
    ) -> Result<(), ConsumeError> {
        self.fetching.remove(&broker);
        let response = match response.and_then(|response| crate::error::check(response.error_code).map(|()| response)) {
            Ok(response) => response,
            Err(error) => {
                requested.iter().for_each(|requested| self.positions.on_no_response(requested));
                self.network.ask_another();
                self.refresh_leaders();
                return report_if_permanent(error);
            }
        };
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            requested.iter().for_each(|requested| self.positions.on_throttled(requested));
            return Ok(());
        }
        let mut outcome = Ok(());
        let now = Instant::now();
        for topic in response.responses {
            let name: Arc<str> = topic.topic.as_str().into();
            for data in topic.partitions {
                let is_same_partition = |requested: &&PartitionRequest| {
                    requested.partition.partition == data.partition_index && *requested.partition.topic == *name
                };
                let Some(requested) = requested.iter().find(is_same_partition) else { continue };
                outcome = outcome.and(self.on_partition_fetched(&name, requested, data, now));
            }
        }
        // Retry the partitions that the response omits or whose records cannot be decoded.
        requested.iter().for_each(|requested| self.positions.on_no_response(requested));
        outcome
    }

    fn on_partition_fetched(
        &mut self,
        topic: &Arc<str>,
        requested: &PartitionRequest,
        data: PartitionData,
        fetched_at: Instant,
    ) -> Result<(), ConsumeError> {
        let is_diverging = data.diverging_epoch.epoch >= 0 && data.diverging_epoch.end_offset >= 0;
        if (is_diverging || data.error_code == ErrorCode::OffsetOutOfRange.code())
            && self.positions.is_sent_to_follower(requested)
        {
            // Only the leader's log decides whether a position is valid.
            self.positions.on_no_response(requested);
            return self.handle_partition_outcome(&requested.partition, Err(PartitionError::RefreshMetadata));
        }
        if data.error_code != ErrorCode::None.code() {
            let code = ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let error = self.positions.on_refused(requested, code);
            return self.handle_partition_outcome(&requested.partition, Err(error));
        }
        if is_diverging {
            let epoch = data.diverging_epoch.epoch;
            let end_offset = data.diverging_epoch.end_offset;
            let outcome = self.positions.on_diverged(requested, LeaderEpoch(epoch), Offset(end_offset));
            return self.handle_partition_outcome(&requested.partition, outcome);
        }
        if data.preferred_read_replica >= 0 {
            let until = fetched_at + self.config.metadata_max_age.max(MIN_READ_REPLICA_TIME);
            self.positions.on_redirected(requested, data.preferred_read_replica, &self.view, until);
            return Ok(());
        }
        let aborted = data.aborted_transactions.unwrap_or_default().into_iter();
        let aborted = aborted.map(|a| Aborted { producer_id: a.producer_id, first_offset: a.first_offset }).collect();
        let bytes = data.records.unwrap_or_default();
        let level = self.config.isolation_level;
        let is_committed_only = level == IsolationLevel::ReadCommitted && data.last_stable_offset >= 0;
        let readable = Offset(if is_committed_only { data.last_stable_offset } else { data.high_watermark });
        self.positions
            .on_log_ends(requested, LogEnds { high_watermark: Offset(data.high_watermark), readable, fetched_at });
        let mut rest = Decoder::new(topic, data.partition_index, bytes, requested.offset, level, aborted);
        let decoded = rest
            .decode()
            .map_err(|error| ConsumeError::BadData { partition: requested.partition.clone(), cause: error.into() })?;
        let next_offset = decoded.next_offset.map_or(requested.offset, |next| next.max(requested.offset));
        self.positions.on_epochs(requested, &decoded.epochs);
        let has_records = !decoded.records.is_empty();
        if self.positions.on_fetched(requested, has_records, next_offset) && has_records {
            let records = decoded.records.into();
            self.buffered.push_back(Buffered { requested: requested.clone(), records, next_offset, rest });
        }
        Ok(())
    }

    fn on_metadata(
        &mut self,
        requested: Option<&[String]>,
        response: Result<MetadataResponse, ClientError>,
    ) -> Result<(), ConsumeError> {
        self.metadata.is_in_flight = false;
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                self.metadata.is_wanted = true;
                return report_if_permanent(error);
            }
        };
        self.metadata.received_at = Some(Instant::now());
        self.added.on_metadata(&response, requested.is_none());
        if requested.is_none() {
            self.view.forget_missing(&response);
        }
        let mut outcome = Ok(());
        for (topic, code) in self.view.update(&response) {
            match code {
                ErrorCode::InvalidTopicException | ErrorCode::TopicAuthorizationFailed => {
                    outcome = outcome.and(Err(ConsumeError::Topic { topic, code }));
                }
                _ => self.metadata.is_wanted = true,
            }
        }
        if !self.rack.is_empty() {
            self.positions.forget_out_of_sync_replicas(&response);
        }
        self.positions.on_metadata(&self.view);
        if let Some(session) = &self.membership.session {
            session.subscribe(self.wanted_topics());
        }
        if matches!(self.membership.state, MemberState::Stable(_)) {
            let is_grown = self.membership.watched.as_ref().is_some_and(|watched| {
                let is_other = |(topic, count): (&String, &i32)| self.view.partition_count(topic) != Some(*count);
                watched.iter().any(is_other)
                    || self
                        .membership
                        .topics
                        .iter()
                        .any(|topic| !watched.contains_key(topic) && self.view.partition_count(topic).is_some())
            });
            if is_grown || self.wanted_topics() != self.membership.topics {
                self.revoke_and_rejoin();
            }
        }
        outcome
    }

    fn handle_partition_outcome(
        &mut self,
        partition: &TopicPartition,
        outcome: Result<(), PartitionError>,
    ) -> Result<(), ConsumeError> {
        match outcome {
            Ok(()) | Err(PartitionError::Reset) => Ok(()),
            Err(PartitionError::RefreshMetadata) => {
                // The broker that sent the metadata may be isolated and keep naming itself as the leader.
                self.network.ask_another();
                self.refresh_leaders();
                Ok(())
            }
            Err(PartitionError::NoOffset(partition)) => Err(ConsumeError::NoOffset(partition)),
            Err(PartitionError::Fatal(code)) => Err(ConsumeError::Partition { partition: partition.clone(), code }),
        }
    }

    /// Requests a metadata refresh, because leaders may have changed, and backs off before the next fetch or lookup.
    fn refresh_leaders(&mut self) {
        self.metadata.is_wanted = true;
        self.not_before = Instant::now() + self.config.retry_backoff;
    }

    pub(super) fn is_subscribed(&self) -> bool {
        matches!(self.subscription, Subscription::Topics(_) | Subscription::Matching(_))
    }

    fn metadata_not_before(&self) -> Option<Instant> {
        self.metadata.requested_at.map(|at| at + self.config.retry_backoff)
    }

    fn start_metadata(&mut self) {
        let is_early = self.metadata_not_before().is_some_and(|at| Instant::now() < at);
        if !self.metadata.is_wanted || self.metadata.is_in_flight || is_early {
            return;
        }
        let topics: Option<Vec<String>> = match &self.subscription {
            Subscription::Matching(_) => None,
            Subscription::None | Subscription::Assigned | Subscription::Topics(_) => {
                let mut topics = self.wanted_topics();
                topics.extend(self.positions.assignment().map(|partition| partition.topic.clone()));
                topics.extend(self.membership.watched.iter().flat_map(|watched| watched.keys().cloned()));
                topics.sort();
                topics.dedup();
                Some(topics)
            }
        };
        self.metadata.is_wanted = false;
        self.metadata.is_in_flight = true;
        self.metadata.requested_at = Some(Instant::now());
        let network = self.network.clone();
        let create_missing = self.creates_topics();
        self.in_flight.push(Box::pin(async move {
            let response = network.metadata(topics.as_deref(), create_missing).await;
            Completion::Metadata(topics, response)
        }));
    }

    /// When the oldest fetch becomes so late that the consumer should check for a new leader.
    fn leader_check_at(&self) -> Option<Instant> {
        let late = self.config.fetch_max_wait + LEADER_CHECK_AFTER;
        let oldest = self.fetching.values().min().map(|since| *since + late)?;
        Some(self.metadata.requested_at.map_or(oldest, |requested| oldest.max(requested + LEADER_CHECK_AFTER)))
    }

    pub(super) fn fetch_request(&self, requested: &[PartitionRequest]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for PartitionRequest { partition: name @ TopicPartition { topic, partition }, offset, .. } in requested {
            let epoch = self.view.partition(topic, *partition).map_or(-1, |view| view.leader_epoch.0);
            let wanted = make!(FetchPartition {
                partition: *partition,
                current_leader_epoch: epoch,
                fetch_offset: offset.0,
                last_fetched_epoch: self.positions.epoch_before(name, *offset).0,
                partition_max_bytes: self.config.max_partition_fetch_bytes,
            });
            match topics.last_mut().filter(|of_topic| of_topic.topic.as_str() == topic) {
                Some(of_topic) => of_topic.partitions.push(wanted),
                None => topics.push(make!(FetchTopic { topic: topic.as_str().into(), partitions: vec![wanted] })),
            }
        }
        make!(FetchRequest {
            replica_id: -1,
            max_wait_ms: i32::try_from(self.config.fetch_max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: self.config.fetch_min_bytes,
            max_bytes: self.config.fetch_max_bytes,
            isolation_level: isolation_code(self.config.isolation_level),
            session_epoch: -1,
            rack_id: self.rack.as_str().into(),
            topics,
        })
    }
}

/// Returns authentication failures and unsupported requests to the application. The consumer retries others silently.
fn report_if_permanent(error: ClientError) -> Result<(), ConsumeError> {
    if matches!(error, ClientError::Authentication(_)) || error.is_unsupported() { Err(error.into()) } else { Ok(()) }
}

/// Evaluates all outcomes and returns the first error. Failed lookups are retried, so the other errors surface later.
fn first_error(outcomes: impl Iterator<Item = Result<(), ConsumeError>>) -> Result<(), ConsumeError> {
    outcomes.fold(Ok(()), Result::and)
}

/// Sends ListOffsets to a leader. A partition's result is `None` if it has no such offset.
pub(super) async fn list_offsets(
    network: &Network,
    leader: i32,
    requested: &[(PartitionRequest, i64)],
    isolation_level: IsolationLevel,
) -> Result<Listed, ClientError> {
    let mut request =
        list_offsets_request(requested.iter().map(|(requested, timestamp)| {
            (requested.partition.topic.as_str(), requested.partition.partition, *timestamp)
        }));
    request.isolation_level = isolation_code(isolation_level);
    let response = tokio::select! {
        biased;
        response = network.call(leader, Purpose::Data, LIST_OFFSETS_VERSION, &request) => response?,
        () = Box::pin(leader_change(network, leader, &request)) => return Err(ClientError::TimedOut),
    };
    let mut listed = Vec::new();
    for (requested, _) in requested {
        let TopicPartition { topic, partition } = &requested.partition;
        let of_topic = response.topics.iter().filter(|entry| entry.name.as_str() == topic);
        let entry = of_topic.flat_map(|entry| &entry.partitions).find(|entry| entry.partition_index == *partition);
        let entry = entry.ok_or(ClientError::Incomplete)?;
        let result = match ErrorCode::from_code(entry.error_code) {
            Some(ErrorCode::None) => Ok((entry.offset >= 0).then_some(Offset(entry.offset))),
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        };
        listed.push((requested.clone(), result));
    }
    Ok(listed)
}

/// Ends once a requested partition has another leader. A hung leader would hold the request for `request.timeout.ms`.
async fn leader_change(network: &Network, leader: i32, request: &ListOffsetsRequest) {
    let topics: Vec<String> = request.topics.iter().map(|topic| topic.name.to_string()).collect();
    loop {
        tokio::time::sleep(LEADER_CHECK_AFTER).await;
        let Ok(response) = network.metadata(Some(&topics), false).await else { continue };
        let mut view = ClusterView::default();
        view.update(&response);
        let has_moved = |topic: &ListOffsetsTopic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(|each| view.leader(topic.name.as_str(), each.partition_index)).any(|id| id != leader)
        };
        if request.topics.iter().any(has_moved) {
            return;
        }
    }
}

const fn isolation_code(level: IsolationLevel) -> i8 {
    match level {
        IsolationLevel::ReadUncommitted => 0,
        IsolationLevel::ReadCommitted => 1,
    }
}
