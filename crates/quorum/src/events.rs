//! The events of the quorum itself. `vltava_metadata::events` has those of the controller's decisions.

use vltava_types::event::{Category, Event, EventKind};

use crate::raft::types::broker_id;

const CONTROLLER_ELECTED: EventKind = EventKind::info("controller-elected", Category::Cluster);
const VOTERS_CHANGED: EventKind = EventKind::info("voters-changed", Category::Cluster);

pub(crate) enum QuorumEvent {
    /// `predecessor` is the last leader that this node or a voter has heard from since its start.
    ControllerElected {
        node_id: u64,
        term: u64,
        predecessor: Option<u64>,
        silent_ms: u128,
    },
    VoterAdded(u64),
    VoterRemoved(u64),
}

impl From<QuorumEvent> for Event {
    fn from(event: QuorumEvent) -> Self {
        let voter = |id, text| Self::new(VOTERS_CHANGED, format!("node {id} {text}")).with_brokers([broker_id(id)]);
        match event {
            QuorumEvent::ControllerElected { node_id, term, predecessor, silent_ms } => {
                let mut event =
                    Self::new(CONTROLLER_ELECTED, format!("node {node_id} is the active controller in term {term}"))
                        .with_brokers([broker_id(node_id)])
                        .with_detail("term", term);
                if let Some(id) = predecessor.filter(|id| *id != node_id) {
                    event.message += &format!(", after node {id}, which was last heard {silent_ms} ms ago");
                    event = event.with_brokers([broker_id(id)]).with_detail("predecessor", id);
                }
                event
            }
            QuorumEvent::VoterAdded(id) => voter(id, "became a voter: it is meant to vote, and has the metadata log"),
            QuorumEvent::VoterRemoved(id) => voter(id, "is no longer a voter: it was removed from the recorded voters"),
        }
    }
}
