//! Produce requests that took much longer than usual, and what they waited for.
//!
//! This is a note. A disk or a follower that stays very slow has a warning of its own.

use vltava_admin_messages::events::rounded_duration;
use vltava_types::event::{Category, EventKind};

use super::Finding;
use super::episodes::{self, MAX_EPISODE_MS, mean_during, time_of_day};
use crate::metrics::{
    NODE_CPU_WAIT, NODE_FOLLOWER_WAIT_MS, NODE_LONGEST_COMMIT_MS, NODE_PRODUCE_MS, NODE_PRODUCE_P99_MS, NODE_STALL_MS,
    NODE_STALLED_FOR_CPU_MS, NODE_STALLED_MS, NODE_THREAD_BUSY,
};
use crate::{Metric, Point, Store, Subject};

const WRITES_SLOW: EventKind = EventKind::info("writes-slow", Category::Cluster);

/// An interval is slow if one of these reaches its limit, and is [`MIN_FACTOR`] times its usual value.
const LIMITS_MS: [(Metric, f64); 2] = [(NODE_PRODUCE_MS, 100.0), (NODE_PRODUCE_P99_MS, 750.0)];
const MIN_FACTOR: f64 = 4.0;

/// This multiple of a limit is slow even if it is usual.
const ALWAYS_SLOW_FACTOR: f64 = 5.0;

/// Writes are reported once this time has [`MIN_SLOW_INTERVALS`], or one in which they took [`VERY_SLOW_MS`], and until it
/// has no slow interval.
const WINDOW_MS: i64 = 120_000;
const MIN_SLOW_INTERVALS: usize = 4;
const VERY_SLOW_MS: f64 = 5_000.0;

const DAY_MS: i64 = 86_400_000;

/// The node is short of CPU if a data thread waits for one, or runs, for this share of the time.
const MIN_CPU_WAIT_PERCENT: f64 = 30.0;
const MIN_BUSY_PERCENT: f64 = 85.0;

/// A follower stands out if writes wait this many times longer for it than for any other, and than for the disk.
const OUTLIER_FACTOR: f64 = 2.0;

/// A shortage of CPU does not explain a commit that takes this many times longer than the longest stall.
const MAX_STALLS_PER_COMMIT: f64 = 4.0;

/// What the writes waited for. The times are the longest waits of a typical interval.
enum Cause {
    Cpu,
    Disk { commit_ms: f64 },
    Followers { ids: String, wait_ms: f64 },
    Unknown,
}

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    store.series(NODE_PRODUCE_MS).filter_map(|(node, _)| of_node(store, node, now_ms)).collect()
}

fn of_node(store: &Store, node: &Subject, now_ms: i64) -> Option<Finding> {
    if slow_intervals(store, node, now_ms - WINDOW_MS, now_ms).is_empty() {
        return None;
    }
    let slow = slow_intervals(store, node, now_ms - MAX_EPISODE_MS, now_ms);
    let episode = episodes::latest(&slow, WINDOW_MS);
    let is_dense = |points: &[Point]| points[MIN_SLOW_INTERVALS - 1].time_ms - points[0].time_ms < WINDOW_MS;
    if !episode.windows(MIN_SLOW_INTERVALS).any(is_dense) && episode.iter().all(|point| point.value < VERY_SLOW_MS) {
        return None;
    }
    let since_ms = episode.first()?.time_ms;
    let until_ms = episodes::end_ms(episode);
    let mean_ms = mean_during(store, NODE_PRODUCE_MS, node, episode);
    let worst_ms = episode.iter().map(|point| point.value).fold(0.0, f64::max);

    let length = episode.len().min(MIN_SLOW_INTERVALS);
    let (first_cause, first_why, _) = explain(cause(store, node, &episode[..length]));
    let (cause, mut why, fix) = explain(cause(store, node, &episode[episode.len() - length..]));
    if cause != first_cause {
        why = format!("at first {first_why}, and at last {why}");
    }
    let text = format!(
        "writes to node {} were slow for {}, between {} and {}, taking {} on average and up to {}: {why}",
        node.node?,
        rounded_duration((until_ms - since_ms).unsigned_abs()),
        time_of_day(since_ms),
        time_of_day(until_ms),
        duration(mean_ms),
        duration(worst_ms),
    );
    let finding = Finding::new(WRITES_SLOW, node.clone(), text, fix)
        .with_detail("cause", cause)
        .with_detail("since_ms", since_ms);
    Some(Finding { is_summary: true, ..finding })
}

/// Its name, its clause, and what to do.
fn explain(cause: Cause) -> (&'static str, String, &'static str) {
    match cause {
        Cause::Cpu => (
            "cpu",
            "the node was short of CPU".to_owned(),
            "Raise its CPU limit, or move work off its machine. `vltava clients` shows the busiest clients.",
        ),
        Cause::Disk { commit_ms } => (
            "disk",
            format!("its disk took up to {} for a commit", duration(commit_ms)),
            "Check the node's disks, and what else uses them.",
        ),
        Cause::Followers { ids, wait_ms } => (
            "follower",
            format!("they waited up to {} for {ids}", duration(wait_ms)),
            "See the follower's own findings. Then check its disk, its CPU and the link to it.",
        ),
        Cause::Unknown => (
            "unknown",
            "neither its CPU, its disk nor a follower explains it".to_owned(),
            "See `vltava events --kind cluster` for elections and changes of the ISR at that time.",
        ),
    }
}

fn duration(ms: f64) -> String {
    rounded_duration(ms as u64)
}

/// Each has the highest value that made it slow. Those in which the node itself stalled have their own finding.
fn slow_intervals(store: &Store, node: &Subject, since_ms: i64, now_ms: i64) -> Vec<Point> {
    let mut slow = vec![];
    for (metric, limit_ms) in LIMITS_MS {
        let Some(series) = store.get(metric, node) else { continue };
        let mut points = series.points(since_ms);
        points.retain(|point| point.value >= limit_ms);
        if !points.is_empty() {
            let limit_ms = (usual(series.minutes(now_ms - DAY_MS)) * MIN_FACTOR).min(limit_ms * ALWAYS_SLOW_FACTOR);
            slow.extend(points.into_iter().filter(|point| point.value >= limit_ms));
        }
    }
    slow.sort_by(|left, right| left.time_ms.cmp(&right.time_ms).then(right.value.total_cmp(&left.value)));
    slow.dedup_by_key(|point| point.time_ms);
    if let Some(stalled) = store.get(NODE_STALLED_MS, node) {
        let stalls = stalled.points(since_ms);
        slow.retain(|point| !stalls.iter().any(|it| it.time_ms == point.time_ms && it.value >= point.value / 2.0));
    }
    slow
}

/// The lowest decile, so that a long incident does not become the usual state.
fn usual(mut minutes: Vec<Point>) -> f64 {
    minutes.sort_by(|left, right| left.value.total_cmp(&right.value));
    minutes.get(minutes.len() / 10).map_or(f64::INFINITY, |point| point.value)
}

/// A shortage of CPU makes the disk and all followers look slow too, but not one follower alone.
fn cause(store: &Store, node: &Subject, episode: &[Point]) -> Cause {
    let mean = |metric, subject| mean_during(store, metric, subject, episode);
    // A write may wait for the commit before its own, and the followers' lags are only sampled.
    let min_wait_ms = mean(NODE_PRODUCE_MS, node) / 3.0;
    let commit_ms = mean(NODE_LONGEST_COMMIT_MS, node);
    let followers = store.series(NODE_FOLLOWER_WAIT_MS).map(|(subject, _)| subject);
    let followers = Vec::from_iter(followers.map(|subject| (subject, mean(NODE_FOLLOWER_WAIT_MS, subject))));
    let wait_ms = followers.iter().map(|(_, wait_ms)| *wait_ms).fold(0.0, f64::max);
    let slowest = followers.iter().filter(|(_, other_ms)| other_ms * OUTLIER_FACTOR > wait_ms);
    let slowest = Vec::from_iter(slowest.filter_map(|(subject, _)| subject.label.as_deref()));

    let do_followers_explain = wait_ms >= min_wait_ms && wait_ms > commit_ms;
    let is_outlier = slowest.len() == 1 && wait_ms > commit_ms * OUTLIER_FACTOR;
    let lacks_cpu = mean(NODE_CPU_WAIT, node) >= MIN_CPU_WAIT_PERCENT
        || mean(NODE_THREAD_BUSY, node) >= MIN_BUSY_PERCENT
        || mean(NODE_STALLED_FOR_CPU_MS, node) >= min_wait_ms;
    if do_followers_explain && (is_outlier || !lacks_cpu) {
        let noun = if slowest.len() == 1 { "follower" } else { "followers" };
        return Cause::Followers { ids: format!("{noun} {}", slowest.join(" and ")), wait_ms };
    }
    if commit_ms >= min_wait_ms && (!lacks_cpu || commit_ms > mean(NODE_STALL_MS, node) * MAX_STALLS_PER_COMMIT) {
        return Cause::Disk { commit_ms };
    }
    if lacks_cpu { Cause::Cpu } else { Cause::Unknown }
}
