//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology and assigns them.
//!
//! Epochs and reconciliation are those of consumer groups, with tasks in place of partitions. As there, an event edits a
//! copy of its group, the difference becomes the decision's records, and only their replay changes the stored group.
//!
//! The coordinator creates no topics. A heartbeat's result lists the missing internal topics for the broker.
//!
//! Invariant: a task is assigned as active only while no other member holds it as active, and in any role only while no
//! other member of its process holds it.

mod assignor;
mod converging;
mod describe;
mod endpoints;
mod heartbeat;
mod members;
mod partitioning;
mod request;
mod state;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use vltava_protocol::messages::StreamsGroupHeartbeatResponse;

use super::consumer::{EXPIRY_RETRY_MS, GroupError};
use super::epoch_group::EpochGroup as _;
use super::timers::Timer;
use super::{ClusterSnapshot, Decision, GroupCoordinator, GroupTimings};
use crate::core::Now;
use crate::records::streams_group::{InternalTopic, Task, Topology};
pub use partitioning::MISSING_INTERNAL_TOPICS;
use partitioning::Partitioning;
use state::StreamsGroup;

/// Every state of a streams group that exists.
const STATES: [&str; 5] = ["Empty", "NotReady", "Assigning", "Reconciling", "Stable"];

/// The settings of one streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsConfig {
    pub timings: GroupTimings,
    /// `group.streams.max.size`
    pub max_size: usize,
    pub initial_rebalance_delay_ms: i32,
    pub standby_replicas: usize,
    /// The client tags in which the processes with copies of a task should differ.
    pub rack_tags: Vec<String>,
    /// Only passed on to the members, like `acceptable_recovery_lag`.
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            timings: GroupTimings::default(),
            max_size: i32::MAX as usize,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            rack_tags: Vec::new(),
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
        }
    }
}

/// The result of a StreamsGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsHeartbeat {
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics to create, with their partition counts. If there are any, the response has
    /// [`MISSING_INTERNAL_TOPICS`] among its statuses.
    pub missing_topics: Arc<[InternalTopic]>,
}

/// The streams groups of one partition of `__consumer_offsets`.
#[derive(Default)]
pub(super) struct StreamsGroups {
    /// Changed by replay alone.
    pub stored: BTreeMap<String, StreamsGroup>,
    volatile: BTreeMap<String, Volatile>,
}

/// What a group loses in a failover, as in Kafka.
#[derive(Default)]
struct Volatile {
    /// The last partitioning, with its inputs: the topology and [`ClusterSnapshot::topics_version`].
    partitioning: Option<(Arc<Topology>, i64, Arc<Partitioning>)>,
    /// The first member that asked for the whole application to stop. Cleared when the group is empty.
    shutdown_requester: Option<String>,
    reported: BTreeMap<String, ReportedOffsets>,
}

/// The sums of changelog offsets that a member last reported for the state in its directory. All keys are active tasks.
#[derive(Default)]
struct ReportedOffsets {
    positions: BTreeMap<Task, i64>,
    ends: BTreeMap<Task, i64>,
}

impl StreamsGroups {
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.stored.keys()
    }

    /// The first group id in `range`.
    pub fn first_id(&self, range: (Bound<&str>, Bound<&str>)) -> Option<&String> {
        self.stored.range::<str, _>(range).next().map(|(group_id, _)| group_id)
    }

    pub fn contains(&self, group_id: &str) -> bool {
        self.stored.contains_key(group_id)
    }

    /// Reuses the last result while its inputs are the same.
    fn partitioning(
        &self,
        group_id: &str,
        topology: &Arc<Topology>,
        cluster: &ClusterSnapshot,
    ) -> Result<Arc<Partitioning>, GroupError> {
        match self.volatile.get(group_id).and_then(|volatile| volatile.partitioning.as_ref()) {
            Some((input, version, last)) if Arc::ptr_eq(input, topology) && *version == cluster.topics_version => {
                Ok(Arc::clone(last))
            }
            _ => Partitioning::derive(topology, &cluster.topics).map(Arc::new),
        }
    }

    /// Drops the volatile state of a member that is not stored.
    fn forget(&mut self, group_id: &str, member_id: &str) {
        if self.stored.get(group_id).is_none_or(|group| group.members.is_empty()) {
            self.volatile.remove(group_id);
        } else if let Some(volatile) = self.volatile.get_mut(group_id) {
            volatile.reported.remove(member_id);
        }
    }
}

impl GroupCoordinator {
    /// The streams group of this id. A classic group hides the records that an interrupted conversion left behind.
    pub(super) fn streams_group(&self, group_id: &str) -> Option<&StreamsGroup> {
        self.streams.stored.get(group_id).filter(|_| !self.live.contains_key(group_id))
    }

    fn require_streams_group(&self, group_id: &str) -> Result<&StreamsGroup, GroupError> {
        self.streams_group(group_id).ok_or_else(|| self.group_not_found(group_id, "streams"))
    }

    /// The number of groups in each state.
    pub(super) fn count_streams_groups(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::from(STATES.map(|state| (state, 0)));
        for group in self.streams.ids().filter_map(|group_id| self.streams_group(group_id)) {
            *counts.entry(group.state_name()).or_default() += 1;
        }
        counts
    }

    /// After a failover, every member's timeouts start again.
    pub(super) fn restart_streams_sessions(&mut self, now: Now) {
        let cluster = (self.consumers.cluster)();
        for (group_id, group) in &self.streams.stored {
            let session_timeout_ms = cluster.streams_config(group_id).timings.session_timeout_ms;
            for (member_id, member) in group.members.iter() {
                self.timers.schedule_after(Timer::streams_session(group_id, member_id), now, session_timeout_ms);
                if !member.current.revoking.is_empty() {
                    let timer = Timer::streams_revocation(group_id, member_id);
                    self.timers.schedule_after(timer, now, member.metadata.rebalance_timeout_ms);
                }
            }
        }
    }

    pub(super) fn expire_streams_revocation(&mut self, group_id: &str, member_id: &str, now: Now) -> Decision {
        let member = self.streams.stored.get(group_id).and_then(|group| group.members.get(member_id));
        if member.is_none_or(|member| member.current.revoking.is_empty()) {
            return Decision::nothing();
        }
        self.expire_streams_member(Timer::streams_revocation(group_id, member_id), group_id, member_id, now)
    }

    /// Removes the member whose `timer` has expired, also from a hidden group.
    pub(super) fn expire_streams_member(
        &mut self,
        timer: Timer,
        group_id: &str,
        member_id: &str,
        now: Now,
    ) -> Decision {
        let Some(group) = self.streams.stored.get(group_id).filter(|group| group.members.contains_key(member_id))
        else {
            // The log may have refused its join.
            self.streams.forget(group_id, member_id);
            return Decision::nothing();
        };
        let records = self.streams.changes(group_id, &group.without_member(member_id, now.wall_clock));
        self.observe_expiry(&timer, group_id, member_id, now);
        self.timers.schedule(timer, now.monotonic_ms + EXPIRY_RETRY_MS);
        Decision { records, key: Some(group_id.to_owned()), ..Decision::nothing() }
    }
}
