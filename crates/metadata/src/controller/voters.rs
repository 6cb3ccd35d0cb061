//! AddRaftVoter and RemoveRaftVoter (KIP-853).
//!
//! The controller only records which nodes should vote. From then on that record replaces `controller.quorum.voters`, and
//! the quorum's leader changes Raft's membership to match it. A change therefore survives a change of leader.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, DirectoryId, ErrorCode};

use super::draft::error;
use super::{Controller, ControllerError, Decision};
use crate::features::CONTROLLER_VERSION;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// A missing voter may hold entries that a rolled-back voter has made this quorum forget. They may have assigned the next
/// leader epochs and blocks of producer ids, so a multiple of this many is skipped. The multiple depends on the voter,
/// because the forgotten entries were decided while another one was missing.
const SKIP_PER_VOTER: i32 = 1000;

/// A request to add or remove one voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// `ports` are those of the controller listeners that the request names.
    Add {
        node_id: BrokerId,
        directory_id: DirectoryId,
        ports: Vec<u16>,
    },
    Remove {
        node_id: BrokerId,
        directory_id: DirectoryId,
    },
}

/// A voter or learner, as the quorum's leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    pub directory_id: DirectoryId,
    /// The port of its controller listener.
    pub port: u16,
    /// Whether it votes, or will once it has caught up.
    pub is_voter: bool,
    /// Whether it is the leader, or has recently responded to the leader.
    pub is_live: bool,
    pub is_caught_up: bool,
}

impl VoterChange {
    /// Fails until the cluster has finalized the feature level that changes of voters need.
    pub fn check_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
        if CONTROLLER_VERSION.level(image) >= 1 {
            return Ok(());
        }
        let message = "Changing the voters needs controller.version 1. Run `vltava features upgrade`.";
        Err(error(ErrorCode::UnsupportedVersion, message))
    }

    /// The voters after this change.
    fn apply(
        &self,
        image: &ClusterImage,
        members: &BTreeMap<BrokerId, QuorumMember>,
    ) -> Result<BTreeSet<BrokerId>, ControllerError> {
        Self::check_enabled(image)?;
        let mut voters = Self::current_voters(image, members);
        match *self {
            Self::Add { node_id, directory_id, ref ports } => {
                if !voters.insert(node_id) {
                    return Err(error(ErrorCode::DuplicateVoter, format!("Node {node_id} is already a voter.")));
                }
                check_learner(image, node_id, members.get(&node_id), directory_id, ports)?;
            }
            Self::Remove { node_id, directory_id } => {
                // A voter that returned with an empty disk is briefly not a member, and then has no directory to
                // compare.
                let other =
                    members.get(&node_id).filter(|member| !is_directory_of(image, node_id, member, directory_id));
                if !voters.remove(&node_id) {
                    let message = format!("Node {node_id} with directory {directory_id} is not a voter.");
                    return Err(error(ErrorCode::VoterNotFound, message));
                }
                if let Some(QuorumMember { directory_id: actual, .. }) = other {
                    let message = format!("Node {node_id} votes with directory {actual}, not {directory_id}.");
                    return Err(error(ErrorCode::VoterNotFound, message));
                }
                if voters.is_empty() {
                    return Err(error(
                        ErrorCode::VoterNotFound,
                        format!("Cannot remove node {node_id}, the last voter."),
                    ));
                }
            }
        }
        Self::check_majority(&voters, members)?;
        Ok(voters)
    }

    pub(super) fn current_voters(
        image: &ClusterImage,
        members: &BTreeMap<BrokerId, QuorumMember>,
    ) -> BTreeSet<BrokerId> {
        if image.voters.is_empty() {
            members.iter().filter(|(_, member)| member.is_voter).map(|(id, _)| *id).collect()
        } else {
            BTreeSet::clone(&image.voters)
        }
    }

    /// Fails unless a majority of `voters` is running.
    pub(super) fn check_majority(
        voters: &BTreeSet<BrokerId>,
        members: &BTreeMap<BrokerId, QuorumMember>,
    ) -> Result<(), ControllerError> {
        // A voter that has not joined since a recovery is no part of Raft's majority.
        let joined = Vec::from_iter(voters.iter().filter_map(|id| members.get(id)));
        let live = joined.iter().filter(|member| member.is_live).count();
        if live * 2 <= joined.len() {
            let message = format!(
                "The quorum would lose its majority: only {live} of the {} voters after this change are running. \
                 Remove the voters that are gone first.",
                voters.len()
            );
            return Err(error(ErrorCode::InvalidRequest, message));
        }
        Ok(())
    }
}

impl Controller {
    /// Records that a voter has not been heard from since the quorum was last down. That holds until
    /// [`Controller::observe_quorum`] finds all voters live.
    pub const fn on_voter_unheard(&mut self) {
        self.sessions.may_be_rolled_back = true;
    }

    /// Sets the members on which the next requests are decided.
    pub fn observe_quorum(&mut self, members: BTreeMap<BrokerId, QuorumMember>) {
        let mut voters = members.values().filter(|member| member.is_voter).zip(1..);
        let missing =
            voters.find(|(voter, _)| !voter.is_live && (!voter.is_caught_up || self.sessions.may_be_rolled_back));
        self.sessions.may_be_rolled_back &= missing.is_some();
        self.sessions.skip_count = missing.map_or(0, |(_, rank)| rank * SKIP_PER_VOTER);
        self.quorum = members;
    }

    pub(super) fn change_voter(
        &self,
        image: &ClusterImage,
        change: &VoterChange,
    ) -> Decision<Result<(), ControllerError>> {
        match change.apply(image, &self.quorum) {
            Ok(voters) => Decision {
                records: vec![MetadataRecord::Voters { voters: voters.into_iter().collect() }],
                response: Ok(()),
            },
            Err(refused) => Decision { records: vec![], response: Err(refused) },
        }
    }
}

/// Also accepts the id of one of the node's log directories. Operators and Kafka's tool read the id from
/// `meta.properties`, and a log directory's id differs from the metadata log's.
fn is_directory_of(image: &ClusterImage, node_id: BrokerId, member: &QuorumMember, directory_id: DirectoryId) -> bool {
    member.directory_id == directory_id
        || image.broker(node_id).is_some_and(|broker| broker.log_dirs.contains(&directory_id))
}

/// As in Kafka, a node that is unreachable or has not caught up gets REQUEST_TIMED_OUT.
fn check_learner(
    image: &ClusterImage,
    node_id: BrokerId,
    member: Option<&QuorumMember>,
    directory_id: DirectoryId,
    ports: &[u16],
) -> Result<(), ControllerError> {
    let Some(member) = member.filter(|member| member.is_live && member.is_caught_up) else {
        let message = format!("Node {node_id} is not an observer that has caught up. Start it, and try again.");
        return Err(error(ErrorCode::RequestTimedOut, message));
    };
    if !is_directory_of(image, node_id, member, directory_id) {
        let message = format!("Node {node_id} runs with directory {}, not {directory_id}.", member.directory_id);
        return Err(error(ErrorCode::RequestTimedOut, message));
    }
    if !ports.contains(&member.port) {
        let message =
            format!("Node {node_id} listens for other nodes on port {}, which the request omits.", member.port);
        return Err(error(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use vltava_types::Uuid;

    use super::*;
    use crate::controller::ControllerConfig;

    const DIRECTORY: DirectoryId = DirectoryId(Uuid([1; 16]));
    const OTHER_DIRECTORY: DirectoryId = DirectoryId(Uuid([2; 16]));

    fn add(id: i32) -> VoterChange {
        VoterChange::Add { node_id: BrokerId(id), directory_id: DIRECTORY, ports: vec![9093] }
    }

    fn remove(id: i32) -> VoterChange {
        VoterChange::Remove { node_id: BrokerId(id), directory_id: DIRECTORY }
    }

    /// One letter for each node from 1: a `V`oter, a dead `v`oter, a `L`earner, a dead `l`earner, a learner that is `B`ehind.
    /// Returns the voters after all changes, or the first error.
    fn decide(nodes: &str, changes: &[VoterChange]) -> Result<Vec<i32>, ErrorCode> {
        let member = |letter: char| QuorumMember {
            directory_id: DIRECTORY,
            port: 9093,
            is_voter: letter.eq_ignore_ascii_case(&'v'),
            is_live: letter.is_uppercase(),
            is_caught_up: letter != 'B',
        };
        let mut controller = Controller::new(ControllerConfig::default());
        controller.observe_quorum((1..).map(BrokerId).zip(nodes.chars().map(member)).collect());
        let mut image = ClusterImage::default();
        image.replay_all(&controller.form_cluster(&image, "cluster"));
        for change in changes {
            let decision = controller.change_voter(&image, change);
            decision.response.map_err(|refused| refused.code)?;
            image.replay_all(&decision.records);
        }
        let mut restored = ClusterImage::default();
        restored.replay_all(&image.to_records());
        Ok(restored.voters.iter().map(|id| id.value()).collect())
    }

    #[test]
    fn a_dead_voter_is_replaced_in_either_order() {
        assert_eq!(decide("VVvL", &[add(4), remove(3)]), Ok(vec![1, 2, 4]));
        assert_eq!(decide("VVvL", &[remove(3), add(4)]), Ok(vec![1, 2, 4]));
    }

    #[test]
    fn a_change_that_would_lose_the_majority_is_refused() {
        assert_eq!(decide("VVv", &[remove(2)]), Err(ErrorCode::InvalidRequest));
        assert_eq!(decide("VVVvv", &[remove(1)]), Err(ErrorCode::InvalidRequest));
        assert_eq!(decide("VVV", &[remove(1), remove(2)]), Ok(vec![3]));
        assert_eq!(decide("VL", &[remove(1)]), Err(ErrorCode::VoterNotFound));
    }

    #[test]
    fn only_a_running_learner_that_has_caught_up_is_added() {
        assert_eq!(decide("VL", &[add(1)]), Err(ErrorCode::DuplicateVoter));
        assert_eq!(decide("VL", &[add(2), add(2)]), Err(ErrorCode::DuplicateVoter));
        for nodes in ["V", "Vl", "VB"] {
            assert_eq!(decide(nodes, &[add(2)]), Err(ErrorCode::RequestTimedOut), "{nodes}");
        }
        let described = |directory_id, port| VoterChange::Add { node_id: BrokerId(2), directory_id, ports: vec![port] };
        assert_eq!(decide("VL", &[described(OTHER_DIRECTORY, 9093)]), Err(ErrorCode::RequestTimedOut));
        assert_eq!(decide("VL", &[described(DIRECTORY, 9092)]), Err(ErrorCode::InvalidRequest));
    }

    #[test]
    fn only_a_voter_with_the_named_directory_is_removed() {
        assert_eq!(decide("VVL", &[remove(3)]), Err(ErrorCode::VoterNotFound));
        let other = VoterChange::Remove { node_id: BrokerId(2), directory_id: OTHER_DIRECTORY };
        assert_eq!(decide("VVL", &[other]), Err(ErrorCode::VoterNotFound));
    }

    #[test]
    fn nothing_changes_before_the_feature_is_finalized() {
        let refused = remove(1).apply(&ClusterImage::default(), &BTreeMap::new()).unwrap_err();
        assert_eq!(refused.code, ErrorCode::UnsupportedVersion);
    }
}
