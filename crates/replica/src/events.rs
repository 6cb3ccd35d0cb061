//! The events that a broker reports about its own log directories and leaderships.

use vltava_metadata::events::{Cause, Change, Lag, PartitionEvent};
use vltava_replication::{FollowerRemoval, RemovalCause};
use vltava_storage::{LogDir, StorageError};
use vltava_types::BrokerId;
use vltava_types::event::{Category, Event, EventKind};

const LOG_DIR_FAILED: EventKind = EventKind::warning("log-dir-failed", Category::Cluster);
const LOG_DIR_FULL: EventKind = EventKind::warning("log-dir-full", Category::Cluster);
const LOG_DIR_SLOW: EventKind = EventKind::warning("log-dir-slow", Category::Cluster);
const LOG_DIR_RECOVERED: EventKind = EventKind::info("log-dir-recovered", Category::Cluster);
const HANDED_OVER: EventKind = EventKind::warning("leadership-handed-over", Category::Cluster);

pub(crate) enum LogDirEvent<'a> {
    Failed(&'a StorageError),
    Full,
    HasSpace,
    Slow { lacks_cpu: bool },
    Fast,
}

impl LogDirEvent<'_> {
    pub fn at(self, log_dir: &LogDir) -> Event {
        let path = log_dir.path().display();
        let (kind, text) = match self {
            // The error's text has the path of a file, which may name a topic that the reader may not describe.
            Self::Failed(error) => {
                let cause = std::error::Error::source(error);
                (
                    LOG_DIR_FAILED,
                    format!("has failed: {}", cause.map_or_else(|| "I/O error".to_owned(), ToString::to_string)),
                )
            }
            Self::Full => (LOG_DIR_FULL, "is full, and rejects appends".to_owned()),
            Self::HasSpace => (LOG_DIR_RECOVERED, "has free space again".to_owned()),
            Self::Slow { lacks_cpu } => {
                let cause = if lacks_cpu { "the broker is short of CPU" } else { "its disk is slow" };
                (LOG_DIR_SLOW, format!("flushes much more slowly than other brokers': {cause}"))
            }
            Self::Fast => (LOG_DIR_RECOVERED, "is no longer slow".to_owned()),
        };
        Event::new(kind, format!("the log directory {path} {text}"))
            .with_detail("log_dir", path)
            .with_brokers(log_dir.meta_properties().map(|it| it.node_id))
    }
}

/// Still without its partitions.
pub(crate) fn handed_over(leader: BrokerId, reason: &str) -> Event {
    Event::new(HANDED_OVER, format!("broker {leader} handed over the leadership: {reason}")).with_brokers([leader])
}

pub(crate) fn follower_removed(leader: BrokerId, removal: FollowerRemoval) -> (PartitionEvent, Lag) {
    let cause = match removal.cause {
        RemovalCause::Lagging => Cause::Lagging(leader),
        RemovalCause::NoStream => Cause::NoStream(leader),
        RemovalCause::CutOff => Cause::CutOff(leader),
        RemovalCause::SlowDisk => Cause::SlowDisk(leader),
    };
    let change = if removal.is_under_min_isr { Change::UnderMinIsr { is_planned: false } } else { Change::IsrShrunk };
    let lag = Lag { offsets: removal.lag_offsets, duration_ms: removal.lag_ms };
    (PartitionEvent::new(change, cause, vec![removal.follower], vec![]), lag)
}
