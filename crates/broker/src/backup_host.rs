//! Lets a backup point reach the other brokers, and hold this one's commits of transactions.

use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use vltava_peer::CallError;
use vltava_peer::backup::BackupClient;
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex};

use crate::Broker;
use crate::peer_calls::{Peers, check_cluster};

pub struct BackupHost {
    broker: Weak<Broker>,
    peers: Peers<BackupClient>,
}

impl BackupHost {
    pub fn new(broker: Weak<Broker>) -> Self {
        Self { broker, peers: Peers::default() }
    }
}

impl Broker {
    /// Takes a step of another broker's backup point.
    pub async fn backup_step(self: Arc<Self>, cluster_id: String, step: Bytes) -> Result<Bytes, CallError> {
        check_cluster(&self, &cluster_id)?;
        Ok(self.remote.backup_step(&step).await)
    }
}

impl vltava_remote::Host for BackupHost {
    fn call(&self, id: BrokerId, step: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let image = self.broker.upgrade().ok_or("this broker is stopping")?.image();
            let client = self.peers.client(&image, id, BackupClient::new).ok_or("it is not registered")?;
            client.step(image.cluster_id.clone(), step, timeout).await.map_err(|error| error.to_string())
        })
    }

    fn hold_commits(&self) -> BoxFuture<'_, Box<dyn Any + Send + Sync>> {
        let gate = self.broker.upgrade().map(|broker| Arc::clone(&broker.transactions.commit_gate)).unwrap_or_default();
        Box::pin(async move { Box::new(gate.write_owned().await) as _ })
    }

    fn is_committing(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> BoxFuture<'_, Result<bool, ErrorCode>> {
        Box::pin(async move {
            self.broker.upgrade().ok_or(ErrorCode::NotCoordinator)?.transactions.is_committing(partition, epoch).await
        })
    }
}
