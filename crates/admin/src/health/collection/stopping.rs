//! The few facts that decide whether some nodes can stop.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use vltava_client::{Admin, ClientError};

use super::reports::Collector;
use super::{
    DESCRIBE_CLUSTER, broker, brokers, cause, hidden_topics, partitions, quorum, reassignments, topic_configs,
};
use crate::health::facts::{Check, Facts, Gap, Quorum};
use crate::health::stopping::{StopError, StopImpact, nodes_in_racks};

/// Changes nothing. `nodes` are brokers or voters, and `quorum_wait` is as in [`Target`](super::Target).
pub async fn check_stop(
    admin: &mut Admin,
    nodes: &BTreeSet<i32>,
    quorum_wait: Duration,
) -> Result<StopImpact, StopError> {
    check_stop_with_racks(admin, nodes, &[], quorum_wait).await
}

/// As [`check_stop`], if all nodes in `racks` stop too.
pub async fn check_stop_with_racks(
    admin: &mut Admin,
    nodes: &BTreeSet<i32>,
    racks: &[String],
    quorum_wait: Duration,
) -> Result<StopImpact, StopError> {
    let mut facts = Facts::default();
    let mut nodes = nodes.clone();
    quorum(admin, quorum_wait, &mut facts).await;
    if !matches!(facts.quorum, Quorum::Lost) {
        brokers(admin, &mut facts).await;
        if !racks.is_empty() {
            let asked = Box::pin(Collector::new(admin.fork(), &facts).ask_controllers());
            let answers = asked.await;
            facts.controllers = answers.controllers;
            // Without its report, a controller's rack is unknown.
            facts.gaps.extend(answers.gaps.into_iter().map(|gap| Gap { check: Check::Quorum, ..gap }));
            nodes.extend(nodes_in_racks(&mut facts, racks)?);
        }
        partitions(admin, &mut facts).await;
        reassignments(admin, &mut facts).await;
        find_hidden_topics(admin, &nodes, &mut facts).await;
        facts.partitions.retain(|_, state| state.replicas.iter().any(|id| nodes.contains(id)));
        topic_configs(admin, &mut facts).await;
    }
    StopImpact::of(&facts, &nodes)
}

/// A topic that the user may not describe can suffer too. The gap does not name it.
async fn find_hidden_topics(admin: &mut Admin, nodes: &BTreeSet<i32>, facts: &mut Facts) {
    let known_gaps = facts.gaps.len();
    for id in nodes {
        let Some(live) = facts.brokers.get_mut(id).filter(|broker| !broker.is_fenced) else { continue };
        let described = timeout(admin.time_left() / 2, admin.describe_log_dirs(*id)).await;
        match described.unwrap_or(Err(ClientError::TimedOut.into())) {
            Ok(directories) => live.directories = Some(directories.iter().map(broker::directory).collect()),
            Err(error) => facts.add_gap(Check::Partitions, "", cause(error, DESCRIBE_CLUSTER)),
        }
    }
    hidden_topics(admin, facts).await;
    for gap in &mut facts.gaps[known_gaps..] {
        gap.subject = "topics that may be hidden".to_owned();
    }
}
