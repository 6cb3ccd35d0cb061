//! Keeps a backup of the whole cluster in the object store, or else of its schemas alone (ADR 25).
//!
//! The broker on duty (`coordinator`) leads every broker (`participant`) through the `steps` of a backup point. Each
//! leader uploads what its partitions have gained (`copy`, as `plan` decides). `point` is the stored format, and `expiry`
//! deletes what no point within the grace period needs.
//!
//! Invariant: a backup point delays only commits of transactions, and each broker ends that pause by its own timer.

pub(crate) mod coordinator;
mod copy;
mod error;
mod expiry;
pub(crate) mod participant;
mod plan;
pub(crate) mod point;
mod steps;

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::tiering::BackupStatus;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::ConfigValue;
use vltava_metadata::remote::{BackupPoint, RestoreState};
use vltava_types::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, TopicId};

use crate::RemoteStorage;
use crate::node::Node;
use crate::status::Job;
use error::StepError;

const ENABLE: &str = "vltava.backup.enable";
const EXCLUDE: &str = "vltava.backup.exclude";
const INTERVAL: &str = "vltava.backup.interval.ms";

/// The time that a point may take beyond two intervals.
const OVERDUE_MARGIN: Duration = Duration::from_secs(60);

/// What a backup needs of its broker.
pub trait Host: Send + Sync {
    /// Has [`RemoteStorage::backup_step`] of another broker answer.
    fn call(&self, broker: BrokerId, step: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Makes new commits of transactions wait until the result is dropped.
    fn hold_commits(&self) -> BoxFuture<'_, Box<dyn Any + Send + Sync>>;

    /// Whether a commit lacks markers, in a partition of `__transaction_state` that is served here in this epoch.
    fn is_committing(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> BoxFuture<'_, Result<bool, ErrorCode>>;
}

/// Fails each point that needs a host.
pub(crate) struct NoHost;

impl Host for NoHost {
    fn call(&self, _: BrokerId, _: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async { Err("tiered storage was started without a host for backups".to_owned()) })
    }

    fn hold_commits(&self) -> BoxFuture<'_, Box<dyn Any + Send + Sync>> {
        Box::pin(async { Box::new(()) as _ })
    }

    fn is_committing(&self, _: PartitionIndex, _: LeaderEpoch) -> BoxFuture<'_, Result<bool, ErrorCode>> {
        Box::pin(async { Err(ErrorCode::UnsupportedVersion) })
    }
}

impl RemoteStorage {
    /// Takes one step of another broker's backup point.
    pub async fn backup_step(&self, step: &[u8]) -> Bytes {
        let reply = match (&self.running, vltava_json::from_slice(step)) {
            (Ok(running), Ok(request)) => running.backup_inbox.ask(request).await.map_err(|error| error.to_string()),
            (Ok(_), Err(_)) => Err(StepError::UnknownStep.to_string()),
            (Err(error), _) => Err(error.to_string()),
        };
        vltava_admin_messages::rpc::to_json(&reply)
    }

    pub(crate) fn backup_status(&self) -> BackupStatus {
        let node = &self.node;
        let point = newest(&self.node.image());
        let age_ms = point.map(|it| (node.replicas.clock().read().now.0 - it.time.0).max(0).unsigned_abs());
        let is_enabled = is_true(node, ENABLE);
        let limit = node.duration(INTERVAL).saturating_mul(2);
        BackupStatus {
            is_enabled,
            age_ms,
            is_overdue: is_enabled
                && age_ms.is_none_or(|age| Duration::from_millis(age).saturating_sub(OVERDUE_MARGIN) > limit),
            problem: match &self.running {
                Ok(_) => node.problems.get(Job::Backup),
                Err(reason) => is_enabled.then(|| reason.to_string()),
            },
            expiry_problem: node.problems.get(Job::BackupExpiry),
            restore_problem: crate::restore::refill::problem(node),
        }
    }
}

/// The newest point in the cluster's directory, if it has the whole cluster.
pub(crate) fn newest(image: &ClusterImage) -> Option<BackupPoint> {
    image.remote.backup.filter(|it| it.is_whole && image.remote.store_id == Some(it.store_id))
}

/// As [`newest`], while backups are enabled. The point must stay restorable, however old it is.
pub(crate) fn kept(node: &Node) -> Option<BackupPoint> {
    newest(&node.image()).filter(|_| is_true(node, ENABLE))
}

/// Whether the points leave a topic out: on request, or because it is being restored and serves no snapshot.
fn is_left_out(node: &Node, image: &ClusterImage, topic_id: TopicId) -> bool {
    let value = node.config.with_image(image).topic_value(topic_id, EXCLUDE).and_then(|it| it.value);
    let is_excluded = value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    (is_excluded && image.topic_name(topic_id).is_some_and(|name| Kind::of_topic(name) == Kind::Topics))
        || image
            .remote
            .restores_of(topic_id)
            .any(|(_, restore)| !matches!(restore.state, RestoreState::Finished { .. }))
}

fn is_true(node: &Node, setting: &str) -> bool {
    matches!(node.config.with_image(&node.image()).broker_parsed(setting), Some(ConfigValue::Boolean(true)))
}
