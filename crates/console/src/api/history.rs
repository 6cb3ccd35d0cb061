//! The merged history of all nodes, for the charts.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::history::{self, Filter, History, Series, merge};
use vltava_host::clock;

use super::{Long, Reply};
use crate::cluster::may_describe;
use crate::sessions::User;
use crate::{Error, nodes};

/// About one for each pixel of a chart. An hour has 361 intervals at most.
const MAX_POINTS: usize = 400;

/// The lines of one chart, unless they are those of nodes. The pages have as many colors.
const MAX_LINES: usize = 8;

#[derive(Deserialize)]
pub struct Selection {
    /// Separated by commas.
    metrics: String,
    since: Long,
    until: Option<Long>,
    node: Option<i32>,
    topic: Option<String>,
    group: Option<String>,
}

/// Each series has `points` values, for intervals of `step` milliseconds from `start`.
pub async fn read(User { cluster, .. }: User, Query(selection): Query<Selection>) -> Reply {
    let Selection { metrics, since, until, node, topic, group } = selection;
    let described = cluster.describe().await?;
    let now_ms = clock::now().value();
    let query = history::Query {
        filter: Filter { metrics: metrics.split(',').map(str::to_owned).collect(), topic, group, node },
        since_ms: since.0,
        until_ms: until.map_or(now_ms, |until| until.0),
        max_points: MAX_POINTS,
    };
    let request = query.request(now_ms);
    let answers = nodes::ask(&cluster, &request).await?;
    let History { grid, series, mut missing, left_out } =
        merge(answers, request.grid).map_err(|failure| Error::unavailable(failure.message))?;
    missing.retain(|id, _| node.is_none_or(|node| node == *id));
    let gaps = missing.iter().map(|(id, reason)| format!("the history of node {id} is missing: {reason}"));
    let (series, omitted) = highest(series);
    Ok(Json(json!({
        "start": Long(grid.start_ms),
        "step": grid.step_ms,
        "points": grid.points,
        "series": series,
        "omitted": omitted,
        "missing": Vec::from_iter(missing.keys()),
        "warnings": Vec::from_iter(gaps.chain(left_out)),
        "may_describe": may_describe(&described),
    })))
}

/// Of each metric, the series with the highest peaks, and how many others there are. The order stays.
fn highest(series: Vec<Series>) -> (Vec<Series>, BTreeMap<String, usize>) {
    let peak = |series: &Series| series.values.iter().flatten().copied().fold(0.0, f64::max);
    let mut ranked = Vec::from_iter(series.into_iter().enumerate().map(|(index, it)| (peak(&it), index, it)));
    ranked.sort_by(|(a, ..), (b, ..)| b.total_cmp(a));
    let mut shown = BTreeMap::new();
    let mut counts = BTreeMap::<String, usize>::new();
    for (_, index, series) in ranked {
        let count = counts.entry(series.metric.clone()).or_default();
        if series.subject.node.is_none() {
            *count += 1;
        }
        if *count <= MAX_LINES {
            shown.insert(index, series);
        }
    }
    let omitted = counts.into_iter().map(|(metric, count)| (metric, count.saturating_sub(MAX_LINES)));
    (shown.into_values().collect(), omitted.collect())
}
