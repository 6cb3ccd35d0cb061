//! The administration of tiered storage: the messages that brokers answer, and a client for them.

pub mod restore;
mod status;

use std::collections::BTreeSet;

pub use crate::rpc::Failure;
use crate::rpc::{Channel, LOCAL_TIMEOUT, Service};
use serde::{Deserialize, Serialize};
use vltava_client::{Admin, ClientError};

pub use status::{BackupStatus, PartitionStatus, Status};

pub const TIERED_STORAGE: Service = Service::new(0x564d, "this cluster does not support Vltava's tiered storage");

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns this broker's [`Status`].
    Status { topics: Option<BTreeSet<String>> },
    /// Returns a [`restore::Source`] for each other cluster that has topics under the prefix.
    Sources,
    /// The same for deleted topics, this cluster's too: those of one generation, or the newest of each name.
    DeletedSources { generation: Option<u64> },
    /// Leaves the directory `from`, and returns the new one.
    Fork { from: String },
    /// Makes the cluster the writer of its directory again, and returns that.
    Adopt { discards_uploads: bool },
    /// Begins or resumes a topic's restore, and returns a [`restore::Plan`].
    RestoreTopic { from: String, topic: String, generation: u64, options: restore::Options },
    /// Returns the topics' [`restore::Plan`], from an image that has reached the offset.
    Progress { topics: BTreeSet<String>, metadata_offset: i64 },
    /// Restores the groups that this broker coordinates, in the finished partitions. Returns a [`restore::GroupsReport`].
    RestoreGroups { from: String, generations: BTreeSet<u64>, metadata_offset: i64, is_dry_run: bool },
    /// Returns [`restore::Backups`].
    Backups,
    /// Returns the [`restore::Point`] that a restore would use.
    Point { from: String, at: Option<i64> },
    /// As `RestoreTopic`, from a backup point.
    RestoreBackupTopic { from: String, time: i64, topic: String, options: restore::Options },
    /// As `RestoreGroups`, for the topics with these ids in the backup point, or for all.
    RestoreBackupGroups { from: String, time: i64, topics: BTreeSet<String>, metadata_offset: i64, is_dry_run: bool },
    /// Returns a [`restore::SettingsReport`].
    RestoreSettings { from: String, time: i64, kind: crate::inventory::Kind, is_dry_run: bool },
}

/// The status of each broker that responds, for the given topics or all. Retries until at least one does.
///
/// Needs DescribeConfigs on the cluster. Kafka and older releases cause [`Service::unsupported`].
pub async fn status(admin: Admin, topics: Option<BTreeSet<String>>) -> Result<Vec<Status>, Failure> {
    let (mut channel, request) = (Channel::new(admin, TIERED_STORAGE), Request::Status { topics });
    loop {
        let limit = LOCAL_TIMEOUT.min(channel.admin.time_left() / 3);
        match channel.call_all(&request, limit).await? {
            (statuses, _) if !statuses.is_empty() => return Ok(statuses),
            (_, failure) => channel.back_off(failure.unwrap_or_else(|| ClientError::NoBroker.into())).await?,
        }
    }
}

/// Gives the cluster a new directory in the object store, and returns it. Needs Alter on the cluster.
pub async fn fork(admin: Admin) -> Result<String, Failure> {
    let statuses = status(admin.fork(), Some(BTreeSet::new())).await?;
    let from = statuses.into_iter().find_map(|status| status.directory);
    let from = from.ok_or_else(|| Failure::new("no broker reports a directory in the object store"))?;
    Channel::new(admin, TIERED_STORAGE).call(&Request::Fork { from }).await
}

/// Takes the cluster's directory back from another cluster, and returns it. Needs Alter on the cluster.
pub async fn adopt(admin: Admin, discards_uploads: bool) -> Result<String, Failure> {
    Channel::new(admin, TIERED_STORAGE).call(&Request::Adopt { discards_uploads }).await
}
