//! Reads the source's groups and their committed offsets.
//!
//! A group's coordinator is the broker that lists it. FindCoordinator is not used, because it can create a topic.

use vltava_acl::Operation;
use vltava_admin_messages::mirrors::Failure;
use vltava_client::ClientError;
use vltava_protocol::make;
use vltava_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    DescribeClusterRequest, DescribeShareGroupOffsetsRequest, ListGroupsRequest, ListTransactionsRequest,
    OffsetFetchRequest, StrBytes,
};
use vltava_protocol::versions::ApiKey;

use super::partitions::Each;
use super::{Source, check};

const PERMISSION: &str = "Describe on the group";

/// The first version that takes several groups.
const BATCHED_OFFSET_FETCH: i16 = 8;

#[derive(Clone)]
pub struct Committed {
    pub topic: StrBytes,
    pub partition: i32,
    pub offset: i64,
    pub metadata: StrBytes,
    pub error_code: i16,
}

impl Source {
    /// A warning unless the source lists all its groups, which it does for a user with Describe on the cluster.
    pub async fn hidden_groups(&mut self) -> Result<Option<String>, Failure> {
        if self.supports(None, ApiKey::DescribeCluster, 0).await? {
            let request = make!(DescribeClusterRequest { include_cluster_authorized_operations: true });
            let allowed = self.call(None, 0, &request).await?.cluster_authorized_operations;
            if allowed & Operation::bit_field([Operation::Describe]) != 0 {
                return Ok(None);
            }
        }
        let warning = "groups may be missing: without Describe on the cluster, the source lists only those that the \
                       mirror's user may describe";
        Ok(Some(warning.to_owned()))
    }

    /// The groups that this broker coordinates.
    pub async fn groups(&mut self, broker: i32) -> Result<Vec<ListedGroup>, Failure> {
        let response = self.call(Some(broker), 5, &ListGroupsRequest::default()).await?;
        check(response.error_code, PERMISSION).map(|()| response.groups)
    }

    /// `None` before Kafka 3.0.
    pub async fn transactional_ids(&mut self) -> Result<Option<Vec<String>>, Failure> {
        if !self.supports(None, ApiKey::ListTransactions, 0).await? {
            return Ok(None);
        }
        let mut ids = vec![];
        for broker in self.broker_ids() {
            let response = self.call(Some(broker), 0, &ListTransactionsRequest::default()).await?;
            check(response.error_code, "Describe on the transactional ids")?;
            ids.extend(response.transaction_states.iter().map(|state| state.transactional_id.to_string()));
        }
        Ok(Some(ids))
    }

    /// The first unfinished offsets of share groups.
    pub async fn start_offsets(&mut self, broker: i32, groups: &[ListedGroup]) -> Each<Vec<Committed>> {
        if !self.supports(Some(broker), ApiKey::DescribeShareGroupOffsets, 0).await? {
            return Ok(vec![Err(Failure::new("the source cannot describe its offsets")); groups.len()]);
        }
        let wanted = |group: &ListedGroup| {
            make!(DescribeShareGroupOffsetsRequestGroup { group_id: group.group_id.clone(), topics: None })
        };
        let request = make!(DescribeShareGroupOffsetsRequest { groups: groups.iter().map(wanted).collect() });
        let response = self.call(Some(broker), 0, &request).await?;
        let results = groups.iter().map(|group| {
            let found = response.groups.iter().find(|found| found.group_id == group.group_id);
            let found = found.ok_or(ClientError::Incomplete)?;
            check(found.error_code, PERMISSION)?;
            let partitions = found.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
            let offsets = partitions.map(|(topic, partition)| Committed {
                topic: topic.topic_name.clone(),
                partition: partition.partition_index,
                offset: partition.start_offset,
                metadata: StrBytes::default(),
                error_code: partition.error_code,
            });
            Ok(offsets.collect())
        });
        Ok(results.collect())
    }

    /// With `require_stable`, an offset that an open transaction may change has an error.
    pub async fn committed(
        &mut self,
        broker: i32,
        groups: &[ListedGroup],
        require_stable: bool,
    ) -> Each<Vec<Committed>> {
        let wanted =
            |group: &ListedGroup| make!(OffsetFetchRequestGroup { group_id: group.group_id.clone(), topics: None });
        let request = make!(OffsetFetchRequest { groups: groups.iter().map(wanted).collect(), require_stable });
        let response = self.call(Some(broker), BATCHED_OFFSET_FETCH, &request).await?;
        let mut results = vec![];
        for group in groups {
            let found = response.groups.iter().find(|found| found.group_id == group.group_id);
            let found = found.ok_or(ClientError::Incomplete)?;
            results.push(committed(found));
        }
        Ok(results)
    }
}

fn committed(group: &OffsetFetchResponseGroup) -> Result<Vec<Committed>, Failure> {
    check(group.error_code, PERMISSION)?;
    let partitions = group.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let offsets = partitions.map(|(topic, partition)| Committed {
        topic: topic.name.clone(),
        partition: partition.partition_index,
        offset: partition.committed_offset,
        metadata: partition.metadata.clone().unwrap_or_default(),
        error_code: partition.error_code,
    });
    Ok(offsets.collect())
}
