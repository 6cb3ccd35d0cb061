//! The broker: listeners, request paths, coordinator shells.
//!
//! [`server`] accepts client connections and [`api`] handles their requests, with one file per API. A request takes one
//! cluster image at its start and uses it to the end. The broker reaches the quorum only through
//! [`controller::Controller`].

pub mod api;
mod authorizer;
mod backup_host;
mod fetch;
pub mod groups;
pub mod history;
pub mod lifecycle;
pub mod loggers;
pub mod metrics;
mod mirror_services;
mod network;
mod peer_calls;
mod producer_ids;
pub mod quotas;
mod remote_groups;
pub mod schemas;
pub mod security;
mod shards;
pub mod shares;
pub mod topic_creation;
mod transactions;
mod workarounds;

pub use api::ConnectionInfo;
pub use groups as coordinator;
pub use groups::lag as group_lag;
pub use network::{controller_listener, server};
pub use vltava_config as config;
pub use vltava_remote as remote;
pub use vltava_replica::{cluster_clock, controller, disk, partition, replica_manager};

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tokio::time::{Duration, Instant};
use vltava_acl::Authorizer;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_mirror::Mirrors;
use vltava_peer::pacer::Pacer;
use vltava_replica::memory::MemoryBudget;
use vltava_types::{BrokerId, ErrorCode};

use crate::config::BrokerConfig;
use crate::controller::Controller;
use crate::fetch::sessions::FetchSessions;
use crate::fetch::short_waits::ShortWaits;
use crate::fetch::unsent_records::UnsentRecords;
use crate::groups::GroupCoordinators;
use crate::groups::lag::GroupLags;
use crate::lifecycle::recently_fenced::RecentlyFenced;
use crate::metrics::Metrics;
use crate::mirror_services::{MirrorGroups, MirrorRegistry};
use crate::network::buffers::ConnectionBuffers;
use crate::network::frame_pools::FramePools;
use crate::producer_ids::ProducerIds;
use crate::quotas::Quotas;
use crate::replica_manager::ReplicaManager;
use crate::topic_creation::TopicCreation;
use crate::transactions::TransactionCoordinators;
use api::request::memory::RequestMemory;

/// The longest that a response waits for this broker to apply a committed change. On a slow disk, creating a thousand
/// logs outlasts the client's timeout. The client would then retry and get TOPIC_ALREADY_EXISTS.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the request handlers of one broker share.
pub struct Broker {
    pub node_id: BrokerId,
    pub config: Arc<BrokerConfig>,
    pub controller: Arc<dyn Controller>,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinators>,
    pub group_lags: GroupLags,
    pub mirrors: Mirrors,
    pub remote: remote::RemoteStorage,
    pub shares: shares::Shares,
    pub topic_creation: TopicCreation,
    pub quotas: Quotas,
    pub metrics: Metrics,
    pub logins: metrics::Logins,
    /// Answers the doctor. The node sets it before the listeners open.
    pub reporter: OnceLock<Arc<dyn vltava_peer::reports::ReportsHandler>>,
    counters: metrics::Counters,
    /// `None` allows everything.
    authorizer: Option<Authorizer>,
    /// Whether administrative changes go to the audit log.
    is_audited: bool,
    recently_fenced: RecentlyFenced,
    fetch_sessions: FetchSessions,
    short_waits: ShortWaits,
    producer_ids: ProducerIds,
    schemas: schemas::Schemas,
    transactions: TransactionCoordinators,
    memory: MemoryBudget,
    connection_buffers: Arc<ConnectionBuffers>,
    frames: Arc<FramePools>,
    login_frames: Arc<FramePools>,
    login_pacer: Pacer,
    revocations: network::revocation::Revocations,
    /// Set when the listeners open.
    handshake_pacer: OnceLock<Arc<Pacer>>,
    request_memory: RequestMemory,
    unsent_records: UnsentRecords,
    /// Set when the listeners open.
    security: OnceLock<Arc<security::Security>>,
    images: watch::Receiver<Arc<ClusterImage>>,
}

impl Broker {
    /// Creates a broker whose logs are already open. [`server::Server::open`] starts serving clients. Must be called on
    /// a Tokio runtime.
    #[must_use]
    pub fn new(config: Arc<BrokerConfig>, controller: Arc<dyn Controller>, replicas: Arc<ReplicaManager>) -> Arc<Self> {
        let authorizer = authorizer::configured_authorizer(&config);
        let memory = MemoryBudget::new(&config);
        tracing::info!("the memory budget is {} MiB", memory.total_bytes() >> 20);
        let unsent_records = UnsentRecords::new(memory.unsent_record_bytes());
        let broker = Arc::new_cyclic(|broker| Self {
            is_audited: authorizer.is_some() || config.values().text("vltava.audit.log.file").is_some(),
            authorizer,
            node_id: config.node_id,
            groups: GroupCoordinators::start(&config, &replicas, controller.images()),
            transactions: TransactionCoordinators::start(broker.clone(), &config, &replicas),
            group_lags: GroupLags::default(),
            shares: shares::Shares::new(&config),
            mirrors: Mirrors::start(
                Arc::clone(&config),
                Arc::clone(&controller),
                Arc::clone(&replicas),
                Box::new(MirrorGroups(broker.clone())),
                Box::new(MirrorRegistry(broker.clone())),
                authorizer::configured_authorizer(&config),
            ),
            remote: remote::RemoteStorage::start_on(
                Arc::clone(&config),
                Arc::clone(&controller),
                Arc::clone(&replicas),
                Arc::new(remote_groups::RemoteGroups(broker.clone())),
                Arc::new(backup_host::BackupHost::new(broker.clone())),
            ),
            producer_ids: ProducerIds::start(config.node_id, Arc::clone(&controller), replicas.assigned_images()),
            images: controller.images(),
            recently_fenced: RecentlyFenced::start(controller.images()),
            quotas: Quotas::new(&config),
            memory,
            connection_buffers: ConnectionBuffers::start(memory.connection_bytes(), unsent_records.clone()),
            unsent_records,
            request_memory: RequestMemory::new(memory.request_bytes()),
            security: OnceLock::new(),
            reporter: OnceLock::new(),
            frames: FramePools::new(memory.frame_bytes(), memory.spare_buffer_bytes()),
            login_frames: FramePools::for_logins(memory.login_bytes()),
            login_pacer: Pacer::default(),
            revocations: network::revocation::Revocations::start(controller.images()),
            handshake_pacer: OnceLock::new(),
            logins: metrics::Logins::default(),
            counters: metrics::Counters::new(&config),
            fetch_sessions: FetchSessions::new(config.replication.fetch_session_slots),
            short_waits: ShortWaits::start(config.node_id, replicas.assigned_images()),
            config,
            controller,
            replicas,
            topic_creation: TopicCreation::default(),
            metrics: Metrics::default(),
            schemas: schemas::Schemas::default(),
        });
        task::spawn(group_lag::refresh_periodically(Arc::downgrade(&broker)));
        task::spawn(shares::progress::refresh_periodically(Arc::downgrade(&broker)));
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

    /// Calls the active controller. Fails with REQUEST_TIMED_OUT after `timeout`; the request may still take effect.
    pub async fn ask_controller(
        &self,
        request: ControllerRequest,
        timeout: Duration,
    ) -> Result<ControllerResponse, ErrorCode> {
        let deadline = Instant::now() + timeout;
        self.controller.call(request, deadline).await.map_err(|_unavailable| ErrorCode::RequestTimedOut)
    }

    /// Waits until this broker has applied an image that satisfies `condition`, for at most two seconds and not past
    /// `deadline`.
    ///
    /// Handlers call this before they acknowledge a change. The client then sees the change in this broker's next
    /// Metadata response, and can produce to the new partitions that this broker leads.
    pub async fn wait_for_image(
        &self,
        deadline: Instant,
        mut condition: impl FnMut(&ClusterImage) -> bool,
    ) -> Option<Arc<ClusterImage>> {
        let mut images = self.replicas.applied_images();
        let deadline = deadline.min(Instant::now() + APPLY_TIMEOUT);
        let found = tokio::time::timeout_at(deadline, images.wait_for(|image| condition(image))).await;
        found.ok()?.ok().map(|image| Arc::clone(&image))
    }
}

#[cfg(test)]
vltava_testing::raise_open_file_limit!();
