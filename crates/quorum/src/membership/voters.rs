//! The quorum's voters, as far as this node knows.

use std::collections::BTreeSet;

use vltava_metadata::quorum::Voters;

use super::identity::Identity;
use crate::raft::types::{RaftMetrics, broker_id};

pub(crate) fn current(identity: &Identity, metrics: &RaftMetrics) -> Voters {
    let mut sets = vec![identity.intended_voters()];
    sets.extend_from_slice(metrics.membership_config.membership().get_joint_config());
    sets.extend_from_slice(metrics.committed_membership_config.membership().get_joint_config());
    sets.retain(|set| !set.is_empty());
    sets.sort_unstable();
    sets.dedup();
    let all: BTreeSet<u64> = sets.iter().flatten().copied().collect();
    Voters {
        sets: sets.into_iter().map(|set| set.into_iter().map(broker_id).collect()).collect(),
        endpoints: all.into_iter().filter_map(|id| Some((broker_id(id), identity.endpoint_of(id)?))).collect(),
    }
}
