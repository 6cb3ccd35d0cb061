//! Finds the records that were deleted before a live group had read them. Pure.
//!
//! A loss is a committed offset below the log start offset. One that begins and ends between two polls goes unseen: it
//! looks like a group that has read the records just in time.

use std::collections::BTreeMap;

use vltava_coordinator::group::{CommittedOffset, Consumption};
use vltava_types::event::{Category, Event, EventKind};
use vltava_types::{Offset, PartitionIndex, TimestampMs};

use super::lag::liveness;
use crate::metrics::group_series::Liveness;

const RECORDS_MISSED: EventKind = EventKind::warning("group-missed-records", Category::Group);

/// A group that has read everything can still be this far behind, by the marker of the last transaction.
const TRAILING_MARKER: i64 = 1;

/// By topic and partition. Without the topics that are only compacted.
pub(super) type LogStarts = BTreeMap<String, BTreeMap<PartitionIndex, Offset>>;

/// What earlier polls have found.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// By group: the log start offsets up to which its losses need no further report.
    settled: BTreeMap<String, LogStarts>,
}

/// One group's new loss in one topic.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Loss {
    group_id: String,
    topic: String,
    partitions: Vec<PartitionIndex>,
    offsets: i64,
}

impl Losses {
    /// The state after a poll, and the losses to report.
    pub fn after(&self, groups: &[Consumption], starts: &LogStarts, now: TimestampMs) -> (Self, Vec<Loss>) {
        let mut next = Self::default();
        let mut losses = Vec::new();
        for group in groups {
            let mut settled = self.settled.get(&group.group_id).cloned().unwrap_or_default();
            if liveness(group, now) != Liveness::Abandoned {
                let read = group.offsets.chunk_by(|a, b| a.topic == b.topic).filter(|it| can_lose(group, &it[0].topic));
                losses.extend(read.filter_map(|offsets| settle(offsets, starts, &mut settled)));
            }
            next.settled.insert(group.group_id.clone(), settled);
        }
        (next, losses)
    }
}

/// Kafka Streams purges its repartition topics, possibly before a transaction's offsets show.
fn can_lose(group: &Consumption, topic: &str) -> bool {
    let is_purged = topic.starts_with(&group.group_id) && topic.ends_with("-repartition");
    !is_purged && !group.unsubscribed_topics.iter().any(|unsubscribed| unsubscribed == topic)
}

/// `offsets` are those of one group in one topic.
fn settle(offsets: &[CommittedOffset], starts: &LogStarts, settled: &mut LogStarts) -> Option<Loss> {
    let CommittedOffset { group_id, topic, .. } = offsets.first()?;
    let starts = starts.get(topic)?;
    let mut partitions = Vec::new();
    let mut total = 0_i64;
    for committed in offsets.iter().filter(|committed| committed.offset >= Offset(0)) {
        let Some(&start) = starts.get(&committed.partition) else { continue };
        // A higher one is of a deleted topic with the same name.
        let reported = settled.get(topic).and_then(|it| it.get(&committed.partition)).filter(|it| **it <= start);
        let missed = start.value() - reported.map_or(committed.offset, |it| committed.offset.max(*it)).value();
        if missed > TRAILING_MARKER {
            settled.entry(topic.clone()).or_default().insert(committed.partition, start);
            partitions.push(committed.partition);
            total = total.saturating_add(missed);
        }
    }
    (total > 0).then(|| Loss { group_id: group_id.clone(), topic: topic.clone(), partitions, offsets: total })
}

impl From<Loss> for Event {
    fn from(Loss { group_id, topic, partitions, offsets }: Loss) -> Self {
        let message =
            format!("missed {offsets} records of {topic}, which were deleted before the group committed them");
        Self::new(RECORDS_MISSED, message)
            .with_group(&group_id)
            .with_topic(&topic, partitions)
            .with_detail("missed", offsets)
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::TopicId;

    use super::*;

    const DAY_MS: i64 = 86_400_000;

    /// Each poll has the committed offset, the log start offset, and whether the group has members. Its last commit
    /// was `idle_ms` ago. Returns the offsets that each poll reports.
    fn polls<const N: usize>(topic: &str, idle_ms: i64, polls: [(i64, i64, bool); N]) -> [i64; N] {
        let mut state = Losses::default();
        polls.map(|(offset, start, has_members)| {
            let group_id = "g".to_owned();
            let partition = PartitionIndex(0);
            let mut group = Consumption::default();
            (group.group_id, group.has_members, group.last_commit) =
                (group_id.clone(), has_members, Some(TimestampMs(0)));
            let topic = topic.to_owned();
            let topic_id = TopicId::ZERO;
            let starts = LogStarts::from([(topic.clone(), [(partition, Offset(start))].into())]);
            group.unsubscribed_topics = vec!["former".to_owned()];
            group.offsets = vec![CommittedOffset { group_id, topic, topic_id, partition, offset: Offset(offset) }];
            let (next, losses) = state.after(&[group], &starts, TimestampMs(idle_ms));
            state = next;
            losses.iter().map(|loss| loss.offsets).sum()
        })
    }

    #[test]
    fn each_missed_offset_is_reported_once() {
        let stalled = [(10, 0, true), (10, 50, true), (10, 50, true), (20, 80, true), (90, 80, true), (90, 91, true)];
        assert_eq!(polls("t", DAY_MS, stalled), [0, 40, 0, 30, 0, 0]);
        assert_eq!(polls("t", 0, [(10, 0, false), (10, 50, false)]), [0, 40], "it assigns its partitions itself");
    }

    #[test]
    fn an_abandoned_group_is_reported_only_if_it_returns() {
        assert_eq!(polls("t", DAY_MS, [(10, 0, false), (10, 50, false), (10, 50, true)]), [0, 0, 40]);
    }

    #[test]
    fn a_group_may_be_overtaken_before_the_first_poll() {
        assert_eq!(polls("t", 0, [(10, 50, false), (10, 50, true)]), [40, 0]);
    }

    #[test]
    fn purged_or_former_topics_lose_nothing() {
        assert_eq!(polls("g-counts-repartition", 0, [(10, 0, true), (10, 50, true)]), [0, 0]);
        assert_eq!(polls("former", 0, [(10, 0, true), (10, 50, true)]), [0, 0]);
    }
}
