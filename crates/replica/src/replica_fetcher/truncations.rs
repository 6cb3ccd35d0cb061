//! Runs a fetcher's truncations and resets beside its stream, whose other partitions go on meanwhile.
//!
//! Invariant: a partition does not subscribe while its truncation waits or runs, not even in a later stream. The truncation
//! could otherwise remove records that the new subscription has acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use vltava_host::task;
use vltava_replication::LeaderMessageError;
use vltava_types::TopicPartition;

use crate::partition::{LeaderUpdateError, Partition};

/// A truncation mostly waits for syncs, of which a disk runs several at a time.
const MAX_RUNNING: usize = 4;

type Outcome = Result<(), LeaderUpdateError>;

/// Dropping it cancels the truncations that have not begun.
pub(super) struct Truncations {
    partitions: BTreeSet<TopicPartition>,
    tasks: JoinSet<(Arc<Partition>, Outcome)>,
    permits: Arc<Semaphore>,
}

impl Truncations {
    pub fn new() -> Self {
        Self { partitions: BTreeSet::new(), tasks: JoinSet::new(), permits: Arc::new(Semaphore::new(MAX_RUNNING)) }
    }

    pub fn contains(&self, partition: TopicPartition) -> bool {
        self.partitions.contains(&partition)
    }

    pub fn start(&mut self, partition: Arc<Partition>, truncate: impl FnOnce(&Partition) -> Outcome + Send + 'static) {
        assert!(self.partitions.insert(partition.id()), "a partition has no subscription during a truncation");
        let permits = Arc::clone(&self.permits);
        self.tasks.spawn(task::critical("truncation", async move {
            let _permit = permits.acquire().await;
            task::blocking(move || (Arc::clone(&partition), truncate(&partition))).await
        }));
    }

    /// Waits for a truncation to end. `None` if there is none. Safe to cancel.
    pub async fn next(&mut self) -> Option<(Arc<Partition>, Outcome)> {
        // A critical task fails only when its runtime shuts down.
        let (partition, outcome) = self.tasks.join_next().await?.ok()?;
        self.partitions.remove(&partition.id());
        // Another election may have overtaken it.
        let is_obsolete = matches!(
            outcome,
            Err(LeaderUpdateError::NotFollowing | LeaderUpdateError::Message(LeaderMessageError::OtherEpoch { .. }))
        );
        Some((partition, if is_obsolete { Ok(()) } else { outcome }))
    }
}
