//! The events of a broker's registration and state, and of the voters.

use vltava_types::BrokerId;
use vltava_types::event::{Category, Event, EventKind};

use super::ids;
use crate::balancer::BrokerState;

const REGISTERED: EventKind = EventKind::info("broker-registered", Category::Cluster);
const UNCLEAN_RESTART: EventKind = EventKind::warning("unclean-restart", Category::Cluster);
const FENCED: EventKind = EventKind::warning("broker-fenced", Category::Cluster);
const UNFENCED: EventKind = EventKind::info("broker-unfenced", Category::Cluster);
const STOPPING: EventKind = EventKind::info("broker-stopping", Category::Cluster);
const STOPPED: EventKind = EventKind::info("broker-stopped", Category::Cluster);
const UNREGISTERED: EventKind = EventKind::info("broker-unregistered", Category::Cluster);
const STATE_CHANGED: EventKind = EventKind::info("broker-state-changed", Category::Cluster);
const VOTER_REPLACED: EventKind = EventKind::warning("voter-replaced", Category::Cluster);
const VOTE_MOVED: EventKind = EventKind::info("vote-moved", Category::Cluster);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BrokerEvent {
    Registered(Start),
    Fenced(Fencing),
    Unfenced,
    Stopping,
    /// It was fenced at the end of a controlled shutdown.
    Stopped,
    Unregistered,
    StateChanged(Option<BrokerState>),
    VoterReplaced {
        voters: Vec<BrokerId>,
        /// Otherwise its rack has too many voters.
        is_dead: bool,
    },
}

/// What a new incarnation's registration shows about its last run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    First,
    Clean,
    Unclean,
    MissingDirectory,
    NewDirectories,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fencing {
    SessionExpired { silent_ms: i64 },
    ProcessDead,
    Requested,
    LogDirsFailed,
}

impl BrokerEvent {
    pub(super) fn into_event(self, broker_id: BrokerId) -> Event {
        let event = |kind, text: &str| Event::new(kind, format!("broker {broker_id} {text}")).with_brokers([broker_id]);
        match self {
            Self::Registered(start) => {
                let (kind, cause, text) = match start {
                    Start::First => (REGISTERED, "new", "joined the cluster"),
                    Start::Clean => (REGISTERED, "clean-shutdown", "restarted after a clean shutdown"),
                    Start::Unclean => (UNCLEAN_RESTART, "unclean-shutdown", "restarted after an unclean shutdown"),
                    Start::MissingDirectory => {
                        (UNCLEAN_RESTART, "missing-log-dir", "restarted without one of its log directories")
                    }
                    Start::NewDirectories => {
                        (UNCLEAN_RESTART, "new-log-dirs", "restarted with new log directories, so its logs are lost")
                    }
                };
                event(kind, text).with_detail("cause", cause)
            }
            Self::Fenced(fencing) => {
                let fenced =
                    |cause, text: &str| event(FENCED, &format!("was fenced: {text}")).with_detail("cause", cause);
                match fencing {
                    Fencing::SessionExpired { silent_ms } => {
                        let text = format!(
                            "its session expired after {silent_ms} ms without a heartbeat; it is frozen, overloaded or cut off"
                        );
                        fenced("session-expired", &text).with_detail("silent_ms", silent_ms)
                    }
                    Fencing::ProcessDead => fenced("process-dead", "a probe found that its process has ended"),
                    Fencing::Requested => fenced(
                        "blocked",
                        "it asked for that, because a data thread is blocked or it cannot apply metadata",
                    ),
                    Fencing::LogDirsFailed => fenced("log-dirs-failed", "all its log directories have failed"),
                }
            }
            Self::Unfenced => event(UNFENCED, "was unfenced: it sends heartbeats and has the current metadata"),
            Self::Stopping => event(STOPPING, "began a controlled shutdown"),
            Self::Stopped => event(STOPPED, "was fenced at the end of its controlled shutdown"),
            Self::Unregistered => event(UNREGISTERED, "was unregistered on request"),
            Self::StateChanged(state) => {
                let (state, text) = match state {
                    Some(BrokerState::Maintenance) => ("maintenance", "is in maintenance"),
                    Some(BrokerState::Draining { .. }) => ("draining", "is being drained"),
                    None => ("active", "is no longer in maintenance or being drained"),
                };
                event(STATE_CHANGED, text).with_detail("state", state)
            }
            Self::VoterReplaced { voters, is_dead } => {
                let voters = ids(&voters);
                let (kind, action) = match is_dead {
                    true => (VOTER_REPLACED, format!("replaces voter {broker_id}, which is dead")),
                    false => (VOTE_MOVED, format!("moves the vote of node {broker_id} to a rack with fewer voters")),
                };
                let message = format!("the balancer {action}; the voters will be {voters}");
                Event::new(kind, message).with_brokers([broker_id]).with_detail("voters", voters)
            }
        }
    }
}
