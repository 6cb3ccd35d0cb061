//! Reads and writes how far a group has come: its committed offsets, or a queue's start offsets.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ByPartition, Committed, Partition, ShareOffsets};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::make;
use vltava_protocol::messages::OffsetFetchRequest;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_types::ErrorCode;

/// The version for [`offset_fetch`].
pub const OFFSET_FETCH_VERSION: i16 = 8;

/// Of DescribeShareGroupOffsets.
const SHARE_OFFSETS_VERSION: i16 = 1;

pub(crate) const GROUPS_PER_REQUEST: usize = 200;

pub type Offsets = BTreeMap<Partition, i64>;

pub enum Progress {
    Committed(BTreeMap<Partition, Committed>),
    Share(ShareOffsets),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetKind {
    Committed,
    Share,
}

impl Progress {
    /// A queue can have a partition whose start offset is unknown.
    pub fn offsets(&self) -> BTreeMap<Partition, Option<i64>> {
        match self {
            Self::Committed(all) => all.iter().map(|(partition, it)| (partition.clone(), Some(it.offset))).collect(),
            Self::Share(all) => {
                all.partitions.iter().map(|(partition, it)| (partition.clone(), it.start_offset)).collect()
            }
        }
    }

    pub fn partitions(&self) -> Vec<&Partition> {
        match self {
            Self::Committed(all) => all.keys().collect(),
            Self::Share(all) => all.partitions.keys().collect(),
        }
    }

    pub fn topics(&self) -> BTreeSet<&String> {
        self.partitions().into_iter().map(|(topic, _)| topic).collect()
    }

    pub fn retain_topics(&mut self, topics: &BTreeSet<&str>) {
        match self {
            Self::Committed(all) => all.retain(|(topic, _), _| topics.contains(topic.as_str())),
            Self::Share(all) => all.partitions.retain(|(topic, _), _| topics.contains(topic.as_str())),
        }
    }

    pub(crate) fn leader_epoch(&self, partition: &Partition) -> Option<i32> {
        match self {
            Self::Committed(all) => Some(all.get(partition)?.leader_epoch).filter(|epoch| *epoch >= 0),
            Self::Share(all) => all.partitions.get(partition)?.leader_epoch,
        }
    }

    /// A warning if unwritten dead letters in these partitions make the coordinator refuse a change.
    pub(crate) fn pending_warning(&self, queue: &str, is_affected: impl Fn(&Partition) -> bool) -> Option<String> {
        let Self::Share(all) = self else { return None };
        let affected = all.partitions.iter().filter(|(partition, _)| is_affected(partition));
        let count: i64 = affected.flat_map(|(_, it)| &it.details).map(|it| it.pending_dead_letters).sum();
        (count > 0).then(|| {
            format!(
                "warning: {queue} cannot be reset or deleted while dead letters are not written yet: {count}. `vltava \
                 queues describe` says why, and `vltava queues configure --no-dead-letters` discards them"
            )
        })
    }
}

impl OffsetKind {
    /// What messages call a group with such offsets.
    pub(crate) const fn noun(self) -> &'static str {
        match self {
            Self::Committed => "group",
            Self::Share => "queue",
        }
    }

    pub async fn read(self, admin: &mut Admin, group: &str) -> Result<Progress, AdminError> {
        match self {
            Self::Committed => admin.committed_offsets(group).await.map(Progress::Committed),
            Self::Share => admin.share_offsets(group).await.map(Progress::Share),
        }
    }

    /// Creates a missing group. Only a queue has a result for each partition.
    pub async fn write(self, admin: &mut Admin, group: &str, offsets: &Offsets) -> Result<ByPartition<()>, AdminError> {
        match self {
            Self::Committed => admin.commit_offsets(group, offsets).await.map(|()| ByPartition::new()),
            Self::Share => admin.alter_share_offsets(group, offsets).await,
        }
    }
}

/// The offsets of many groups of one coordinator, without retries. Leaves out a group that no longer exists.
pub(crate) async fn of_groups(
    admin: &mut Admin,
    coordinator: i32,
    names: &[&str],
) -> Result<Vec<(String, Result<BTreeMap<Partition, Committed>, ApiError>)>, AdminError> {
    let mut groups = Vec::new();
    for names in names.chunks(GROUPS_PER_REQUEST) {
        let response = admin.client().call_broker(coordinator, OFFSET_FETCH_VERSION, &offset_fetch(names)).await?;
        let found = response.groups.iter().filter(|group| group.error_code != ErrorCode::GroupIdNotFound.code());
        groups.extend(found.map(|group| (group.group_id.to_string(), committed_offsets(group))));
    }
    Ok(groups)
}

/// The offsets of many queues of one coordinator, without retries.
pub(crate) async fn of_queues(
    admin: &mut Admin,
    coordinator: i32,
    names: &[&str],
) -> Result<Vec<(String, Result<ShareOffsets, ApiError>)>, AdminError> {
    let mut queues = Vec::new();
    for names in names.chunks(GROUPS_PER_REQUEST) {
        let request = ShareOffsets::request(names);
        let response = admin.client().call_broker(coordinator, SHARE_OFFSETS_VERSION, &request).await?;
        queues.extend(response.groups.iter().map(|it| (it.group_id.to_string(), ShareOffsets::from_response(it))));
    }
    Ok(queues)
}

/// A request for all offsets of several groups of one coordinator.
pub fn offset_fetch(groups: &[&str]) -> OffsetFetchRequest {
    let all = |id: &&str| make!(OffsetFetchRequestGroup { group_id: (*id).into(), member_epoch: -1, topics: None });
    make!(OffsetFetchRequest { groups: groups.iter().map(all).collect() })
}

/// One group's part of the response to [`offset_fetch`].
pub fn committed_offsets(group: &OffsetFetchResponseGroup) -> Result<BTreeMap<Partition, Committed>, ApiError> {
    ApiError::check(group.error_code, None)?;
    let mut offsets = BTreeMap::new();
    for topic in &group.topics {
        for found in topic.partitions.iter().filter(|it| it.error_code == 0 && it.committed_offset >= 0) {
            let committed = Committed { offset: found.committed_offset, leader_epoch: found.committed_leader_epoch };
            offsets.insert((topic.name.to_string(), found.partition_index), committed);
        }
    }
    Ok(offsets)
}
