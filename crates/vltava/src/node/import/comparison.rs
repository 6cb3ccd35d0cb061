//! Runs [`vltava_kraft::comparison`]: the voter that forms the quorum asks, and the brokers read their logs.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use vltava_kraft::comparison::{self, Difference, Found, Gaps, LastRecord, Query, Search};
use vltava_kraft::{Converted, Unsupported};
use vltava_peer::import::{self as wire, Answer, EpochStart, LogRanges, OffsetRange, Question};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_storage::StorageError;
use vltava_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition, Uuid};

use super::Examination;
use super::questions::Questions;

/// Each may hold [`comparison::MAX_KEYS`] keys of every replica.
const CONCURRENT_PARTITIONS: usize = 4;

/// Fails if a replica lacks the last record of a key.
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
        let difference =
            comparison::compare(replicas, &gaps, |broker, query| ask(questions, broker, id, query)).await?;
        anyhow::Ok(difference.map(|difference| describe(name, difference)))
    });
    let differences: Vec<_> = comparisons.buffer_unordered(CONCURRENT_PARTITIONS).try_collect().await?;
    let mut found = Converted::default();
    for detail in BTreeSet::from_iter(differences.into_iter().flatten()) {
        found.leave_behind(Unsupported::ReplicaDifferences, detail, options);
    }
    examination.check(&found)
}

fn describe(partition: &str, Difference { offset, present_on, missing_on, ends }: Difference) -> String {
    let [present_end, missing_end] = ends;
    format!(
        "broker {missing_on} lacks offset {offset} of {partition}, where broker {present_on} has the last record of a key. \
         Either broker {missing_on} has lost a segment, or broker {present_on} has missed the key's deletion because it \
         was once out of sync for longer than delete.retention.ms. Stop both, and replace the faulty directory with a \
         backup or a copy of the other, but only if that log ends no earlier. The log ends at offset {missing_end} on \
         broker {missing_on}, and at {present_end} on broker {present_on}"
    )
}

async fn ask(questions: &Questions, broker: BrokerId, id: TopicPartition, query: Query) -> anyhow::Result<Found> {
    let Query { offsets, keys, epochs } = query;
    let question = Question { id: 0, log: Some(to_wire(id, &Gaps { offsets, epochs })), keys };
    let Answer { records, resume_at, end_offset, .. } = questions.ask(broker, question).await?;
    let last = |it: wire::LastRecord| (it.key, LastRecord { offset: Offset(it.offset), is_tombstone: it.is_tombstone });
    Ok(Found {
        last: records.into_iter().map(last).collect(),
        resume_at: resume_at.map(Offset),
        end_offset: Offset(end_offset),
    })
}

/// May read a whole log.
pub(super) fn answer(examination: &Examination, question: Question) -> Answer {
    let mut answer = Answer { question_id: question.id, ..Answer::default() };
    let Some((id, Gaps { offsets, epochs })) = question.log.map(from_wire) else {
        answer.gaps = examination.compaction_gaps.iter().map(|(id, gaps)| to_wire(*id, gaps)).collect();
        return answer;
    };
    match search(examination, id, Query { offsets, keys: question.keys, epochs }) {
        Ok(Found { last, resume_at, end_offset }) => {
            answer.end_offset = end_offset.value();
            let record = |(key, LastRecord { offset, is_tombstone })| wire::LastRecord {
                key,
                offset: offset.value(),
                is_tombstone,
            };
            (answer.records, answer.resume_at) = (last.into_iter().map(record).collect(), resume_at.map(Offset::value));
        }
        Err(error) => answer.error = Some(error.to_string()),
    }
    answer
}

fn search(examination: &Examination, id: TopicPartition, query: Query) -> Result<Found, StorageError> {
    let (mut search, mut logs) = (Search::new(query), examination.contents.iter().flat_map(|contents| &contents.logs));
    if let Some(log) = logs.find(|log| (log.topic_id, log.partition.partition) == (id.topic_id, id.partition)) {
        log.read(search.start(), |header, bytes| search.batch(header, bytes))?;
    }
    Ok(search.finish())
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
