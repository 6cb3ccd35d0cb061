//! Groups: requests that go to each group's coordinator.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::make;
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use vltava_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, RequestResponsePair,
    StreamsGroupDescribeRequest, consumer_group_describe_response, streams_group_describe_response,
};
use vltava_types::ErrorCode;

use super::{Admin, AdminError, ApiError, Partition, To, by_topic, check_error};
use crate::ClientError;
use crate::network::CoordinatorType;

/// The last version for a single key.
const FIND_COORDINATOR_VERSION: i16 = 3;
const LIST_GROUPS_VERSION: i16 = 5;
/// The first version that distinguishes a missing group from an empty one.
const DESCRIBE_GROUPS_VERSION: i16 = 6;
const CONSUMER_GROUP_DESCRIBE_VERSION: i16 = 1;
/// The generated decoder cannot read version 1.
const STREAMS_GROUP_DESCRIBE_VERSION: i16 = 0;
const OFFSET_FETCH_VERSION: i16 = 8;
const OFFSET_COMMIT_VERSION: i16 = 9;
const OFFSET_DELETE_VERSION: i16 = 0;
const DELETE_GROUPS_VERSION: i16 = 2;

/// A broker's id and address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerAddress {
    pub id: i32,
    pub host: String,
    pub port: i32,
}

/// A group's committed offset for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    /// -1 if the consumer committed no epoch.
    pub leader_epoch: i32,
}

impl Admin {
    /// Lists the groups of all brokers, in order of name. An empty filter matches every group.
    pub async fn list_groups(&mut self, states: &[String], types: &[String]) -> Result<Vec<ListedGroup>, AdminError> {
        let texts = |texts: &[String]| texts.iter().map(|text| text.as_str().into()).collect();
        let request = make!(ListGroupsRequest { states_filter: texts(states), types_filter: texts(types) });
        let responses = self
            .call_all_brokers(LIST_GROUPS_VERSION, &request, |response| ApiError::check(response.error_code, None))
            .await?;
        let groups = responses.into_iter().flat_map(|(_, response)| response.groups);
        let groups: BTreeMap<_, _> = groups.map(|group| (group.group_id.clone(), group)).collect();
        Ok(groups.into_values().collect())
    }

    /// Every broker's response with its id, oldest first. A broker may occur more than once.
    pub(super) async fn call_all_brokers<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<(), ApiError>,
    ) -> Result<Vec<(i32, R::Response)>, AdminError> {
        let mut responses = Vec::new();
        let mut asked = BTreeSet::new();
        // If a broker dies meanwhile, its groups move to brokers that may have responded already, so query all again.
        loop {
            let brokers: BTreeSet<i32> =
                self.describe_cluster(false).await?.brokers.iter().map(|broker| broker.broker_id).collect();
            if !asked.is_subset(&brokers) {
                asked.clear();
            }
            let Some(broker) = brokers.into_iter().find(|broker| !asked.contains(broker)) else { break };
            match self.call(To::Broker(broker), version, request, &check).await {
                Ok(response) => {
                    responses.push((broker, response));
                    asked.insert(broker);
                }
                Err(error) if error.is_transient() && self.pause().await => {}
                Err(error) => return Err(error),
            }
        }
        Ok(responses)
    }

    /// The broker that coordinates a group.
    pub async fn coordinator(&mut self, group: &str) -> Result<BrokerAddress, AdminError> {
        self.find_coordinator(CoordinatorType::Group, group).await
    }

    async fn find_coordinator(&mut self, key_type: CoordinatorType, key: &str) -> Result<BrokerAddress, AdminError> {
        let request = make!(FindCoordinatorRequest { key_type: key_type as i8, key: key.into() });
        let found = self.call(To::Any, FIND_COORDINATOR_VERSION, &request, |found| check_error!(found)).await?;
        Ok(BrokerAddress { id: found.node_id, host: found.host.to_string(), port: found.port })
    }

    /// A classic group, its members and its coordinator.
    pub async fn describe_group(&mut self, group: &str) -> Result<(BrokerAddress, DescribedGroup), AdminError> {
        let request = make!(DescribeGroupsRequest { groups: vec![group.into()] });
        let (coordinator, response) = self
            .call_coordinator(group, DESCRIBE_GROUPS_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| check_error!(group))
            })
            .await?;
        let described = response.groups.into_iter().next().ok_or(ClientError::Incomplete)?;
        Ok((coordinator, described))
    }

    /// A group of the consumer protocol (KIP-848), its members and its coordinator. A classic group is GROUP_ID_NOT_FOUND.
    pub async fn describe_consumer_group(
        &mut self,
        group: &str,
    ) -> Result<(BrokerAddress, consumer_group_describe_response::DescribedGroup), AdminError> {
        let request = make!(ConsumerGroupDescribeRequest { group_ids: vec![group.into()] });
        let (coordinator, response) = self
            .call_coordinator(group, CONSUMER_GROUP_DESCRIBE_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| check_error!(group))
            })
            .await?;
        Ok((coordinator, response.groups.into_iter().next().ok_or(ClientError::Incomplete)?))
    }

    /// A streams group (KIP-1071), its topology, its members and its coordinator. Any other group is GROUP_ID_NOT_FOUND.
    pub async fn describe_streams_group(
        &mut self,
        group: &str,
    ) -> Result<(BrokerAddress, streams_group_describe_response::DescribedGroup), AdminError> {
        let request = make!(StreamsGroupDescribeRequest { group_ids: vec![group.into()] });
        let (coordinator, response) = self
            .call_coordinator(group, STREAMS_GROUP_DESCRIBE_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| check_error!(group))
            })
            .await?;
        Ok((coordinator, response.groups.into_iter().next().ok_or(ClientError::Incomplete)?))
    }

    /// The committed offsets of a group.
    pub async fn committed_offsets(&mut self, group: &str) -> Result<BTreeMap<Partition, Committed>, AdminError> {
        let wanted = make!(OffsetFetchRequestGroup { group_id: group.into(), member_epoch: -1, topics: None });
        let request = make!(OffsetFetchRequest { groups: vec![wanted], require_stable: false });
        let (_, response) = self
            .call_coordinator(group, OFFSET_FETCH_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| ApiError::check(group.error_code, None))
            })
            .await?;
        let mut committed = BTreeMap::new();
        for topic in response.groups.into_iter().flat_map(|group| group.topics) {
            for partition in topic.partitions {
                ApiError::check(partition.error_code, None)?;
                let found =
                    Committed { offset: partition.committed_offset, leader_epoch: partition.committed_leader_epoch };
                if found.offset >= 0 {
                    committed.insert((topic.name.to_string(), partition.partition_index), found);
                }
            }
        }
        Ok(committed)
    }

    /// Commits offsets for a group without members. Fails with the error of the first rejected partition.
    pub async fn commit_offsets(&mut self, group: &str, offsets: &BTreeMap<Partition, i64>) -> Result<(), AdminError> {
        let topics = by_topic(offsets.iter().map(|(partition, offset)| (partition, *offset)));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(partition_index, committed_offset)| {
                make!(OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset,
                    committed_leader_epoch: -1,
                    committed_metadata: Some("".into()),
                })
            });
            make!(OffsetCommitRequestTopic { name: name.into(), partitions: partitions.collect() })
        });
        let request = make!(OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics: topics.collect(),
        });
        self.call_coordinator(group, OFFSET_COMMIT_VERSION, &request, |response| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| ApiError::check(partition.error_code, None))
        })
        .await?;
        Ok(())
    }

    /// Deletes a group's committed offsets. Returns a result for each partition.
    pub async fn delete_offsets(
        &mut self,
        group: &str,
        partitions: &[Partition],
    ) -> Result<BTreeMap<Partition, Result<(), ApiError>>, AdminError> {
        let topics = by_topic(partitions.iter().map(|partition| (partition, ())));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partitions = partitions
                .into_iter()
                .map(|(partition_index, ())| make!(OffsetDeleteRequestPartition { partition_index }));
            make!(OffsetDeleteRequestTopic { name: name.into(), partitions: partitions.collect() })
        });
        let request = make!(OffsetDeleteRequest { group_id: group.into(), topics: topics.collect() });
        let (_, response) = self
            .call_coordinator(group, OFFSET_DELETE_VERSION, &request, |response| {
                ApiError::check(response.error_code, None)
            })
            .await?;
        let outcomes = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let outcome = ApiError::check(partition.error_code, None);
                ((topic.name.to_string(), partition.partition_index), outcome)
            })
        });
        Ok(outcomes.collect())
    }

    /// Deletes a group without members.
    pub async fn delete_group(&mut self, group: &str) -> Result<(), AdminError> {
        let request = make!(DeleteGroupsRequest { groups_names: vec![group.into()] });
        self.call_coordinator(group, DELETE_GROUPS_VERSION, &request, |response| {
            let mut results = response.results.iter();
            results.try_for_each(|result| check_error!(result))
        })
        .await?;
        Ok(())
    }

    /// Sends a request to the group's coordinator, and finds the coordinator again if it has moved.
    pub(super) async fn call_coordinator<R: RequestResponsePair>(
        &mut self,
        group: &str,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<(), ApiError>,
    ) -> Result<(BrokerAddress, R::Response), AdminError> {
        self.call_coordinator_of(CoordinatorType::Group, group, version, request, check).await
    }

    pub(super) async fn call_coordinator_of<R: RequestResponsePair>(
        &mut self,
        key_type: CoordinatorType,
        key: &str,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<(), ApiError>,
    ) -> Result<(BrokerAddress, R::Response), AdminError> {
        loop {
            let coordinator = self.find_coordinator(key_type, key).await?;
            let error = match self.call_once(To::Broker(coordinator.id), version, request, &check).await {
                Ok(response) => return Ok((coordinator, response)),
                Err(error) => error,
            };
            if !error.is_transient() || !self.pause().await {
                return Err(error);
            }
            // The coordinator may be at an address that is not known yet.
            if matches!(
                error,
                AdminError::Api(ApiError { code: ErrorCode::NotCoordinator, .. }) | AdminError::Client(_)
            ) {
                self.refresh().await;
            }
        }
    }
}
