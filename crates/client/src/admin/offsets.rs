//! Requests about partitions, which go to each partition's leader.

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use vltava_protocol::messages::describe_producers_request::TopicRequest;
use vltava_protocol::messages::describe_producers_response::ProducerState;
use vltava_protocol::messages::{DeleteRecordsRequest, DescribeProducersRequest};
use vltava_types::ErrorCode;

use super::{Admin, AdminError, ApiError, Partition, To, by_topic, check_error};
use crate::messages::list_offsets_request;

const LIST_OFFSETS_VERSION: i16 = 11;
const DELETE_RECORDS_VERSION: i16 = 2;
const DESCRIBE_PRODUCERS_VERSION: i16 = 0;

/// The special timestamps of ListOffsets.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const MAX_TIMESTAMP: i64 = -3;
pub const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// A result for each requested partition.
pub type ByPartition<T> = BTreeMap<Partition, Result<T, ApiError>>;

impl Admin {
    /// Looks up each partition's offset for a timestamp in milliseconds, or for a special one such as [`LATEST`]. The
    /// offset is -1 if there is none.
    pub async fn list_offsets(&mut self, wanted: &BTreeMap<Partition, i64>) -> Result<ByPartition<i64>, AdminError> {
        // The closure captures nothing, or the compiler could not prove that the future is `Send`.
        self.call_leaders(wanted, async |admin: &mut Self, leader, wanted| {
            let request = list_offsets_request(
                wanted.iter().map(|((topic, index), timestamp)| (topic.as_str(), *index, *timestamp)),
            );
            let response = admin.call_once(To::Broker(leader), LIST_OFFSETS_VERSION, &request, |_| Ok(())).await?;
            let found = response.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| {
                    let outcome = ApiError::check(partition.error_code, None).map(|()| partition.offset);
                    ((topic.name.to_string(), partition.partition_index), outcome)
                })
            });
            Ok(found.collect())
        })
        .await
    }

    /// Deletes the records below each offset (-1: below the high watermark). Returns the new log start offsets.
    pub async fn delete_records(&mut self, wanted: &BTreeMap<Partition, i64>) -> Result<ByPartition<i64>, AdminError> {
        self.call_leaders(wanted, async |admin: &mut Self, leader, wanted| {
            let topics = by_topic(wanted.iter().map(|(partition, offset)| (partition, *offset)));
            let topics = topics.into_iter().map(|(name, partitions)| {
                let partitions = partitions
                    .into_iter()
                    .map(|(partition_index, offset)| make!(DeleteRecordsPartition { partition_index, offset }));
                make!(DeleteRecordsTopic { name: name.into(), partitions: partitions.collect() })
            });
            let request = make!(DeleteRecordsRequest { topics: topics.collect(), timeout_ms: admin.timeout_ms() });
            let response = admin.call_once(To::Broker(leader), DELETE_RECORDS_VERSION, &request, |_| Ok(())).await?;
            let found = response.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| {
                    let outcome = ApiError::check(partition.error_code, None).map(|()| partition.low_watermark);
                    ((topic.name.to_string(), partition.partition_index), outcome)
                })
            });
            Ok(found.collect())
        })
        .await
    }

    /// The producer state on each partition's leader.
    pub async fn describe_producers(
        &mut self,
        partitions: &[Partition],
    ) -> Result<ByPartition<Vec<ProducerState>>, AdminError> {
        let wanted = partitions.iter().map(|partition| (partition.clone(), ())).collect();
        self.call_leaders(&wanted, async |admin: &mut Self, leader, wanted| {
            admin.describe_producers_on(leader, &wanted.keys().cloned().collect::<Vec<_>>()).await
        })
        .await
    }

    /// The producer state of one broker's replicas. Asks once.
    pub async fn describe_producers_on(
        &mut self,
        broker: i32,
        partitions: &[Partition],
    ) -> Result<ByPartition<Vec<ProducerState>>, AdminError> {
        let topics = by_topic(partitions.iter().map(|partition| (partition, ())));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partition_indexes = partitions.into_iter().map(|(index, ())| index).collect();
            make!(TopicRequest { name: name.into(), partition_indexes })
        });
        let request = make!(DescribeProducersRequest { topics: topics.collect() });
        let response = self.call_once(To::Broker(broker), DESCRIBE_PRODUCERS_VERSION, &request, |_| Ok(())).await?;
        let found = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |partition| {
                let outcome = check_error!(partition);
                ((name.clone(), partition.partition_index), outcome.map(|()| partition.active_producers))
            })
        });
        Ok(found.collect())
    }

    /// Sends each partition's request to its leader. Retries leadership errors until every partition has a result or
    /// the deadline passes. An unknown partition fails immediately.
    pub(super) async fn call_leaders<W: Clone, T>(
        &mut self,
        wanted: &BTreeMap<Partition, W>,
        ask: impl AsyncFn(&mut Self, i32, &BTreeMap<Partition, W>) -> Result<ByPartition<T>, AdminError>,
    ) -> Result<ByPartition<T>, AdminError> {
        let mut outcomes = BTreeMap::new();
        let mut left = wanted.clone();
        while !left.is_empty() {
            let mut names: Vec<String> = left.keys().map(|(topic, _)| topic.clone()).collect();
            names.dedup();
            let mut leaders: BTreeMap<Partition, Result<i32, ApiError>> = BTreeMap::new();
            for topic in self.topics(Some(&names)).await? {
                let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
                let topic_result = ApiError::check(topic.error_code, None);
                for partition in &topic.partitions {
                    let leader = match (&topic_result, partition.leader_id) {
                        (Err(error), _) => Err(error.clone()),
                        (Ok(()), -1) => Err(ApiError { code: ErrorCode::LeaderNotAvailable, message: None }),
                        (Ok(()), leader) => Ok(leader),
                    };
                    leaders.insert((name.clone(), partition.partition_index), leader);
                }
            }
            let mut by_leader: BTreeMap<i32, BTreeMap<Partition, W>> = BTreeMap::new();
            let mut failures: BTreeMap<Partition, ApiError> = BTreeMap::new();
            for (partition, what) in &left {
                match leaders.remove(partition) {
                    Some(Ok(leader)) => {
                        by_leader.entry(leader).or_default().insert(partition.clone(), what.clone());
                    }
                    Some(Err(error)) => _ = failures.insert(partition.clone(), error),
                    None => {
                        let missing = ApiError { code: ErrorCode::UnknownTopicOrPartition, message: None };
                        failures.insert(partition.clone(), missing);
                    }
                }
            }
            for (leader, wanted) in by_leader {
                let response = match ask(self, leader, &wanted).await {
                    Ok(response) => response,
                    Err(AdminError::Client(error)) if error.is_retriable() && !self.is_late() => continue,
                    Err(error) => return Err(error),
                };
                for (partition, outcome) in response {
                    match outcome {
                        Err(error) if is_leadership_error(error.code) => _ = failures.insert(partition, error),
                        outcome => {
                            left.remove(&partition);
                            outcomes.insert(partition, outcome);
                        }
                    }
                }
            }
            for (partition, error) in failures {
                if error.code == ErrorCode::UnknownTopicOrPartition || self.is_late() {
                    left.remove(&partition);
                    outcomes.insert(partition, Err(error));
                }
            }
            if !left.is_empty() && !self.pause().await {
                return Err(crate::ClientError::TimedOut.into());
            }
        }
        Ok(outcomes)
    }
}

/// Whether the error can clear on a retry, at this broker or at a new leader.
const fn is_leadership_error(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::KafkaStorageError
    )
}
