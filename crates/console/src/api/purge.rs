//! Deleting a topic's oldest records: a preview, and then a purge up to exactly the offsets that it showed.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_admin::place::Place;
use vltava_admin::purge;

use super::{Long, Reply, done, forecast};
use crate::Error;
use crate::cluster::READ_TIMEOUT;
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Wanted {
    name: String,
    /// All if absent.
    partition: Option<i32>,
    #[serde(flatten)]
    before: Limit,
}

#[derive(Deserialize)]
pub struct Confirmed {
    name: String,
    /// The name again, as the user typed it.
    confirmation: String,
    /// From the preview. A topic that was created again since then has other records at these offsets.
    topic_id: String,
    /// Each partition's new log start offset.
    offsets: Vec<(i32, Long)>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(tag = "before", content = "value", rename_all = "lowercase")]
enum Limit {
    End,
    Offset(Long),
    Time(Long),
}

pub async fn preview(User { cluster, name: user, .. }: User, Json(wanted): Json<Wanted>) -> Reply {
    let before = match wanted.before {
        Limit::Offset(Long(offset)) => Place::Offset(offset),
        Limit::Time(Long(time)) => Place::Time(time.max(0)),
        Limit::End => Place::LATEST,
    };
    let mut admin = cluster.admin_within(READ_TIMEOUT).await?;
    let plan = purge::plan(&mut admin, &wanted.name, wanted.partition, before).await.map_err(explain)?;
    let starts = plan.partitions.iter().map(|(partition, change)| (*partition, change.new)).collect();
    let forecast = forecast::of(Change::Purge { topic: wanted.name, starts }, &mut admin, user).await;
    let rows = plan.partitions.iter().map(|(partition, change)| {
        json!({ "partition": partition, "start": Long(change.start), "new": Long(change.new), "end": Long(change.end) })
    });
    Ok(Json(json!({ "topic_id": plan.topic_id, "partitions": Vec::from_iter(rows), "forecast": forecast })))
}

pub async fn apply(User { cluster, .. }: User, Json(confirmed): Json<Confirmed>) -> Reply {
    if confirmed.confirmation != confirmed.name {
        return Err(Error::invalid("type the topic's name to confirm"));
    }
    let offsets = Vec::from_iter(confirmed.offsets.iter().map(|(partition, offset)| (*partition, offset.0)));
    purge::apply(&mut cluster.admin().await?, &confirmed.name, &confirmed.topic_id, &offsets).await.map_err(explain)?;
    done()
}

fn explain(error: purge::Error) -> Error {
    let message = error.to_string();
    match error {
        purge::Error::Lookup(cause) => cause.into(),
        purge::Error::Deletion(cause) => uncertain(cause.into()),
        purge::Error::Partial { cause, .. } => uncertain(Error::new(Error::from(cause).status, message)),
        purge::Error::NoLeader(_) => Error::unavailable(message),
        purge::Error::Recreated => Error::new(StatusCode::CONFLICT, message),
        _ => Error::invalid(message),
    }
}

fn uncertain(mut error: Error) -> Error {
    if error.status == StatusCode::SERVICE_UNAVAILABLE {
        error.message += "; some records may be deleted already, and it is safe to purge again";
    }
    error
}
