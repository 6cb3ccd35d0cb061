//! Tiered storage: keeps the history of partitions in an object store (KIP-405, ADR 18).
//!
//! The metadata image lists the uploaded segments, and `vltava_replica` joins them to the local logs. This crate moves
//! the bytes.
//! - [`store`] is the object store. [`layout`] names its objects, and [`manifest`] describes a segment.
//! - `plan` decides what to upload and what retention deletes; `uploader` and `retention` do it on the leaders.
//! - `reader` serves fetches from `cache`, and `lookup` finds records by time.
//! - `merger` joins small segments. `sweeper` deletes the objects that no image can list, after a grace period.
//! - `ownership` checks that the store is this cluster's, and `mover` copies the segments of a forked cluster.
//! - `confirmation` checks after a start that the store has the uploaded segments.
//! - `backup` saves the whole cluster at consistent points.
//! - `catalog` saves topics' settings and groups' positions, and [`restore`] copies from another cluster's directory.

mod backup;
mod cache;
mod catalog;
mod confirmation;
mod document;
mod download;
pub mod layout;
mod lookup;
pub mod manifest;
mod merger;
mod mover;
mod node;
mod ownership;
mod plan;
mod reader;
pub mod restore;
mod retention;
pub mod status;
pub mod store;
mod sweeper;
mod uploader;

use std::sync::Arc;

use futures::FutureExt;
use vltava_config::BrokerConfig;
use vltava_host::task::{self, Isolated};
use vltava_replica::controller::Controller;
use vltava_replica::replica_manager::ReplicaManager;

pub use backup::Host;
pub use catalog::groups::{Coordinators, Group, Position};
use node::Node;
use reader::Reader;
use store::Store;

/// One broker's tiered storage. Dropping it ends its tasks.
pub struct RemoteStorage {
    node: Arc<Node>,
    running: Result<Running, StartError>,
}

struct Running {
    reader: Arc<Reader>,
    store: Arc<dyn Store>,
    coordinators: Arc<dyn Coordinators>,
    backup_inbox: backup::participant::Inbox,
    /// For restores.
    points: Arc<backup::point::Cache>,
    _tasks: Isolated,
}

/// Why this broker has no object store.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("remote.log.storage.system.enable is not true on this broker")]
    Disabled,
    #[error(transparent)]
    Connect(#[from] store::ConnectError),
    #[error("cannot start the threads of tiered storage: {0}")]
    Threads(std::io::Error),
}

impl RemoteStorage {
    /// [`RemoteStorage::start_on`] for a broker that cannot take part in backups.
    #[must_use]
    pub fn start(
        config: Arc<BrokerConfig>,
        controller: Arc<dyn Controller>,
        replicas: Arc<ReplicaManager>,
        coordinators: Arc<dyn Coordinators>,
    ) -> Self {
        Self::start_on(config, controller, replicas, coordinators, Arc::new(backup::NoHost))
    }

    /// Starts no task unless `remote.log.storage.system.enable` is true.
    #[must_use]
    pub fn start_on(
        config: Arc<BrokerConfig>,
        controller: Arc<dyn Controller>,
        replicas: Arc<ReplicaManager>,
        coordinators: Arc<dyn Coordinators>,
        host: Arc<dyn Host>,
    ) -> Self {
        let node = Arc::new(Node::new(config, controller, replicas));
        let running = run(&node, coordinators, host);
        Self { node, running }
    }
}

/// The tasks have their own threads, so that checksums and TLS delay no request.
fn run(node: &Arc<Node>, coordinators: Arc<dyn Coordinators>, host: Arc<dyn Host>) -> Result<Running, StartError> {
    if !store::is_enabled(&node.config) {
        return Err(StartError::Disabled);
    }
    let store = store::connect(&node.config)?;
    let store: Arc<dyn Store> = Arc::new(store::Metered::new(store, Arc::clone(&node.counters)));
    let (reader, downloads) = Reader::new(node, &store);
    node.replicas.set_remote_reader(Arc::<Reader>::downgrade(&reader));
    let (backup_inbox, steps) = backup::participant::Inbox::new();
    let points = Arc::new(backup::point::Cache::default());
    let shared =
        (Arc::clone(node), Arc::clone(&store), Arc::clone(&coordinators), backup_inbox.clone(), Arc::clone(&points));
    let tasks = async move {
        let (node, store, coordinators, inbox, points) = shared;
        // An image from before this broker's registration may be stale.
        if node.replicas.applied_images().wait_for(|image| !image.brokers.is_empty()).await.is_ok() {
            let node = &node;
            let store = &*store;
            let uploader = uploader::Uploader::new(node, store);
            futures::join!(
                downloads,
                ownership::run(node, store).boxed(),
                confirmation::run(node, store).boxed(),
                uploader::run(node, &uploader).boxed(),
                restore::copier::run(node, store, &uploader, &points).boxed(),
                backup::participant::Participant::new(node, store, &uploader, &*coordinators, &*host)
                    .run(steps)
                    .boxed(),
                backup::coordinator::Coordinator::new(node, store, &*host, inbox).run().boxed(),
                mover::run(node, store, &uploader).boxed(),
                merger::run(node, store, &uploader).boxed(),
                catalog::groups::run(node, store, &*coordinators).boxed(),
                retention::run(node).boxed(),
                sweeper::run(node, store).boxed()
            );
        }
    };
    // With few cores, handing each piece of a download to a second thread costs more than it gains.
    let threads = if std::thread::available_parallelism().map_or(1, usize::from) < 4 { 1 } else { 2 };
    let tasks = task::spawn_isolated("remote", threads, task::critical("tiered storage", tasks));
    Ok(Running { reader, store, coordinators, backup_inbox, points, _tasks: tasks.map_err(StartError::Threads)? })
}
