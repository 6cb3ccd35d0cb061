//! Topics: listed, described, created, grown and deleted.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::json;
use vltava_acl::Operation;
use vltava_admin::elections::{self, Elections};
use vltava_admin::topics;
use vltava_client::admin::{EARLIEST, LATEST};

use super::overview::sizes;
use super::{Long, Named, Paging, Reply, done, tiering, total};
use crate::Error;
use crate::cluster::{ByPartition, Cluster, Layout, lookup, may, may_describe};
use crate::sessions::User;

#[derive(Deserialize)]
pub struct NewTopic {
    name: String,
    /// The cluster's default if absent.
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub struct NewCount {
    name: String,
    count: i32,
}

#[derive(Deserialize)]
pub struct Deletion {
    name: String,
    /// The name again, as the user typed it.
    confirmation: String,
}

struct Logs {
    starts: ByPartition<i64>,
    ends: ByPartition<i64>,
    sizes: ByPartition<i64>,
}

pub async fn list(User { cluster, .. }: User, Query(paging): Query<Paging>) -> Reply {
    let Layout { brokers, mut topics } = cluster.layout(None).await?;
    topics.retain(|_, topic| paging.internal || !topic.is_internal);
    let (topics, page) = paging.select(topics);
    let layout = Layout { brokers, topics: topics.into_iter().collect() };
    let logs = logs(&cluster, &layout).await;
    let topics = layout.topics.iter().map(|(name, topic)| {
        let partitions = || topic.partitions.iter();
        let indexes = || partitions().map(|partition| partition.partition_index);
        let records = |index| Some((lookup(&logs.ends, name, index)? - lookup(&logs.starts, name, index)?).max(0));
        json!({
            "name": name,
            "internal": topic.is_internal,
            "partitions": topic.partitions.len(),
            "replicas": partitions().map(|partition| partition.replica_nodes.len()).min(),
            "offline": partitions().filter(|partition| partition.leader_id < 0).count(),
            "under_replicated": partitions().filter(|p| p.isr_nodes.len() < p.replica_nodes.len()).count(),
            "records": total(indexes().map(records)),
            "size": total(indexes().map(|index| lookup(&logs.sizes, name, index))),
        })
    });
    Ok(Json(json!({ "page": page, "topics": topics.collect::<Vec<_>>() })))
}

pub async fn describe(User { cluster, .. }: User, Query(Named { name }): Query<Named>) -> Reply {
    let layout = cluster.layout_of(&name).await?;
    let (logs, statuses, elections) = tokio::join!(
        logs(&cluster, &layout),
        tiering::statuses(&cluster, &layout),
        Box::pin(pending_elections(&cluster, &layout))
    );
    let tiers: BTreeMap<_, _> =
        statuses.iter().flat_map(|status| &status.partitions).map(|it| (it.partition, it)).collect();
    let problems = statuses.iter().filter_map(|status| {
        let mut uploads =
            status.partitions.iter().filter_map(|it| status.store_problem.as_ref().or(it.upload_problem.as_ref()));
        status
            .read_problem(None)
            .or_else(|| Some(format!("Broker {} cannot upload: {}", status.broker_id, uploads.next()?)))
    });
    let partitions = layout.topics[&name].partitions.iter().map(|partition| {
        let value = |values| lookup(values, &name, partition.partition_index).map(Long);
        let tier = tiers.get(&partition.partition_index);
        let verdicts = elections.get(&(name.clone(), partition.partition_index)).map(|election| {
            Vec::from_iter(election.replicas.iter().map(|replica| {
                json!({
                    "broker": replica.broker,
                    "candidate": replica.candidate,
                    "verdict": replica.verdict,
                    "end": replica.log_end_offset.map(Long),
                    "epoch": replica.last_epoch,
                })
            }))
        });
        json!({
            "index": partition.partition_index,
            "leader": partition.leader_id,
            "epoch": partition.leader_epoch,
            "replicas": partition.replica_nodes,
            "isr": partition.isr_nodes,
            "start": value(&logs.starts),
            "end": value(&logs.ends),
            "size": value(&logs.sizes),
            "local_start": tier.map(|tier| Long(tier.local_log_start_offset)),
            "remote_size": tier.map(|tier| Long(tier.remote_bytes as i64)),
            "verdicts": verdicts,
        })
    });
    let warnings = Vec::from_iter(elections::summary(&elections).into_iter().chain(problems));
    Ok(Json(json!({ "partitions": partitions.collect::<Vec<_>>(), "warnings": warnings })))
}

pub async fn create(User { cluster, .. }: User, Json(new): Json<NewTopic>) -> Reply {
    let configs = super::configs::without_units(new.configs)?;
    topics::create(&mut cluster.admin().await?, &new.name, new.partitions, new.replication_factor, &configs).await?;
    done()
}

pub async fn add_partitions(User { cluster, .. }: User, Json(new): Json<NewCount>) -> Reply {
    topics::grow(&mut cluster.admin().await?, &new.name, new.count).await?;
    done()
}

pub async fn delete(User { cluster, .. }: User, Json(deletion): Json<Deletion>) -> Reply {
    if deletion.confirmation != deletion.name {
        return Err(Error::invalid("type the topic's name to confirm"));
    }
    if cluster.layout_of(&deletion.name).await?.topics[&deletion.name].is_internal {
        return Err(Error::invalid("the console does not delete internal topics"));
    }
    cluster.admin().await?.delete_topics(&[deletion.name]).await?;
    done()
}

/// Empty without an answer. The controller is not asked for a user without the permissions, so that polling logs no denials.
async fn pending_elections(cluster: &Cluster, layout: &Layout) -> Elections {
    let leaderless = elections::leaderless(layout.topics.values());
    let is_allowed = |described| may_describe(&described) && may(&described, Operation::DescribeConfigs);
    if leaderless.is_empty() || !cluster.describe().await.is_ok_and(is_allowed) {
        return Elections::new();
    }
    let Ok(admin) = cluster.admin().await else { return Elections::new() };
    elections::look_up(admin, &leaderless).await.unwrap_or_default()
}

async fn logs(cluster: &Cluster, layout: &Layout) -> Logs {
    let (starts, ends, sizes) = tokio::join!(
        cluster.offsets(layout, EARLIEST, false),
        cluster.offsets(layout, LATEST, false),
        sizes(cluster, layout, false)
    );
    Logs { starts, ends, sizes: sizes.partitions }
}
