//! What mirrors use of their broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use vltava_acl::Authorizer;
use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::mirrors::Failure;
use vltava_config::BrokerConfig;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::Configs;
use vltava_metadata::controller::mirrors::{MirrorChange, MirrorChanged};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_replica::controller::Controller;
use vltava_replica::replica_manager::ReplicaManager;
use vltava_types::MetadataOffset;

use crate::{Groups, Registry};

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Node {
    pub config: Arc<BrokerConfig>,
    pub controller: Arc<dyn Controller>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Box<dyn Groups>,
    pub registry: Box<dyn Registry>,
    pub authorizer: Option<Authorizer>,
}

impl Node {
    /// The newest committed image.
    pub fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.controller.images().borrow())
    }

    pub fn configs<'a>(&'a self, image: &'a ClusterImage) -> Configs<'a> {
        Configs { image, broker_id: self.config.node_id, properties: &self.config.properties }
    }

    /// Whether this broker follows the sources' metadata. Two may do so for a moment, and then make the same changes.
    pub fn follows_metadata(&self) -> bool {
        self.image().live_brokers().next().is_some_and(|broker| broker.broker_id == self.config.node_id)
    }

    /// Asks the controller, and waits until [`Node::image`] shows the change.
    pub async fn change(&self, name: &str, change: MirrorChange) -> Result<MirrorChanged, Failure> {
        let request = ControllerRequest::ChangeMirror { name: name.to_owned(), change };
        let Some(ControllerResponse::ChangeMirror(result)) = self.ask(request).await else {
            return Err(unanswered());
        };
        let changed = result.map_err(refused)?;
        self.wait_for_image(changed.decided).await;
        Ok(changed)
    }

    /// A change is committed whether or not this broker learns of it in time.
    pub async fn wait_for_image(&self, offset: MetadataOffset) {
        let _ = timeout(CONTROLLER_TIMEOUT, self.controller.images().wait_for(|image| image.offset >= offset)).await;
    }

    /// `None` if the controller does not answer in time.
    pub async fn ask(&self, request: ControllerRequest) -> Option<ControllerResponse> {
        self.controller.call(request, Instant::now() + CONTROLLER_TIMEOUT).await.ok()
    }
}

/// The kinds of state that a mirror, which need not exist yet, may leave behind.
pub fn leaves_behind(image: &ClusterImage, name: &str) -> BTreeSet<Kind> {
    let names = image.mirrors.by_name.get(name).into_iter().flat_map(|mirror| &mirror.leaves_behind);
    names.filter_map(|kind| kind.parse().ok()).collect()
}

pub fn unanswered() -> Failure {
    Failure::retriable("the controller did not answer in time; the change may still take effect")
}

pub fn refused(error: ControllerError) -> Failure {
    Failure::new(error.message)
}
