//! Converts the progress of share groups into Kafka's records (ADR 17), and makes sure that Kafka can load
//! `__consumer_offsets`.
//!
//! A partition whose history Kafka would refuse is *restated*: its live records are appended once more, in an order that
//! Kafka accepts, and the log then starts with them.

mod loader;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use vltava_coordinator::records::LogRecord;
use vltava_coordinator::records::share_group::{SHARE_PAGE, SHARE_PARTITION, ShareGroupRecord, StoredPartition};
use vltava_coordinator::share::{Page, Snapshot, UnfinishedRange};
use vltava_metadata::ClusterImage;
use vltava_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};

use super::{Findings, Release};
use crate::internal_logs::{DERIVED_TYPES, kind_of, owner_of};
use crate::share_records::{ACKNOWLEDGED, ARCHIVING, AVAILABLE, PartitionList, State, StateBatch, StateKey};
use loader::GroupType;
pub(super) use reading::needs_restatement;
use reading::type_of;
pub use reading::{Pending, QueueRecords};

/// Kafka stores a state as one record of at most 1 MB, with 20 bytes for each batch. This leaves it room to grow.
const MAX_STATE_BATCHES: usize = 25_000;

/// `ShareGroupTargetAssignmentMember` and `ShareGroupTargetAssignmentMetadata`, in the order in which Kafka deletes them.
const TARGET_ASSIGNMENT: [i16; 2] = [13, 12];

pub struct Source<'a> {
    pub image: &'a ClusterImage,
    pub release: Release,
    /// From the replica that will lead each partition of `__consumer_offsets`.
    pub records: &'a BTreeMap<PartitionIndex, Vec<LogRecord>>,
    /// Where that epoch ends in the log of the partition's future leader: its log end offset for its last epoch or a
    /// later one.
    pub epoch_end: &'a dyn Fn(TopicPartition, LeaderEpoch) -> Option<Offset>,
    /// Of `__share_group_state`.
    pub state_partitions: i32,
    pub now_ms: i64,
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Appends {
    pub offsets_topic: BTreeMap<PartitionIndex, Vec<LogRecord>>,
    pub state_topic: BTreeMap<PartitionIndex, Vec<LogRecord>>,
    /// The partitions of `__consumer_offsets` whose **log start offset must move to the first appended record**, or Kafka
    /// cannot load them. Each has such a record. The offsets of its open transactions must follow the appended records.
    pub restated: BTreeMap<PartitionIndex, Vec<Pending>>,
}

/// By group id, each share partition's state. `None` until the first fetch.
type Groups = BTreeMap<String, BTreeMap<TopicPartition, Option<Snapshot>>>;

#[must_use]
pub fn to_kafka(source: &Source<'_>, findings: &mut Findings) -> Appends {
    let mut appends = Appends::default();
    for (&index, records) in source.records {
        let groups = read_groups(records, findings);
        report_losses(&groups, source.release, findings);
        let mut appended = if needs_restatement(records, source.release) {
            appends.restated.insert(index, reading::pending(records));
            restatement(records)
        } else {
            // An import has left these records. Without them, Kafka computes a new assignment.
            tombstones(records, TARGET_ASSIGNMENT)
        };
        // Otherwise a later import would find the old progress.
        appended.extend(tombstones(records, [SHARE_PARTITION, SHARE_PAGE]));
        for (group_id, stored) in &groups {
            appended.push(convert_group(source, group_id, stored, &mut appends.state_topic).encode(group_id));
        }
        if appended.is_empty() && appends.restated.contains_key(&index) {
            // Kafka skips it, and it deletes nothing after a later import.
            let nothing = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };
            appended.push(ShareGroupRecord::Partition(nothing, None).encode(""));
        }
        if !appended.is_empty() {
            appends.offsets_topic.insert(index, appended);
        }
    }
    appends
}

/// For one node's dry run: what its queues would lose.
pub fn report(records: &[LogRecord], release: Release, findings: &mut Findings) {
    let groups = read_groups(records, findings);
    report_losses(&groups, release, findings);
}

/// In the order of `kinds`.
fn tombstones(records: &[LogRecord], kinds: [i16; 2]) -> Vec<LogRecord> {
    let obsolete = kinds.into_iter().flat_map(|kind| records.iter().filter(move |record| kind_of(record) == kind));
    obsolete.map(|record| LogRecord { key: record.key.clone(), value: None }).collect()
}

fn read_groups(records: &[LogRecord], findings: &mut Findings) -> Groups {
    let mut groups = Groups::new();
    let mut heads = Vec::<(String, TopicPartition, StoredPartition)>::new();
    let mut pages = BTreeMap::<(String, TopicPartition), Vec<(i64, Page)>>::new();
    for record in records.iter().filter(|record| reading::is_of_share_group(record)) {
        match ShareGroupRecord::decode(record) {
            Ok(Some((group_id, ShareGroupRecord::Partition(id, Some(head))))) => heads.push((group_id, id, head)),
            Ok(Some((group_id, ShareGroupRecord::Page(id, slot, Some(page))))) => {
                pages.entry((group_id, id)).or_default().push((slot, page));
            }
            Ok(Some((group_id, _))) => _ = groups.entry(group_id).or_default(),
            Ok(None) => {}
            Err(error) => findings.refuse(format_args!(
                "a record of share group {:?} is invalid: {error}. Use the release of Vltava that the cluster ran",
                owner_of(record).unwrap_or_default()
            )),
        }
    }
    for (group_id, id, head) in heads {
        let snapshot = head.snapshot_with(pages.remove(&(group_id.clone(), id)).unwrap_or_default());
        groups.entry(group_id).or_default().insert(id, snapshot);
    }
    groups
}

fn report_losses(groups: &Groups, release: Release, findings: &mut Findings) {
    if release == Release::V4_1 && !groups.is_empty() {
        findings.note(
            "queues are a preview in Kafka 4.1, which cannot renew locks, reports no lag, and rejects the member ids of \
             many librdkafka consumers",
        );
    }
    for (group_id, partitions) in groups {
        let snapshots = || partitions.values().flatten();
        if snapshots().next().is_some() {
            findings.note(
                "queues keep their unfinished records and delivery counts, but lose their back-off times and their \
                 totals of dead-lettered, discarded and deleted records",
            );
        }
        let pending: i64 = snapshots().map(|snapshot| snapshot.summary().pending_dead_letters).sum();
        if pending > 0 {
            let outcome = if has_dead_letters(release) {
                "Kafka tries to write each once, and drops it if that fails"
            } else {
                "Kafka before 4.4 has no dead letters, and delivers those records again"
            };
            findings.note(format_args!(
                "queue {group_id} has {pending} dead letter(s) that are not written yet. {outcome}. To have them \
                 written first, start the cluster, and repair the dead-letter topic if `vltava doctor` asks for it"
            ));
        }
        if snapshots().any(|snapshot| MAX_STATE_BATCHES < state(snapshot, snapshot.end_offset(), release).batches.len())
        {
            findings.refuse(format_args!(
                "queue {group_id} has more scattered unfinished records in one partition than Kafka can store. Start \
                 the cluster, and let the queue's consumers finish them"
            ));
        }
    }
}

const fn has_dead_letters(release: Release) -> bool {
    matches!(release, Release::V4_4)
}

/// The live records that Kafka reads. Offsets come last, because Kafka makes a classic group for those without a group.
fn restatement(records: &[LogRecord]) -> Vec<LogRecord> {
    let classic = records.iter().filter(|record| type_of(record) == Some(GroupType::Classic));
    let classic = BTreeSet::from_iter(classic.map(owner_of));
    let is_needed = |record: &&LogRecord| match type_of(record) {
        // The classic record decides the type of a group whose change of protocol was interrupted.
        Some(GroupType::Consumer) if classic.contains(&owner_of(record)) => false,
        Some(_) => !DERIVED_TYPES.contains(&kind_of(record)),
        None => false,
    };
    let mut needed = Vec::from_iter(records.iter().filter(is_needed).cloned());
    needed.sort_by_key(|record| type_of(record) == Some(GroupType::Simple));
    needed
}

/// Adds a snapshot for every partition of each topic that the group has used, unless that topic is deleted.
fn convert_group(
    source: &Source<'_>,
    group_id: &str,
    stored: &BTreeMap<TopicPartition, Option<Snapshot>>,
    state_topic: &mut BTreeMap<PartitionIndex, Vec<LogRecord>>,
) -> PartitionList {
    let mut list = PartitionList::default();
    for topic_id in BTreeSet::from_iter(stored.keys().map(|id| id.topic_id)) {
        let Some(topic) = source.image.topics.get(&topic_id) else { continue };
        let indexes = BTreeSet::from_iter(topic.indexed_partitions().map(|(index, _)| index));
        for &index in &indexes {
            let partition = TopicPartition { topic_id, partition: index };
            let state = match stored.get(&partition) {
                Some(Some(snapshot)) => state(snapshot, valid_end(source, partition, snapshot), source.release),
                Some(None) => State::default(),
                // It was added later. Kafka before 4.4 would skip its first records (KAFKA-20742).
                None => State { start_offset: Some(Offset(0)), batches: vec![] },
            };
            let key = StateKey { group_id: group_id.to_owned(), partition };
            let place = key.place(source.state_partitions);
            state_topic.entry(place).or_default().push(state.to_snapshot(&key, source.now_ms));
        }
        list.initialized.insert(topic_id, (topic.name.to_string(), indexes));
    }
    list
}

/// After an unclean election, the offsets from there on belong to other records than those that the state describes.
fn valid_end(source: &Source<'_>, partition: TopicPartition, snapshot: &Snapshot) -> Offset {
    let epoch = if snapshot.leader_epoch == LeaderEpoch::NONE { LeaderEpoch(i32::MAX) } else { snapshot.leader_epoch };
    let epoch_end = (source.epoch_end)(partition, epoch);
    epoch_end.map_or(snapshot.end_offset(), |epoch_end| epoch_end.min(snapshot.end_offset()))
}

/// The batches cover all offsets from the first unfinished one to `end_offset`.
fn state(snapshot: &Snapshot, end_offset: Offset, release: Release) -> State {
    let start_offset = snapshot.summary().start_offset.min(end_offset);
    let finished = |offsets| StateBatch { offsets, delivery_state: ACKNOWLEDGED, delivery_count: 1 };
    let mut batches = vec![];
    let mut position = start_offset;
    for UnfinishedRange { offsets, delivery_count, dead_letter } in snapshot.unfinished() {
        let offsets = offsets.start.min(end_offset)..offsets.end.min(end_offset);
        let delivery_state = if dead_letter.is_some() && has_dead_letters(release) { ARCHIVING } else { AVAILABLE };
        batches.push(finished(position..offsets.start));
        position = offsets.end;
        batches.push(StateBatch { offsets, delivery_state, delivery_count });
    }
    batches.push(finished(position..end_offset));
    batches.retain(|batch| !batch.offsets.is_empty());
    State { start_offset: Some(start_offset), batches }
}
