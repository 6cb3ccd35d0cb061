//! What the brokers report about a topic's tiered storage.

use vltava_acl::Operation;
use vltava_admin::rpc;
use vltava_admin::tiering::{Failure, Request, Status, TIERED_STORAGE};

use crate::cluster::{Cluster, Layout, may};

/// From the brokers that answer. None is asked for a user without the permission, so that polling logs no denials.
pub async fn statuses(cluster: &Cluster, layout: &Layout) -> Vec<Status> {
    if !cluster.describe().await.is_ok_and(|described| may(&described, Operation::DescribeConfigs)) {
        return vec![];
    }
    let message = Request::Status { topics: Some(layout.topics.keys().cloned().collect()) };
    let responses =
        cluster.call_all(layout, rpc::VERSION, TIERED_STORAGE.request(&message)).await.into_values().flatten();
    responses
        .filter_map(|it| TIERED_STORAGE.decode::<Result<Status, Failure>>(&it.unknown_tagged_fields).ok()?.ok())
        .collect()
}

/// Why a partition's uploaded records cannot be read, if its leader knows.
pub async fn read_problem(cluster: &Cluster, topic: &str, partition: i32) -> Option<String> {
    let statuses = statuses(cluster, &cluster.layout_of(topic).await.ok()?).await;
    statuses.iter().find_map(|status| status.read_problem(Some(partition)))
}
