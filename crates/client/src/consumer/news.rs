//! What a consumer starts, and what it does with what comes back.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_protocol::make;
use vltava_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use vltava_protocol::messages::fetch_response::PartitionData;
use vltava_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use vltava_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, MetadataResponse};
use vltava_types::{ErrorCode, LeaderEpoch, Offset};

use super::committed::CommittedOffset;
use super::decode::{Aborted, Decoder};
use super::group::Joined;
use super::positions::{Asked, LogEnds, Trouble};
use super::{Buffered, ConsumeError, Consumer, IsolationLevel, MemberState, Subscription, TopicPartition};
use crate::ClientError;
use crate::network::{Network, Purpose};

/// The newest versions in which topics go by name.
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;

/// An unanswered fetch is a reason to ask who leads once it is so much later than its own time limit.
const DOUBT_AFTER: Duration = Duration::from_secs(1);

pub(super) type Event = Pin<Box<dyn Future<Output = News> + Send>>;

type Listed = Vec<(Asked, Result<Option<Offset>, ErrorCode>)>;

pub(super) enum News {
    /// About these topics, or about all if `None`.
    Metadata(Option<Vec<String>>, Result<MetadataResponse, ClientError>),
    Joined(Result<Joined, ConsumeError>),
    Committed(Result<(), ConsumeError>),
    CommittedOffsets(Vec<Asked>, Result<BTreeMap<TopicPartition, CommittedOffset>, ConsumeError>),
    Listed(Vec<(Asked, i64)>, Result<Listed, ClientError>),
    Fetched(i32, Vec<Asked>, Result<FetchResponse, ClientError>),
}

impl Consumer {
    /// Starts whatever is to be started now.
    pub(super) fn step(&mut self) {
        let now = Instant::now();
        let max_age = self.config.metadata_max_age;
        self.metadata.is_wanted |= self.metadata.answered_at.is_some_and(|at| at + max_age <= now);
        if self.doubt_at().is_some_and(|at| at <= now) {
            self.metadata.is_wanted = true;
        }
        self.start_metadata();
        if self.is_subscribed() && self.membership.state == MemberState::Outside && self.metadata.answered_at.is_some()
        {
            self.join();
        }
        if now < self.not_before {
            return;
        }
        if let Some(group) = self.group.clone() {
            let asked = self.positions.take_committed_lookups();
            if !asked.is_empty() {
                self.under_way.push(Box::pin(async move {
                    let partitions: Vec<_> = asked.iter().map(|asked| asked.partition.clone()).collect();
                    let committed = group.committed(&partitions).await;
                    News::CommittedOffsets(asked, committed)
                }));
            }
        } else {
            // Without a group nothing is committed.
            for asked in self.positions.take_committed_lookups() {
                let _ = self.positions.on_found(&asked, None);
            }
        }
        let (lookups, lacks_leader) = self.positions.take_leader_lookups(&self.view);
        self.metadata.is_wanted |= lacks_leader;
        for (broker, asked) in lookups {
            let network = self.network.clone();
            let isolation_level = self.config.isolation_level;
            self.under_way.push(Box::pin(async move {
                let listed = list_offsets(&network, broker, &asked, isolation_level).await;
                News::Listed(asked, listed)
            }));
        }
        self.start_fetches();
    }

    /// When time alone changes what there is to do.
    pub(super) fn next_event(&self) -> Option<Instant> {
        let now = Instant::now();
        let events = [
            self.metadata.answered_at.map(|at| at + self.config.metadata_max_age),
            self.metadata_not_before().filter(|_| self.metadata.is_wanted && !self.metadata.is_under_way),
            self.doubt_at(),
            Some(self.not_before),
            // To wait for records is to poll, and the heartbeats have to see that.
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
        for (broker, asked) in fetches {
            let request = self.fetch_request(&asked);
            let patience = self.config.fetch_max_wait + self.config.connection.timeout;
            let answer = self.network.submit(broker, Purpose::Fetch, FETCH_VERSION, &request, patience);
            self.fetching.insert(broker, Instant::now());
            self.under_way.push(Box::pin(async move {
                let answer = match answer {
                    Ok(answer) => answer.receive_throttled(|response| response.throttle_time_ms).await,
                    Err(error) => Err(error),
                };
                News::Fetched(broker, asked, answer)
            }));
        }
    }

    pub(super) fn take(&mut self, news: News) -> Result<(), ConsumeError> {
        let outcome = match news {
            News::Metadata(asked, answer) => self.on_metadata(asked.as_deref(), answer),
            News::Joined(Ok(joined)) => {
                self.on_joined(joined);
                Ok(())
            }
            News::Joined(Err(error)) => {
                self.membership.state = MemberState::Outside;
                Err(error)
            }
            News::Committed(outcome) => {
                if outcome.is_err() {
                    self.committed.clear();
                }
                Ok(())
            }
            News::CommittedOffsets(asked, Ok(committed)) => first_error(asked.iter().map(|asked| {
                let found = committed.get(&asked.partition).map(|found| (found.value.offset, found.leader_epoch));
                let outcome = self.positions.on_committed(asked, found);
                self.after(&asked.partition, outcome)
            })),
            News::CommittedOffsets(asked, Err(error)) => {
                asked.iter().for_each(|asked| self.positions.on_unanswered(asked));
                // A member that lost its place finds out by its heartbeats.
                if self.generation().is_some() { Ok(()) } else { Err(error) }
            }
            News::Listed(_, Ok(listed)) => first_error(listed.into_iter().map(|(asked, result)| {
                let outcome = match result {
                    Ok(offset) => self.positions.on_found(&asked, offset),
                    Err(code) => Err(self.positions.on_refused(&asked, code)),
                };
                self.after(&asked.partition, outcome)
            })),
            News::Listed(asked, Err(error)) => {
                asked.iter().for_each(|(asked, _)| self.positions.on_unanswered(asked));
                self.ask_for_leaders();
                report_authentication_failure(error)
            }
            News::Fetched(broker, asked, answer) => self.on_fetched(broker, &asked, answer),
        };
        self.positions.unlogged_resets.drain(..).for_each(crate::warning::warn);
        outcome
    }

    fn on_fetched(
        &mut self,
        broker: i32,
        asked: &[Asked],
        answer: Result<FetchResponse, ClientError>,
    ) -> Result<(), ConsumeError> {
        self.fetching.remove(&broker);
        let response = match answer.and_then(|response| crate::error::check(response.error_code).map(|()| response)) {
            Ok(response) => response,
            Err(error) => {
                asked.iter().for_each(|asked| self.positions.on_unanswered(asked));
                self.network.ask_another();
                self.ask_for_leaders();
                return report_authentication_failure(error);
            }
        };
        let (mut outcome, now) = (Ok(()), Instant::now());
        for topic in response.responses {
            let name: Arc<str> = topic.topic.as_str().into();
            for data in topic.partitions {
                let is_it = |asked: &&Asked| {
                    asked.partition.partition == data.partition_index && *asked.partition.topic == *name
                };
                let Some(asked) = asked.iter().find(is_it) else { continue };
                outcome = outcome.and(self.on_partition_fetched(&name, asked, data, now));
            }
        }
        // A partition that the answer leaves out, or whose records make no sense, is asked for again.
        asked.iter().for_each(|asked| self.positions.on_unanswered(asked));
        outcome
    }

    fn on_partition_fetched(
        &mut self,
        topic: &Arc<str>,
        asked: &Asked,
        data: PartitionData,
        fetched_at: Instant,
    ) -> Result<(), ConsumeError> {
        if data.error_code != ErrorCode::None.code() {
            let code = ErrorCode::from_code(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
            let trouble = self.positions.on_refused(asked, code);
            return self.after(&asked.partition, Err(trouble));
        }
        if let (epoch @ 0.., end_offset @ 0..) = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset) {
            let outcome = self.positions.on_diverged(asked, LeaderEpoch(epoch), Offset(end_offset));
            return self.after(&asked.partition, outcome);
        }
        let aborted = data.aborted_transactions.unwrap_or_default().into_iter();
        let aborted = aborted.map(|a| Aborted { producer_id: a.producer_id, first_offset: a.first_offset }).collect();
        let bytes = data.records.unwrap_or_default();
        let level = self.config.isolation_level;
        let is_committed_only = level == IsolationLevel::ReadCommitted && data.last_stable_offset >= 0;
        let readable = Offset(if is_committed_only { data.last_stable_offset } else { data.high_watermark });
        self.positions
            .on_log_ends(asked, LogEnds { high_watermark: Offset(data.high_watermark), readable, fetched_at });
        let mut rest = Decoder::new(topic, data.partition_index, bytes, asked.offset, level, aborted);
        let decoded = rest
            .decode()
            .map_err(|error| ConsumeError::BadData { partition: asked.partition.clone(), cause: error.into() })?;
        let next_offset = decoded.next_offset.map_or(asked.offset, |next| next.max(asked.offset));
        self.positions.on_epochs(asked, &decoded.epochs);
        let has_records = !decoded.records.is_empty();
        if self.positions.on_fetched(asked, has_records, next_offset) && has_records {
            let records = decoded.records.into();
            self.buffered.push_back(Buffered { asked: asked.clone(), records, next_offset, rest });
        }
        Ok(())
    }

    fn on_metadata(
        &mut self,
        asked: Option<&[String]>,
        answer: Result<MetadataResponse, ClientError>,
    ) -> Result<(), ConsumeError> {
        self.metadata.is_under_way = false;
        let response = match answer {
            Ok(response) => response,
            Err(error) => {
                self.metadata.is_wanted = true;
                return report_authentication_failure(error);
            }
        };
        self.metadata.answered_at = Some(Instant::now());
        if asked.is_none() {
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

    fn after(&mut self, partition: &TopicPartition, outcome: Result<(), Trouble>) -> Result<(), ConsumeError> {
        match outcome {
            Ok(()) | Err(Trouble::Reset) => Ok(()),
            Err(Trouble::AskForLeader) => {
                // Whoever was asked last may be cut off, and name itself the leader again and again.
                self.network.ask_another();
                self.ask_for_leaders();
                Ok(())
            }
            Err(Trouble::NoOffset(partition)) => Err(ConsumeError::NoOffset(partition)),
            Err(Trouble::Fatal(code)) => Err(ConsumeError::Partition { partition: partition.clone(), code }),
        }
    }

    /// The leaders may be others, and whoever was asked is left in peace for a moment.
    fn ask_for_leaders(&mut self) {
        self.metadata.is_wanted = true;
        self.not_before = Instant::now() + self.config.retry_backoff;
    }

    pub(super) fn is_subscribed(&self) -> bool {
        matches!(self.subscription, Subscription::Topics(_) | Subscription::Matching(_))
    }

    fn metadata_not_before(&self) -> Option<Instant> {
        self.metadata.asked_at.map(|at| at + self.config.retry_backoff)
    }

    fn start_metadata(&mut self) {
        let is_early = self.metadata_not_before().is_some_and(|at| Instant::now() < at);
        if !self.metadata.is_wanted || self.metadata.is_under_way || is_early {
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
        self.metadata.is_under_way = true;
        self.metadata.asked_at = Some(Instant::now());
        let network = self.network.clone();
        let create_missing = self.creates_topics();
        self.under_way.push(Box::pin(async move {
            let answer = network.metadata(topics.as_deref(), create_missing).await;
            News::Metadata(topics, answer)
        }));
    }

    /// When the oldest fetch is late enough to ask whether its broker still leads.
    fn doubt_at(&self) -> Option<Instant> {
        let late = self.config.fetch_max_wait + DOUBT_AFTER;
        let oldest = self.fetching.values().min().map(|since| *since + late)?;
        Some(self.metadata.asked_at.map_or(oldest, |asked| oldest.max(asked + DOUBT_AFTER)))
    }

    pub(super) fn fetch_request(&self, asked: &[Asked]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for Asked { partition: name @ TopicPartition { topic, partition }, offset, .. } in asked {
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
            topics,
        })
    }
}

/// Other failures of a request are retried without telling the application.
fn report_authentication_failure(error: ClientError) -> Result<(), ConsumeError> {
    if matches!(error, ClientError::Authentication(_)) { Err(error.into()) } else { Ok(()) }
}

/// Goes through all outcomes. What failed is asked for again, so that a later error shows itself later.
fn first_error(outcomes: impl Iterator<Item = Result<(), ConsumeError>>) -> Result<(), ConsumeError> {
    outcomes.fold(Ok(()), Result::and)
}

/// Asks a leader; `None` where it knows no such offset.
pub(super) async fn list_offsets(
    network: &Network,
    leader: i32,
    asked: &[(Asked, i64)],
    isolation_level: IsolationLevel,
) -> Result<Listed, ClientError> {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for (asked, timestamp) in asked {
        let TopicPartition { topic, partition } = &asked.partition;
        let wanted = make!(ListOffsetsPartition { partition_index: *partition, timestamp: *timestamp });
        match topics.last_mut().filter(|of_topic| of_topic.name.as_str() == topic) {
            Some(of_topic) => of_topic.partitions.push(wanted),
            None => topics.push(make!(ListOffsetsTopic { name: topic.as_str().into(), partitions: vec![wanted] })),
        }
    }
    let request =
        make!(ListOffsetsRequest { replica_id: -1, isolation_level: isolation_code(isolation_level), topics });
    let response = network.call(leader, Purpose::Data, LIST_OFFSETS_VERSION, &request).await?;
    let mut listed = Vec::new();
    for (asked, _) in asked {
        let TopicPartition { topic, partition } = &asked.partition;
        let of_topic = response.topics.iter().filter(|told| told.name.as_str() == topic);
        let told = of_topic.flat_map(|told| &told.partitions).find(|told| told.partition_index == *partition);
        let told = told.ok_or(ClientError::Incomplete)?;
        let result = match ErrorCode::from_code(told.error_code) {
            Some(ErrorCode::None) => Ok((told.offset >= 0).then_some(Offset(told.offset))),
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        };
        listed.push((asked.clone(), result));
    }
    Ok(listed)
}

const fn isolation_code(level: IsolationLevel) -> i8 {
    match level {
        IsolationLevel::ReadUncommitted => 0,
        IsolationLevel::ReadCommitted => 1,
    }
}
