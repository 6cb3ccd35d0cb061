//! Finds the members that hold a group up now.

use std::cmp::Reverse;
use std::fmt;

use super::events::Span;
use super::{Converging, Participant, Repetition};
use crate::core::Now;
use crate::group::classic::{ClassicGroup, Member};
use crate::group::timers::Timer;
use crate::group::{GroupCoordinator, GroupState};

const MAX_BLOCKERS: usize = 5;

const SESSION: &str = "its session timeout";
const REBALANCE: &str = "its rebalance timeout (max.poll.interval.ms)";

/// Why a group does not come to rest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupTrouble {
    pub group_id: String,
    /// A few, and those waited for longest.
    pub blockers: Vec<Blocker>,
    pub blocker_count: usize,
    pub repetition: Option<Repetition>,
    /// How often clients have been refused, and the latest of them, if that goes on.
    pub refusals: Option<String>,
}

/// A member that a rebalance waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    member: Participant,
    /// What it has yet to do.
    step: &'static str,
    waited_ms: u64,
    timeout: &'static str,
    left_ms: u64,
}

impl GroupCoordinator {
    /// The trouble of one group, or of all. Members that have been waited for less than `min_wait_ms` do not count.
    pub(in crate::group) fn troubles(&mut self, only: Option<&str>, min_wait_ms: u64, now: Now) -> Vec<GroupTrouble> {
        self.conclude_observation();
        let group_ids = self.history.group_ids().filter(|group_id| only.is_none_or(|only| only == *group_id));
        group_ids.filter_map(|group_id| self.trouble(group_id, min_wait_ms, now)).collect()
    }

    fn trouble(&self, group_id: &str, min_wait_ms: u64, now: Now) -> Option<GroupTrouble> {
        let since_ms = self.history.rebalancing_since_ms(group_id);
        let (members, mut blockers) = match self.live.get(group_id) {
            Some(group) => (group.members.len(), self.classic_blockers(group, now).unwrap_or_default()),
            None => self.converging_group(group_id).map_or((0, vec![]), |group| {
                let blockers = since_ms.map(|since_ms| self.lagging_members(group_id, group, since_ms, now));
                (group.size(), blockers.unwrap_or_default())
            }),
        };
        blockers.retain(|blocker| blocker.waited_ms >= min_wait_ms);
        blockers.sort_by_key(|blocker| Reverse(blocker.waited_ms));
        let blocker_count = blockers.len();
        blockers.truncate(MAX_BLOCKERS);
        let repetition = self.history.repetition(group_id, members, now);
        let refusals = self.history.refusals(group_id).and_then(|it| it.describe(min_wait_ms, now.monotonic_ms));
        (blocker_count > 0 || repetition.is_some() || refusals.is_some()).then(|| GroupTrouble {
            group_id: group_id.to_owned(),
            blockers,
            blocker_count,
            repetition,
            refusals,
        })
    }

    fn classic_blockers(&self, group: &ClassicGroup, now: Now) -> Option<Vec<Blocker>> {
        let group_id = group.group_id.clone();
        let (step, timer, awaited): (_, _, Vec<&Member>) = match group.state {
            GroupState::PreparingRebalance => {
                let absent = group.members.values().filter(|member| member.awaiting_join.is_none());
                ("rejoin", Timer::Join { group_id }, absent.collect())
            }
            GroupState::CompletingRebalance => {
                let leader = group.leader.iter().filter(|leader| group.pending_sync.contains(*leader));
                let leader = leader.filter_map(|leader| group.members.get(leader));
                ("send the assignment as the leader", Timer::Sync { group_id }, leader.collect())
            }
            GroupState::Empty | GroupState::Stable => return None,
        };
        let waited_ms = u64::try_from(now.wall_clock.value() - group.current_state_timestamp?.value()).unwrap_or(0);
        let left_ms = self.time_left_ms(&timer, now)?;
        let rebalance = match group.uses_consumer_protocol() {
            true => "the rebalance timeout (the highest max.poll.interval.ms)",
            false => "the rebalance timeout",
        };
        let blocker = |member: &Member| {
            let session_left_ms = self.time_left_ms(&Timer::session(&group.group_id, &member.member_id), now);
            // Clients send three heartbeats or more in each session.
            let silent = session_left_ms.filter(|ms| *ms < left_ms && *ms < Span::of(member.session_timeout_ms).0 / 2);
            let (timeout, left_ms) = silent.map_or((rebalance, left_ms), |left_ms| (SESSION, left_ms));
            Blocker { member: member.participant(), step, waited_ms, timeout, left_ms }
        };
        Some(awaited.into_iter().map(blocker).collect())
    }

    fn lagging_members(&self, group_id: &str, group: &dyn Converging, since_ms: u64, now: Now) -> Vec<Blocker> {
        let cluster = (self.consumers.cluster)();
        let age_ms = now.monotonic_ms.saturating_sub(since_ms);
        let blockers = group.lagging(group_id).into_iter().filter_map(|lagging| {
            let member = group.participant(lagging.member_id)?;
            let (step, timeout, timeout_ms, timer) = match lagging.revocation {
                Some(timer) => ("give up its old assignment", REBALANCE, member.rebalance_timeout_ms, timer),
                None => {
                    let timeout_ms = group.session_timeout_ms(&cluster, group_id, lagging.member_id);
                    ("fetch its new assignment", SESSION, timeout_ms, lagging.session)
                }
            };
            let left_ms = self.time_left_ms(&timer, now)?;
            let waited_ms = Span::of(timeout_ms).0.saturating_sub(left_ms).min(age_ms);
            Some(Blocker { member, step, waited_ms, timeout, left_ms })
        });
        blockers.collect()
    }

    fn time_left_ms(&self, timer: &Timer, now: Now) -> Option<u64> {
        Some(self.timers.deadline_ms(timer)?.saturating_sub(now.monotonic_ms))
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, step, waited_ms, timeout, left_ms } = self;
        let waited = Span(*waited_ms);
        let left = Span(*left_ms);
        write!(formatter, "{member} has yet to {step}, for {waited} now; {timeout} ends in {left}")
    }
}
