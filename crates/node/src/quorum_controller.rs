//! Implements the broker's [`Controller`] interface with the metadata quorum.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_broker::controller::{Controller, ControllerUnavailable, QuorumStatus, Voters};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::features::UpdateFeatures;
use vltava_quorum::Handle;
use vltava_types::BrokerId;

use super::quorum_contact::QuorumContact;

pub struct QuorumController {
    quorum: Handle,
    contact: QuorumContact,
}

impl QuorumController {
    pub(super) fn new(quorum: Handle, contact: QuorumContact) -> Self {
        Self { quorum, contact }
    }
}

impl Controller for QuorumController {
    fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.quorum.images()
    }

    fn call(
        &self,
        request: ControllerRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, ControllerUnavailable>> {
        Box::pin(async move { self.quorum.call(request, deadline).await.map_err(|_unavailable| ControllerUnavailable) })
    }

    fn update_features(
        &self,
        request: UpdateFeatures,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Result<(), ControllerError>, ControllerUnavailable>> {
        Box::pin(async move { self.quorum.update_features(request, deadline).await.map_err(|_| ControllerUnavailable) })
    }

    fn leader(&self) -> watch::Receiver<Option<BrokerId>> {
        self.quorum.leader()
    }

    fn quorum_status(&self) -> QuorumStatus {
        self.quorum.status()
    }

    fn voters(&self) -> Voters {
        self.quorum.voters()
    }

    fn last_address(&self, node_id: BrokerId) -> Option<SocketAddr> {
        self.quorum.last_address(node_id)
    }

    fn leader_quorum_status(&self, deadline: Instant) -> BoxFuture<'_, Result<QuorumStatus, ControllerUnavailable>> {
        Box::pin(async move { self.contact.leader_status(deadline).await.ok_or(ControllerUnavailable) })
    }
}
