//! Runs [`vltava_kraft::comparison`] on the voter that forms the quorum. The brokers' side is [`super::answers`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context as _;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::sync::Semaphore;
use tracing::warn;
use vltava_kraft::comparison::{KeyComparison, Lack, Lacks, MAX_PAGE_ENTRIES, MAX_REPLICAS, Replicas, Summary};
use vltava_kraft::{Converted, Unsupported};
use vltava_peer::import::{Answer, Question};
use vltava_types::{BrokerId, TopicPartition};

use super::Examination;
use super::answers::{page_from_wire, summary_from_wire};
use super::questions::Questions;

const CONCURRENT_PARTITIONS: usize = 128;

/// Bounds the memory: the keys of two large logs are compared at a time, or those of many small ones.
const CONCURRENT_RECORDS: usize = 2 * MAX_PAGE_ENTRIES;

/// Fails if a replica lacks records that another one has. `left` counts the partitions that are not compared yet.
pub(super) async fn check(examination: &Examination, questions: &Questions, left: &AtomicUsize) -> anyhow::Result<()> {
    let Examination { metadata, options, lost, .. } = examination;
    if options.left_behind.contains(&Unsupported::ReplicaDifferences) {
        warn!("the import does not compare the replicas");
        return Ok(());
    }
    let hosts = &metadata.hosts() - lost;
    let mut partitions = vec![];
    for (topic, id, replicas) in metadata.assignments() {
        let replicas = Vec::from_iter(replicas.iter().copied().filter(|replica| hosts.contains(replica)));
        if replicas.len() > 1 {
            partitions.push(Partition { name: format!("{topic}-{}", id.partition), id, replicas });
        }
    }
    left.store(partitions.len(), Ordering::Relaxed);
    let records = &Semaphore::new(CONCURRENT_RECORDS);
    let comparisons = stream::iter(partitions).map(|partition| async move {
        let difference = partition.compare(questions, records).await;
        left.fetch_sub(1, Ordering::Relaxed);
        difference.with_context(|| format!("cannot compare the replicas of {}", partition.name))
    });
    let differences: Vec<_> = comparisons.buffer_unordered(CONCURRENT_PARTITIONS).try_collect().await?;
    let mut found = Converted::default();
    for detail in BTreeSet::from_iter(differences.into_iter().flatten()) {
        found.leave_behind(Unsupported::ReplicaDifferences, detail, options);
    }
    examination.check(&found)
}

struct Partition {
    name: String,
    id: TopicPartition,
    replicas: Vec<BrokerId>,
}

impl Partition {
    /// Describes the differences, if there are any.
    async fn compare(&self, questions: &Questions, records: &Semaphore) -> anyhow::Result<Option<String>> {
        let question = Question::about(self.id);
        let to_all = |question: Question| self.replicas.iter().map(move |broker| (*broker, question.clone()));
        let summaries = ask_each(questions, to_all(question.clone()), summary_from_wire).await?;
        let replicas = Replicas::new(summaries.clone()).with_context(|| {
            let skip = Unsupported::ReplicaDifferences;
            format!("there are more than {MAX_REPLICAS}. Add {skip} to vltava.import.leave.behind")
        })?;
        let mut lacks = Lacks::new();
        let positions_of = Vec::from_iter(replicas.boundaries().iter().map(|offset| offset.value()));
        if !positions_of.is_empty() {
            let asked = to_all(Question { positions_of, ..question.clone() });
            replicas.compare_sizes(&ask_each(questions, asked, |answer| answer.positions).await?, &mut lacks);
        }
        if replicas.needs_keys() {
            let lengths = summaries.values().map(|it| it.offsets.end.value().abs_diff(it.offsets.start.value()));
            let _permits = records.acquire_many(lengths.max().unwrap_or(0).min(MAX_PAGE_ENTRIES as u64) as u32).await?;
            let mut keys = KeyComparison::new(&replicas);
            while let Some(wanted) = Some(keys.advance(&mut lacks)).filter(|wanted| !wanted.is_empty()) {
                let asked = wanted
                    .into_iter()
                    .map(|(broker, start)| (broker, Question { page_start: Some(start.value()), ..question.clone() }));
                for (broker, page) in ask_each(questions, asked, page_from_wire).await? {
                    keys.receive(broker, page);
                }
            }
        }
        Ok((!lacks.is_empty()).then(|| describe(&self.name, &lacks, &summaries)))
    }
}

async fn ask_each<T>(
    questions: &Questions,
    asked: impl Iterator<Item = (BrokerId, Question)>,
    read: fn(Answer) -> T,
) -> anyhow::Result<BTreeMap<BrokerId, T>> {
    let ask = |(broker, question)| async move { anyhow::Ok((broker, read(questions.ask(broker, question).await?))) };
    try_join_all(asked.map(ask)).await.map(BTreeMap::from_iter)
}

fn describe(partition: &str, lacks: &Lacks, summaries: &BTreeMap<BrokerId, Summary>) -> String {
    let lack = |(id, (lack, other)): (_, &(Lack, BrokerId))| match lack {
        Lack::Ending(offset) => {
            format!(
                "Broker {id} is faulty: it lacks the tombstone or marker at offset {offset}, which broker {other} has."
            )
        }
        Lack::Record(offset) => format!(
            "Broker {id} lacks the record at offset {offset}, which broker {other} has. Either broker {id} has lost it, or \
             it was deleted or aborted, and broker {other} has missed or lost that tombstone or marker. See the record with \
             Kafka's `kafka-dump-log.sh --print-data-log`, and decide whether it should exist."
        ),
        Lack::Bytes { start, end } => format!(
            "Broker {id} has fewer bytes from offset {start} to {} than broker {other}. It has lost records, unless the \
             topic was once compacted.",
            end.plus(-1)
        ),
    };
    let end = |(id, summary): (_, &Summary)| {
        let epoch = summary.epochs.epoch_of(summary.offsets.end.plus(-1)).map_or(-1, |epoch| epoch.0);
        format!("offset {} in epoch {epoch} on broker {id}", summary.offsets.end)
    };
    format!(
        "those of {partition}. {} The logs end at {}. Stop the faulty broker, move its {partition} out of log.dirs, and \
         keep it. In its place, put a backup or a copy of a sound replica that ends no earlier",
        Vec::from_iter(lacks.iter().map(lack)).join(" "),
        Vec::from_iter(summaries.iter().map(end)).join(", ")
    )
}
