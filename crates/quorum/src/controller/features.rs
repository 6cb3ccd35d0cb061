//! Feature levels in the quorum: collects the ranges that nodes support, and routes updates to the active controller.
//!
//! Nodes report their ranges when they join and before each update. The ranges are not kept in the metadata log: a
//! controller-only node that is rolled back to the first release would leave a stale registration there.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{mpsc, oneshot, watch};
use vltava_metadata::controller::ControllerError;
use vltava_metadata::features::{Feature, NodeFeatures, SupportedFeatures, UpdateFeatures};
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_peer::CallError;
use vltava_peer::client::FIRST_CALL_TIMEOUT;
use vltava_peer::features::{self, FeaturesHandler};

use super::active_controller::Event;
use crate::membership::identity::Identity;
use crate::raft::peers::address;
use crate::raft::types::broker_id;

/// How long a node may take to report its ranges.
const REPORT_TIMEOUT: Duration = FIRST_CALL_TIMEOUT;

/// An update that waits for the active controller. A node that does not lead drops `reply`.
#[derive(Debug)]
pub(crate) struct PendingUpdate {
    pub request: UpdateFeatures,
    pub nodes: NodeFeatures,
    pub reply: oneshot::Sender<Result<(), ControllerError>>,
}

pub(crate) struct FeatureService {
    pub identity: Arc<Identity>,
    pub images: watch::Receiver<Arc<ClusterImage>>,
    pub events: mpsc::Sender<Event>,
}

impl FeatureService {
    /// Sends an update to the leader, which may be this node. `None` means that it should be retried.
    pub async fn send_update(
        &self,
        leader_id: u64,
        request: UpdateFeatures,
        timeout: Duration,
    ) -> Option<Result<(), ControllerError>> {
        let cluster_id = self.identity.cluster_id();
        if leader_id == self.identity.node_id {
            return self.update(cluster_id, request).await.ok();
        }
        let leader = address(leader_id, &self.identity.endpoint_of(leader_id)?);
        features::update(&leader, cluster_id, request, timeout).await.ok()
    }

    /// Refuses a joining node that reports no support for a finalized level. A node that cannot be asked is admitted:
    /// if it is too old, it stops when it replays the level.
    pub async fn check_joining(&self, node_id: u64, endpoint: &Endpoint) -> Result<(), CallError> {
        let Some(supported) = supported_by(node_id, endpoint).await else { return Ok(()) };
        supported.check_all(&self.images.borrow().features).map_err(|unsupported| {
            CallError::Refused(format!("node {node_id} is too old for this cluster ({unsupported}); upgrade it"))
        })
    }
}

impl FeaturesHandler for FeatureService {
    fn supported(&self, node_id: u64) -> Result<SupportedFeatures, CallError> {
        if node_id != self.identity.node_id {
            return Err(CallError::Refused(format!("this is node {}, not {node_id}", self.identity.node_id)));
        }
        Ok(SupportedFeatures::current())
    }

    async fn update(
        &self,
        cluster_id: String,
        request: UpdateFeatures,
    ) -> Result<Result<(), ControllerError>, CallError> {
        if cluster_id != self.identity.cluster_id() {
            return Err(CallError::Refused(format!(
                "this is cluster {}, not {cluster_id}",
                self.identity.cluster_id()
            )));
        }
        let nodes = collect_ranges(&self.identity).await;
        let (reply, answer) = oneshot::channel();
        let queued = self.events.try_send(Event::UpdateFeatures(PendingUpdate { request, nodes, reply }));
        queued.map_err(|_| CallError::Unreachable("too many requests are waiting".to_owned()))?;
        answer.await.map_err(|_| CallError::Unreachable("this node is not the active controller".to_owned()))
    }
}

/// Gives each feature of a new cluster the highest level that all its nodes support.
pub(crate) async fn supported_levels(identity: &Identity) -> impl Fn(&Feature) -> i16 + use<> {
    let nodes = collect_ranges(identity).await;
    move |feature| {
        let is_supported = |level: &i16| nodes.values().flatten().all(|node| node.check(feature.name, *level).is_ok());
        (1..=feature.max_level).rev().find(is_supported).unwrap_or(0)
    }
}

/// Asks all voters and learners. Every registered broker is one or the other.
async fn collect_ranges(identity: &Identity) -> NodeFeatures {
    let mut ids = identity.intended_voters();
    if let Some(membership) = identity.membership() {
        ids.extend(membership.nodes().map(|(id, _)| *id));
    }
    ids.remove(&identity.node_id);
    let endpoints = ids.into_iter().filter_map(|id| Some((id, identity.endpoint_of(id)?)));
    let ask = |(id, endpoint): (u64, Endpoint)| async move { (broker_id(id), supported_by(id, &endpoint).await) };
    let mut nodes: NodeFeatures = join_all(endpoints.map(ask)).await.into_iter().collect();
    nodes.insert(broker_id(identity.node_id), Some(SupportedFeatures::current()));
    nodes
}

async fn supported_by(node_id: u64, endpoint: &Endpoint) -> Option<SupportedFeatures> {
    features::supported(&address(node_id, endpoint), node_id, REPORT_TIMEOUT).await.ok()
}
