//! Runs [`vltava_kraft::comparison`]: the voter that forms the quorum asks, and the brokers read their logs.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use vltava_kraft::comparison::{self, Differences, Found, Gaps, Lack, LastRecord, Marker, Query, Search};
use vltava_kraft::{Converted, LogEnd, Unsupported};
use vltava_peer::import::{self as wire, Answer, EpochStart, LogRanges, OffsetRange, Question};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_storage::StorageError;
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition, Uuid};

use super::Examination;
use super::questions::Questions;

/// Each may hold [`comparison::MAX_KEYS`] keys of every replica.
const CONCURRENT_PARTITIONS: usize = 4;

/// Fails if a replica lacks a record that the cleaner keeps.
pub(super) async fn check(examination: &Examination, questions: &Questions) -> anyhow::Result<()> {
    let Examination { metadata, options, lost, .. } = examination;
    if options.left_behind.contains(&Unsupported::ReplicaDifferences) {
        tracing::warn!("the import does not compare the replicas of compacted topics");
        return Ok(());
    }
    let (hosts, mut partitions) = (&metadata.hosts() - lost, BTreeMap::new());
    for (topic, id, replicas) in metadata.assignments() {
        let replicas = Vec::from_iter(replicas.iter().copied().filter(|replica| hosts.contains(replica)));
        if replicas.len() > 1 {
            partitions.insert(id, (format!("{topic}-{}", id.partition), replicas));
        }
    }
    let brokers = BTreeSet::from_iter(partitions.values().flat_map(|(_, replicas)| replicas).copied());
    let answers = try_join_all(brokers.iter().map(|broker| questions.ask(*broker, Question::default()))).await?;
    let mut gaps = BTreeMap::<TopicPartition, BTreeMap<BrokerId, Gaps>>::new();
    for (broker, answer) in brokers.into_iter().zip(answers) {
        for (id, of_log) in answer.gaps.into_iter().map(from_wire) {
            if partitions.get(&id).is_some_and(|(_, replicas)| replicas.contains(&broker)) {
                gaps.entry(id).or_default().insert(broker, of_log);
            }
        }
    }
    let partitions = &partitions;
    let comparisons = stream::iter(gaps).map(|(id, gaps)| async move {
        let (name, replicas) = &partitions[&id];
        let found = comparison::compare(replicas, &gaps, |broker, query| ask(questions, broker, id, query)).await?;
        anyhow::Ok((!found.lacks.is_empty()).then(|| describe(name, &found)))
    });
    let differences: Vec<_> = comparisons.buffer_unordered(CONCURRENT_PARTITIONS).try_collect().await?;
    let mut found = Converted::default();
    for detail in BTreeSet::from_iter(differences.into_iter().flatten()) {
        found.leave_behind(Unsupported::ReplicaDifferences, detail, options);
    }
    examination.check(&found)
}

fn describe(partition: &str, Differences { lacks, ends }: &Differences) -> String {
    let lack = |(id, Lack { is_value, offset, present_on }): (_, &Lack)| match is_value {
        true => format!(
            "Broker {id} lacks the value at offset {offset}, which broker {present_on} has. Either broker {id} has lost a \
             segment, or broker {present_on} was once out of sync for longer than delete.retention.ms and has missed the \
             key's deletion."
        ),
        false => format!(
            "Broker {id} is faulty: it lacks the tombstone or marker at offset {offset}, which broker {present_on} has."
        ),
    };
    let end = |(id, end): (_, &LogEnd)| format!("offset {} in epoch {} on broker {id}", end.offset, end.epoch);
    format!(
        "compaction does not explain those of {partition}. {} The logs end at {}. Stop the faulty broker, move its \
         {partition} out of log.dirs, and keep it. In its place, put a backup or a copy of a replica that lacks nothing \
         and ends no earlier",
        Vec::from_iter(lacks.iter().map(lack)).join(" "),
        Vec::from_iter(ends.iter().map(end)).join(", ")
    )
}

async fn ask(questions: &Questions, broker: BrokerId, id: TopicPartition, query: Query) -> anyhow::Result<Found> {
    let Query { offsets, keys, markers, epochs } = query;
    let (log, markers) = (Some(to_wire(id, &Gaps { offsets, epochs })), markers_to_wire(markers));
    let answer = questions.ask(broker, Question { id: 0, log, keys, markers }).await?;
    let last = |it: wire::LastRecord| (it.key, LastRecord { offset: Offset(it.offset), is_tombstone: it.is_tombstone });
    Ok(Found {
        last: answer.records.into_iter().map(last).collect(),
        markers: markers_from_wire(answer.markers),
        resume_at: answer.resume_at.map(Offset),
        end: LogEnd { epoch: answer.last_epoch, offset: answer.end_offset },
    })
}

/// May read a whole log.
pub(super) fn answer(examination: &Examination, question: Question) -> Answer {
    let empty = Answer { question_id: question.id, ..Answer::default() };
    let Some((id, Gaps { offsets, epochs })) = question.log.map(from_wire) else {
        return Answer { gaps: examination.compaction_gaps.iter().map(|(id, it)| to_wire(*id, it)).collect(), ..empty };
    };
    let query = Query { offsets, keys: question.keys, markers: markers_from_wire(question.markers), epochs };
    let record = |(key, LastRecord { offset, is_tombstone })| wire::LastRecord { key, offset: offset.0, is_tombstone };
    match search(examination, id, query) {
        Ok(found) => Answer {
            records: found.last.into_iter().map(record).collect(),
            markers: markers_to_wire(found.markers),
            resume_at: found.resume_at.map(Offset::value),
            last_epoch: found.end.epoch,
            end_offset: found.end.offset,
            ..empty
        },
        Err(error) => Answer { error: Some(error.to_string()), ..empty },
    }
}

fn search(examination: &Examination, id: TopicPartition, query: Query) -> Result<Found, StorageError> {
    let mut logs = examination.contents.iter().flat_map(|contents| &contents.logs);
    let Some(log) = logs.find(|log| (log.topic_id, log.partition.partition) == (id.topic_id, id.partition)) else {
        return Ok(Found::default());
    };
    let mut search = Search::new(query);
    log.read(search.start(), |header, bytes| search.batch(header, bytes))?;
    Ok(search.finish(log.segments.keys().next_back().copied().unwrap_or_default()))
}

fn to_wire(id: TopicPartition, Gaps { offsets, epochs }: &Gaps) -> LogRanges {
    let start = |it: &EpochEntry| EpochStart { epoch: it.epoch.0, start_offset: it.start_offset.value() };
    LogRanges {
        topic_id: id.topic_id.0.0.to_vec().into(),
        partition: id.partition.value(),
        offsets: offsets.iter().map(|it| OffsetRange { start: it.start.value(), end: it.end.value() }).collect(),
        epochs: epochs.entries().iter().map(start).collect(),
    }
}

/// A malformed topic id names no topic.
fn from_wire(log: LogRanges) -> (TopicPartition, Gaps) {
    let topic_id = TopicId(Uuid(log.topic_id[..].try_into().unwrap_or_default()));
    let entry = |it: EpochStart| EpochEntry { epoch: LeaderEpoch(it.epoch), start_offset: Offset(it.start_offset) };
    let offsets = log.offsets.into_iter().map(|it| Offset(it.start)..Offset(it.end)).collect();
    let gaps = Gaps { offsets, epochs: EpochCache::from_entries(log.epochs.into_iter().map(entry)) };
    (TopicPartition { topic_id, partition: PartitionIndex(log.partition) }, gaps)
}

fn markers_to_wire(markers: Vec<Marker>) -> Vec<wire::Marker> {
    markers.into_iter().map(|it| wire::Marker { offset: it.offset.value(), producer_id: it.producer_id.0 }).collect()
}

fn markers_from_wire(markers: Vec<wire::Marker>) -> Vec<Marker> {
    markers
        .into_iter()
        .map(|it| Marker { offset: Offset(it.offset), producer_id: ProducerId(it.producer_id) })
        .collect()
}
