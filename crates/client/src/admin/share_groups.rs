//! Share groups (KIP-932). [`Admin::delete_group`] deletes one.

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use vltava_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use vltava_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use vltava_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup;
use vltava_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
};
use vltava_protocol::share::ShareDetails;

use super::{Admin, AdminError, ApiError, BrokerAddress, ByPartition, Partition, by_topic, check_error};
use crate::ClientError;

const DESCRIBE_VERSION: i16 = 1;
const DESCRIBE_OFFSETS_VERSION: i16 = 1;
const ALTER_OFFSETS_VERSION: i16 = 0;
const DELETE_OFFSETS_VERSION: i16 = 0;

/// A share group's progress in its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffsets {
    pub partitions: BTreeMap<Partition, SharePartition>,
}

/// `None` means unknown: the group has not started in the partition, or its leader did not respond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePartition {
    /// All records below it are finished.
    pub start_offset: Option<i64>,
    pub leader_epoch: Option<i32>,
    /// The number of unfinished records.
    pub lag: Option<i64>,
    /// Apache Kafka has none.
    pub details: Option<ShareDetails>,
    pub error: Option<ApiError>,
}

/// What holds up a share partition, with the broker's explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShareProblem<'a> {
    /// Its pending dead letters cannot be written.
    DeadLettersBlocked(&'a str),
    /// Records in their back-off keep new ones from being delivered.
    StoppedByBackoff(&'a str),
}

impl<'a> ShareProblem<'a> {
    /// The response has one text for both kinds. A text without records that it could concern is out of date.
    #[must_use]
    pub fn of(details: &'a ShareDetails) -> Option<Self> {
        let cause = details.problem.as_deref()?;
        if details.pending_dead_letters > 0 {
            return Some(Self::DeadLettersBlocked(cause));
        }
        (details.delayed > 0).then_some(Self::StoppedByBackoff(cause))
    }
}

impl Admin {
    /// The share groups in order of name.
    pub async fn list_share_groups(&mut self) -> Result<Vec<ListedGroup>, AdminError> {
        self.list_groups(&[], &["share".to_owned()]).await
    }

    /// A share group, its members and its coordinator. A group of another type is GROUP_ID_NOT_FOUND.
    pub async fn describe_share_group(&mut self, group: &str) -> Result<(BrokerAddress, DescribedGroup), AdminError> {
        let request = make!(ShareGroupDescribeRequest { group_ids: vec![group.into()] });
        let (coordinator, mut response) = self
            .call_coordinator(group, DESCRIBE_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| check_error!(group))
            })
            .await?;
        Ok((coordinator, response.groups.pop().ok_or(ClientError::Incomplete)?))
    }

    /// A share group's start offsets, lag and details. A group that does not exist has no partitions.
    pub async fn share_offsets(&mut self, group: &str) -> Result<ShareOffsets, AdminError> {
        let request = ShareOffsets::request(&[group]);
        let (_, response) = self
            .call_coordinator(group, DESCRIBE_OFFSETS_VERSION, &request, |response| {
                response.groups.iter().try_for_each(|group| check_error!(group))
            })
            .await?;
        Ok(ShareOffsets::from_response(response.groups.first().ok_or(ClientError::Incomplete)?)?)
    }

    /// Sets start offsets of a share group without members, and forgets its delivery counts there. Creates a missing group.
    pub async fn alter_share_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<Partition, i64>,
    ) -> Result<ByPartition<()>, AdminError> {
        let topics = by_topic(offsets.iter()).into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(partition_index, &start_offset)| {
                make!(AlterShareGroupOffsetsRequestPartition { partition_index, start_offset })
            });
            make!(AlterShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions: partitions.collect() })
        });
        let request = make!(AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() });
        let (_, response) =
            self.call_coordinator(group, ALTER_OFFSETS_VERSION, &request, |response| check_error!(response)).await?;
        let outcomes = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let outcome = check_error!(partition);
                ((topic.topic_name.to_string(), partition.partition_index), outcome)
            })
        });
        Ok(outcomes.collect())
    }

    /// Deletes the progress that a share group without members has in these topics. Returns a result for each.
    pub async fn delete_share_offsets(
        &mut self,
        group: &str,
        topics: &[String],
    ) -> Result<BTreeMap<String, Result<(), ApiError>>, AdminError> {
        let topics =
            topics.iter().map(|name| make!(DeleteShareGroupOffsetsRequestTopic { topic_name: name.as_str().into() }));
        let request = make!(DeleteShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() });
        let (_, response) =
            self.call_coordinator(group, DELETE_OFFSETS_VERSION, &request, |response| check_error!(response)).await?;
        let topics = response.responses.iter();
        Ok(topics.map(|it| (it.topic_name.to_string(), check_error!(it))).collect())
    }
}

impl ShareOffsets {
    /// Asks for all partitions of these groups, with details.
    #[must_use]
    pub fn request(groups: &[&str]) -> DescribeShareGroupOffsetsRequest {
        let group = |id: &&str| make!(DescribeShareGroupOffsetsRequestGroup { group_id: (*id).into(), topics: None });
        let groups = groups.iter().map(group).collect();
        make!(DescribeShareGroupOffsetsRequest { groups, unknown_tagged_fields: ShareDetails::request() })
    }

    /// Reads one group of the response to [`ShareOffsets::request`].
    pub fn from_response(group: &DescribeShareGroupOffsetsResponseGroup) -> Result<Self, ApiError> {
        check_error!(group)?;
        let mut partitions = BTreeMap::new();
        for topic in &group.topics {
            for found in &topic.partitions {
                let error = check_error!(found).err();
                let has_started = error.is_none() && found.start_offset >= 0;
                let partition = SharePartition {
                    start_offset: has_started.then_some(found.start_offset),
                    leader_epoch: Some(found.leader_epoch).filter(|epoch| has_started && *epoch >= 0),
                    lag: Some(found.lag).filter(|lag| has_started && *lag >= 0),
                    details: ShareDetails::decode(&found.unknown_tagged_fields),
                    error,
                };
                partitions.insert((topic.topic_name.to_string(), found.partition_index), partition);
            }
        }
        Ok(Self { partitions })
    }

    /// In order of name.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        let mut topics: Vec<_> = self.partitions.keys().map(|(topic, _)| topic.clone()).collect();
        topics.dedup();
        topics
    }

    /// The sums and the oldest timestamp. `None` if there is no partition, or if one has no details.
    #[must_use]
    pub fn total(&self) -> Option<ShareDetails> {
        let mut total = ShareDetails::default();
        for partition in self.partitions.values() {
            let details = partition.details.as_ref()?;
            total.waiting += details.waiting;
            total.in_flight += details.in_flight;
            total.delayed += details.delayed;
            total.pending_dead_letters += details.pending_dead_letters;
            total.dead_lettered += details.dead_lettered;
            total.discarded += details.discarded;
            total.deleted += details.deleted;
            total.oldest_timestamp = total.oldest_timestamp.into_iter().chain(details.oldest_timestamp).min();
        }
        (!self.partitions.is_empty()).then_some(total)
    }

    /// Each reason why dead letters cannot be written, with the number that it blocks.
    #[must_use]
    pub fn problems(&self) -> BTreeMap<String, i64> {
        let mut problems = BTreeMap::new();
        for details in self.partitions.values().filter_map(|partition| partition.details.as_ref()) {
            if let Some(ShareProblem::DeadLettersBlocked(cause)) = ShareProblem::of(details) {
                *problems.entry(cause.to_owned()).or_default() += details.pending_dead_letters;
            }
        }
        problems
    }
}
