//! Answers a reader's request, without regard to permissions.

use vltava_admin_messages::history::{self, Grid, MAX_POINTS, Page, Request};

use super::series::{HOUR, TIERS};
use super::{MAX_INTERVAL, Store};
use crate::{INTERVAL_MS, metrics};

/// A page ends at this many values or series.
const MAX_PAGE_VALUES: usize = 50_000;
const MAX_PAGE_SERIES: usize = 500;

/// The steps of a grid, in sampling intervals.
const STEPS: [i64; 15] = [1, 2, 3, 6, 12, 30, 60, 120, 180, HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, 24 * HOUR];

/// The finest grid of at most `max_points` that nodes can fill for a range of time. It ends with the last sample.
#[must_use]
pub fn grid(since_ms: i64, until_ms: i64, max_points: usize, now_ms: i64) -> Grid {
    let [.., coarsest] = &TIERS;
    let now = (now_ms / INTERVAL_MS).clamp(1, MAX_INTERVAL);
    let end = (until_ms.saturating_add(INTERVAL_MS - 1) / INTERVAL_MS).clamp(1, now);
    let start = (since_ms / INTERVAL_MS).clamp((end - coarsest.kept).max(0), end - 1);
    // A range of exactly what a tier keeps was chosen a moment before `now_ms`.
    let finest = TIERS.iter().find(|tier| now - start <= tier.kept + 1).unwrap_or(coarsest).width;
    let max_points = max_points.clamp(1, MAX_POINTS) as i64;
    let points = |step: i64| (end - 1) / step - start / step + 1;
    let step = STEPS.into_iter().find(|step| finest <= *step && points(*step) <= max_points).unwrap_or(24 * HOUR);
    let points = points(step).min(max_points);
    let first = (end - 1) / step + 1 - points;
    Grid { start_ms: first * step * INTERVAL_MS, step_ms: step * INTERVAL_MS, points: points as usize }
}

impl Store {
    /// `None` unless [`grid`] could have returned the request's grid.
    #[must_use]
    pub fn page(&self, request: &Request) -> Option<Page> {
        let Grid { start_ms, step_ms, points } = request.grid;
        let start = start_ms / INTERVAL_MS;
        let step = step_ms / INTERVAL_MS;
        let is_valid = STEPS.contains(&step) && (0..MAX_INTERVAL).contains(&start) && start % step == 0;
        if !is_valid || points > MAX_POINTS {
            return None;
        }
        let tier = TIERS.iter().rposition(|tier| step % tier.width == 0)?;
        let end = self.end.min(start + step * points as i64);
        let served = metrics::ALL.iter().filter(|it| !it.is_evidence && request.filter.matches_metric(it.name));
        let mut page = Page::default();
        for metric in served.clone() {
            if let Some(last) = self.left_out.get(metric.name).filter(|last| start < **last) {
                page.left_out_ms.insert(metric.name.to_owned(), last * INTERVAL_MS);
            }
        }
        let matching = served.flat_map(|metric| self.series(*metric));
        let matching = matching.filter(|(subject, it)| start < it.end() && request.filter.matches_subject(subject));
        let max_series = MAX_PAGE_SERIES.min(MAX_PAGE_VALUES / points.max(1));
        for (index, (subject, series)) in matching.enumerate().skip(request.skip) {
            if index - request.skip == max_series {
                page.next = Some(index);
                break;
            }
            let slots = series.summarize(tier, start, end, step);
            if slots.is_empty() {
                continue;
            }
            let value = |index| Some(series.in_unit(*slots.get(&(start / step + index as i64))?));
            page.series.push(history::Series {
                metric: series.metric.name.to_owned(),
                subject: subject.clone(),
                unit: series.metric.unit.name().to_owned(),
                is_additive: series.metric.is_additive,
                values: (0..points).map(value).collect(),
            });
        }
        Some(page)
    }
}
