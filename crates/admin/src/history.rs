//! Merges the histories of all nodes, so that a topic's or a group's stays whole when its leader or coordinator moves.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use vltava_admin_messages::rpc::Service;
use vltava_client::Admin;
use vltava_host::clock;

pub use vltava_admin_messages::history::{Client, Filter, Grid, HISTORY, MAX_POINTS, Page, Request, Series, Subject};
pub use vltava_history::{Metric, metrics};

use crate::every_node::{self, Call, Nodes, Question};
use crate::rpc::Failure;

const UNSUPPORTED: &str =
    "this cluster keeps no history: Apache Kafka has none, and neither have earlier releases of Vltava";

/// Nodes sample at the same moments, and all of them have finished this much later.
const SAMPLING_MS: i64 = 500;

/// Reads a cluster's history. It keeps its connections.
pub struct Reader {
    nodes: Nodes,
}

#[derive(Clone, Debug, Default)]
pub struct Query {
    pub filter: Filter,
    pub since_ms: i64,
    pub until_ms: i64,
    /// Zero stands for [`MAX_POINTS`].
    pub max_points: usize,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    pub grid: Grid,
    /// By metric and subject.
    pub series: Vec<Series>,
    /// The nodes whose history is missing, each with the reason.
    pub missing: BTreeMap<i32, String>,
    /// What the nodes have left out because of their limits, in clauses.
    pub left_out: Vec<String>,
}

impl Reader {
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self { nodes: Nodes::new(admin) }
    }

    /// Fails if no node has answered.
    pub async fn read(&mut self, query: &Query) -> Result<History, Failure> {
        let request = query.request(clock::now().value());
        merge(self.nodes.ask(&request).await?, request.grid)
    }
}

impl Query {
    /// The request for each node's first page.
    #[must_use]
    pub fn request(&self, now_ms: i64) -> Request {
        let max_points = if self.max_points == 0 { MAX_POINTS } else { self.max_points };
        let grid = vltava_history::grid(self.since_ms, self.until_ms, max_points, now_ms - SAMPLING_MS);
        Request { filter: self.filter.clone(), grid, ..Request::default() }
    }
}

impl History {
    pub fn of(&self, metric: Metric) -> impl Iterator<Item = &Series> {
        self.series.iter().filter(move |series| series.metric == metric.name)
    }

    /// Over all subjects of a metric: the sum if it is additive, and otherwise the highest value.
    #[must_use]
    pub fn total(&self, metric: Metric) -> Vec<Option<f64>> {
        let mut total = vec![None; self.grid.points];
        self.of(metric).for_each(|series| combine(&mut total, series));
        total
    }
}

impl Question for Request {
    type Page = Page;
    const SERVICE: Service = HISTORY;

    async fn ask(&self, id: i32, route: &mut impl Call) -> Result<Page, Failure> {
        let mut request = Self { node: Some(id), ..self.clone() };
        let mut all: Page = route.call(id, HISTORY, &request).await?;
        while let Some(skip) = all.next.filter(|skip| request.skip < *skip) {
            request.skip = skip;
            let page: Page = route.call(id, HISTORY, &request).await?;
            all.series.extend(page.series);
            all.next = page.next;
        }
        Ok(all)
    }

    fn nodes(page: &Page) -> &[i32] {
        &page.nodes
    }
}

/// Takes the joined pages of each node. Fails if no node has answered.
pub fn merge(answers: BTreeMap<i32, Result<Page, Failure>>, grid: Grid) -> Result<History, Failure> {
    let (pages, missing) = every_node::split(answers, HISTORY, UNSUPPORTED)?;
    let mut merged = BTreeMap::new();
    let mut size_parts = BTreeMap::<_, Vec<_>>::new();
    let mut incomplete = BTreeSet::new();
    for page in pages {
        incomplete.extend(page.left_out_ms.into_keys());
        // A series is on two pages if the node has added another between them.
        let of_node = page.series.into_iter().map(|series| ((series.metric.clone(), series.subject.clone()), series));
        for (key, series) in BTreeMap::from_iter(of_node) {
            if series.metric == metrics::TOPIC_SIZE.name {
                size_parts.entry(key.clone()).or_default().push(series.values.clone());
            }
            let all = merged.entry(key).or_insert_with(|| Series { values: vec![None; grid.points], ..series.clone() });
            combine(&mut all.values, &series);
        }
    }
    for (key, parts) in size_parts {
        merged.entry(key).and_modify(|total| vltava_history::sizes::blank_incomplete(&mut total.values, &parts));
    }
    let mut left_out = vec![];
    if !incomplete.is_empty() {
        let names = Vec::from_iter(incomplete).join(", ");
        left_out.push(format!("a node has reached a limit, and has left out the lowest or oldest series of {names}"));
    }
    Ok(History { grid, series: merged.into_values().collect(), missing, left_out })
}

fn combine(total: &mut [Option<f64>], series: &Series) {
    for (total, value) in total.iter_mut().zip(&series.values) {
        *total = match (*total, *value) {
            (Some(total), Some(value)) if series.is_additive => Some(total + value),
            (Some(total), Some(value)) => Some(total.max(value)),
            (total, value) => total.or(value),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(values: [Option<f64>; 3]) -> Result<Page, Failure> {
        let series = [metrics::GROUP_LAG, metrics::TOPIC_BYTES_IN].map(|metric| Series {
            metric: metric.name.to_owned(),
            is_additive: metric.is_additive,
            values: values.to_vec(),
            ..Series::default()
        });
        Ok(Page { series: series.to_vec(), ..Page::default() })
    }

    #[test]
    fn rates_add_up_and_a_lag_stays_whole_when_its_coordinator_moves() {
        let before = page([Some(1.0), Some(2.0), None]);
        let after = page([None, Some(3.0), Some(4.0)]);
        let answers = [(1, before), (2, after), (3, Err(HISTORY.unsupported()))].into();
        let history = merge(answers, Grid { points: 3, ..Grid::default() }).unwrap();
        assert_eq!(history.total(metrics::GROUP_LAG), [1.0, 3.0, 4.0].map(Some));
        assert_eq!(history.total(metrics::TOPIC_BYTES_IN), [1.0, 5.0, 4.0].map(Some));
        assert!(history.missing[&3].contains("earlier release"));
    }
}
