//! The effects on a topic: records that go, keys that move, and writes that stop.

use vltava_client::admin::EARLIEST_LOCAL;

use super::facts::{Facts, Log, Topic, name_clients};
use super::levels::Configs;
use super::losses::Records;
use super::rules::{Tightened, Tightening, tightened};
use super::{Change, Effect, Harm, counted};
use crate::retention::scale;
use crate::units::{duration, size};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

pub fn effects(changes: &[Change], facts: &Facts, after: &Configs) -> Vec<Effect> {
    let mut effects = vec![];
    for (index, change) in changes.iter().enumerate() {
        let texts = match change {
            Change::CreateTopic { name, configs } => Vec::from_iter(creation(name, configs)),
            Change::DeleteTopic(name) => deletion(name, facts),
            Change::Purge { topic: name, starts } => {
                let select = |index: i32, _: &Log| Some(0..starts.get(&index).copied().unwrap_or(0));
                let records = facts.topics.get(name).and_then(|topic| Records::of(topic, "", select));
                Vec::from_iter(records.map(|records| loss(name, &records, "at once")))
            }
            Change::Partitions { topic, count } => Vec::from_iter(moved_keys(topic, *count, facts, after)),
            _ => continue,
        };
        effects.extend(texts.into_iter().map(|text| Effect::new(&[index], text)));
    }
    for tightened in tightened(changes, facts, after) {
        let judged =
            Judged { name: tightened.name, topic: &facts.topics[tightened.name], tightened: &tightened, facts };
        let mut losses = judged.by_age();
        if losses.is_empty() {
            let odd = judged.any(|rule| rule.age).and_then(|age| odd_retention(judged.name, age.retention_ms));
            effects.extend(odd.map(|text| Effect::new(&tightened.causes, text)));
        }
        losses.extend(judged.by_size());
        losses.extend(judged.without_object_store());
        losses.extend(judged.by_compaction());
        losses.extend(judged.missed_tombstones());
        effects.extend(losses.into_iter().map(|text| Effect::destructive(Harm::Records, &tightened.causes, text)));
        let stopped_writes = judged.too_few_replicas().into_iter().chain(judged.too_large());
        effects.extend(stopped_writes.map(|text| judged.for_writers(text)));
    }
    effects
}

fn creation(name: &str, configs: &[(String, String)]) -> Option<String> {
    let value = |key: &str| configs.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.trim());
    if value("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
        return None;
    }
    odd_retention(name, value("retention.ms")?.parse().ok()?)
}

/// An intended retention has whole minutes, or whole seconds if it is short. A number that was meant as days or seconds
/// rarely has.
fn odd_retention(name: &str, ms: i64) -> Option<String> {
    let unit_ms = if ms < 5 * MINUTE_MS { 1000 } else { MINUTE_MS };
    let is_odd = (0..DAY_MS).contains(&ms) && (ms == 0 || ms % unit_ms != 0);
    is_odd.then(|| format!("topic {name} will keep records for only {}", duration(ms.unsigned_abs())))
}

fn deletion(name: &str, facts: &Facts) -> Vec<String> {
    let Some(topic) = facts.topics.get(name) else { return vec![] };
    let mut texts = Vec::from_iter(Records::all(topic).map(|records| loss(name, &records, "at once")));
    let users = Vec::from_iter(facts.applications().filter(|it| it.writes.contains(name) || it.reads.contains(name)));
    if !users.is_empty() {
        texts.push(format!("topic {name} was recently used by {}", name_clients(&users)));
    }
    texts
}

fn moved_keys(name: &str, count: i32, facts: &Facts, after: &Configs) -> Option<String> {
    let topic = facts.topics.get(name)?;
    let old = topic.logs.len() as i64;
    let new = i64::from(count);
    let is_compacted = after.topics.get(name).is_some_and(|levels| levels.policies().contains("compact"));
    if new <= old || (topic.has_keys == Some(false) && !is_compacted) {
        return None;
    }
    Records::all(topic)?;
    // A hash has the same remainder for both counts in gcd(old, new) of `new` cases.
    let percent = 100 - 100 * greatest_common_divisor(old, new) / new;
    let consequence = if is_compacted {
        "compaction and tombstones will never remove their old values"
    } else {
        "consumers can then read a key's new records before its old ones"
    };
    Some(format!(
        "about {percent}% of the keys of topic {name} will move to another partition: {consequence}. This cannot be undone"
    ))
}

const fn greatest_common_divisor(one: i64, other: i64) -> i64 {
    if other == 0 { one } else { greatest_common_divisor(other, one % other) }
}

fn loss(topic: &str, records: &Records, when: &str) -> String {
    format!("topic {topic} will lose {records} {when}{}", records.remarks())
}

/// A topic whose rules get tighter, with the facts about it.
struct Judged<'a> {
    name: &'a str,
    topic: &'a Topic,
    tightened: &'a Tightened<'a>,
    facts: &'a Facts,
}

impl Judged<'_> {
    /// Brokers delete whole segments, which clients cannot see. A part of a log is therefore an upper bound.
    fn by_age(&self) -> Vec<String> {
        let (Some(limit), now_ms) = (self.any(|rule| rule.age), self.facts.now_ms) else { return vec![] };
        let due = Records::of(self.topic, "up to ", |_, log| match self.of(log, |rule| rule.age) {
            Some(age) => Some(0..log.end_before(age.due_before(now_ms), now_ms)?),
            None => Some(0..0),
        });
        let soon = Records::of(self.topic, "up to ", |_, log| {
            // A partition that did not answer is reported with the records that are due.
            let range = self.of(log, |rule| rule.age).and_then(|age| {
                Some(log.end_before(age.due_before(now_ms), now_ms)?..log.end_before(age.soon_before(now_ms), now_ms)?)
            });
            Some(range.unwrap_or(0..0))
        });
        let mut losses = vec![];
        if let Some(due) = &due {
            let within = limit.check_interval_ms.map(|ms| format!(", within {}", duration(ms.unsigned_abs())));
            losses.push(loss(self.name, due, &format!("at the next retention check{}", within.unwrap_or_default())));
        }
        if let Some(soon) = soon.filter(|_| due.is_none() || limit.horizon_ms == limit.retention_ms) {
            let when = format!("as they expire over the next {}", duration(limit.horizon_ms.unsigned_abs()));
            losses.push(loss(self.name, &soon, &when));
        }
        let retention = duration(limit.retention_ms.unsigned_abs());
        losses.into_iter().map(|loss| format!("with a retention of {retention}, {loss}")).collect()
    }

    fn by_size(&self) -> Option<String> {
        let limit = size(self.any(|rule| rule.retention_bytes)?.unsigned_abs());
        let records = Records::of(self.topic, "about ", |_, log| {
            let Some(limit) = self.of(log, |rule| rule.retention_bytes) else { return Some(0..0) };
            let range = log.range()?;
            if range.is_empty() {
                return Some(range);
            }
            let kept = scale(range.end - range.start, limit, log.bytes?.max(1));
            Some(range.start..range.end.saturating_sub(kept))
        })?;
        let loss = loss(self.name, &records, "at the first retention check after their segment is closed");
        Some(format!("with a retention of {limit} a partition, {loss}"))
    }

    fn without_object_store(&self) -> Option<String> {
        self.any(|rule| rule.leaves_object_store.then_some(()))?;
        let records = Records::of(self.topic, "", |_, log| Some(0..*log.offsets.get(&EARLIEST_LOCAL)?))?;
        Some(format!("without tiered storage, {}", loss(self.name, &records, "at once")))
    }

    fn by_compaction(&self) -> Option<String> {
        let is_new = self.any(|rule| rule.starts_compaction.then_some(())).is_some();
        let name = self.name;
        let lag_ms = self.any(|rule| rule.compaction_lag_ms);
        if !is_new && lag_ms.is_none() {
            return None;
        }
        let records = Records::all(self.topic)?;
        let which = match lag_ms {
            Some(lag_ms) => format!("once they are {} old", duration(lag_ms.unsigned_abs())),
            None => "and will both delete and refuse records without a key".to_owned(),
        };
        let remarks = records.remarks();
        Some(format!("topic {name} will keep only the last value of each key among {records}, {which}{remarks}"))
    }

    fn missed_tombstones(&self) -> Option<String> {
        let retention = duration(self.any(|rule| rule.tombstone_retention_ms)?.unsigned_abs());
        let remarks = Records::all(self.topic).filter(Records::is_unread)?.remarks();
        let name = self.name;
        Some(format!("topic {name} will keep tombstones for {retention}, so its groups can miss deletions{remarks}"))
    }

    /// A leader requires at most as many in-sync replicas as the partition has replicas.
    fn too_few_replicas(&self) -> Option<String> {
        let (_, required) = self.any(|rule| rule.min_insync_replicas)?;
        let stops = |log: &&Log| {
            let accepts = |minimum: i64| log.in_sync_replicas as i64 >= minimum.min(log.replicas as i64);
            self.of(log, |rule| rule.min_insync_replicas).is_some_and(|(old, new)| accepts(old) && !accepts(new))
        };
        let stopped = self.topic.logs.values().filter(|log| log.leader >= 0).filter(stops).count();
        if stopped == 0 {
            return None;
        }
        Some(format!(
            "topic {} will refuse writes with acks=all in {} with fewer than {required} in-sync replicas",
            self.name,
            counted(stopped as i64, "partition")
        ))
    }

    fn too_large(&self) -> Option<String> {
        let limit = self.any(|rule| rule.max_message_bytes)?;
        let average = Records::all(self.topic)?.average_bytes();
        let largest = self.topic.largest_batch.max(average).filter(|largest| *largest > limit)?;
        Some(format!(
            "topic {} will refuse writes of more than {}, and has had writes of {} or more",
            self.name,
            size(limit.unsigned_abs()),
            size(largest.unsigned_abs())
        ))
    }

    /// Writes that stop lock out the clients that write now.
    fn for_writers(&self, text: String) -> Effect {
        let writers = Vec::from_iter(self.facts.applications().filter(|client| client.writes.contains(self.name)));
        if writers.is_empty() {
            return Effect::new(&self.tightened.causes, text);
        }
        let text = format!("{text}; it is written by {}", name_clients(&writers));
        Effect::destructive(Harm::Lockout, &self.tightened.causes, text)
    }

    /// A rule on a partition's leader.
    fn of<T>(&self, log: &Log, rule: impl Fn(&Tightening) -> Option<T>) -> Option<T> {
        self.tightened.by_leader.get(&log.leader).and_then(rule)
    }

    /// A rule on any leader.
    fn any<T>(&self, rule: impl Fn(&Tightening) -> Option<T>) -> Option<T> {
        self.tightened.by_leader.values().find_map(rule)
    }
}
