//! A producer epoch that a task has claimed, and the check that no other task has it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;
use vltava_client::{Admin, ProduceError, RecordMetadata};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::follower::{self, Ends};

/// With more topics, all are looked up again.
const MAX_GUARDED_TOPICS: usize = 10_000;

pub(super) type Outcome = Result<RecordMetadata, ProduceError>;

#[derive(Clone)]
pub(super) struct Epoch {
    pub(super) producer_id: ProducerId,
    pub(super) producer_epoch: ProducerEpoch,
    /// The offset of the claim.
    pub(super) offset: Option<i64>,
    /// Whether a partition has seen this epoch or a higher one from another producer.
    pub(super) has_conflict: Arc<AtomicBool>,
}

/// Detects an epoch that was claimed twice, because the config topic has lost records. A leader could otherwise take a
/// new batch for a duplicate of the other producer's, and acknowledge it with that batch's offset.
pub(super) struct Guard {
    has_conflict: Arc<AtomicBool>,
    lookup: Mutex<(Admin, HashMap<String, Arc<TopicGuard>>)>,
}

pub(super) struct TopicGuard {
    has_conflict: Arc<AtomicBool>,
    /// From before the producer's first record.
    pub(super) ends: Ends,
}

impl Guard {
    pub(super) fn new(epoch: &Epoch, admin: Admin) -> Self {
        Self { has_conflict: Arc::clone(&epoch.has_conflict), lookup: Mutex::new((admin, HashMap::new())) }
    }

    pub(super) async fn of_topic(&self, topic: &str) -> anyhow::Result<Arc<TopicGuard>> {
        let (admin, topics) = &mut *self.lookup.lock().await;
        if let Some(guard) = topics.get(topic) {
            return Ok(Arc::clone(guard));
        }
        if topics.len() >= MAX_GUARDED_TOPICS {
            topics.clear();
        }
        let ends = follower::end_offsets(admin, topic).await?;
        let guard = Arc::new(TopicGuard { has_conflict: Arc::clone(&self.has_conflict), ends });
        topics.insert(topic.to_owned(), Arc::clone(&guard));
        Ok(guard)
    }
}

impl TopicGuard {
    pub(super) fn check(&self, outcome: Outcome) -> Outcome {
        use ErrorCode::InvalidProducerEpoch;
        let outcome = outcome.and_then(|written| match written.offset.zip(self.ends.get(&written.partition)) {
            Some((offset, end)) if offset < *end => Err(ProduceError::Refused(InvalidProducerEpoch)),
            _ => Ok(written),
        });
        if matches!(outcome, Err(ProduceError::Refused(InvalidProducerEpoch))) {
            self.has_conflict.store(true, Ordering::Relaxed);
        }
        outcome
    }
}
