//! The changes that a page offers. Asks only for what the user's ACLs allow, so that the audit log gets no denials.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use serde_json::json;
use vltava_acl::Operation;
use vltava_admin::mirrors::Failure;
use vltava_admin::mirrors::messages::{Action, MIRRORS, Request};
use vltava_admin::mirrors::status::{Description, MirrorStatus};
use vltava_admin::offers::{self, Rights, Topic};
use vltava_admin::{rpc, schemas};
use vltava_client::ClientError;
use vltava_client::admin::ConfigResourceType;
use vltava_protocol::make;
use vltava_protocol::messages::{ApiVersionsRequest, DescribeGroupsRequest};

use super::groups::coordinator;
use super::{Named, Reply, configs};
use crate::Error;
use crate::cluster::{Cluster, Layout, may};
use crate::sessions::User;

/// The last version that reports the user's rights on a group that is not a classic one.
const DESCRIBE_GROUPS_VERSION: i16 = 5;
const API_VERSIONS_VERSION: i16 = 4;

pub async fn of_cluster(User { cluster, .. }: User) -> Reply {
    let request = make!(ApiVersionsRequest {
        client_software_name: "vltava".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
    });
    let features = cluster.call_any(API_VERSIONS_VERSION, &request).await?.finalized_features;
    let cluster = offers::Cluster {
        rights: Rights(cluster.describe().await?.cluster_authorized_operations),
        features: features.iter().map(|feature| (feature.name.to_string(), feature.max_version_level)).collect(),
    };
    Ok(Json(json!({
        "configure": cluster.rights.allow(Operation::AlterConfigs),
        "queues": cluster.can_create_queues(),
        "mirrors": cluster.can_change_mirrors(),
        "security": cluster.can_change_security(),
    })))
}

pub async fn of_topic(user: User, Query(Named { name }): Query<Named>) -> Reply {
    let topic = topic(&user, &name).await?;
    Ok(Json(json!({
        "produce": topic.can_produce(),
        "needs_keys": topic.needs_keys(),
        "purge": topic.can_purge(),
        "add_partitions": topic.can_add_partitions(),
        "delete": topic.can_delete(),
        "mirror": topic.mirror.map(|mirror| mirror.name),
    })))
}

pub async fn of_group(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let (_, address) = coordinator(&cluster, &name).await?;
    let request =
        make!(DescribeGroupsRequest { groups: vec![name.as_str().into()], include_authorized_operations: true });
    let response = cluster.call(&address, DESCRIBE_GROUPS_VERSION, &request).await?;
    let rights = Rights(response.groups.first().ok_or(ClientError::Incomplete)?.authorized_operations);
    Ok(Json(json!({
        "reset": rights.allow(Operation::Read),
        "delete": rights.allow(Operation::Delete),
        "configure": rights.allow(Operation::AlterConfigs),
        "redrive": rights.allow(Operation::DescribeConfigs),
    })))
}

pub async fn topic(User { cluster, registry, .. }: &User, name: &str) -> Result<Topic, Error> {
    let layout = cluster.layout_of(name).await?;
    let mut topic = Topic {
        rights: Rights(layout.topics[name].topic_authorized_operations),
        is_internal: layout.topics[name].is_internal,
        is_registry: name == schemas::TOPIC && registry.is_some(),
        mirror: None,
        configs: BTreeMap::new(),
        is_deletion_enabled: true,
    };
    if topic.rights.allow(Operation::DescribeConfigs) {
        topic.configs = configs::values(cluster, None, ConfigResourceType::Topic, name).await?;
    }
    if may(&cluster.describe().await?, Operation::DescribeConfigs) {
        topic.mirror = mirror_of(cluster, name).await;
        topic.is_deletion_enabled = is_deletion_enabled(cluster, &layout).await.unwrap_or(true);
    }
    Ok(topic)
}

/// Any one broker knows which topics are mirrored.
async fn mirror_of(cluster: &Cluster, topic: &str) -> Option<MirrorStatus> {
    let request = MIRRORS.request(&Request { mirror: String::new(), action: Action::Describe });
    let response = cluster.call_any(rpc::VERSION, &request).await.ok()?;
    let described: Result<Description, Failure> = MIRRORS.decode(&response.unknown_tagged_fields).ok()?;
    described.ok()?.mirrors.into_iter().find(|mirror| mirror.topics.contains_key(topic))
}

async fn is_deletion_enabled(cluster: &Cluster, layout: &Layout) -> Option<bool> {
    let (id, address) = layout.brokers.first_key_value()?;
    let values = configs::values(cluster, Some(address), ConfigResourceType::Broker, &id.to_string()).await.ok()?;
    Some(values.get("delete.topic.enable")?.eq_ignore_ascii_case("true"))
}
