//! The group coordinator: the group protocols and committed offsets, over one partition of `__consumer_offsets`.
//!
//! It has two kinds of state:
//! - [`Replicated`] holds each classic group's last stored generation and all committed offsets. Only replay changes
//!   it.
//! - The live classic groups are volatile: their joined members, pending requests and session timers. They are rebuilt
//!   from the stored generations after loading.
//!
//! A generation is stored together with its leader's assignment, before any member receives that assignment.
//!
//! `rebalance` handles JoinGroup, SyncGroup, Heartbeat, LeaveGroup and their timers. `offsets` commits and fetches
//! offsets, and `offset_expiry` expires them. `admin` describes, lists and deletes groups. `consumer` implements the
//! groups of KIP-848, `share` those of KIP-932, and `streams` those of KIP-1071. Consumer groups and streams groups share
//! `reconcile`, `instances` and `epoch_group`. `explain` reports the rebalances of all kinds.

mod admin;
mod classic;
mod consumer;
mod consumption;
mod epoch_group;
mod explain;
mod instances;
mod offset_expiry;
mod offset_index;
mod offsets;
mod paces;
mod pending_offsets;
mod rebalance;
mod reconcile;
mod service;
mod share;
mod streams;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use vltava_protocol::messages::delete_groups_response::DeletableGroupResult;
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use vltava_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use vltava_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use vltava_types::event::Event;
use vltava_types::{ErrorCode, Offset, PartitionIndex, ProducerId, TimestampMs, TopicId, Uuid};

use crate::core::{Coordinator, LogRecord, Now, Reply, Token, client_error_of_failed_append};
use crate::records::consumer_group::ConsumerGroupRecord;
use crate::records::share_group::ShareGroupRecord;
use crate::records::streams_group::StreamsGroupRecord;
use crate::records::{GroupMetadataValue, GroupRecord, OffsetCommitValue, RecordError};
use classic::ClassicGroup;
pub use classic::GroupState;
use consumer::ConsumerGroups;
pub use consumer::{
    Assignor, ClusterSnapshot, ClusterSource, ConsumerGroupConfig, GroupTimings, MigrationPolicy, TopicFilter, Topics,
    is_valid_pattern,
};
pub use consumption::{Assignee, Consumption};
pub use explain::{Blocker, GroupTrouble, Repetition};
use explain::{History, Observation};
use offset_expiry::OffsetExpiry;
use offset_index::OffsetIndex;
use offsets::{CommitKind, PendingPolicy};
use paces::Paces;
pub use paces::{GroupPaces, Pace};
use pending_offsets::{OffsetKey, PendingOffsets};
pub use rebalance::{Completion as RebalanceCompletion, StaticMemberReplaced};
pub use service::{GroupService, ServiceCompletion, ServiceEvent, ServiceResponse};
use share::ShareGroups;
pub use share::{ShareEvent, ShareOffset, ShareResponse};
use streams::StreamsGroups;
pub use streams::{MISSING_INTERNAL_TOPICS, StreamsConfig, StreamsHeartbeat};
use timers::{Timer, Timers};

/// The broker settings for classic groups and their offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`
    pub max_size: usize,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    /// With zero, only [`Coordinator::begin_expiry`] starts a check.
    pub offsets_retention_check_interval_ms: u64,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            offset_metadata_max_bytes: 4_096,
            offsets_retention_ms: 10_080 * 60_000,
            offsets_retention_check_interval_ms: 600_000,
        }
    }
}

/// The sender of a request, and its API version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub version: i16,
    pub client_id: String,
    /// In Kafka's format: a slash and the address.
    pub client_host: String,
}

/// Whether a topic with this name and id still exists. The id is zero if it was never recorded.
pub type TopicExists = Arc<dyn Fn(&str, TopicId) -> bool + Send + Sync>;

/// An input of the group coordinator.
pub enum GroupEvent {
    JoinGroup {
        token: Token,
        caller: Caller,
        request: JoinGroupRequest,
        /// A random UUID that ends the member id, if the member has none yet.
        new_member: Uuid,
    },
    SyncGroup {
        token: Token,
        request: SyncGroupRequest,
    },
    Heartbeat {
        token: Token,
        request: HeartbeatRequest,
    },
    LeaveGroup {
        token: Token,
        request: LeaveGroupRequest,
    },
    /// Topics carry both name and id, and exist.
    OffsetCommit {
        token: Token,
        caller: Caller,
        request: OffsetCommitRequest,
    },
    OffsetFetch {
        token: Token,
        request: OffsetFetchRequestGroup,
    },
    OffsetDelete {
        token: Token,
        request: OffsetDeleteRequest,
    },
    DescribeGroups {
        token: Token,
        version: i16,
        group_ids: Vec<String>,
    },
    ListGroups {
        token: Token,
        states_filter: Vec<String>,
        types_filter: Vec<String>,
    },
    DeleteGroups {
        token: Token,
        group_ids: Vec<String>,
    },
    /// Lists the committed offsets.
    CommittedOffsets {
        token: Token,
        /// The most offsets to return. Groups are returned in name order, and never in part.
        limit: usize,
    },
    /// Topics were deleted, so their offsets must be deleted too.
    TopicsDeleted {
        exists: TopicExists,
    },
}

/// The response to the event of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResponse {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    OffsetCommit(OffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    DescribeGroups(Vec<DescribedGroup>),
    ListGroups(Vec<ListedGroup>),
    DeleteGroups(Vec<DeletableGroupResult>),
    CommittedOffsets(CommittedOffsets),
}

/// Offsets of all groups of one partition, whether they have members or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedOffsets {
    pub offsets: Vec<CommittedOffset>,
    /// The number of offsets that were omitted because of the limit.
    pub untold: usize,
}

/// A group's committed offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommittedOffset {
    pub group_id: String,
    pub topic: String,
    /// Zero if it was never recorded.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
}

/// The state that results from replaying the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replicated {
    /// The last stored generation of each group.
    pub groups: BTreeMap<String, GroupMetadataValue>,
    /// By group, then topic, then partition; no inner map is empty.
    pub offsets: BTreeMap<String, BTreeMap<String, BTreeMap<PartitionIndex, OffsetCommitValue>>>,
}

/// The action to take once a decision's records are durable.
#[derive(Debug)]
pub enum GroupCompletion {
    /// Send the response.
    Answer(Token, GroupResponse),
    /// A step of a rebalance.
    Rebalance(RebalanceCompletion),
    /// Continue the retention check, because the last round did not reach the last group.
    GoOnExpiring,
}

pub(crate) type Decision = crate::core::Decision<GroupCoordinator>;

/// The groups whose state one partition of `__consumer_offsets` holds.
#[derive(Default)]
pub struct GroupCoordinator {
    config: GroupConfig,
    replicated: Replicated,
    /// Changed by replay alone.
    pending_offsets: PendingOffsets,
    /// Changed by replay alone.
    offset_index: OffsetIndex,
    offset_expiry: OffsetExpiry,
    /// Every group with stored members or a rebalance in progress. Excludes groups that have only offsets.
    live: BTreeMap<String, ClassicGroup>,
    consumers: ConsumerGroups,
    shares: ShareGroups,
    streams: StreamsGroups,
    /// Groups whose offsets were deleted. As in Kafka, they exist at least until the next retention check.
    emptied: BTreeSet<String>,
    timers: Timers,
    history: History,
    observation: Option<Observation>,
    paces: Paces,
}

impl GroupCoordinator {
    #[must_use]
    pub fn new(config: GroupConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// The replicated state, for tests and tools.
    #[must_use]
    pub fn replicated(&self) -> &Replicated {
        &self.replicated
    }

    /// Whether the group is live, is stored, or has offsets.
    fn exists(&self, group_id: &str) -> bool {
        self.live.contains_key(group_id)
            || self.replicated.groups.contains_key(group_id)
            || self.replicated.offsets.contains_key(group_id)
            || self.pending_offsets.has_group(group_id)
            || self.consumers.contains(group_id)
            || self.shares.contains(group_id)
            || self.streams.contains(group_id)
            || self.emptied.contains(group_id)
    }

    fn is_consumer_group(&self, group_id: &str) -> bool {
        self.consumer_group(group_id).is_some()
    }

    fn put_offset(&mut self, key: OffsetKey, value: Option<OffsetCommitValue>) {
        let before = self.replicated.offset(&key);
        match &value {
            Some(value) if before.is_some_and(|before| before.offset == value.offset) => {}
            Some(value) => self.paces.on_moved(&key, value.commit_timestamp),
            None => self.paces.on_deleted(&key),
        }
        let before = before.map(|value| value.topic_id);
        self.offset_index.update(&key, before, value.as_ref().map(|value| value.topic_id));
        self.replicated.put_offset(key, value);
    }
}

impl Coordinator for GroupCoordinator {
    type Event = GroupEvent;
    type Response = GroupResponse;
    type Completion = GroupCompletion;

    fn replay(&mut self, record: &LogRecord) -> Result<(), RecordError> {
        match GroupRecord::decode(record)? {
            Some(GroupRecord::OffsetCommit { group_id, topic, partition, value }) => {
                let key = (group_id, topic, partition);
                match value {
                    Some(_) => self.pending_offsets.supersede(&key),
                    None => self.pending_offsets.remove(&key),
                }
                self.put_offset(key, value);
            }
            Some(GroupRecord::GroupMetadata { group_id, value: Some(value) }) => {
                if self.is_consumer_group(&group_id) {
                    // A downgrade.
                    self.live.insert(group_id.clone(), ClassicGroup::from_stored(&group_id, &value));
                }
                self.replicated.groups.insert(group_id, value);
            }
            Some(GroupRecord::GroupMetadata { group_id, value: None }) => {
                // A tombstone is written for an empty or an upgraded group. Neither has pending requests.
                if self.consumers.contains(&group_id)
                    || self.live.get(&group_id).is_some_and(|group| group.state == GroupState::Empty)
                {
                    self.live.remove(&group_id);
                }
                self.replicated.groups.remove(&group_id);
                self.emptied.remove(&group_id);
            }
            None => {
                if let Some((group_id, record)) = ConsumerGroupRecord::decode(record)? {
                    self.consumers.replay(group_id, record);
                } else if let Some((group_id, record)) = ShareGroupRecord::decode(record)? {
                    self.shares.replay(group_id, record);
                } else if let Some((group_id, record)) = StreamsGroupRecord::decode(record)? {
                    self.streams.replay(group_id, record);
                }
            }
        }
        Ok(())
    }

    fn replay_transactional(&mut self, producer_id: ProducerId, record: &LogRecord) -> Result<(), RecordError> {
        let Some(GroupRecord::OffsetCommit { group_id, topic, partition, value: Some(value) }) =
            GroupRecord::decode(record)?
        else {
            return self.replay(record);
        };
        self.pending_offsets.insert(producer_id, (group_id, topic, partition), value);
        Ok(())
    }

    fn replay_marker(&mut self, producer_id: ProducerId, committed: bool) {
        for (key, value) in self.pending_offsets.end_transaction(producer_id, committed) {
            self.put_offset(key, Some(value));
        }
    }

    /// Every stored member gets a new session, because session timers are not replicated.
    fn loaded(&mut self, now: Now) -> Decision {
        self.live = self
            .replicated
            .groups
            .iter()
            .map(|(group_id, stored)| (group_id.clone(), ClassicGroup::from_stored(group_id, stored)))
            .collect();
        self.paces.is_loaded = true;
        self.observe_load(now);
        self.schedule_retention(now);
        self.restart_consumer_sessions(now);
        self.restart_share_sessions(now);
        self.restart_streams_sessions(now);
        self.restart_sessions(now)
    }

    fn handle(&mut self, event: GroupEvent, now: Now) -> Decision {
        match event {
            GroupEvent::JoinGroup { token, caller, request, new_member } => {
                let decision = self.join_group(token, &caller, &request, new_member, now);
                self.observe_join(token, &caller, &request, &decision, now);
                decision
            }
            GroupEvent::SyncGroup { token, request } if self.is_consumer_group(&request.group_id) => {
                self.sync_consumer_group(token, &request, now)
            }
            GroupEvent::Heartbeat { token, request } if self.is_consumer_group(&request.group_id) => {
                self.classic_heartbeat_in_consumer_group(token, &request, now)
            }
            GroupEvent::LeaveGroup { token, request } if self.is_consumer_group(&request.group_id) => {
                self.leave_consumer_group(token, &request, now)
            }
            GroupEvent::SyncGroup { token, request } => self.sync_group(token, &request, now),
            GroupEvent::Heartbeat { token, request } => self.heartbeat(token, &request, now),
            GroupEvent::LeaveGroup { token, request } => self.leave_group(token, &request, now),
            GroupEvent::OffsetCommit { token, caller, request } => {
                self.offset_commit(token, CommitKind::Plain { version: caller.version }, &request, now)
            }
            GroupEvent::OffsetFetch { token, request } => self.offset_fetch(token, request, PendingPolicy::Ignore),
            GroupEvent::OffsetDelete { token, request } => self.offset_delete(token, &request),
            GroupEvent::DescribeGroups { token, version, group_ids } => {
                self.describe_groups(token, version, &group_ids)
            }
            GroupEvent::ListGroups { token, states_filter, types_filter } => {
                self.list_groups(token, &states_filter, &types_filter)
            }
            GroupEvent::DeleteGroups { token, group_ids } => self.delete_groups(token, group_ids),
            GroupEvent::CommittedOffsets { token, limit } => self.committed_offsets(token, limit),
            GroupEvent::TopicsDeleted { exists } => {
                self.schedule_share_cleanup(now);
                self.delete_offsets_of_missing_topics(exists, now)
            }
        }
    }

    fn complete(&mut self, completion: GroupCompletion, result: Result<(), ErrorCode>, now: Now) -> Decision {
        match completion {
            GroupCompletion::Answer(token, response) => {
                let outcome = result.map(|()| response).map_err(client_error_of_failed_append);
                Decision { replies: vec![Reply { token, outcome }], ..Decision::nothing() }
            }
            GroupCompletion::Rebalance(completion) => self.complete_rebalance_step(completion, result, now),
            GroupCompletion::GoOnExpiring => {
                self.continue_retention(result, now);
                Decision::nothing()
            }
        }
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.timers.next_deadline_ms()
    }

    fn begin_expiry(&mut self, now: Now) {
        self.timers.schedule(Timer::Retention, now.monotonic_ms);
    }

    fn is_expiring(&self) -> bool {
        self.offset_expiry.last_examined.is_some()
    }

    fn set_deletion_time(&mut self, time: TimestampMs) {
        self.offset_expiry.deletion_time = Some(time);
    }

    fn expire(&mut self, now: Now) -> Option<Decision> {
        let timer = self.timers.pop_expired(now.monotonic_ms)?;
        Some(match timer {
            Timer::Session { group_id, member_id } if self.is_consumer_group(&group_id) => {
                self.expire_consumer(Timer::session(&group_id, &member_id), &group_id, &member_id, now)
            }
            Timer::Rebalance { group_id, member_id } => self.expire_consumer_rebalance(&group_id, &member_id, now),
            Timer::Downgraded { group_id } => self.rebalance_if_downgraded(&group_id, now),
            Timer::Session { group_id, member_id } => self.expire_session(&group_id, &member_id, now),
            Timer::Join { group_id } => self.expire_join(&group_id, now),
            Timer::Sync { group_id } => self.expire_sync(&group_id, now),
            Timer::ShareSession { group_id, member_id } => self.expire_share_member(group_id, &member_id, now),
            Timer::DeletedShareTopics { group_id } => self.delete_orphaned_share_partitions(group_id, now),
            Timer::StreamsSession { group_id, member_id } => {
                self.expire_streams_member(Timer::streams_session(&group_id, &member_id), &group_id, &member_id, now)
            }
            Timer::StreamsRevocation { group_id, member_id } => {
                self.expire_streams_revocation(&group_id, &member_id, now)
            }
            Timer::StreamsInitialDelay { .. } => Decision::nothing(),
            Timer::Retention => self.expire_offsets(now),
            Timer::DeletedTopics => self.delete_orphaned_offsets(now),
        })
    }

    fn take_events(&mut self) -> Vec<Event> {
        self.explanations()
    }

    fn unload(&mut self) -> Vec<Reply<GroupResponse>> {
        let groups = std::mem::take(&mut self.live);
        self.timers = Timers::default();
        let waiting = groups.into_values().flat_map(|group| group.members.into_values());
        waiting
            .flat_map(|member| [member.awaiting_join, member.awaiting_sync])
            .flatten()
            .map(|token| Reply { token, outcome: Err(ErrorCode::NotCoordinator) })
            .collect()
    }
}

impl Replicated {
    fn offset(&self, (group_id, topic, partition): &OffsetKey) -> Option<&OffsetCommitValue> {
        self.offsets.get(group_id)?.get(topic)?.get(partition)
    }

    fn put_offset(&mut self, (group_id, topic, partition): OffsetKey, value: Option<OffsetCommitValue>) {
        if let Some(value) = value {
            self.offsets.entry(group_id).or_default().entry(topic).or_default().insert(partition, value);
            return;
        }
        let Some(topics) = self.offsets.get_mut(&group_id) else { return };
        if let Some(partitions) = topics.get_mut(&topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                topics.remove(&topic);
            }
        }
        if topics.is_empty() {
            self.offsets.remove(&group_id);
        }
    }
}

impl fmt::Debug for GroupEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::JoinGroup { .. } => "JoinGroup",
            Self::SyncGroup { .. } => "SyncGroup",
            Self::Heartbeat { .. } => "Heartbeat",
            Self::LeaveGroup { .. } => "LeaveGroup",
            Self::OffsetCommit { .. } => "OffsetCommit",
            Self::OffsetFetch { .. } => "OffsetFetch",
            Self::OffsetDelete { .. } => "OffsetDelete",
            Self::DescribeGroups { .. } => "DescribeGroups",
            Self::ListGroups { .. } => "ListGroups",
            Self::DeleteGroups { .. } => "DeleteGroups",
            Self::CommittedOffsets { .. } => "CommittedOffsets",
            Self::TopicsDeleted { .. } => "TopicsDeleted",
        })
    }
}
