//! A consumer's offset stands still while it fetches that record again and again, or serves its other partitions.

use std::collections::BTreeMap;

use vltava_types::event::{Category, EventKind};

use super::group::Group;
use super::progress::{MIN_PATIENCE_MS, Progress};
use super::stall::{MIN_FETCHES, Stall};
use super::{Consumer, Partition, command, duration};
use crate::Subject;
use crate::findings::Finding;

const STUCK: EventKind = EventKind::info("consumer-stuck", Category::Group);

/// No job or cache reads a whole topic again this often.
const MAX_RETRY_INTERVAL_MS: i64 = 15_000;

/// A member that resumes needs this long to get to each of its partitions.
const MIN_OVERTAKEN_MS: i64 = 20_000;

/// A finding names this many further partitions.
const MAX_NAMED: usize = 3;

const FIX: &str = "The application probably fails on this record, or on a later one that it retries with it. `vltava \
                   consume` shows the record. Skip it only if the application's log names this offset, because the group \
                   then never processes it: stop the group's consumers, and add --execute to `vltava groups reset`.";

const FIX_WITHOUT_OFFSET: &str = "The application probably fails on the first record that it has read in this partition. \
                                  Look for the offset in its log. After a restart of the consumer, this finding names it.";

struct Stuck<'a> {
    partition: &'a Partition,
    consumer: &'a Consumer,
    /// Unknown without a committed offset, if the leader has not seen the consumer begin.
    offset: Option<i64>,
    since_ms: i64,
    is_looping: bool,
}

/// One finding for each topic, about the partition that has stood still longest. A consumer that crashes on one record
/// fetches all its partitions again.
pub(super) fn find(group_id: &str, group: &Group, now_ms: i64) -> Vec<Finding> {
    let mut by_topic = BTreeMap::<&str, Vec<Stuck<'_>>>::new();
    for (partition, progress) in &group.partitions {
        if let Some(stuck) = judge(group, partition, progress, now_ms) {
            by_topic.entry(&partition.topic).or_default().push(stuck);
        }
    }
    let findings = by_topic.into_values().map(|mut stuck| {
        stuck.sort_by_key(|stuck| stuck.since_ms);
        word(group_id, &stuck[0], &stuck[1..], now_ms)
    });
    findings.collect()
}

fn judge<'a>(group: &Group, partition: &'a Partition, progress: &'a Progress, now_ms: i64) -> Option<Stuck<'a>> {
    let stall = progress.stall.as_deref()?;
    let consumer = progress.worker.as_deref()?;
    // Some clients drop what they have fetched whenever they pause. That repeats fetches until a partition's turn comes.
    let is_busy_elsewhere = || {
        let mut others = group.partitions.values().filter(|other| other.worker == progress.worker);
        others.any(|other| other.is_working_off_backlog(now_ms))
    };
    let is_looping = is_looping(stall, now_ms) && !is_busy_elsewhere() && !may_be_replay(group, partition, progress);
    if !is_looping && !is_passed_over(progress, stall, now_ms) {
        return None;
    }
    let since_ms = match progress.committed {
        Some(_) => stall.since_ms,
        None => stall.refetches.map(|refetches| refetches.first_ms).or(stall.pending_ms)?,
    };
    Some(Stuck { partition, consumer, offset: stall.record_offset(progress.committed), since_ms, is_looping })
}

fn is_looping(stall: &Stall, now_ms: i64) -> bool {
    stall.refetches.is_some_and(|refetches| refetches.are_loop(now_ms)) && now_ms - stall.since_ms >= MIN_PATIENCE_MS
}

/// Jobs and caches read a topic again and again, and commit nothing. They read all its partitions, and to the end.
fn may_be_replay(group: &Group, partition: &Partition, progress: &Progress) -> bool {
    let refetches = |progress: &Progress| progress.stall.as_ref()?.refetches;
    let Some(own) = refetches(progress).filter(|_| progress.committed.is_none()) else { return false };
    let mut siblings = group.partitions.iter().filter(|(other, _)| other.topic == partition.topic);
    let has_ordinary_sibling = siblings.any(|(_, other)| {
        let is_read_once = refetches(other).is_some_and(|it| it.count == 1 && it.first_ms <= own.first_ms);
        other.worker == progress.worker && (other.committed.is_some() || is_read_once)
    });
    own.interval_ms() > MAX_RETRY_INTERVAL_MS && own.short_runs < MIN_FETCHES && !has_ordinary_sibling
}

fn is_passed_over(progress: &Progress, stall: &Stall, now_ms: i64) -> bool {
    let Some((pending_ms, overtaken_ms)) = stall.pending_ms.zip(stall.overtaken_ms) else { return false };
    let mut patience_ms = progress.patience_ms();
    if !progress.has_known_habits() {
        patience_ms = patience_ms.max(progress.inherited_patience_ms().unwrap_or(0));
    }
    now_ms - pending_ms >= patience_ms && now_ms - overtaken_ms >= MIN_OVERTAKEN_MS
}

fn word(group_id: &str, stuck: &Stuck<'_>, others: &[Stuck<'_>], now_ms: i64) -> Finding {
    let Stuck { partition: Partition { topic, index }, consumer, offset, .. } = stuck;
    let sign = if stuck.is_looping { "fetches that record again and again" } else { "serves its other partitions" };
    let mut text = format!(
        "group {group_id} has been stuck at {} of {topic}-{index} for {}, while {consumer} {sign}",
        place(*offset),
        duration(now_ms - stuck.since_ms)
    );
    if !others.is_empty() {
        let named =
            others.iter().take(MAX_NAMED).map(|it| format!("{topic}-{} at {}", it.partition.index, place(it.offset)));
        text += &format!("; also stuck: {}", Vec::from_iter(named).join(", "));
    }
    if others.len() > MAX_NAMED {
        text += &format!(" and {} more", others.len() - MAX_NAMED);
    }
    let subject = Subject::group(group_id).with_topic(topic).with_partition(*index);
    let mut finding = match offset {
        Some(offset) => {
            let show = [format!("--partition={index}"), format!("--from={offset}"), "--max=1".to_owned()];
            let skip = [format!("--topic={topic}:{index}"), format!("--to={}", offset + 1)];
            let commands = vec![command(&["consume"], &show, topic), command(&["groups", "reset"], &skip, group_id)];
            Finding { commands, ..Finding::new(STUCK, subject, text, FIX) }.with_detail("offset", offset)
        }
        None => Finding::new(STUCK, subject, text, FIX_WITHOUT_OFFSET),
    };
    if let Some(member_id) = &consumer.member_id {
        finding = finding.with_detail("member", member_id);
    }
    finding.with_detail("client_id", &consumer.client.client_id)
}

fn place(offset: Option<i64>) -> String {
    offset.map_or_else(|| "its first record".to_owned(), |offset| format!("offset {offset}"))
}
