//! Fences the earlier tasks of a source that delivers at least once.
//!
//! A worker that was paused can send old records after its successor's newer ones. The last record of a key would then be
//! stale. So the tasks of a source share one producer id, and each takes a higher epoch. A partition's leader rejects the
//! lower epochs from the first batch of a higher one. What it accepts before then, the successor writes again.
//!
//! A task claims its epoch with a record in the config topic, whose offset makes it unique. No transaction is involved.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use tokio::sync::Mutex;
use vltava_client::{Admin, ProduceError};
use vltava_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::Topics;
use super::config_image::{self, Fencing, Series};
use crate::worker::clients::Outcome;
use crate::worker::follower::{self, Ends};

/// Leaves room for the records that precede a claim.
const MAX_SERIES_RECORDS: i64 = 30_000;

/// With more topics, all are looked up again.
const MAX_GUARDED_TOPICS: usize = 10_000;

#[derive(Clone)]
pub(in crate::worker) struct Epoch {
    pub(in crate::worker) producer_id: ProducerId,
    pub(in crate::worker) producer_epoch: ProducerEpoch,
    /// The offset of the claim.
    offset: i64,
    /// Whether a partition has seen this epoch or a higher one from another producer.
    has_conflict: Arc<AtomicBool>,
}

/// Detects an epoch that was claimed twice, because the config topic has lost records. A leader could otherwise take a
/// new batch for a duplicate of the other producer's, and acknowledge it with that batch's offset.
pub(in crate::worker) struct Guard {
    has_conflict: Arc<AtomicBool>,
    lookup: Mutex<(Admin, HashMap<String, Arc<TopicGuard>>)>,
}

pub(in crate::worker) struct TopicGuard {
    has_conflict: Arc<AtomicBool>,
    /// From before the producer's first record.
    ends: Ends,
}

impl Topics {
    pub(in crate::worker) async fn claim_epoch(&self, connector: &str) -> anyhow::Result<Epoch> {
        self.configs.read_to_end().await?;
        let (last, end_offset) = self.configs.with(|image| (image.fencing(connector), image.end_offset));
        // No later claim explains this conflict, so the epochs of the series cannot be trusted.
        let is_spoiled = (self.epochs.lock().get(connector))
            .is_some_and(|own| own.offset == last.offset && own.has_conflict.load(Ordering::Relaxed));
        let is_usable = |series: &Series| {
            series.cluster_id == self.cluster_id && (0..MAX_SERIES_RECORDS).contains(&(end_offset - series.base_offset))
        };
        let series = match last.series.filter(|series| is_usable(series) && !is_spoiled) {
            Some(series) => series,
            None => {
                let initialized = self.clients.any_admin().await?.client().init_producer_id().await;
                let (ProducerId(producer_id), _) = initialized.context("cannot obtain a producer id")?;
                Series { cluster_id: self.cluster_id.clone(), producer_id, base_offset: end_offset }
            }
        };
        let (producer_id, base_offset) = (ProducerId(series.producer_id), series.base_offset);
        let claim = Fencing { task_count: last.task_count.max(1), series: Some(series), ..last };
        let offset = self.write_configs(vec![config_image::fencing(connector, &claim)]).await?;
        let number = offset.and_then(|offset| i16::try_from(offset - base_offset).ok()).filter(|number| *number >= 0);
        let (offset, number) = offset.zip(number).context("cannot claim a producer epoch; the restart tries again")?;
        let epoch = Epoch { producer_id, producer_epoch: ProducerEpoch(number), offset, has_conflict: Arc::default() };
        self.epochs.lock().insert(connector.to_owned(), epoch.clone());
        Ok(epoch)
    }
}

impl Guard {
    pub(in crate::worker) fn new(epoch: &Epoch, admin: Admin) -> Self {
        Self { has_conflict: Arc::clone(&epoch.has_conflict), lookup: Mutex::new((admin, HashMap::new())) }
    }

    pub(in crate::worker) async fn of_topic(&self, topic: &str) -> anyhow::Result<Arc<TopicGuard>> {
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
    pub(in crate::worker) fn check(&self, outcome: Outcome) -> Outcome {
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
