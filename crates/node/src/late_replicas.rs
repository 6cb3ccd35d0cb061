//! Handles replica streams and position requests from other nodes, which may arrive before the replica manager exists.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc;
use vltava_broker::replica_manager::ReplicaManager;
use vltava_peer::CallError;
use vltava_peer::disks::{DiskComparison, DisksHandler};
use vltava_peer::positions::{LagInfo, PositionsHandler, PositionsRequest, WithLogStart};
use vltava_peer::promises::{PromiseHandler, PromiseRequest, PromiseResponse};
use vltava_peer::replica::{FollowerFrames, Hello, LeaderFrame, ReplicaHandler};
use vltava_types::ErrorCode;

/// Closes streams immediately until the replica manager is set; followers retry.
#[derive(Default)]
pub struct LateReplicas {
    replicas: OnceLock<Arc<ReplicaManager>>,
}

impl LateReplicas {
    pub fn set(&self, replicas: Arc<ReplicaManager>) {
        assert!(self.replicas.set(replicas).is_ok(), "replicas are opened once");
    }
}

impl ReplicaHandler for LateReplicas {
    async fn follow(&self, hello: Hello, frames: FollowerFrames, updates: mpsc::Sender<LeaderFrame>) {
        if let Some(replicas) = self.replicas.get() {
            replicas.follow(hello, frames, updates).await;
        }
    }
}

impl PromiseHandler for LateReplicas {
    fn promise(&self, request: &PromiseRequest) -> Result<PromiseResponse, CallError> {
        self.replicas.get().ok_or_else(|| CallError::Refused("the logs are being opened".to_owned()))?.promise(request)
    }
}

impl DisksHandler for LateReplicas {
    fn compare_disks(&self, request: &DiskComparison) -> Result<Duration, CallError> {
        let replicas = self.replicas.get().ok_or_else(|| CallError::Refused("the logs are being opened".to_owned()))?;
        replicas.compare_disks(request)
    }
}

impl PositionsHandler for LateReplicas {
    async fn find(&self, question: PositionsRequest) -> Result<Vec<Result<LagInfo, ErrorCode>>, CallError> {
        match self.replicas.get() {
            Some(replicas) => replicas.find(question).await,
            None => Err(CallError::Refused("the logs are being opened".to_owned())),
        }
    }

    async fn find_with_log_starts(&self, question: PositionsRequest) -> Result<Vec<WithLogStart>, CallError> {
        match self.replicas.get() {
            Some(replicas) => replicas.find_with_log_starts(question).await,
            None => Err(CallError::Refused("the logs are being opened".to_owned())),
        }
    }
}
