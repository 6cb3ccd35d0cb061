//! The broker's interface to the metadata quorum. The binary implements it with the quorum's handle.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::features::UpdateFeatures;
pub use vltava_metadata::quorum::{QuorumStatus, ReplicaStatus, Voters};
use vltava_types::{BrokerId, ErrorCode};

/// The metadata quorum as a broker sees it.
pub trait Controller: Send + Sync + 'static {
    /// Every committed image, newest last. A receiver may skip images but never sees them out of order.
    fn images(&self) -> watch::Receiver<Arc<ClusterImage>>;

    /// Sends a request to the active controller, and retries across controller changes until `deadline`. An error
    /// leaves the outcome unknown: the records may commit later.
    fn call(
        &self,
        request: ControllerRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, ControllerUnavailable>>;

    /// Asks the active controller to change finalized feature levels. Retries like [`Controller::call`].
    fn update_features(
        &self,
        _request: UpdateFeatures,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<Result<(), ControllerError>, ControllerUnavailable>> {
        let message = "This controller does not support feature updates.".to_owned();
        Box::pin(std::future::ready(Ok(Err(ControllerError { code: ErrorCode::FeatureUpdateFailed, message }))))
    }

    /// The active controller, as far as this node knows. The default, for a single node, never changes.
    fn leader(&self) -> watch::Receiver<Option<BrokerId>> {
        watch::channel(None).1
    }

    /// This node's view of the quorum.
    fn quorum_status(&self) -> QuorumStatus;

    /// The quorum's voters, as far as this node knows. Empty if they are unknown.
    fn voters(&self) -> Voters {
        Voters::default()
    }

    /// The address at which another node has last answered this one. A learner knows it only of the voters.
    fn last_address(&self, _node_id: BrokerId) -> Option<SocketAddr> {
        None
    }

    /// Asks the quorum's leader for its view of the quorum, until `deadline`. The default, for a single node, returns
    /// the local view.
    fn leader_quorum_status(&self, _deadline: Instant) -> BoxFuture<'_, Result<QuorumStatus, ControllerUnavailable>> {
        Box::pin(std::future::ready(Ok(self.quorum_status())))
    }
}

/// No controller answered in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no active controller answered in time")]
pub struct ControllerUnavailable;
