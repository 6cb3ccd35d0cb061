//! Producers that share a transactional id, and keep taking it from each other. The id's coordinator reports them.

use std::collections::BTreeMap;

use vltava_types::event::{Category, EventKind};

use super::episodes::{self, MAX_EPISODE_MS, time_of_day};
use super::{Finding, OTHER_WRITER, WRITER};
use crate::metrics::PRODUCER_TAKEOVERS;
use crate::{Client, Point, Store, Subject};

const FENCE_EACH_OTHER: EventKind = EventKind::info("producers-fence-each-other", Category::Transaction);

/// Producers are reported from this many takeovers on, in more than one interval, until none has come for the gap.
const MAX_GAP_MS: i64 = 180_000;
const MIN_TAKEOVERS: f64 = 3.0;

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    let mut by_id = BTreeMap::<Subject, Vec<(Point, &Client)>>::new();
    for (subject, series) in store.series(PRODUCER_TAKEOVERS) {
        let Some(client) = subject.client.as_deref() else { continue };
        let takeovers = series.points(now_ms - MAX_EPISODE_MS).into_iter().map(|point| (point, client));
        by_id.entry(Subject { client: None, ..subject.clone() }).or_default().extend(takeovers);
    }
    by_id.into_iter().filter_map(|(id, takeovers)| of_id(id, takeovers, now_ms)).collect()
}

fn of_id(id: Subject, mut takeovers: Vec<(Point, &Client)>, now_ms: i64) -> Option<Finding> {
    takeovers.sort_by_key(|(point, _)| point.time_ms);
    let points = Vec::from_iter(takeovers.iter().map(|(point, _)| *point));
    let episode = episodes::latest(&points, MAX_GAP_MS);
    let first_ms = episode.first()?.time_ms;
    let last_ms = episode.last()?.time_ms;
    let count: f64 = episode.iter().map(|point| point.value).sum();
    if count < MIN_TAKEOVERS || first_ms == last_ms || now_ms - last_ms > MAX_GAP_MS {
        return None;
    }
    let mut clients = takeovers.iter().rev().take(episode.len()).map(|(_, client)| *client);
    let latest = clients.next()?;
    let (who, details) = match clients.find(|client| *client != latest) {
        Some(other) => {
            let first = latest.min(other).to_string();
            let second = latest.max(other).to_string();
            (format!("{first} and {second}"), vec![(WRITER, first), (OTHER_WRITER, second)])
        }
        None => (format!("two producers of {latest}"), vec![(WRITER, latest.to_string())]),
    };
    let since = time_of_day(first_ms);
    let text = format!("{who} share a transactional id, and have fenced each other {count} times since {since}");
    let fix = "Give each running producer its own transactional.id, or stop one. \
               `vltava events --kind transaction` names the id.";
    let transactional_id = id.label.clone()?;
    let event_text = Some(format!("{text}: {transactional_id}"));
    let finding = Finding::new(FENCE_EACH_OTHER, id, text, fix);
    Some(Finding { details, event_text, transactional_id: Some(transactional_id), ..finding })
}
