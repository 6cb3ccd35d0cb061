//! A broker's log directories, which only that broker can describe, and whether it can stop.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::health::{Harm, StopError, check_stop};
use vltava_client::ApiError;
use vltava_protocol::make;
use vltava_protocol::messages::DescribeLogDirsRequest;

use super::overview::DESCRIBE_LOG_DIRS_VERSION;
use super::{Long, Reply};
use crate::Error;
use crate::cluster::{Cluster, READ_TIMEOUT};
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Broker {
    pub id: i32,
}

pub async fn log_directories(User { cluster, .. }: User, Query(Broker { id }): Query<Broker>) -> Reply {
    let request = make!(DescribeLogDirsRequest { topics: None });
    let response = cluster.call(&address(&cluster, id).await?, DESCRIBE_LOG_DIRS_VERSION, &request).await?;
    Error::check(response.error_code)?;
    let directories = response.results.iter().map(|directory| {
        let replicas = || directory.topics.iter().flat_map(|topic| &topic.partitions);
        let known = |bytes: i64| (bytes >= 0).then_some(Long(bytes));
        json!({
            "path": directory.log_dir.as_str(),
            "error": ApiError::check(directory.error_code, None).err().map(|error| error.code.to_string()),
            "replicas": replicas().count(),
            "size": Long(replicas().map(|replica| replica.partition_size).sum()),
            "usable": known(directory.usable_bytes),
            "total": known(directory.total_bytes),
        })
    });
    Ok(Json(json!({ "directories": directories.collect::<Vec<_>>() })))
}

pub async fn can_stop(User { cluster, .. }: User, Query(Broker { id }): Query<Broker>) -> Reply {
    let impact = Box::pin(check_stop(&mut cluster.admin().await?, &[id].into(), READ_TIMEOUT)).await;
    let impact = impact.map_err(|error| match error {
        StopError::QuorumLost => Error::unavailable(error.to_string()),
        StopError::UnknownNodes(_) | StopError::UnknownRack(_) => Error::new(StatusCode::NOT_FOUND, error.to_string()),
    })?;
    Ok(Json(json!({ "harms": Vec::from_iter(impact.harms.iter().map(Harm::to_string)), "gaps": impact.gaps })))
}

/// The address of a live broker.
pub async fn address(cluster: &Cluster, id: i32) -> Result<String, Error> {
    match cluster.describe().await?.brokers.iter().find(|broker| broker.broker_id == id) {
        Some(broker) if broker.is_fenced => Err(Error::unavailable(format!("broker {id} is down"))),
        Some(broker) => Ok(crate::cluster::address(&broker.host, broker.port)),
        None => Err(Error::new(StatusCode::NOT_FOUND, format!("the cluster has no broker {id}"))),
    }
}
