//! Who uses the cluster or a topic.

use axum::Json;
use axum::extract::Query;
use serde_json::json;
use vltava_admin::clients::{CLIENTS, Clients, Report, Request, merge};
use vltava_admin::rpc::{self, Failure};

use super::Reply;
use crate::Error;
use crate::sessions::User;

/// The noisiest first.
pub async fn list(User { cluster, .. }: User, Query(request): Query<Request>) -> Reply {
    let layout = cluster.layout(Some(Vec::new())).await?;
    let responses = cluster.call_all(&layout, rpc::VERSION, CLIENTS.request(&request)).await;
    let answers = responses.into_iter().map(|(broker, response)| {
        let fields = response.map(|it| it.unknown_tagged_fields).map_err(|error| Failure::retriable(error.message));
        (broker, fields.and_then(|fields| CLIENTS.decode::<Result<Report, Failure>>(&fields).flatten()))
    });
    let Clients { clients, notes, gaps } =
        merge(answers.collect()).map_err(|failure| Error::invalid(failure.message))?;
    Ok(Json(json!({ "clients": clients, "warnings": ([gaps, notes].concat()) })))
}
