//! The timeline of all nodes' events.

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::events::{Filter, Request, merge, printable};

use super::{Long, Reply};
use crate::sessions::User;
use crate::{Error, nodes};

const LIMIT: usize = 200;

#[derive(Deserialize)]
pub struct Selection {
    since: Option<Long>,
    until: Option<Long>,
    topic: Option<String>,
    group: Option<String>,
    broker: Option<i32>,
    /// Kinds or categories, separated by commas.
    kind: Option<String>,
}

/// The newest first.
pub async fn list(User { cluster, .. }: User, Query(selection): Query<Selection>) -> Reply {
    let Selection { since, until, topic, group, broker, kind } = selection;
    let kinds = kind.iter().flat_map(|kinds| kinds.split(',')).map(|kind| kind.trim().to_owned()).collect();
    let filter = Filter { since_ms: since.map(|it| it.0), until_ms: until.map(|it| it.0), topic, group, broker, kinds };
    let request = Request { filter, limit: LIMIT, folds_repeats: true, ..Request::default() };
    let answers = nodes::ask(&cluster, &request).await?;
    let mut timeline = merge(answers, &request.filter, LIMIT).map_err(|failure| Error::unavailable(failure.message))?;
    timeline.keep_topic_of(&request.filter);
    let events = timeline.events.iter().rev().map(|event| {
        json!({
            "time": Long(event.time_ms),
            "node": event.node,
            "kind": printable(&event.kind),
            "is_warning": event.is_warning,
            "is_finding": event.details.contains_key("fix"),
            "text": event.text(),
            "omitted_before": event.omitted_before,
        })
    });
    let warnings = timeline.missing.iter().map(|(id, reason)| format!("the events of node {id} are missing: {reason}"));
    let dropped = timeline.dropped_until_ms.iter().map(|(category, until_ms)| (category, Long(*until_ms)));
    Ok(Json(json!({
        "events": events.collect::<Vec<_>>(),
        "has_earlier": timeline.has_earlier,
        "dropped": dropped.collect::<Vec<_>>(),
        "warnings": warnings.collect::<Vec<_>>(),
    })))
}
