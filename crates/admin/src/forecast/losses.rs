//! Counts what goes: a topic's records, a group's position, and backup points.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use super::facts::{Facts, Log, Topic};
use super::levels::{Configs, GRACE_PERIOD, touches};
use super::{Change, Effect, Harm, causes, counted};
use crate::failures::some_of;
use crate::retention::scale;
use crate::units::{duration, size};

/// Some records of a topic. As everywhere, their number counts offsets.
pub struct Records {
    count: i64,
    /// Of the whole topic, if that is known.
    total: Option<i64>,
    /// An estimate from the average size of a record, unless whole logs go.
    bytes: Option<i64>,
    unknown_partitions: i64,
    /// How many of them each group has not read.
    unread: Vec<(String, i64)>,
    /// Such as `up to `, for a part of the topic.
    qualifier: &'static str,
}

impl Records {
    /// `select` returns a partition's offsets, or `None` if they are unknown. The result is `None` if there are none.
    pub fn of(
        topic: &Topic,
        qualifier: &'static str,
        select: impl Fn(i32, &Log) -> Option<Range<i64>>,
    ) -> Option<Self> {
        let total = topic.logs.values().map(|log| log.range().map(length)).sum();
        let mut records = Self { count: 0, total, bytes: Some(0), unknown_partitions: 0, unread: vec![], qualifier };
        let mut ranges = BTreeMap::new();
        for (index, log) in &topic.logs {
            match (select(*index, log), log.range()) {
                (Some(selected), _) if selected.is_empty() => {}
                (Some(selected), Some(all)) => {
                    let range = selected.start.max(all.start)..selected.end.min(all.end);
                    let bytes = log.bytes.map(|bytes| scale(bytes, length(range.clone()), length(all).max(1)));
                    records.bytes = records.bytes.zip(bytes).map(|(sum, more)| sum + more);
                    records.count += length(range.clone());
                    ranges.insert(*index, range);
                }
                _ => records.unknown_partitions += 1,
            }
        }
        for (group, positions) in &topic.readers {
            let unread = positions.iter().filter_map(|(index, position)| {
                ranges.get(index).map(|range| length(range.start.max(*position)..range.end))
            });
            let unread: i64 = unread.sum();
            if unread > 0 {
                records.unread.push((group.clone(), unread));
            }
        }
        records.unread.sort_by_key(|(_, count)| -count);
        (records.count > 0 || records.unknown_partitions > 0).then_some(records)
    }

    pub fn all(topic: &Topic) -> Option<Self> {
        Self::of(topic, "", |_, log| log.range())
    }

    pub fn is_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Ends a sentence about these records.
    pub fn remarks(&self) -> String {
        let mut remarks = String::new();
        if self.is_unread() {
            let groups = self.unread.iter().map(|(group, count)| format!("{count} by group {group:.255}"));
            remarks += &format!("; not yet read: {}", some_of(groups));
        }
        if self.unknown_partitions > 0 {
            remarks += &format!("; {} did not answer", counted(self.unknown_partitions, "partition"));
        }
        remarks
    }

    pub fn average_bytes(&self) -> Option<i64> {
        self.bytes?.checked_div(self.count)
    }
}

impl fmt::Display for Records {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.count;
        let qualifier = self.qualifier;
        let is_whole = self.total == Some(count);
        match self.total {
            _ if count == 0 => return formatter.write_str("an unknown number of records"),
            Some(1) => formatter.write_str("its only record")?,
            Some(_) if is_whole => write!(formatter, "all {count} records")?,
            Some(total) => write!(formatter, "{qualifier}{count} of {total} records")?,
            None => write!(formatter, "{qualifier}{}", counted(count, "record"))?,
        }
        match self.bytes {
            Some(bytes) => {
                write!(formatter, " ({}{})", if is_whole { "" } else { "about " }, size(bytes.unsigned_abs()))
            }
            None => Ok(()),
        }
    }
}

pub fn of_groups(changes: &[Change], facts: &Facts) -> Vec<Effect> {
    let mut effects = vec![];
    for (index, change) in changes.iter().enumerate() {
        match change {
            Change::Reset { group, kind, plan } => {
                let noun = kind.noun();
                let skipped = plan.values().filter_map(|it| Some(length(it.old?.max(it.start)..it.new)));
                let repeated = plan.values().filter_map(|it| Some(length(it.new..it.old?.min(it.end))));
                let texts = [
                    in_partitions(skipped, "unread record")
                        .map(|records| format!("{noun} {group} will skip {records}")),
                    in_partitions(repeated, "record").map(|records| format!("{noun} {group} will reread {records}")),
                ];
                effects.extend(texts.into_iter().flatten().map(|text| Effect::new(&[index], text)));
            }
            Change::DeleteGroup(name) => {
                let Some(group) = facts.idle_groups.get(name) else { continue };
                let (kind, record) =
                    if group.is_queue { ("queue", "unfinished record") } else { ("group", "unread record") };
                let text = match (group.lag, group.offsets.len() as i64) {
                    (Some(lag @ 1..), _) => {
                        format!("{kind} {name} will lose its position, with {}", counted(lag, record))
                    }
                    (_, 0) => continue,
                    (_, count) => format!("{kind} {name} will lose its position in {}", counted(count, "partition")),
                };
                effects.push(Effect::new(&[index], text));
            }
            _ => {}
        }
    }
    effects
}

/// Sums a count for each partition. `None` if all are zero.
fn in_partitions(counts: impl Iterator<Item = i64>, noun: &str) -> Option<String> {
    let counts = Vec::from_iter(counts.filter(|count| *count > 0));
    let records = counted(counts.iter().sum(), noun);
    let partitions = counted(counts.len() as i64, "partition");
    (!counts.is_empty()).then(|| format!("{records} in {partitions}"))
}

/// The new grace period of the object store, if it is shorter on any broker.
pub fn shorter_grace_ms(facts: &Facts, after: &Configs) -> Option<i64> {
    let shorter = facts.configs.brokers.iter().filter_map(|(id, before)| {
        let new = after.brokers.get(id)?.number(GRACE_PERIOD)?;
        (0..before.number(GRACE_PERIOD)?).contains(&new).then_some(new)
    });
    shorter.min()
}

pub fn of_backups(changes: &[Change], facts: &Facts, after: &Configs) -> Vec<Effect> {
    let Some(grace_ms) = shorter_grace_ms(facts, after) else { return vec![] };
    let mut losses = vec![];
    // The newest of them stays, because the next point builds on it.
    if facts.old_points > 1 {
        let points = counted(facts.old_points as i64 - 1, "point");
        losses.push(format!("the backup will lose {points} at its next cleanup"));
    }
    if !facts.deleted_topics.is_empty() {
        let names = some_of(&facts.deleted_topics);
        losses.push(format!("the object store will lose these topics that long after their deletion: {names}"));
    }
    let grace = duration(grace_ms.unsigned_abs());
    let causes = causes(changes, |change| touches(change, &[GRACE_PERIOD]));
    let texts = losses.into_iter().map(|loss| format!("with a grace period of {grace}, {loss}"));
    texts.map(|text| Effect::destructive(Harm::Backups, &causes, text)).collect()
}

fn length(range: Range<i64>) -> i64 {
    range.end.saturating_sub(range.start).max(0)
}
