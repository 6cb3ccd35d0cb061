//! Fences the earlier tasks of a source.
//!
//! A worker that was paused can send old records after its successor's newer ones. The last record of a key would then be
//! stale. So the tasks of a source that delivers at least once share one producer id, and each takes a higher epoch. A partition's leader rejects the
//! lower epochs from the first batch of a higher one. What it accepts before then, the successor writes again.
//!
//! A task claims its epoch with a record in the config topic, which counts only if no other claim has intervened. It then
//! fences the offset topic, so that no earlier task can commit past the offsets from which it starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, ensure};
use vltava_types::{ProducerEpoch, ProducerId};

use super::Topics;
use super::config_image::{self, Claim, Fencing};
use crate::WorkerConfig;
use crate::worker::clients::Clients;
use crate::worker::epoch_guard::Epoch;

/// The tasks take new producer ids after this epoch.
const LAST_EPOCH: i16 = i16::MAX - 1;

impl Topics {
    /// For the task's producer and for the worker's, which can belong to different clusters.
    pub(in crate::worker) async fn claim_epoch(
        &self,
        connector: &str,
        clients: &Clients,
    ) -> anyhow::Result<[Epoch; 2]> {
        let own_cluster = self.cluster_id.clone().unwrap_or_default();
        let mut task_cluster = own_cluster.clone();
        if clients.producer.bootstrap_servers != self.clients.producer.bootstrap_servers {
            let metadata = clients.producers_admin().client().metadata(Some(&[]), false).await?;
            task_cluster = metadata.cluster_id.map(|id| id.to_string()).unwrap_or_default();
        }
        let clusters = BTreeMap::from([(&task_cluster, clients), (&own_cluster, &*self.clients)]);
        self.configs.read_to_end().await?;
        let last = self.configs.with(|image| image.fencing(connector));
        // No later claim explains this conflict, so the producer ids cannot be trusted.
        let is_spoiled = (self.epochs.lock().remove(connector))
            .is_some_and(|own| own.offset == last.offset && own.has_conflict.load(Ordering::Relaxed));
        let is_usable = |claim: &&Claim| claim.ids.keys().eq(clusters.keys().copied()) && claim.epoch < LAST_EPOCH;
        let claim = match last.claim.as_ref().filter(is_usable) {
            Some(Claim { ids, epoch }) if !is_spoiled => Claim { ids: ids.clone(), epoch: epoch + 1 },
            _ => {
                let mut ids = BTreeMap::new();
                for (cluster, clients) in clusters {
                    let initialized = clients.producers_admin().client().init_producer_id().await;
                    ids.insert(cluster.clone(), initialized.context("cannot obtain a producer id")?.0.0);
                }
                Claim { ids, epoch: 0 }
            }
        };
        let record = Fencing { task_count: last.task_count.max(1), claim: Some(claim.clone()), ..last };
        let offset = self.write_configs(vec![config_image::fencing(connector, &record)]).await?;
        self.configs.read_to_end().await?;
        let stored = self.configs.with(|image| image.fencing(connector));
        ensure!(
            (stored.previous_offset, stored.offset) == (last.offset, offset),
            "another task of this connector has started at the same time"
        );
        let has_conflict = Arc::default();
        let epochs = [task_cluster, own_cluster].map(|cluster| Epoch {
            producer_id: ProducerId(claim.ids[&cluster]),
            producer_epoch: ProducerEpoch(claim.epoch),
            offset,
            has_conflict: Arc::clone(&has_conflict),
        });
        self.epochs.lock().insert(connector.to_owned(), epochs[0].clone());
        Ok(epochs)
    }

    /// True once, if a later record has replaced this worker's claim. Even a claim that has lost a race does that, and
    /// the next task would then not fence this one. So the task must claim again.
    pub(super) fn take_replaced_claim(&self, connector: &str) -> bool {
        let latest = self.configs.with(|image| image.fencing(connector).offset);
        let mut epochs = self.epochs.lock();
        epochs.get(connector).is_some_and(|own| own.offset < latest) && epochs.remove(connector).is_some()
    }

    /// For an exactly-once source, which Java workers may have run with several tasks. Task 0 fences its own id.
    pub(in crate::worker) async fn fence_other_tasks(
        &self,
        worker: &WorkerConfig,
        connector: &str,
        clients: &Clients,
    ) -> anyhow::Result<()> {
        let last = self.configs.with(|image| image.fencing(connector));
        for task in 1..last.task_count {
            let id = worker.transactional_id(connector, task);
            let fenced = clients.admin().await?.fence_producer(&id).await;
            fenced.with_context(|| format!("cannot fence an earlier task's transactional id {id}"))?;
        }
        if last.task_count != 1 {
            self.write_configs(vec![config_image::fencing(connector, &Fencing { task_count: 1, ..last })]).await?;
        }
        Ok(())
    }
}
