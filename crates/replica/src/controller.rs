//! The broker's interface to the metadata quorum. The binary implements it with the quorum's handle.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::features::UpdateFeatures;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_types::{BrokerId, DirectoryId, ErrorCode, MetadataOffset, TimestampMs};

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

/// The voters and their endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// Every voter set that may currently be in use. A majority of any one of them is a quorum.
    pub sets: Vec<BTreeSet<BrokerId>>,
    pub endpoints: BTreeMap<BrokerId, Endpoint>,
}

/// The quorum's leader and each member's progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    pub leader: Option<BrokerId>,
    pub term: i64,
    /// The committed metadata offset.
    pub high_watermark: MetadataOffset,
    pub voters: Vec<ReplicaStatus>,
    pub observers: Vec<ReplicaStatus>,
}

/// A member of the quorum. Offsets and times are known on the leader only, and `None` elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub node_id: BrokerId,
    pub directory_id: DirectoryId,
    pub log_end_offset: Option<MetadataOffset>,
    pub last_fetch: Option<TimestampMs>,
    pub last_caught_up: Option<TimestampMs>,
}
