//! What the balancer does and plans, and its pause.

use axum::Json;
use serde_json::json;
use vltava_acl::Operation;
use vltava_admin::balancer::Client;
use vltava_admin::balancer::messages::{BALANCER, Preview, Request, Status};
use vltava_admin::rpc::{self, Failure};
use vltava_protocol::messages::DescribeClusterResponse;
use vltava_types::ErrorCode;

use super::{Reply, done};
use crate::Error;
use crate::cluster::{Cluster, may};
use crate::sessions::User;

const MAX_PLANNED_MOVES: usize = 1000;

/// `status` is null in a cluster without a balancer.
pub async fn status(User { cluster, .. }: User) -> Reply {
    let described = require(&cluster, Operation::Describe).await?;
    // A `Client` would log in again for each refresh.
    let response = cluster.call_any(rpc::VERSION, &BALANCER.request(&Request::Describe)).await?;
    let status = match BALANCER.decode::<Result<Status, Failure>>(&response.unknown_tagged_fields).flatten() {
        Err(failure) if failure == BALANCER.unsupported() => None,
        status => Some(status?),
    };
    Ok(Json(json!({ "status": status, "may_change": may(&described, Operation::Alter) })))
}

pub async fn plan(User { cluster, .. }: User) -> Reply {
    require(&cluster, Operation::Describe).await?;
    let Preview { mut moves, obstacles, is_partial } =
        Client::new(cluster.admin().await?).preview(vec![], None).await?;
    let total = moves.len();
    let bytes = moves.iter().map(|planned| planned.bytes).fold(0, u64::saturating_add);
    moves.truncate(MAX_PLANNED_MOVES);
    Ok(Json(json!({
        "moves": moves,
        "total": total,
        "bytes": bytes,
        "obstacles": obstacles,
        "is_partial": is_partial,
    })))
}

pub async fn pause(User { cluster, .. }: User) -> Reply {
    change(&cluster, &Request::Pause).await
}

pub async fn resume(User { cluster, .. }: User) -> Reply {
    change(&cluster, &Request::Resume).await
}

async fn change(cluster: &Cluster, request: &Request) -> Reply {
    require(cluster, Operation::Alter).await?;
    Client::new(cluster.admin().await?).ask(request).await?;
    done()
}

/// The broker checks the right too, but its refusal has no error code.
async fn require(cluster: &Cluster, operation: Operation) -> Result<DescribeClusterResponse, Error> {
    let described = cluster.describe().await?;
    if may(&described, operation) { Ok(described) } else { Err(ErrorCode::ClusterAuthorizationFailed.into()) }
}
