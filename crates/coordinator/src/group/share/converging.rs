//! A share group as the explanation of rebalances sees it. No member waits for another, but the partitions of one that
//! lags may have no reader.

use super::heartbeat::session;
use super::{ShareGroup, ShareGroups};
use crate::group::ClusterSnapshot;
use crate::group::explain::{Converging, Heartbeat, Lagging, Participant};

impl ShareGroups {
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.groups.keys()
    }

    pub fn converging(&self, group_id: &str) -> Option<&dyn Converging> {
        Some(self.groups.get(group_id)?)
    }
}

impl Converging for ShareGroup {
    fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn unsettled(&self, start: &str) -> Option<&String> {
        let mut members = self.members.range(start.to_owned()..).chain(self.members.range(..start.to_owned()));
        members.find(|(_, member)| member.assignment.epoch != self.metadata.epoch).map(|(member_id, _)| member_id)
    }

    fn participant(&self, member_id: &str) -> Option<Participant> {
        let metadata = &self.members.get(member_id)?.metadata;
        Some(Participant::new(member_id, None, &metadata.client_id, &metadata.client_host, 0))
    }

    fn has_instance(&self, _: Option<&str>) -> bool {
        false
    }

    fn is_resubscribed_by(&self, heartbeat: &Heartbeat<'_>) -> bool {
        heartbeat.changes_topics(&self.members[heartbeat.member_id].metadata.topics)
    }

    fn lagging(&self, group_id: &str) -> Vec<Lagging<'_>> {
        let lagging = self.members.iter().filter(|(_, member)| member.assignment.epoch != self.metadata.epoch);
        lagging.map(|(id, _)| Lagging { member_id: id, session: session(group_id, id), revocation: None }).collect()
    }

    fn session_timeout_ms(&self, cluster: &ClusterSnapshot, group_id: &str, _: &str) -> i32 {
        cluster.share_config(group_id).session_timeout_ms
    }
}
