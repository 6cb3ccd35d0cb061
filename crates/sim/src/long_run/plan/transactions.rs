//! The transactional workload of a plan. It has its own topics and generator, so it does not change a seed's faults.

use std::fmt;

use super::random::Draw;
use super::{DELETE_RETENTION, TopicKind, TopicPlan};

/// Writers fill the input topic in transactions, and a KIP-848 group copies it to the output topic exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionPlan {
    /// Every record has its own key, so compaction may remove only aborted records and markers.
    pub is_compacted: bool,
    pub assignor: &'static str,
    pub state_partitions: i32,
}

impl TransactionPlan {
    pub const INPUT: &str = "txn-input";
    pub const OUTPUT: &str = "txn-output";
    pub const PARTITIONS: i32 = 2;

    /// Only odd seeds have the workload, which halves its cost.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        let mut draw = Draw::new(seed ^ 0x7478_6e73);
        (seed % 2 == 1).then(|| Self {
            is_compacted: draw.one_in(3),
            assignor: draw.choose(&["uniform", "range"]),
            state_partitions: draw.choose(&[1, 2]),
        })
    }

    #[must_use]
    pub fn topics(&self) -> [TopicPlan; 2] {
        let kind = if self.is_compacted { TopicKind::Compacted } else { TopicKind::Kept };
        [Self::INPUT, Self::OUTPUT].map(|name| TopicPlan {
            name: name.to_owned(),
            kind,
            partitions: Self::PARTITIONS,
            replication_factor: 3,
            min_insync_replicas: 2,
            configs: vec![
                ("min.insync.replicas", "2".to_owned()),
                ("segment.ms", "10000".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("cleanup.policy", if self.is_compacted { "compact" } else { "delete" }.to_owned()),
                ("delete.retention.ms", DELETE_RETENTION.as_millis().to_string()),
            ],
        })
    }

    #[must_use]
    pub fn broker_properties(&self) -> [(&'static str, String); 5] {
        [
            ("transaction.state.log.num.partitions", self.state_partitions),
            ("group.consumer.min.session.timeout.ms", 6_000),
            ("group.consumer.session.timeout.ms", 6_000),
            ("group.consumer.min.heartbeat.interval.ms", 1_500),
            ("group.consumer.heartbeat.interval.ms", 1_500),
        ]
        .map(|(name, value)| (name, value.to_string()))
    }
}

impl fmt::Display for TransactionPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_compacted, assignor, state_partitions } = self;
        write!(formatter, "{state_partitions} state partitions, {assignor} assignor, compacted: {is_compacted}")
    }
}
