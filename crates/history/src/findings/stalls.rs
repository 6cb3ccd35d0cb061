//! A node that stood still.
//!
//! A busy machine stalls now and then, so only stalls that add up are reported, and as a note. They are a warning while
//! they take much of the node's time.

use vltava_admin_messages::events::rounded_duration;
use vltava_types::event::{Category, EventKind};

use super::Finding;
use super::episodes::{self, MAX_EPISODE_MS, time_of_day};
use crate::metrics::{NODE_PAUSED_MS, NODE_STALL_MS, NODE_STALLED_FOR_CPU_MS, NODE_STALLED_MS};
use crate::{INTERVAL_MS, Point, Series, Store, Subject};

const STALLED: EventKind = EventKind::info("node-stalled", Category::Cluster);
const KEEPS_STALLING: EventKind = EventKind::warning(STALLED.name, Category::Cluster);

/// Stalls are reported while those of this time add up to [`MIN_TOTAL_MS`].
const WINDOW_MS: i64 = 120_000;
const MIN_TOTAL_MS: f64 = 2_500.0;

/// They are a warning while each of this many intervals has lost [`SEVERE_MS`].
const SEVERE_INTERVALS: usize = 6;
const SEVERE_MS: f64 = 3_000.0;

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    let of_node = |(node, stalled)| of_node(store, node, stalled, now_ms);
    store.series(NODE_STALLED_MS).filter_map(of_node).collect()
}

fn of_node(store: &Store, node: &Subject, stalled: &Series, now_ms: i64) -> Option<Finding> {
    let recent = stalled.points(now_ms - WINDOW_MS);
    if total_ms(&recent) < MIN_TOTAL_MS {
        return None;
    }
    let is_severe = recent.iter().rev().take_while(|point| point.value >= SEVERE_MS).count() >= SEVERE_INTERVALS;

    let mut stalls = stalled.points(now_ms - MAX_EPISODE_MS);
    stalls.retain(|point| point.value > 0.0);
    let episode = episodes::latest(&stalls, WINDOW_MS);
    let first = episode.first()?;
    // A long stall delays the sample that records it.
    let since_ms = first.time_ms.min(first.time_ms + INTERVAL_MS - first.value as i64);
    let until_ms = episodes::end_ms(episode);
    let stalled_ms = total_ms(episode);
    let values = |metric| episodes::during(store, metric, node, episode).into_iter();
    let longest_ms = values(NODE_STALL_MS).fold(0.0, f64::max);

    let (cause, why, fix) = if values(NODE_STALLED_FOR_CPU_MS).sum::<f64>() >= stalled_ms / 2.0 {
        ("cpu", "it was short of CPU", "Raise its CPU limit, or move other work off its machine.")
    } else if values(NODE_PAUSED_MS).sum::<f64>() >= stalled_ms / 2.0 {
        (
            "paused",
            "its whole process was paused, and waited neither for a CPU nor for a log directory",
            "Look for what freezes the process: a signal, a debugger, swapping, or a snapshot or migration of its machine.",
        )
    } else {
        (
            "disk",
            "a thread that serves clients was blocked, probably by a disk",
            "Check the node's disks, and swapping.",
        )
    };
    let text = format!(
        "node {} stalled for about {} between {} and {}, for up to {} at a time: {why}",
        node.node?,
        rounded_duration(stalled_ms as u64),
        time_of_day(since_ms),
        time_of_day(until_ms),
        rounded_duration(longest_ms as u64),
    );
    let finding = Finding::new(if is_severe { KEEPS_STALLING } else { STALLED }, node.clone(), text, fix)
        .with_detail("cause", cause)
        .with_detail("since_ms", since_ms)
        .with_detail("stalled_ms", stalled_ms as u64);
    Some(Finding { is_summary: true, ..finding })
}

fn total_ms(points: &[Point]) -> f64 {
    points.iter().map(|point| point.value).sum()
}
