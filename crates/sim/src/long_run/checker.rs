//! The checker that runs after a long run. It compares the clients' history with the final contents of each partition.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{FinalRead, History, Outcome, PartitionKey, Violation, Write, WriteId};
use super::plan::{Plan, TopicKind};

/// Returns the violations that only the complete history reveals.
#[must_use]
pub fn check(plan: &Plan, history: &History) -> Vec<Violation> {
    let mut checker = Checker { history, violations: vec![] };
    for (key, final_read) in &history.final_reads {
        let Some(topic) = plan.topic(&key.0) else { continue };
        checker.check_acknowledged(key, topic.kind, final_read, plan.has_only_planned_elections(topic));
        checker.check_observed(key, topic.kind, final_read);
        checker.check_send_order(key);
        checker.check_producer_order(key);
        if topic.kind == TopicKind::Kept {
            checker.check_readers(key, final_read);
            checker.check_groups(key, final_read);
        }
    }
    checker.violations
}

struct Checker<'a> {
    history: &'a History,
    violations: Vec<Violation>,
}

impl Checker<'_> {
    fn violate(&mut self, kind: &'static str, detail: String) {
        self.violations.push(Violation { at: self.history.healed_at.unwrap_or_default(), kind, detail });
    }

    fn writes_to(&self, key: &PartitionKey) -> impl Iterator<Item = (WriteId, &Write)> {
        let all = self.history.writes.iter().enumerate().map(|(number, write)| (number as WriteId, write));
        all.filter(move |(_, write)| write.key == *key)
    }

    /// Lost writes: every `acks=all` write is at its acknowledged offset. So is every `acks=1` write, if the partition
    /// changed its leader only as planned.
    fn check_acknowledged(&mut self, key: &PartitionKey, kind: TopicKind, final_read: &FinalRead, keeps_acks_1: bool) {
        let acknowledged: Vec<(WriteId, i64)> = self
            .writes_to(key)
            .filter_map(|(number, write)| match write.outcome {
                Outcome::Acknowledged { offset: Some(offset), .. }
                    if write.acks == -1 || write.acks == 1 && keeps_acks_1 =>
                {
                    Some((number, offset))
                }
                _ => None,
            })
            .collect();
        for (number, offset) in acknowledged {
            if let Some(why) = self.is_missing(key, kind, final_read, number, offset) {
                self.violate("lost-write", format!("{}-{}: {number} acknowledged at {offset}: {why}", key.0, key.1));
            }
        }
    }

    /// Aborted and lost reads: no observed write was rejected, and each is still present.
    fn check_observed(&mut self, key: &PartitionKey, kind: TopicKind, final_read: &FinalRead) {
        let observed: Vec<(i64, WriteId)> =
            self.history.observed.get(key).into_iter().flatten().map(|(o, n)| (*o, *n)).collect();
        for (offset, number) in observed {
            if self.history.writes[number as usize].outcome == Outcome::Rejected {
                self.violate(
                    "aborted-read",
                    format!("{}-{}: {number} was rejected, but was read at {offset}", key.0, key.1),
                );
            }
            if let Some(why) = self.is_missing(key, kind, final_read, number, offset) {
                self.violate("lost-read", format!("{}-{}: {number} seen at {offset}: {why}", key.0, key.1));
            }
        }
    }

    /// Describes a record that is missing although the topic's cleanup policy does not allow that.
    fn is_missing(
        &self,
        key: &PartitionKey,
        kind: TopicKind,
        final_read: &FinalRead,
        number: WriteId,
        offset: i64,
    ) -> Option<String> {
        if final_read.records.get(&offset) == Some(&number) {
            return None;
        }
        let found = final_read.records.get(&offset);
        let start = final_read.log_start_offset;
        let end = final_read.end_offset;
        let write = &self.history.writes[number as usize];
        let may_be_gone = match kind {
            TopicKind::Kept => false,
            TopicKind::Trimmed => offset < start && start <= self.history.deleted_to.get(key).copied().unwrap_or(0),
            // The invariant checker has verified that neither records nor tombstones were deleted early.
            TopicKind::Retained => offset < start,
            // The record was superseded by a later one with its key, or by a tombstone that may have expired since.
            TopicKind::Compacted => {
                let replaces = |later: &Write| later.record_key == write.record_key;
                let written = |(_, number): (&i64, &WriteId)| &self.history.writes[*number as usize];
                let may_be_later = |other: &Write| match other.outcome {
                    Outcome::Acknowledged { offset: Some(at), .. } if other.is_idempotent => offset <= at,
                    _ => true,
                };
                final_read.records.range(offset + 1..).map(written).any(replaces)
                    || self
                        .writes_to(key)
                        .any(|(_, other)| other.is_tombstone && replaces(other) && may_be_later(other))
            }
        };
        if may_be_gone && found.is_none() {
            return None;
        }
        Some(format!("found {found:?} in a log from {start} to {end}"))
    }

    /// Real-time order: an `acks=all` write that began after another was acknowledged has a higher offset.
    fn check_send_order(&mut self, key: &PartitionKey) {
        let mut events: Vec<(std::time::Duration, bool, i64, WriteId)> = vec![];
        for (number, write) in self.writes_to(key).filter(|(_, write)| write.acks == -1) {
            if let Outcome::Acknowledged { offset: Some(offset), at } = write.outcome {
                events.push((at, true, offset, number));
                events.push((write.began, false, offset, number));
            }
        }
        // At equal times, starts sort before acknowledgements, because simultaneous events have no known order.
        events.sort();
        let mut acknowledged_to = -1;
        let mut wrong = vec![];
        for (_, is_end, offset, number) in events {
            if is_end {
                acknowledged_to = acknowledged_to.max(offset);
            } else if offset <= acknowledged_to {
                wrong.push(format!("{}-{}: {number} at {offset} was sent after {acknowledged_to}", key.0, key.1));
            }
        }
        wrong.into_iter().for_each(|detail| self.violate("nonmonotonic-send", detail));
    }

    /// An idempotent producer's acknowledged writes are in send order, however many were in flight.
    fn check_producer_order(&mut self, key: &PartitionKey) {
        let mut last_offsets = BTreeMap::new();
        let wrong = self.writes_to(key).filter(|(_, write)| write.is_idempotent).find_map(|(number, write)| {
            let Outcome::Acknowledged { offset: Some(offset), .. } = write.outcome else { return None };
            let last = last_offsets.insert(write.producer, offset).filter(|last| offset <= *last)?;
            Some(format!("{}-{}: {number} at {offset} was sent after its producer's {last}", key.0, key.1))
        });
        wrong.into_iter().for_each(|detail| self.violate("nonmonotonic-send", detail));
    }

    /// Poll skip: a reader has seen every record below its position.
    fn check_readers(&mut self, key: &PartitionKey, final_read: &FinalRead) {
        let readers: BTreeMap<usize, BTreeSet<i64>> = self
            .history
            .reads
            .iter()
            .filter(|((_, read), _)| read == key)
            .map(|((reader, _), reads)| (*reader, reads.offsets.iter().copied().collect()))
            .collect();
        for (reader, offsets) in readers {
            let position = self.history.reads[&(reader, key.clone())].position;
            let skipped = final_read.records.range(..position).find(|(offset, _)| !offsets.contains(offset));
            if let Some((offset, number)) = skipped {
                let detail = format!("reader {reader} of {}-{} never saw {number} at {offset}", key.0, key.1);
                self.violate("poll-skip", detail);
            }
        }
    }

    /// Every record below a group's committed offset was read by one of its members.
    fn check_groups(&mut self, key: &PartitionKey, final_read: &FinalRead) {
        let committed: Vec<(usize, i64)> = self
            .history
            .committed
            .iter()
            .filter(|((_, read), _)| read == key)
            .map(|((group, _), offset)| (*group, *offset))
            .collect();
        let nothing = BTreeMap::new();
        for (group, offset) in committed {
            let read = self.history.group_reads.get(&(group, key.clone())).unwrap_or(&nothing);
            let skipped = final_read.records.range(..offset).find(|(offset, _)| !read.contains_key(offset));
            if let Some((offset, number)) = skipped {
                let detail = format!("group {group} never saw {number} at {offset} of {}-{}", key.0, key.1);
                self.violate("group-skip", detail);
            }
        }
    }
}
