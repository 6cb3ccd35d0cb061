//! Open transactions.

use std::collections::BTreeMap;

use axum::Json;
use serde_json::json;
use vltava_host::clock;
use vltava_protocol::make;
use vltava_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};

use super::{Long, Named, Reply, done};
use crate::Error;
use crate::sessions::User;

const LIST_TRANSACTIONS_VERSION: i16 = 0;
const DESCRIBE_TRANSACTIONS_VERSION: i16 = 0;

const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// The oldest first.
pub async fn list(User { cluster, .. }: User) -> Reply {
    let layout = cluster.layout(Some(Vec::new())).await?;
    let request = make!(ListTransactionsRequest { state_filters: OPEN_STATES.map(Into::into).into() });
    let mut requests = BTreeMap::new();
    let mut failures = BTreeMap::new();
    for (broker, response) in cluster.call_all(&layout, LIST_TRANSACTIONS_VERSION, request).await {
        match response.and_then(|response| Error::check(response.error_code).map(|()| response.transaction_states)) {
            Ok(listed) if listed.is_empty() => {}
            Ok(listed) => {
                let transactional_ids = listed.into_iter().map(|state| state.transactional_id).collect();
                requests.insert(broker, make!(DescribeTransactionsRequest { transactional_ids }));
            }
            Err(error) => _ = failures.insert(broker, error.message),
        }
    }
    let mut open = Vec::new();
    for (broker, response) in cluster.call_each(&layout, DESCRIBE_TRANSACTIONS_VERSION, requests).await {
        match response {
            Ok(response) => open.extend(response.transaction_states.into_iter().map(|state| (broker, state))),
            Err(error) => _ = failures.insert(broker, error.message),
        }
    }
    open.retain(|(_, state)| state.error_code == 0 && OPEN_STATES.contains(&state.transaction_state.as_str()));
    open.sort_by_key(|(_, state)| state.transaction_start_time_ms);
    let transactions = open.iter().map(|(coordinator, state)| {
        let topics: Vec<_> = state.topics.iter().map(|topic| (topic.topic.as_str(), &topic.partitions)).collect();
        json!({
            "id": state.transactional_id.as_str(),
            "state": state.transaction_state.as_str(),
            "coordinator": coordinator,
            "producer_id": Long(state.producer_id),
            "producer_epoch": state.producer_epoch,
            "open_ms": Long(clock::now().value().saturating_sub(state.transaction_start_time_ms).max(0)),
            "timeout_ms": state.transaction_timeout_ms,
            "topics": topics,
        })
    });
    let warning = |(broker, cause)| format!("the transactions of broker {broker} are missing: {cause}");
    let warnings: Vec<String> = failures.into_iter().map(warning).collect();
    Ok(Json(json!({ "transactions": transactions.collect::<Vec<_>>(), "warnings": warnings })))
}

/// Fences the producer, which makes the coordinator abort its transaction.
pub async fn abort(User { cluster, .. }: User, Json(Named { name }): Json<Named>) -> Reply {
    cluster.admin().await?.fence_producer(&name).await?;
    done()
}
