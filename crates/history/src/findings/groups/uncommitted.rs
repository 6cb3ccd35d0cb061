//! A group's client goes on reading, but none of its offsets moves.

use std::collections::BTreeMap;

use vltava_types::event::{Category, EventKind};

use super::group::Group;
use super::progress::{Progress, Role, UNKNOWN_HABITS_MS};
use super::stall::Reading;
use super::{Consumer, Partition, command, duration};
use crate::Subject;
use crate::findings::Finding;

const NOT_COMMITTING: EventKind = EventKind::info("consumer-not-committing", Category::Group);

/// A consumer that has fetched one offset this often may be stuck instead.
const MAX_FETCHES: i64 = 2;

/// What one consumer has read and not committed.
struct Uncommitted<'a> {
    consumer: &'a Consumer,
    topic: &'a str,
    records: i64,
    since_ms: i64,
}

/// One finding for a group, however many of its members run the same code.
pub(super) fn find(group_id: &str, group: &Group, now_ms: i64) -> Option<Finding> {
    if group.is_framework || group.partitions.values().all(|progress| reading(progress).is_none()) {
        return None;
    }
    let mut by_consumer = BTreeMap::<&Consumer, Vec<(&Partition, &Progress)>>::new();
    for (partition, progress) in group.partitions.iter().filter(|(_, progress)| progress.role != Role::Visitor) {
        if let Some(consumer) = &progress.consumer {
            by_consumer.entry(consumer).or_default().push((partition, progress));
        }
    }
    let found = Vec::from_iter(by_consumer.iter().filter_map(|(consumer, partitions)| judge(consumer, partitions)));
    let Uncommitted { consumer, topic, since_ms, .. } = found.iter().min_by_key(|it| it.since_ms)?;
    let records: i64 = found.iter().map(|it| it.records).sum();
    let mut text = format!(
        "{consumer} of group {group_id} goes on reading {topic} but has committed no progress for at least {}",
        duration(now_ms - since_ms)
    );
    if found.len() > 1 {
        text += &format!(", like {} more of its consumers", found.len() - 1);
    }
    text += &format!(", so the group will repeat up to {records} records at a restart");
    let fix = "Check the application's enable.auto.commit and its calls to commit, and look in its log for commits that \
               fail. If it commits at long intervals by design, as a batch sink does, nothing is wrong. `vltava groups \
               describe` shows the committed offsets.";
    let commands = vec![command(&["groups", "describe"], &[], group_id)];
    let finding = Finding::new(NOT_COMMITTING, Subject::group(group_id).with_topic(topic), text, fix);
    let finding = Finding { commands, ..finding };
    Some(finding.with_detail("client_id", &consumer.client.client_id).with_detail("records", records))
}

fn judge<'a>(consumer: &'a Consumer, partitions: &[(&'a Partition, &Progress)]) -> Option<Uncommitted<'a>> {
    let read = partitions.iter().filter_map(|(partition, progress)| Some((*partition, *progress, reading(progress)?)));
    let read = Vec::from_iter(read);
    let (first, _, Reading { since_ms, .. }) = *read.iter().min_by_key(|(_, _, reading)| reading.since_ms)?;
    let mut patience_ms = 0;
    for (_, progress) in partitions {
        let refetches = progress.stall.as_ref().and_then(|stall| stall.refetches);
        if progress.moved_ms > Some(since_ms) || refetches.is_some_and(|refetches| refetches.count > MAX_FETCHES) {
            return None;
        }
        patience_ms = patience_ms.max(progress.patience_ms());
    }
    // This client has committed its starting point, and nothing since. One that resumes may be a batch sink.
    let has_never_committed =
        read.iter().all(|(_, progress, it)| it.has_never_committed && progress.role == Role::Committer);
    if !has_never_committed {
        // The consumer has committed at least as often as its busiest partition has moved.
        let inherited_ms = partitions.iter().filter_map(|(_, progress)| progress.inherited_patience_ms()).min();
        patience_ms = patience_ms.max(inherited_ms.unwrap_or(UNKNOWN_HABITS_MS));
    }
    let advanced = read.iter().filter(|(_, _, reading)| reading.since_ms < reading.advanced_ms);
    if advanced.map(|(_, _, reading)| reading.advanced_ms).max()? - since_ms < patience_ms {
        return None;
    }
    let records = read.iter().filter_map(|(_, progress, reading)| Some(reading.end - progress.committed?)).sum();
    Some(Uncommitted { consumer, topic: &first.topic, records, since_ms })
}

fn reading(progress: &Progress) -> Option<Reading> {
    progress.stall.as_ref()?.reading
}
