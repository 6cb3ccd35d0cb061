//! Decides which voter forms the quorum from its copy of Kafka's metadata log.
//!
//! Every node reports to every voter. The logs no longer change, so all voters that have all reports choose the same one.
//! Brokers report too, so that no directory changes before every node has passed its checks.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::BrokerId;

use crate::LogEnd;

/// What a node has found in its own directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub cluster_id: String,
    pub log_end: LogEnd,
    /// From a broker's properties file. 0 for a controller.
    pub min_insync_replicas: i32,
    /// The nodes that the operator has declared lost.
    pub lost: BTreeSet<BrokerId>,
}

/// Why this node does not form the quorum now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Wait {
    #[error("a voter forms the quorum once all nodes have started; if one has exited, its log says why")]
    NoVoter,
    #[error(
        "node {0} has not reported. Start it with vltava.import.kafka=true, or see its log. If its disks are gone for \
         good, set vltava.import.lost.nodes on all nodes"
    )]
    Silent(BrokerId),
    #[error("node {0} has the data of another cluster; check its directories")]
    OtherCluster(BrokerId),
    #[error("node {0} has another value of vltava.import.lost.nodes; set the same on all nodes")]
    OtherLostNodes(BrokerId),
    #[error("voter {0} has the most recent metadata log, and forms the quorum; if it has exited, its log says why")]
    OtherFounder(BrokerId),
    #[error(
        "a majority of the voters is lost, and broker {0} has a more recent metadata log than the rest. Stop this node, \
         and replace its __cluster_metadata-0 with a copy of that broker's"
    )]
    BrokerIsAhead(BrokerId),
}

/// Succeeds if `own_id` forms the quorum, with the highest `min.insync.replicas` of any broker. `reports` has its own.
/// `voters` and `brokers` are those of its metadata.
pub fn decide(
    own_id: BrokerId,
    reports: &BTreeMap<BrokerId, Report>,
    voters: &BTreeSet<BrokerId>,
    brokers: &BTreeSet<BrokerId>,
) -> Result<i32, Wait> {
    let own = reports.get(&own_id).filter(|own| voters.contains(&own_id) && !own.lost.contains(&own_id));
    let own = own.ok_or(Wait::NoVoter)?;
    for (id, report) in reports.iter().filter(|(id, _)| voters.contains(id) || brokers.contains(id)) {
        if report.cluster_id != own.cluster_id {
            return Err(Wait::OtherCluster(*id));
        }
        if report.lost != own.lost {
            return Err(Wait::OtherLostNodes(*id));
        }
    }
    // The lowest id comes last, and so wins a tie.
    let ends_of = |nodes: &BTreeSet<BrokerId>| {
        let end = |id: &BrokerId| reports.get(id).map(|report| (*id, report.log_end)).ok_or(Wait::Silent(*id));
        nodes.difference(&own.lost).map(end).collect::<Result<Vec<_>, _>>().map(|ends| ends.into_iter().rev())
    };
    let survivors = ends_of(voters)?;
    let has_majority = survivors.len() * 2 > voters.len();
    if let Some((founder, _)) = survivors.max_by_key(|(_, end)| *end).filter(|(id, _)| *id != own_id) {
        return Err(Wait::OtherFounder(founder));
    }
    match ends_of(brokers)?.max_by_key(|(_, end)| *end) {
        Some((broker, end)) if !has_majority && own.log_end < end => Err(Wait::BrokerIsAhead(broker)),
        _ => {
            let of_cluster = reports.values().filter(|report| report.cluster_id == own.cluster_id);
            Ok(of_cluster.map(|report| report.min_insync_replicas).fold(1, i32::max))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> BTreeSet<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn report(id: i32, (epoch, offset): (i32, i64), lost: &[i32]) -> (BrokerId, Report) {
        let cluster_id = "a".to_owned();
        let log_end = LogEnd { epoch, offset };
        (BrokerId(id), Report { cluster_id, log_end, min_insync_replicas: id / 2, lost: ids(lost) })
    }

    fn decision(own: i32, reports: &[(BrokerId, Report)]) -> Result<i32, Wait> {
        decide(BrokerId(own), &reports.iter().cloned().collect(), &ids(&[1, 2, 3]), &ids(&[3, 4]))
    }

    #[test]
    fn exactly_one_voter_with_the_most_recent_log_forms_the_quorum() {
        let ends = [(1, 9), (2, 4), (2, 5)];
        for choice in 0..27 {
            let chosen = [choice % 3, choice / 3 % 3, choice / 9];
            let mut reports = Vec::from_iter((1..).zip(chosen).map(|(id, end)| report(id, ends[end], &[])));
            reports.push(report(4, (3, 0), &[]));
            let founders = Vec::from_iter((1..=4).filter(|id| decision(*id, &reports) == Ok(2)));
            let best = chosen.iter().position(|end| Some(end) == chosen.iter().max()).unwrap();
            assert_eq!(founders, [best as i32 + 1]);
            for silent in 0..4 {
                let heard = [&reports[..silent], &reports[silent + 1..]].concat();
                assert!((1..=4).all(|id| decision(id, &heard).is_err()));
            }
        }
    }

    #[test]
    fn only_a_choice_that_all_nodes_share_ends_the_wait_for_a_lost_one() {
        let with = |lost: &[i32], of_last: &[i32]| [report(3, (1, 5), lost), report(4, (1, 6), of_last)];
        assert_eq!(decision(3, &with(&[1], &[1])), Err(Wait::Silent(BrokerId(2))));
        assert_eq!(decision(3, &with(&[1, 2], &[1])), Err(Wait::OtherLostNodes(BrokerId(4))));
        assert_eq!(decision(3, &with(&[1, 2], &[1, 2])), Err(Wait::BrokerIsAhead(BrokerId(4))));
        assert_eq!(decision(3, &[&with(&[1], &[1])[..], &[report(2, (1, 4), &[1])]].concat()), Ok(2));
        assert_eq!(decision(3, &with(&[3], &[3])), Err(Wait::NoVoter));
    }
}
