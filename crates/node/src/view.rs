//! What probes and metrics see of a running node.

use std::sync::Arc;

use tokio::sync::watch;
use vltava_broker::Broker;
use vltava_broker::lifecycle::BrokerState;
use vltava_broker::security::Security;
use vltava_metadata::ClusterImage;
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_quorum::Handle;
use vltava_types::BrokerId;

use super::metrics::KafkaNames;
use super::quorum_contact::QuorumContact;
use super::stuck_replicas;

/// A read-only view of a running node. Cheap to clone.
#[derive(Clone)]
pub struct NodeView {
    pub(super) node_id: BrokerId,
    pub(super) quorum: Handle,
    pub(super) quorum_contact: QuorumContact,
    pub(super) broker: Option<BrokerView>,
    pub(super) security: Arc<Security>,
    /// `None` if the metrics under Kafka's names are disabled.
    pub(super) kafka_names: Option<Arc<KafkaNames>>,
    pub(super) kafka_originals: super::KafkaOriginals,
}

/// The part of the view that only a node with the broker role has.
#[derive(Clone)]
pub(super) struct BrokerView {
    pub(super) broker: Arc<Broker>,
    pub(super) state: watch::Receiver<BrokerState>,
}

impl BrokerView {
    fn is_serving(&self) -> bool {
        *self.state.borrow() != BrokerState::Starting && self.broker.replicas.is_serving()
    }

    /// The lifecycle's state follows the session, which a broker can serve without.
    pub(super) fn effective_state(&self) -> BrokerState {
        let is_serving = self.is_serving();
        match *self.state.borrow() {
            BrokerState::Running if !is_serving => BrokerState::Fenced,
            BrokerState::Fenced if is_serving => BrokerState::Running,
            state => state,
        }
    }
}

/// Why a node is not ready. Clients should avoid it, and a rolling restart should wait for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unready {
    #[error(
        "the metadata quorum is lost: a majority of its voters is down or unreachable, and this node's metadata is stale"
    )]
    NoQuorum,
    #[error("the broker is not registered with the controller yet")]
    Starting,
    #[error("the controller has fenced the broker or has not unfenced it yet, or the broker's session has expired")]
    Fenced,
    #[error("the broker is shutting down")]
    ShuttingDown,
    #[error("{count} of its replicas are not in sync, {example} among them")]
    CatchingUp { count: usize, example: String },
}

/// What `/readyz` reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Why the node is not ready.
    pub problem: Option<String>,
    /// What needs an operator, each line with the cause and the remedy. A ready node can have them too.
    pub warnings: Vec<String>,
}

/// Who reads a node's health or metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Trusted,
    /// May not learn the names of topics, groups, users or clients.
    Anonymous,
}

impl NodeView {
    /// The broker, for the simulator's invariant checks.
    #[cfg(vltava_sim)]
    #[must_use]
    pub fn broker(&self) -> Option<&Arc<Broker>> {
        self.broker.as_ref().map(|running| &running.broker)
    }

    /// The newest image, for the simulator.
    #[cfg(vltava_sim)]
    #[must_use]
    pub fn image(&self) -> Arc<ClusterImage> {
        self.quorum.images().borrow().clone()
    }

    /// The controller as this node knows it, for the simulator.
    #[cfg(vltava_sim)]
    #[must_use]
    pub fn controller(&self) -> Option<BrokerId> {
        *self.quorum.leader().borrow()
    }

    /// Whether the node serves and all its replicas are in sync: only then may another broker be stopped.
    pub fn readiness(&self) -> Result<(), Unready> {
        let is_serving = self.broker.as_ref().is_some_and(BrokerView::is_serving);
        if !is_serving && self.is_quorum_lost() {
            return Err(Unready::NoQuorum);
        }
        let Some(running) = &self.broker else {
            return if self.quorum_contact.was_ever_confirmed() { Ok(()) } else { Err(Unready::NoQuorum) };
        };
        let image = self.quorum.images().borrow().clone();
        broker_readiness(running.effective_state(), &image, self.node_id)
    }

    /// [`NodeView::readiness`], and what else keeps the broker from taking writes.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health_for(Audience::Trusted)
    }

    /// What `audience` may know of [`NodeView::health`].
    #[must_use]
    pub fn health_for(&self, audience: Audience) -> Health {
        let problem = self.readiness().err().map(|unready| unready.text_for(audience));
        let mut health = Health { problem, warnings: vec![] };
        if let Some(leader) = self.quorum.refused_leader() {
            health.problem = Some(format!(
                "the metadata log of leader {leader} contradicts this node's, so this node's metadata is stale; see its log for the remedy"
            ));
        }
        let Some(running) = &self.broker else { return health };
        let replicas = &running.broker.replicas;
        if !replicas.has_writable_log_dir() {
            health.problem =
                Some("every log directory is full or has failed, so the broker takes no writes".to_owned());
        }
        if self.is_quorum_lost() {
            let lost = Unready::NoQuorum.to_string();
            if health.problem.as_ref() != Some(&lost) {
                health.warnings.push(format!("{lost}. Stop no broker until the quorum is back"));
            }
            if CONTROLLER_VERSION.level(&self.quorum.images().borrow()) < 3 {
                let limit = "below controller.version 3, replicated partitions take no writes without the quorum";
                health.warnings.push(limit.to_owned());
            }
            // Advice from stale metadata could be wrong, and no election is possible anyway.
            return health;
        }
        let image = self.quorum.images().borrow().clone();
        let warnings = stuck_replicas::warnings(&image, self.node_id, replicas);
        health.warnings = audience.details_or(warnings, "some of its replicas need an operator");
        health
    }

    /// Whether this node has had no contact with a leader that has a majority for several seconds. Its metadata is then
    /// stale.
    #[must_use]
    pub fn is_quorum_lost(&self) -> bool {
        self.quorum_contact.is_lost()
    }
}

impl Unready {
    fn text_for(&self, audience: Audience) -> String {
        match (self, audience) {
            (Self::CatchingUp { count, .. }, Audience::Anonymous) => format!("{count} of its replicas are not in sync"),
            _ => self.to_string(),
        }
    }
}

impl Audience {
    /// Replaces warnings that may have names with one summary, unless the audience is trusted.
    #[must_use]
    pub fn details_or(self, warnings: Vec<String>, summary: &str) -> Vec<String> {
        if self == Self::Trusted || warnings.is_empty() {
            return warnings;
        }
        vec![format!("{summary}; `vltava doctor` gives the causes and the remedies")]
    }
}

fn broker_readiness(state: BrokerState, image: &ClusterImage, node_id: BrokerId) -> Result<(), Unready> {
    match state {
        BrokerState::Starting => return Err(Unready::Starting),
        BrokerState::Fenced => return Err(Unready::Fenced),
        BrokerState::ShuttingDown | BrokerState::Stopped => return Err(Unready::ShuttingDown),
        BrokerState::Running => {}
    }
    // Two kinds of replica do not count. One that a reassignment is adding may take hours to catch up, and the
    // partition does not depend on it yet. One with no replica to catch up from would keep the broker unready forever,
    // and block every rolling restart.
    let mut behind = image.partitions_hosted_by(node_id).filter(|(_, partition)| {
        !partition.isr.contains(&node_id)
            && !partition.adding_replicas.contains(&node_id)
            && !stuck_replicas::has_lost_its_copies(partition)
    });
    let Some((first, _)) = behind.next() else { return Ok(()) };
    let topic = image.topic_name(first.topic_id).unwrap_or_default();
    Err(Unready::CatchingUp { count: 1 + behind.count(), example: format!("{topic}-{}", first.partition) })
}

#[cfg(test)]
mod tests {
    use vltava_broker::lifecycle::BrokerState;
    use vltava_metadata::{ClusterImage, MetadataRecord, PartitionRecord};
    use vltava_types::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId};

    use super::{Unready, broker_readiness};

    /// One topic whose partition 0 has replicas 1 and 2 and this ISR, as broker 2 sees it.
    fn check(state: BrokerState, isr: &[i32], expected: Result<(), &str>) {
        let topic_id = TopicId::from_random([1; 16]);
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut image = ClusterImage::default();
        image.replay(&MetadataRecord::Topic { topic_id, name: "events".to_owned() });
        image.replay(&MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition: PartitionIndex(0),
            replicas: ids(&[1, 2]),
            isr: ids(isr),
            eligible_leader_replicas: vec![],
            last_known_eligible_replicas: vec![],
            last_known_leader: None,
            adding_replicas: vec![],
            removing_replicas: vec![],
            leader: Some(BrokerId(1)),
            leader_recovering: false,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
        }));
        let readiness = broker_readiness(state, &image, BrokerId(2)).map_err(|unready: Unready| unready.to_string());
        assert_eq!(readiness, expected.map_err(str::to_owned));
    }

    #[test]
    fn a_broker_is_ready_when_it_runs_and_its_replicas_are_in_sync() {
        check(BrokerState::Running, &[1, 2], Ok(()));
        check(BrokerState::Running, &[1], Err("1 of its replicas are not in sync, events-0 among them"));
        check(BrokerState::Fenced, &[1, 2], Err(&Unready::Fenced.to_string()));
        check(BrokerState::ShuttingDown, &[1, 2], Err("the broker is shutting down"));
    }
}
