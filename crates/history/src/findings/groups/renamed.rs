//! A new group has begun beyond the offsets that the same client has left in another group.
//!
//! The former group usually has another coordinator, so the new group's coordinator asks all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_types::event::{Category, EventKind};

use super::group::Group;
use super::progress::Start;
use super::{Answers, Questions, StoppedGroup, command};
use crate::findings::Finding;
use crate::{Client, Subject};

const SKIPPED: EventKind = EventKind::info("group-skipped-records", Category::Group);

/// The former group is looked for this long, because its last member's session may have to expire first.
const SEARCH_MS: i64 = 5 * 60_000;

/// Nothing shows that the skipped records were dealt with in another way, so the finding ends after this time.
const REPORT_MS: i64 = 60 * 60_000;

/// The former group must have been idle at least this long, and at most that long when the new one appeared.
const MIN_IDLE_MS: i64 = 30_000;
const MAX_IDLE_MS: i64 = 24 * 60 * 60_000;

/// A finding names this many partitions.
const MAX_NAMED: usize = 4;

/// How libraries name a client that has no id of its own.
const DEFAULT_CLIENT_IDS: &[&str] =
    &["rdkafka", "sarama", "kafkajs", "kafka-python", "aiokafka", "kgo", "consumer-", "ruby-kafka", "vltava"];

/// What a group has skipped in one topic.
#[derive(Debug)]
pub(super) struct Skip {
    former_group: String,
    topic: String,
    client: Client,
    offsets: BTreeMap<i32, std::ops::Range<i64>>,
}

pub(super) fn topics_to_ask_about(group: &Group, now_ms: i64) -> BTreeSet<Arc<str>> {
    let limit_ms = if group.skip.is_some() { REPORT_MS } else { SEARCH_MS };
    if group.created_ms.is_none_or(|created_ms| now_ms - created_ms > limit_ms) {
        return BTreeSet::new();
    }
    let has_skipped = |start| matches!(start, Start::At { offset, log_start_offset } if log_start_offset < offset);
    let skipped = group.partitions.iter().filter(|(_, progress)| has_skipped(progress.start));
    skipped.map(|(partition, _)| Arc::clone(&partition.topic)).collect()
}

/// What a group has left behind, if it has stopped.
pub(super) fn stopped(group_id: &str, group: &Group, topics: &[String], now_ms: i64) -> Vec<StoppedGroup> {
    let idle_ms = now_ms - group.active_ms;
    if group.has_members || idle_ms < MIN_IDLE_MS || is_generated(group_id) {
        return vec![];
    }
    let mut stopped = vec![];
    for topic in topics {
        let partitions = group.partitions.iter().filter(|(partition, _)| *partition.topic == **topic);
        let offsets = partitions.clone().filter_map(|(partition, it)| Some((partition.index, it.committed?)));
        let offsets = BTreeMap::from_iter(offsets);
        // A member that came and went between two observations is known only as a visitor.
        let consumers = partitions.filter_map(|(_, it)| it.worker.as_ref().or(it.consumer.as_ref()));
        let clients = BTreeSet::from_iter(consumers.map(|consumer| &consumer.client));
        stopped.extend(clients.into_iter().take(MAX_NAMED).map(|client| StoppedGroup {
            group_id: group_id.to_owned(),
            topic: topic.clone(),
            client: client.clone(),
            idle_ms,
            offsets: offsets.clone(),
        }));
    }
    stopped
}

pub(super) fn learn(group_id: &str, group: &mut Group, questions: &Questions, answers: &Answers, now_ms: i64) {
    let topics = topics_to_ask_about(group, now_ms);
    let Some(created_ms) = group.created_ms.filter(|_| !topics.is_empty() && !is_generated(group_id)) else {
        group.skip = None;
        return;
    };
    let is_recent = |former: &&StoppedGroup| former.idle_ms - (now_ms - created_ms) <= MAX_IDLE_MS;
    let mut candidates = Vec::from_iter(answers.stopped_groups.iter().filter(is_recent));
    candidates.retain(|former| former.group_id != group_id && is_same_application(group_id, group, former));
    // Only the client's last group counts. It may have read what an earlier one left.
    let last = candidates.iter().min_by_key(|former| former.idle_ms).map(|former| &former.group_id);
    let found = candidates.iter().filter(|it| Some(&it.group_id) == last).find_map(|former| skip(group, former));
    let is_complete = !answers.is_partial && topics.iter().all(|topic| questions.abandoned_topics.contains(topic));
    if found.is_some() || is_complete {
        group.skip = found;
    }
}

pub(super) fn find(group_id: &str, group: &Group) -> Option<Finding> {
    let Skip { former_group, topic, client, offsets } = group.skip.as_ref()?;
    let records: i64 = offsets.values().map(|range| range.end - range.start).sum();
    let named =
        offsets.iter().map(|(index, range)| format!("{topic}-{index} from {} to {}", range.start, range.end - 1));
    let mut ranges = Vec::from_iter(named.take(MAX_NAMED)).join(", ");
    if offsets.len() > MAX_NAMED {
        ranges += &format!(" and {} more partitions", offsets.len() - MAX_NAMED);
    }
    let text = |former: &str| {
        format!(
            "the new group {group_id} of {client} started at the end of {topic}, and skipped {records} records that \
             the same client's former group{former} had not read: {ranges}"
        )
    };
    let fix = "If the group was renamed, stop its consumers, and give it the former group's offsets with `vltava groups \
               reset`. It then repeats what it has read since. `vltava groups describe` shows those offsets.";
    let subject = Subject::group(group_id).with_topic(topic);
    let finding = Finding {
        commands: vec![command(&["groups", "describe"], &[], former_group)],
        also_names: vec![Subject::group(former_group)],
        event_text: Some(text("")),
        ..Finding::new(SKIPPED, subject, text(&format!(" {former_group}")), fix)
    };
    Some(finding.with_detail("client_id", &client.client_id).with_detail("records", records))
}

fn skip(group: &Group, former: &StoppedGroup) -> Option<Skip> {
    let mut offsets = BTreeMap::new();
    let mut client = None;
    for (partition, progress) in group.partitions.iter().filter(|(partition, _)| *partition.topic == *former.topic) {
        let Start::At { offset, log_start_offset } = progress.start else { continue };
        let Some(left) = former.offsets.get(&partition.index) else { continue };
        let unread = log_start_offset.max(*left)..offset;
        // A group that has read everything can still be behind by a transaction marker.
        if unread.end - unread.start > 1 {
            offsets.insert(partition.index, unread);
            client = client.or(progress.worker.as_ref());
        }
    }
    let client = client?.client.clone();
    Some(Skip { former_group: former.group_id.clone(), topic: former.topic.clone(), client, offsets })
}

/// A client id that the application has chosen identifies it. A default, or one that follows the group id, does not.
fn is_same_application(group_id: &str, group: &Group, former: &StoppedGroup) -> bool {
    let without_numbers = |id: &str| id.replace(|character: char| character.is_ascii_digit(), "");
    let former_id = &former.client.client_id;
    let is_default = former_id.is_empty() || DEFAULT_CLIENT_IDS.iter().any(|default| former_id.starts_with(default));
    let partitions = group.partitions.iter().filter(|(partition, _)| *partition.topic == *former.topic);
    partitions.filter_map(|(_, progress)| progress.worker.as_ref()).any(|consumer| {
        let id = &consumer.client.client_id;
        if !is_default && id == former_id {
            return true;
        }
        let is_alike = without_numbers(id) == without_numbers(former_id)
            || without_numbers(&id.replace(group_id, "")) == without_numbers(&former_id.replace(&former.group_id, ""));
        is_alike && consumer.client.address == former.client.address && are_similar(group_id, &former.group_id)
    })
}

/// As `billing` and `billing-v2`, or `orders-v1` and `orders-v2`, but not `shop-billing` and `shop-search`.
fn are_similar(one: &str, other: &str) -> bool {
    let common = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
    let shorter = one.len().min(other.len());
    shorter >= 3 && (one.contains(other) || other.contains(one) || 4 * common >= 3 * shorter)
}

/// An application that invents a group at each start, as for a broadcast, means to begin at the end.
fn is_generated(group_id: &str) -> bool {
    let is_random = |part: &str| {
        let digits = part.bytes().filter(u8::is_ascii_digit).count();
        digits >= 5 || (digits > 0 && part.len() >= 8)
    };
    group_id.starts_with("console-consumer-") || group_id.split(|it: char| !it.is_ascii_hexdigit()).any(is_random)
}
