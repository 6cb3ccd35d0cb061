//! The broker: listeners, request paths, coordinator shells.
//!
//! Everything that a client touches. [`server`] accepts connections and [`api`] answers requests, one file per API. A
//! request takes one cluster image at its start and uses it to the end. The quorum is reached through
//! [`controller::Controller`] only.

pub mod api;
mod fetch;
pub mod groups;
pub mod lifecycle;
pub mod metrics;
mod network;
mod producer_ids;
pub mod quotas;
pub mod security;
mod shards;
pub mod topic_creation;
mod transactions;

pub use api::ConnectionInfo;
pub use groups as coordinator;
pub use groups::lag as group_lag;
pub use network::{controller_listener, server};
pub use vltava_config as config;
pub use vltava_replica::{controller, disk, partition, replica_manager};

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Duration, Instant};
use vltava_acl::Authorizer;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_types::{BrokerId, ErrorCode};

use crate::api::admission::RequestMemory;
use crate::config::BrokerConfig;
use crate::controller::Controller;
use crate::fetch::sessions::FetchSessions;
use crate::fetch::unsent_records::UnsentRecords;
use crate::groups::GroupCoordinators;
use crate::groups::lag::GroupLags;
use crate::lifecycle::fenced_lately::FencedLately;
use crate::metrics::Metrics;
use crate::network::connection::LargeFrames;
use crate::producer_ids::ProducerIds;
use crate::quotas::Quotas;
use crate::replica_manager::ReplicaManager;
use crate::topic_creation::TopicCreation;
use crate::transactions::TransactionCoordinators;

/// How long a client is kept waiting at most until this broker has applied what was decided. On a slow disk a thousand logs
/// take longer than the client waits: it would ask once more, and be told that its topic exists.
const APPLYING_PATIENCE: Duration = Duration::from_secs(2);

/// One running broker: what its request handlers share.
pub struct Broker {
    pub node_id: BrokerId,
    pub config: Arc<BrokerConfig>,
    pub controller: Arc<dyn Controller>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinators>,
    pub group_lags: GroupLags,
    pub topic_creation: TopicCreation,
    pub quotas: Quotas,
    pub metrics: Metrics,
    pub logins: metrics::Logins,
    counters: metrics::Counters,
    /// `None` allows everything.
    authorizer: Option<Authorizer>,
    /// Whether administrative changes go to the audit log.
    is_audited: bool,
    fenced_lately: FencedLately,
    fetch_sessions: Mutex<FetchSessions>,
    producer_ids: ProducerIds,
    transactions: TransactionCoordinators,
    large_frames: LargeFrames,
    login_frames: LargeFrames,
    request_memory: RequestMemory,
    unsent_records: UnsentRecords,
    /// Set when the listeners open.
    security: OnceLock<Arc<security::Security>>,
    images: watch::Receiver<Arc<ClusterImage>>,
}

impl Broker {
    /// A broker over replicas that are open; [`server::Server::open`] lets clients in. Must be called on a runtime.
    #[must_use]
    pub fn new(config: Arc<BrokerConfig>, controller: Arc<dyn Controller>, replicas: Arc<ReplicaManager>) -> Arc<Self> {
        let authorizer = api::access::configured_authorizer(&config);
        let broker = Arc::new_cyclic(|broker| Self {
            is_audited: authorizer.is_some() || config.values().text("vltava.audit.log.file").is_some(),
            authorizer,
            node_id: config.node_id,
            groups: GroupCoordinators::start(&config, &replicas, controller.images()),
            transactions: TransactionCoordinators::start(broker.clone(), &config, &replicas),
            group_lags: GroupLags::default(),
            images: controller.images(),
            fenced_lately: FencedLately::start(controller.images()),
            quotas: Quotas::new(&config),
            unsent_records: UnsentRecords::default(),
            request_memory: RequestMemory::new(config.values().size("vltava.request.max.memory.bytes")),
            security: OnceLock::new(),
            large_frames: LargeFrames::new(config.network.socket_request_max_bytes),
            login_frames: LargeFrames::for_logins(),
            logins: metrics::Logins::default(),
            counters: metrics::Counters::new(&config),
            fetch_sessions: Mutex::new(FetchSessions::new(config.replication.fetch_session_slots)),
            config,
            controller,
            replicas,
            topic_creation: TopicCreation::default(),
            metrics: Metrics::default(),
            producer_ids: ProducerIds::default(),
        });
        task::spawn(group_lag::keep_looking(Arc::downgrade(&broker)));
        broker
    }

    /// The newest committed image.
    #[must_use]
    pub fn image(&self) -> Arc<ClusterImage> {
        self.images.borrow().clone()
    }

    /// Errors, connections and each topic's requests since the start.
    #[must_use]
    pub const fn counters(&self) -> &metrics::Counters {
        &self.counters
    }

    /// Asks the active controller; no answer in `timeout` is REQUEST_TIMED_OUT, and the outcome is then unknown.
    pub async fn ask_controller(
        &self,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<ControllerResponse, ErrorCode> {
        let deadline = Instant::now() + timeout;
        self.controller.call(request, deadline).await.map_err(|_unavailable| ErrorCode::RequestTimedOut)
    }

    /// Waits until this broker has applied an image that satisfies `condition`, for a moment and no longer than until
    /// `deadline`: a client that was told of a change finds it in the next Metadata answer of the same broker, and can
    /// produce to what this broker leads of it.
    pub async fn wait_for_image(
        &self,
        deadline: Instant,
        mut condition: impl FnMut(&ClusterImage) -> bool,
    ) -> Option<Arc<ClusterImage>> {
        let mut images = self.replicas.applied_images();
        let deadline = deadline.min(Instant::now() + APPLYING_PATIENCE);
        let found = tokio::time::timeout_at(deadline, images.wait_for(|image| condition(image))).await;
        found.ok()?.ok().map(|image| Arc::clone(&image))
    }
}
