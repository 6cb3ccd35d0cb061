//! A streams group as the explanation of rebalances sees it.

use super::members::Member;
use super::state::StreamsGroup;
use crate::group::ClusterSnapshot;
use crate::group::explain::{Converging, Heartbeat, Lagging, Participant};
use crate::group::timers::Timer;

impl Converging for StreamsGroup {
    fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn unsettled(&self, start: &str) -> Option<&String> {
        let mut members = self.members.range(start.to_owned()..).chain(self.members.range(..start.to_owned()));
        members
            .find(|(_, member)| {
                !member.current.is_away()
                    && (self.is_target_stale() || !member.current.is_reconciled(self.target.epoch))
            })
            .map(|(member_id, _)| member_id)
    }

    fn participant(&self, member_id: &str) -> Option<Participant> {
        let it = &self.members.get(member_id)?.metadata;
        let instance_id = it.instance_id.as_deref();
        Some(Participant::new(member_id, instance_id, &it.client_id, &it.client_host, it.rebalance_timeout_ms))
    }

    fn has_instance(&self, instance_id: Option<&str>) -> bool {
        self.members.instances.holder(instance_id).is_some()
    }

    /// The topology is the group's, and does not change.
    fn is_resubscribed_by(&self, _: &Heartbeat<'_>) -> bool {
        false
    }

    fn lagging(&self, group_id: &str) -> Vec<Lagging<'_>> {
        let is_lagging = |member: &Member| member.current.is_lagging(self.metadata.epoch, &member.target);
        let lagging = self.members.iter().filter(|(_, member)| is_lagging(member)).map(|(member_id, member)| Lagging {
            member_id,
            session: Timer::streams_session(group_id, member_id),
            revocation: (!member.current.revoking.is_empty()).then(|| Timer::streams_revocation(group_id, member_id)),
        });
        lagging.collect()
    }

    fn session_timeout_ms(&self, cluster: &ClusterSnapshot, group_id: &str, _: &str) -> i32 {
        cluster.streams_config(group_id).timings.session_timeout_ms
    }
}
