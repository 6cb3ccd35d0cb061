//! The events of partitions: their kinds, causes and wording.

use vltava_types::BrokerId;
use vltava_types::event::{Category, Event, EventKind};

use super::{ids, names};
use crate::balancer::Reason;

const ELECTED: EventKind = EventKind::info("leader-elected", Category::Cluster);
const UNCLEAN_ELECTION: EventKind = EventKind::warning("unclean-election", Category::Cluster);
const OFFLINE: EventKind = EventKind::warning("partitions-offline", Category::Cluster);
const STOPPED: EventKind = EventKind::info("partitions-stopped", Category::Cluster);
const ISR_SHRUNK: EventKind = EventKind::info("isr-shrunk", Category::Cluster);
const UNDER_MIN_ISR: EventKind = EventKind::warning("under-min-isr", Category::Cluster);
const ISR_EXPANDED: EventKind = EventKind::info("isr-expanded", Category::Cluster);
const MOVE_STARTED: EventKind = EventKind::info("move-started", Category::Cluster);
const MOVE_CANCELLED: EventKind = EventKind::info("move-cancelled", Category::Cluster);
const MOVE_COMPLETED: EventKind = EventKind::info("move-completed", Category::Cluster);

/// One change, and its cause. Partitions with equal ones share an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionEvent {
    pub(super) change: Change,
    pub(super) cause: Cause,
    /// The brokers that lose the leadership, their place in the ISR, or their replica.
    pub(super) from: Vec<BrokerId>,
    /// The brokers that gain it.
    pub(super) to: Vec<BrokerId>,
}

/// In the order in which simultaneous events are reported. `is_planned` means that only clean shutdowns have led to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Change {
    MoveStarted,
    MoveCancelled,
    Offline { is_planned: bool },
    UncleanElection,
    Elected,
    IsrShrunk,
    UnderMinIsr { is_planned: bool },
    IsrExpanded,
    MoveCompleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    Fenced(BrokerId),
    Shutdown(BrokerId),
    CleanRestart(BrokerId),
    UncleanRestart(BrokerId),
    Unregistered(BrokerId),
    LogFailed(BrokerId),
    FullDisk(BrokerId),
    Maintenance(BrokerId),
    Handover(BrokerId),
    Requested,
    Preferred,
    Move,
    EligibleReplica,
    LogComparison,
    DivergedLogs,
    NoCompleteReplica,
    CaughtUp,
    Balancer(Reason),
    MoveAbandoned,
    InternalTopic,
    /// This cause and the next three name the leader that has observed them.
    Lagging(BrokerId),
    NoStream(BrokerId),
    CutOff(BrokerId),
    SlowDisk(BrokerId),
}

/// How far a follower was behind its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Zero if the leader does not know the follower's log.
    pub offsets: i64,
    /// How long ago it last had every record.
    pub duration_ms: i64,
}

impl PartitionEvent {
    #[must_use]
    pub const fn new(change: Change, cause: Cause, from: Vec<BrokerId>, to: Vec<BrokerId>) -> Self {
        Self { change, cause, from, to }
    }

    /// The event of `count` partitions, still without their names.
    pub(super) fn into_event(self, count: usize, lag: Lag) -> Event {
        let partitions = format!("{count} partition{}", if count == 1 { "" } else { "s" });
        let from = names(&self.from);
        let to = names(&self.to);
        let clause = |brokers: &[BrokerId], word| match brokers {
            [] => String::new(),
            _ => format!(" {word} {}", names(brokers)),
        };
        let election = || format!("{to} took the leadership of {partitions}{}", clause(&self.from, "from"));
        let route = || format!("{partitions}{}{}", clause(&self.from, "from"), clause(&self.to, "to"));
        let what = match self.change {
            Change::Elected => election(),
            Change::UncleanElection => format!("{} in an unclean election, and may lack committed records", election()),
            Change::Offline { .. } => format!("no replica could take the leadership of {partitions} from {from}"),
            Change::IsrShrunk => format!("{from} left the ISR of {partitions}"),
            Change::UnderMinIsr { .. } => {
                format!("{from} left the ISR of {partitions}, which is below min.insync.replicas and rejects acks=all")
            }
            Change::IsrExpanded => format!("{to} joined the ISR of {partitions}"),
            Change::MoveStarted => format!("began to move replicas of {}", route()),
            Change::MoveCancelled => format!("cancelled the move of {}", route()),
            Change::MoveCompleted => format!("moved replicas of {}", route()),
        };
        let (cause, why, observer) = self.cause.describe();
        let mut event = Event::new(self.change.kind(), format!("{what}: {why}")).with_detail("cause", cause);
        for (name, brokers) in [("from", &self.from), ("to", &self.to)] {
            if !brokers.is_empty() {
                event = event.with_detail(name, ids(brokers));
            }
        }
        if lag.duration_ms > 0 {
            event.message += &format!("; it was behind for up to {} ms", lag.duration_ms);
            event = event.with_detail("lag_ms", lag.duration_ms);
            if lag.offsets > 0 {
                event.message += &format!(", by up to {} offsets", lag.offsets);
                event = event.with_detail("lag_offsets", lag.offsets);
            }
        }
        event.with_brokers(self.from.into_iter().chain(self.to).chain(observer))
    }
}

impl Change {
    pub(super) const fn kind(self) -> EventKind {
        match self {
            Self::MoveStarted => MOVE_STARTED,
            Self::MoveCancelled => MOVE_CANCELLED,
            Self::Offline { is_planned: true } => STOPPED,
            Self::Offline { is_planned: false } => OFFLINE,
            Self::UncleanElection => UNCLEAN_ELECTION,
            Self::Elected => ELECTED,
            Self::IsrShrunk | Self::UnderMinIsr { is_planned: true } => ISR_SHRUNK,
            Self::UnderMinIsr { is_planned: false } => UNDER_MIN_ISR,
            Self::IsrExpanded => ISR_EXPANDED,
            Self::MoveCompleted => MOVE_COMPLETED,
        }
    }
}

impl Cause {
    /// Its name for scripts, its text, and the broker that it names.
    fn describe(self) -> (&'static str, String, Option<BrokerId>) {
        let of = |name, id: BrokerId, text: &str| (name, format!("broker {id} {text}"), Some(id));
        let seen = |name, text: &str, id: BrokerId| (name, format!("{text} leader {id}"), Some(id));
        let plain = |name, text: &str| (name, text.to_owned(), None);
        match self {
            Self::Fenced(id) => of("fenced", id, "was fenced"),
            Self::Shutdown(id) => of("shutdown", id, "is shutting down"),
            Self::CleanRestart(id) => of("restart", id, "restarted"),
            Self::UncleanRestart(id) => of("unclean-restart", id, "restarted, and may have lost records"),
            Self::Unregistered(id) => of("unregistered", id, "was unregistered"),
            Self::LogFailed(id) => of("log-failed", id, "has a corrupt or missing log, or a failed or hung disk"),
            Self::FullDisk(id) => of("full-disk", id, "has a full log directory"),
            Self::Maintenance(id) => of("maintenance", id, "is in maintenance"),
            Self::Handover(id) => of("handover", id, "asked for a handover, because it is slow or cut off"),
            Self::Requested => plain("requested", "a client requested it"),
            Self::Preferred => plain("preferred", "leaderships return to the preferred replicas"),
            Self::Move => plain("move", "a move removes the former leader's replica"),
            Self::EligibleReplica => plain("eligible-replica", "a replica with every committed record is back"),
            Self::LogComparison => plain("log-comparison", "the controller compared the replicas' logs"),
            Self::DivergedLogs => plain("diverged-logs", "a replica has records that the leader lacks"),
            Self::NoCompleteReplica => plain("no-complete-replica", "no replica with a complete log was available"),
            Self::CaughtUp => plain("caught-up", "the replicas are in sync"),
            Self::Balancer(reason) => (reason.name(), format!("the balancer {}", goal(reason)), None),
            Self::MoveAbandoned => plain(
                "abandoned",
                "the target is down, full or withdrawn, or the source may have the only copy of records",
            ),
            Self::InternalTopic => plain("replication-factor", "the topic grows to its configured replication factor"),
            Self::Lagging(id) => seen("lagging", "it did not keep up with", id),
            Self::NoStream(id) => seen("no-stream", "it has no replication stream from", id),
            Self::CutOff(id) => seen("cut-off", "the network has cut it off from", id),
            Self::SlowDisk(id) => seen("slow-disk", "its flushes are much slower than those of", id),
        }
    }
}

const fn goal(reason: Reason) -> &'static str {
    match reason {
        Reason::Repair => "replaces the replicas of a dead broker or a failed log",
        Reason::Drain => "drains a broker",
        Reason::Return => "restores an operator's assignment",
        Reason::Racks => "spreads replicas over racks",
        Reason::FullDisk => "relieves a full disk",
        Reason::Bytes => "evens out disk usage",
        Reason::Replicas => "evens out replicas",
        Reason::Leaders => "evens out leaderships",
    }
}
