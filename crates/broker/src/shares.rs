//! The partition leader's side of share groups (KIP-932, ADR 17).
//!
//! A member's session attaches to one `HostedPartition` for each partition that it fetches. That holds the pure state
//! machine, and its task (`driver`) stores the state with the group's coordinator, expires locks and writes dead letters.
//!
//! Lock order: the sessions, one session's partitions, the hosted partitions, one hosted partition.
//!
//! Invariants:
//! - An acknowledgement is answered after its state is replicated, and only the last leader to load a state may write
//!   it.
//! - A failed record is finished only after its dead letter is replicated, unless the group has no dead-letter topic.

mod dead_letters;
pub(crate) mod delivery;
mod driver;
pub(crate) mod hosted;
mod job;
mod peers;
pub mod progress;
mod read_size;
mod service;
pub(crate) mod sessions;
mod state_writer;
pub(crate) mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::ControllerError;
use vltava_metadata::features::SHARE_VERSION;
use vltava_peer::shares::SharesClient;
use vltava_types::{ErrorCode, PartitionIndex, TopicId, TopicPartition};

use crate::Broker;
use crate::config::BrokerConfig;
use crate::peer_calls::Peers;
use hosted::HostedPartition;
use progress::Progress;
pub use service::handler;
use sessions::Sessions;
use state_writer::StateWriter;

/// The most share partitions that a broker keeps loaded.
const MAX_HOSTED_PARTITIONS: usize = 100_000;

/// A group id and a partition.
type Key = (Arc<str>, TopicPartition);

/// The share sessions and share partitions of one broker.
pub struct Shares {
    pub(crate) sessions: Sessions,
    hosted: Mutex<BTreeMap<Key, Arc<HostedPartition>>>,
    writer: StateWriter,
    peers: Peers<Arc<SharesClient>>,
    progress: Mutex<Arc<Progress>>,
}

impl Shares {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            sessions: Sessions::new(config.values().size("group.share.max.share.sessions")),
            hosted: Mutex::default(),
            writer: StateWriter::default(),
            peers: Peers::default(),
            progress: Mutex::default(),
        }
    }

    #[must_use]
    pub fn session_count(&self) -> usize {
        self.sessions.count()
    }

    /// The number of share partitions that this broker has loaded as their leader.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.hosted.lock().len()
    }

    /// The share groups that this broker coordinates, as of a few seconds ago.
    #[must_use]
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress.lock())
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<HostedPartition>> {
        self.hosted.lock().get(key).cloned()
    }

    fn of_group(&self, group_id: &Arc<str>) -> Vec<Arc<HostedPartition>> {
        let first = (Arc::clone(group_id), TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) });
        let hosted = self.hosted.lock();
        hosted.range(first..).take_while(|((id, _), _)| id == group_id).map(|(_, hosted)| Arc::clone(hosted)).collect()
    }
}

impl Drop for Shares {
    fn drop(&mut self) {
        self.hosted.get_mut().values().for_each(|hosted| hosted.end(ErrorCode::NotLeaderOrFollower));
    }
}

pub(crate) fn check_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
    if SHARE_VERSION.level(image) >= 1 {
        return Ok(());
    }
    let message = "Share groups need share.version 1. Run `vltava features upgrade`.".to_owned();
    Err(ControllerError { code: ErrorCode::UnsupportedVersion, message })
}

/// Calls `attach` with a share partition, which begins to load if necessary. It is not unloaded during the call.
fn with_partition<T>(
    broker: &Arc<Broker>,
    key: Key,
    attach: impl FnOnce(&Arc<HostedPartition>) -> T,
) -> Result<T, ErrorCode> {
    let log = broker.replicas.partition(key.1).filter(|log| log.is_online() && log.is_serving());
    let (leader_epoch, log) =
        log.and_then(|log| Some((log.leader_epoch()?, log))).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let mut all = broker.shares.hosted.lock();
    if all.len() >= MAX_HOSTED_PARTITIONS && !all.contains_key(&key) {
        return Err(ErrorCode::ShareSessionLimitReached);
    }
    Ok(attach(all.entry(key).or_insert_with_key(|(group_id, _)| {
        let hosted = Arc::new(HostedPartition::new(Arc::clone(group_id), log, leader_epoch));
        task::spawn(task::critical("share partition", driver::run(Arc::downgrade(broker), Arc::clone(&hosted))));
        hosted
    })))
}
