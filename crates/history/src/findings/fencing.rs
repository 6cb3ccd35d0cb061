//! Producers that share a transactional id, and keep taking it from each other. The id's coordinator reports them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::event::{Category, EventKind};

use super::Finding;
use crate::metrics::PRODUCER_TAKEOVERS;
use crate::{Client, Point, Store, Subject};

const FENCE_EACH_OTHER: EventKind = EventKind::info("producers-fence-each-other", Category::Transaction);

/// Producers are reported while this time has [`MIN_TAKEOVERS`], in more than one interval.
const WINDOW_MS: i64 = 180_000;
const MIN_TAKEOVERS: f64 = 3.0;

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    let mut by_id = BTreeMap::<Subject, Vec<(Point, &Client)>>::new();
    for (subject, series) in store.series(PRODUCER_TAKEOVERS) {
        let Some(client) = subject.client.as_deref() else { continue };
        let takeovers = series.points(now_ms - WINDOW_MS).into_iter().map(|point| (point, client));
        by_id.entry(Subject { client: None, ..subject.clone() }).or_default().extend(takeovers);
    }
    by_id.into_iter().filter_map(|(id, takeovers)| of_id(id, takeovers)).collect()
}

fn of_id(id: Subject, mut takeovers: Vec<(Point, &Client)>) -> Option<Finding> {
    let count: f64 = takeovers.iter().map(|(point, _)| point.value).sum();
    let intervals = BTreeSet::from_iter(takeovers.iter().map(|(point, _)| point.time_ms));
    if count < MIN_TAKEOVERS || intervals.len() < 2 {
        return None;
    }
    takeovers.sort_by_key(|(point, _)| std::cmp::Reverse(point.time_ms));
    let latest = takeovers.first()?.1;
    let who = match takeovers.iter().find(|(_, client)| *client != latest) {
        Some(&(_, other)) => format!("{} and {}", latest.min(other), latest.max(other)),
        None => format!("two producers of {latest}"),
    };
    let text = format!("{who} share a transactional id, and have fenced each other {count} times within 3 min");
    let fix = "Give each running producer its own transactional.id, or stop one. \
               `vltava events --kind transaction` names the id.";
    let transactional_id = id.label.clone()?;
    let event_text = Some(format!("{text}: {transactional_id}"));
    let finding = Finding::new(FENCE_EACH_OTHER, id, text, fix);
    Some(Finding { event_text, transactional_id: Some(transactional_id), ..finding })
}
