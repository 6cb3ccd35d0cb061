//! A producer whose records have timestamps in the future. Old timestamps are normal, as in a backfill.
//!
//! A node whose own clock is behind sees the same. So a producer is blamed only if another clock agrees with the node's:
//! that of another node, or of another writer.

use std::collections::{BTreeMap, BTreeSet};

use vltava_admin_messages::events::rounded_duration;
use vltava_types::event::{Category, EventKind};

use super::{Finding, WRITER};
use crate::metrics::{NODE_CLOCK_COMPARED, WRITER_CLOCK_AHEAD_MS, WRITER_RECORDS};
use crate::{Client, INTERVAL_MS, Store, Subject};

const CLOCK_AHEAD: EventKind = EventKind::info("producer-clock-ahead", Category::Client);
const CLOCKS_DISAGREE: EventKind = EventKind::info("clocks-disagree", Category::Cluster);

/// A producer is reported while its timestamps were ahead at two times of this window, [`MIN_SPAN_MS`] apart.
const WINDOW_MS: i64 = 150_000;
const MIN_SPAN_MS: i64 = 20_000;

/// If writers at this many addresses are ahead and no writer is right, all nodes may be behind together.
const MANY_ADDRESSES: usize = 3;

struct Ahead<'a> {
    /// The first of its topics.
    writer: &'a Subject,
    by_ms: u64,
    since_ms: i64,
}

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    let mut suspects = BTreeSet::new();
    let mut ahead = BTreeMap::<&Client, Ahead<'_>>::new();
    for (writer, series) in store.series(WRITER_CLOCK_AHEAD_MS) {
        let points = series.points(now_ms - WINDOW_MS);
        let (Some(client), Some(first), Some(last)) = (writer.client.as_deref(), points.first(), points.last()) else {
            continue;
        };
        suspects.insert(client);
        if last.time_ms - first.time_ms >= MIN_SPAN_MS {
            ahead.entry(client).or_insert(Ahead { writer, by_ms: last.value as u64, since_ms: first.time_ms });
        }
    }
    let Some(since_ms) = ahead.values().map(|it| it.since_ms).min() else { return vec![] };
    let Some((node, is_compared)) = store.series(NODE_CLOCK_COMPARED).next() else { return vec![] };

    let has_witness = store.series(WRITER_RECORDS).any(|(writer, series)| {
        let is_right = writer.client.as_deref().is_some_and(|client| !suspects.contains(client));
        is_right && !series.points(since_ms + 2 * INTERVAL_MS).is_empty()
    });
    let addresses = BTreeSet::from_iter(ahead.keys().map(|client| &client.address));
    if has_witness || (is_compared.latest(now_ms) == Some(1.0) && addresses.len() < MANY_ADDRESSES) {
        return ahead.iter().filter_map(|(client, ahead)| blame(client, ahead)).collect();
    }
    ahead.iter().take(1).filter_map(|(client, ahead)| doubt(node, client, ahead)).collect()
}

fn blame(client: &Client, ahead: &Ahead<'_>) -> Option<Finding> {
    let text = format!(
        "the clock of {client} is {} ahead, by the timestamps of its records in topic {}",
        rounded_duration(ahead.by_ms),
        ahead.writer.topic.as_deref()?,
    );
    let fix = "Correct the clock of its host, or the timestamps that it sets or copies. They delay retention, and mislead \
               searches by time and stream windows. The topic's message.timestamp.after.max.ms rejects such records.";
    let mut finding = Finding::new(CLOCK_AHEAD, ahead.writer.clone(), text, fix);
    // Every leader that the client writes to sees its clock.
    finding.shared_cause = Some(format!("the clock of {client}"));
    Some(finding.with_detail("ahead_ms", ahead.by_ms).with_detail(WRITER, client))
}

fn doubt(node: &Subject, client: &Client, ahead: &Ahead<'_>) -> Option<Finding> {
    let text = format!(
        "either the clock of node {} is {} behind, or that of {client} is ahead: no writer agrees with the node",
        node.node?,
        rounded_duration(ahead.by_ms),
    );
    let fix = "Compare the node's clock with a time server, and then the client's. Correct the one that is wrong.";
    Some(Finding::new(CLOCKS_DISAGREE, node.clone(), text, fix).with_detail("ahead_ms", ahead.by_ms))
}
