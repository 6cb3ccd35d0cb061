//! Elections that replace a working leader, and must keep the records that it has acknowledged with `acks=1`.
//!
//! [`super::partition_update`] keeps such a leader, and records its successor in the image. The leader then
//! acknowledges only committed records, waits until the successor has the earlier ones, and confirms that by proposing
//! its ISR. Each change of the plan raises the partition epoch, which voids an earlier confirmation.
//!
//! A reassignment and a maintenance need no record, because the leader sees them in the image. A leader that stops waits
//! in the same way before it asks for its controlled shutdown.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, LeaderEpoch, TopicPartition, mutation};

use crate::controller::draft::Draft;
use crate::features::CONTROLLER_VERSION;
use crate::image::ClusterImage;

/// How long a successor may take to catch up. Meanwhile `acks=1` is as slow as `acks=all`.
const MAX_WAIT_MS: i64 = 5000;

/// Below this level a leader may not know the record, so it is replaced at once.
pub(in crate::controller) fn are_enabled(image: &ClusterImage) -> bool {
    CONTROLLER_VERSION.level(image) >= 4 && !mutation::is_off("planned-election")
}

/// When this controller first saw each planned election.
#[derive(Debug, Default)]
pub(in crate::controller) struct PlannedElections {
    seen_ms: BTreeMap<(TopicPartition, LeaderEpoch), i64>,
}

impl PlannedElections {
    /// Gives up the elections that their leaders have not confirmed in time.
    pub(in crate::controller) fn cancel_overdue(&mut self, draft: &mut Draft<'_>, now_ms: i64) {
        let known = std::mem::take(&mut self.seen_ms);
        for &id in draft.image.successors.clone().keys() {
            let mut update = draft.update(id);
            let election = (id, update.target.leader_epoch);
            let seen_ms = known.get(&election).copied().unwrap_or(now_ms);
            if now_ms - seen_ms < MAX_WAIT_MS {
                self.seen_ms.insert(election, seen_ms);
            } else {
                // A leader without space must go, so another follower gets its turn.
                let leader = update.target.leader;
                let overdue = update.successor;
                let must_go = leader.is_some_and(|leader| draft.is_full(leader, id));
                let mut others = update.target.isr.iter().copied().filter(|it| ![leader, overdue].contains(&Some(*it)));
                update.successor = others.next().filter(|_| must_go);
                draft.apply(update);
            }
        }
    }
}

/// Elects the followers that a stopping broker has named. The draft must show that it stops.
///
/// Such an election may still lose records, as may the next one if the successor stops too.
pub(in crate::controller) fn elect_successors(
    draft: &mut Draft<'_>,
    stopping: BrokerId,
    successors: &[(TopicPartition, BrokerId)],
) {
    for &(id, successor) in successors {
        if draft.image.partition(id.topic_id, id.partition).is_some_and(|it| it.leader == Some(stopping)) {
            let mut update = draft.update(id);
            update.successor = Some(successor);
            update.keep_former_leaders_tail();
            draft.apply(update);
        }
    }
}
