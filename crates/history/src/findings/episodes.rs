//! Finds the latest stretch of time in which a series showed trouble.

use crate::{INTERVAL_MS, Metric, Point, Store, Subject};

/// How far back an episode is followed. Evidence is not kept for longer.
pub(super) const MAX_EPISODE_MS: i64 = 30 * 60_000;

/// The last of `points` that follow each other within `max_gap_ms`.
pub(super) fn latest(points: &[Point], max_gap_ms: i64) -> &[Point] {
    points.chunk_by(|earlier, later| later.time_ms - earlier.time_ms <= max_gap_ms).next_back().unwrap_or_default()
}

/// The values of a series in the intervals of `episode`. Gaps are absent.
pub(super) fn during(store: &Store, metric: Metric, subject: &Subject, episode: &[Point]) -> Vec<f64> {
    let (Some(series), Some(first)) = (store.get(metric, subject), episode.first()) else { return vec![] };
    let is_part = |point: &Point| episode.binary_search_by_key(&point.time_ms, |it| it.time_ms).is_ok();
    series.points(first.time_ms).into_iter().filter(is_part).map(|point| point.value).collect()
}

/// The mean of a series in the intervals of `episode`. A gap counts as zero.
pub(super) fn mean_during(store: &Store, metric: Metric, subject: &Subject, episode: &[Point]) -> f64 {
    during(store, metric, subject, episode).iter().sum::<f64>() / episode.len().max(1) as f64
}

/// The end of the last interval.
pub(super) fn end_ms(episode: &[Point]) -> i64 {
    episode.last().map_or(0, |point| point.time_ms + INTERVAL_MS)
}

/// Such as `03:12:40 UTC`. A node does not know its reader's time zone.
pub(super) fn time_of_day(time_ms: i64) -> String {
    let seconds = time_ms.div_euclid(1000).rem_euclid(86_400);
    format!("{:02}:{:02}:{:02} UTC", seconds / 3600, seconds / 60 % 60, seconds % 60)
}
