//! The administration of tiered storage: the messages that brokers answer, and a client for them.

pub mod restore;

use std::collections::BTreeSet;

use vltava_client::{Admin, ClientError};

use crate::rpc::{Channel, LOCAL_TIMEOUT};

pub use vltava_admin_messages::tiering::{BackupStatus, Failure, PartitionStatus, Request, Status, TIERED_STORAGE};

/// The status of each broker that responds, for the given topics or all. Retries until at least one does.
///
/// Needs DescribeConfigs on the cluster. Kafka and older releases cause [`Service::unsupported`](crate::rpc::Service::unsupported).
pub async fn status(admin: Admin, topics: Option<BTreeSet<String>>) -> Result<Vec<Status>, Failure> {
    let mut channel = Channel::new(admin, TIERED_STORAGE);
    let request = Request::Status { topics };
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
