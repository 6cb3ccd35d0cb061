//! Setup shared by the unit tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use vltava_host::task;
use vltava_metadata::{ClusterImage, Endpoint};
use vltava_types::IncarnationId;

use crate::membership::identity::Identity;
use crate::raft::election_delay::ElectionDelay;
use crate::raft::network::Network;
use crate::raft::pre_vote::PreVoteLock;
use crate::raft::types::Member;
use crate::store::log_store::LogStore;
use crate::store::state_machine::{Raft, StateMachine};

pub(crate) type Images = watch::Receiver<Arc<ClusterImage>>;

impl Identity {
    /// How the membership should record this node.
    pub fn member(&self) -> Member {
        Member { directory_id: self.directory_id, endpoint: self.endpoint.clone() }
    }
}

/// Raft on node 1, in an empty directory. It belongs to no quorum yet.
pub(crate) async fn start_raft(directory: &Path, config: openraft::Config) -> (Arc<Identity>, Raft, LogStore, Images) {
    let log_store = LogStore::open(directory, 1, 0).await.expect("a new log");
    let (image_sender, images) = watch::channel(Arc::new(ClusterImage::default()));
    let state_machine = StateMachine::open(directory, image_sender, log_store.clone()).await.expect("no snapshot");
    let endpoint = Endpoint { host: "a".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() };
    let voters = BTreeMap::from([(1, endpoint.clone())]);
    let identity = Identity::new(log_store.clone(), IncarnationId::ZERO, endpoint, voters, vec![], None);
    let identity = Arc::new(identity);
    let pre_vote_lock = Arc::new(Mutex::new(PreVoteLock::new(1, Duration::ZERO)));
    let election_delay = Arc::new(Mutex::new(ElectionDelay::new(Duration::ZERO, Instant::now())));
    let network = Network { identity: identity.clone(), pre_vote_lock, election_delay, leader_contact: Arc::default() };
    let raft = Raft::new(1, Arc::new(config), network, log_store.clone(), state_machine).await.expect("raft starts");
    identity.set_raft(raft.clone());
    (identity, raft, log_store, images)
}

/// Runs a test in a temporary directory, on a runtime that has one thread for disk I/O.
pub(crate) fn with_one_disk_thread(test: impl AsyncFnOnce(&Path)) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(test(directory.path()));
}

/// Occupies that thread until the result is dropped.
pub(crate) fn hang_disk() -> mpsc::Sender<()> {
    let (free, freed) = mpsc::channel();
    assert!(task::blocking(move || freed.recv()).now_or_never().is_none(), "the disk is busy");
    free
}
