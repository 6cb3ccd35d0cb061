//! A member keeps committing, but more is written than it consumes.
//!
//! Lag rises between two commits of any consumer, so only its troughs count: the lag just after a commit. A consumer
//! that does not commit has no troughs, and is never reported here.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_types::event::{Category, EventKind};

use super::group::Group;
use super::progress::{Change, Progress};
use super::{Answers, Partition, Questions, command, duration};
use crate::findings::episodes::time_of_day;
use crate::findings::{Finding, WRITER};
use crate::{Client, Subject};

const FALLING_BEHIND: EventKind = EventKind::info("group-falling-behind", Category::Group);

/// The shortest period with a trough of its own. A period ends with a commit.
const PERIOD_MS: i64 = 20_000;

/// A member falls behind once its troughs have risen this often, and for this long.
const MIN_RISES: u32 = 4;
const MIN_DURATION_MS: i64 = 120_000;

/// It has stopped falling behind after this many periods in a row without a rise.
const MAX_LEVEL_PERIODS: u32 = 3;

/// The lag must have grown by this many records, and by the writes of this time.
const MIN_GROWTH: i64 = 20;
const MIN_GROWTH_MS: i64 = 20_000;

/// The writes of this time are the usual lag of a consumer that keeps up.
const NEGLIGIBLE_MS: i64 = 5000;

/// A member that has not committed for this long, and for three of its periods, has paused.
const PAUSE_MS: i64 = 90_000;

/// Records that were already this old when the lag began to grow are a backfill or a replay.
const BACKFILL_AGE_MS: i64 = 60 * 60_000;

/// One member's partitions in one observation.
#[derive(Debug, Default)]
pub(super) struct Step {
    written: i64,
    consumed: i64,
    has_jumped: bool,
    /// The largest lag of a partition, and its topic.
    worst: Option<(i64, Arc<str>)>,
}

/// Follows what was written and not consumed. That is the lag, but a rebalance does not change it.
#[derive(Debug)]
pub(super) struct Trend {
    started_ms: i64,
    written: i64,
    deficit: i64,
    /// The last commit at which it kept up.
    base: Point,
    /// The highest trough since.
    high: Point,
    period_start: Point,
    trough: Option<Point>,
    period_ms: i64,
    committed_ms: i64,
    rises: u32,
    level_periods: u32,
    /// Set once it falls behind. The finding keeps its topic and its writer while it lasts.
    topic: Option<Arc<str>>,
    writer: WriterSearch,
}

#[derive(Clone, Copy, Debug)]
struct Point {
    at_ms: i64,
    written: i64,
    deficit: i64,
}

#[derive(Debug)]
enum WriterSearch {
    Open,
    /// The busiest writer and its share of the records in percent, if a leader knows one.
    Done(Option<(Client, f64)>),
}

impl Step {
    pub fn add(&mut self, partition: &Partition, progress: &Progress, change: Change) {
        // A client may commit any number.
        let plausible = 0..1 << 32;
        self.has_jumped |= !plausible.contains(&change.consumed) || !plausible.contains(&change.written);
        self.written = self.written.saturating_add(change.written);
        self.consumed = self.consumed.saturating_add(change.consumed);
        if self.worst.as_ref().is_none_or(|(lag, _)| *lag < progress.lag()) {
            self.worst = Some((progress.lag(), Arc::clone(&partition.topic)));
        }
    }
}

impl Trend {
    pub const fn new(now_ms: i64) -> Self {
        let start = Point { at_ms: now_ms, written: 0, deficit: 0 };
        Self {
            started_ms: now_ms,
            written: 0,
            deficit: 0,
            base: start,
            high: start,
            period_start: start,
            trough: None,
            period_ms: 0,
            committed_ms: now_ms,
            rises: 0,
            level_periods: 0,
            topic: None,
            writer: WriterSearch::Open,
        }
    }

    pub fn observe(&mut self, step: &Step, now_ms: i64) {
        if step.has_jumped {
            *self = Self::new(now_ms);
            return;
        }
        self.written = self.written.saturating_add(step.written);
        self.deficit = self.deficit.saturating_add(step.written).saturating_sub(step.consumed);
        if step.consumed == 0 {
            return;
        }
        let now = Point { at_ms: now_ms, written: self.written, deficit: self.deficit };
        if self.has_paused(now_ms) {
            self.restart(now);
        }
        self.committed_ms = now_ms;
        if now.deficit - self.base.deficit <= now.written_in(NEGLIGIBLE_MS, self.period_start) {
            self.restart(Point { deficit: now.deficit.min(self.base.deficit), ..now });
        }
        let trough = self.trough.take().filter(|trough| trough.deficit < now.deficit).unwrap_or(now);
        if now_ms - self.period_start.at_ms < PERIOD_MS {
            self.trough = Some(trough);
        } else {
            self.end_period(trough, now);
        }
        if self.topic.is_none() && self.is_falling(now) {
            self.topic = step.worst.as_ref().map(|(_, topic)| Arc::clone(topic));
        }
    }

    pub fn topic_without_writer(&self) -> Option<Arc<str>> {
        self.topic.clone().filter(|_| matches!(self.writer, WriterSearch::Open))
    }

    pub fn learn(&mut self, questions: &Questions, answers: &Answers) {
        let Some(topic) = self.topic_without_writer().filter(|it| questions.written_topics.contains(it)) else {
            return;
        };
        let mut rates = BTreeMap::<&Client, f64>::new();
        for writer in answers.writers.iter().filter(|writer| *writer.topic == *topic) {
            *rates.entry(&writer.client).or_default() += writer.records_per_second;
        }
        let total: f64 = rates.values().sum();
        let busiest = rates.into_iter().filter(|(_, rate)| *rate > 0.0).max_by(|a, b| a.1.total_cmp(&b.1));
        self.writer = WriterSearch::Done(busiest.map(|(client, rate)| (client.clone(), 100.0 * rate / total)));
    }

    fn has_paused(&self, now_ms: i64) -> bool {
        self.period_ms > 0 && now_ms - self.committed_ms > PAUSE_MS.max(3 * self.period_ms)
    }

    fn end_period(&mut self, trough: Point, now: Point) {
        self.period_ms = now.at_ms - self.period_start.at_ms;
        self.period_start = now;
        if trough.deficit - self.high.deficit > (trough.written - self.high.written).max(0) / 20 {
            self.high = trough;
            self.rises += 1;
            self.level_periods = 0;
            return;
        }
        self.level_periods += 1;
        if self.level_periods >= MAX_LEVEL_PERIODS {
            self.restart(now);
        }
    }

    fn restart(&mut self, base: Point) {
        self.base = base;
        self.high = base;
        self.rises = 0;
        self.level_periods = 0;
        self.topic = None;
        self.writer = WriterSearch::Open;
    }

    fn is_falling(&self, now: Point) -> bool {
        let growth = now.deficit - self.base.deficit;
        let min_growth = MIN_GROWTH.max(now.written_in(MIN_GROWTH_MS, self.base));
        self.rises >= MIN_RISES
            && self.level_periods == 0
            && self.high.deficit <= now.deficit
            && now.at_ms - self.base.at_ms >= MIN_DURATION_MS
            && growth >= min_growth.max((now.written - self.base.written) / 10)
    }
}

impl Point {
    /// The records that are written in a time, at the mean rate since an earlier point.
    fn written_in(self, length_ms: i64, earlier: Self) -> i64 {
        (self.written - earlier.written).saturating_mul(length_ms) / (self.at_ms - earlier.at_ms).max(1)
    }
}

/// One finding for each topic, however many members fall behind in it.
pub(super) fn find(group_id: &str, group: &Group, now_ms: i64, wall_clock_ms: i64) -> Vec<Finding> {
    let mut by_topic = BTreeMap::<&str, Vec<&Trend>>::new();
    for (member_id, trend) in &group.trends {
        let Some(topic) = &trend.topic else { continue };
        let partitions = group.partitions.values().filter(|progress| progress.member_id() == member_id.as_deref());
        let is_known = matches!(trend.writer, WriterSearch::Done(_));
        if is_known && !trend.has_paused(now_ms) && is_too_slow(trend, &Vec::from_iter(partitions), now_ms) {
            by_topic.entry(topic).or_default().push(trend);
        }
    }
    let findings = by_topic.into_iter().map(|(topic, mut trends)| {
        trends.sort_by_key(|trend| trend.base.at_ms);
        word(group_id, group, topic, trends[0], wall_clock_ms - (now_ms - trends[0].base.at_ms))
    });
    findings.collect()
}

/// Rules out the two other causes of a growing lag: partitions that stand still, and a backfill of old records.
fn is_too_slow(trend: &Trend, partitions: &[&Progress], now_ms: i64) -> bool {
    let growth = trend.high.deficit - trend.base.deficit;
    let length_ms = now_ms - trend.base.at_ms;
    let is_moving = |progress: &&&Progress| progress.moved_ms >= Some(now_ms - length_ms / 2);
    let moving_lag: i64 = partitions.iter().filter(is_moving).map(|progress| progress.trough).sum();
    let moving_share = partitions.iter().filter(is_moving).count() as f64 / partitions.len() as f64;
    let is_backfill = partitions.iter().any(|progress| progress.age_ms > Some(length_ms + BACKFILL_AGE_MS));
    moving_lag > 0 && moving_lag as f64 >= growth as f64 * moving_share / 2.0 && !is_backfill
}

fn word(group_id: &str, group: &Group, topic: &str, trend: &Trend, since_wall_clock_ms: i64) -> Finding {
    let partitions = group.partitions.iter().filter(|(partition, _)| *partition.topic == *topic);
    let lag: i64 = partitions.clone().map(|(_, progress)| progress.lag()).sum();
    let mut since = time_of_day(since_wall_clock_ms);
    // It may have begun under another coordinator or member, unless this one was seen to keep up.
    if trend.base.at_ms - trend.started_ms < MIN_DURATION_MS {
        since += " or earlier";
    }
    let mut text =
        format!("group {group_id} has been falling behind on {topic} since {since}: it lags by {lag} records");
    if let Some(age_ms) = partitions.clone().filter_map(|(_, progress)| progress.age_ms).max() {
        text += &format!(" and {}", duration(age_ms));
    }
    let worst = partitions.clone().max_by_key(|(_, progress)| progress.lag());
    if let Some((partition, _)) = worst.filter(|(_, it)| it.lag() > lag / 4 * 3 && partitions.count() > 1) {
        text += &format!(", mostly in partition {}", partition.index);
    }
    let written = (trend.high.written - trend.base.written).max(1) as f64;
    let consumed = 100.0 * (1.0 - (trend.high.deficit - trend.base.deficit) as f64 / written);
    text += &format!(", and consumes {:.0} % of what arrives", consumed.max(0.0));
    let mut subject = Subject::group(group_id).with_topic(topic);
    let mut details = vec![];
    if let WriterSearch::Done(Some((client, share))) = &trend.writer {
        text += &format!("; {client} writes {share:.0} % of the records");
        subject = subject.with_client(client.clone());
        details.push((WRITER, client.to_string()));
    }
    let fix = "If the writes have risen, check that writer. Otherwise make the consumers faster, or add some, up to one \
               for each partition. `vltava groups describe` shows the lag of each partition.";
    let commands = vec![command(&["groups", "describe"], &[], group_id)];
    let finding = Finding { commands, details, ..Finding::new(FALLING_BEHIND, subject, text, fix) };
    finding.with_detail("since_ms", since_wall_clock_ms).with_detail("lag", lag)
}
