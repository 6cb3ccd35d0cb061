//! Deleting a topic's oldest records: a preview, and then DeleteRecords for exactly the offsets that it showed.
//!
//! Records that arrive after the preview therefore stay.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::place::Place;
use vltava_admin::reset::Target;
use vltava_client::ApiError;
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_types::ErrorCode;

use super::{Long, Reply, done};
use crate::Error;
use crate::cluster::{Layout, lookup};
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

pub async fn preview(User { cluster, .. }: User, Json(wanted): Json<Wanted>) -> Reply {
    let layout = cluster.layout_of(&wanted.name).await?;
    let topic_id = topic_id(&layout, &wanted.name)?;
    let (starts, ends) =
        tokio::join!(cluster.offsets(&layout, EARLIEST, false), cluster.offsets(&layout, LATEST, false));
    // Look up the time after the end offsets, so that "no record is that late" holds for all records below them.
    let by_time = match wanted.before {
        Limit::Time(Long(time)) => &cluster.offsets(&layout, time.max(0), false).await,
        Limit::End | Limit::Offset(_) => &ends,
    };
    let partitions = layout.topics[&wanted.name].partitions.iter().map(|partition| partition.partition_index);
    let mut rows = Vec::new();
    for partition in partitions.filter(|partition| wanted.partition.is_none_or(|only| only == *partition)) {
        let found = [&starts, by_time, &ends].map(|offsets| lookup(offsets, &wanted.name, partition));
        let [Some(start), Some(by_time), Some(end)] = found else {
            return Err(Error::unavailable(format!("the leader of partition {partition} does not answer")));
        };
        let place = match wanted.before {
            Limit::Offset(Long(offset)) if !(0..=end).contains(&offset) => {
                let message = format!("the offset must be between 0 and {end}, the end of partition {partition}");
                return Err(Error::invalid(message));
            }
            Limit::Offset(Long(offset)) => Place::Offset(offset),
            Limit::Time(Long(time)) => Place::Time(time.max(0)),
            Limit::End => Place::LATEST,
        };
        let new = Target::Place(place).change(None, start, end, Some(by_time)).map_or(start, |change| change.new);
        rows.push(json!({ "partition": partition, "start": Long(start), "new": Long(new), "end": Long(end) }));
    }
    if rows.is_empty() {
        return Err(Error::invalid("the topic has no such partition"));
    }
    Ok(Json(json!({ "topic_id": topic_id, "partitions": rows })))
}

pub async fn apply(User { cluster, .. }: User, Json(purge): Json<Confirmed>) -> Reply {
    if purge.confirmation != purge.name {
        return Err(Error::invalid("type the topic's name to confirm"));
    }
    // DeleteRecords takes -1 for the high watermark.
    if purge.offsets.is_empty() || purge.offsets.iter().any(|(_, offset)| offset.0 < 0) {
        return Err(Error::invalid("name at least one partition, and no negative offset"));
    }
    if topic_id(&cluster.layout_of(&purge.name).await?, &purge.name)? != purge.topic_id {
        return Err(Error::new(StatusCode::CONFLICT, "the topic was deleted and created again after the preview"));
    }
    let wanted: BTreeMap<_, _> =
        purge.offsets.iter().map(|(partition, offset)| ((purge.name.clone(), *partition), offset.0)).collect();
    let outcomes = cluster.admin().await?.delete_records(&wanted).await.map_err(|error| uncertain(error.into()))?;
    let purged = outcomes.values().filter(|outcome| outcome.is_ok()).count();
    let failure = outcomes.into_iter().find_map(|((_, partition), outcome)| Some((partition, outcome.err()?)));
    let Some((partition, refusal)) = failure else { return done() };
    let mut error = explain(refusal);
    if purged > 0 {
        let all = wanted.len();
        error.message = format!("purged {purged} of {all} partitions; for partition {partition}, {}", error.message);
    }
    Err(error)
}

fn topic_id(layout: &Layout, name: &str) -> Result<String, Error> {
    let topic = &layout.topics[name];
    if topic.is_internal {
        return Err(Error::invalid("the console does not purge internal topics"));
    }
    Ok(URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes()))
}

/// The response has only codes.
fn explain(refusal: ApiError) -> Error {
    match refusal.code {
        ErrorCode::PolicyViolation => {
            Error::invalid("the topic's cleanup.policy must include delete: set it to compact,delete for the purge")
        }
        _ => uncertain(refusal.into()),
    }
}

fn uncertain(mut error: Error) -> Error {
    if error.status == StatusCode::SERVICE_UNAVAILABLE {
        error.message += "; some records may be deleted already, and it is safe to purge again";
    }
    error
}
