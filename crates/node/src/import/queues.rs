//! Runs [`vltava_kraft::queue_progress`]: the founder collects the progress of share groups, and gives each broker the
//! batches for its logs.
//!
//! A broker stores them before it answers. It may restart before it links its logs, and the founder then asks no more.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use vltava_broker::config::BrokerConfig;
use vltava_host::{clock, fs};
use vltava_kraft::queue_progress::{self, Append, Logs, Replica};
use vltava_kraft::returning::LogRecord;
use vltava_kraft::{Converted, Unsupported};
use vltava_peer::import::returning::{CoordinatorRecord, fits};
use vltava_peer::import::{Answer, MAX_MESSAGE_BYTES, Question, QueueAppends, QueueLog};
use vltava_storage::import::KafkaLog;
use vltava_types::{BrokerId, LeaderEpoch, Offset, TopicPartition};

use super::Examination;
use super::questions::Questions;

/// In the metadata directory. Kafka ignores it, and linking would remove a name that begins with `vltava-`.
const FILE_NAME: &str = ".vltava-import-queues";

/// Returns once every broker has stored its part.
pub(super) async fn distribute(examination: &Examination, questions: &Questions) -> anyhow::Result<Vec<Append>> {
    let Examination { metadata, options, lost, .. } = examination;
    if !metadata.has_queues() {
        return Ok(vec![]);
    }
    let mut appends = vec![];
    if !options.left_behind.contains(&Unsupported::Queues) {
        let is_complete = examination.voters().keys().all(|voter| !lost.contains(voter));
        let logs = collect(examination, questions).await?;
        match metadata.convert_queues(&logs, is_complete, clock::now()) {
            Ok(converted) => appends = converted,
            Err(obstacle) => {
                let mut found = Converted::default();
                found.leave_behind(Unsupported::Queues, obstacle.to_string(), options);
                examination.check(&found)?;
            }
        }
    }
    // An empty part replaces that of an earlier attempt.
    for broker in &metadata.hosts() - lost {
        let own = appends.iter().filter(|append| append.broker == broker);
        let batches = own.map(|append| (append.partition.partition.value(), append.batches.clone())).collect();
        let question =
            Question { queue_appends: Some(QueueAppends { batches, ..Default::default() }), ..Default::default() };
        ensure!(fits(&question), too_large());
        if let Some(error) = questions.send(broker, question).await?.error {
            bail!("broker {broker} cannot store the progress of share groups: {error}");
        }
    }
    Ok(appends)
}

/// Asks about one partition at a time, so that the answers fit into a message.
async fn collect(examination: &Examination, questions: &Questions) -> anyhow::Result<Logs> {
    let hosts = &examination.metadata.hosts() - &examination.lost;
    let mut logs = Logs::new();
    let sources = examination.metadata.assignments().filter(|(topic, ..)| queue_progress::is_source(topic));
    for (topic, id, replicas) in Vec::from_iter(sources) {
        let mut asked = vec![];
        for &broker in replicas.iter().filter(|replica| hosts.contains(replica)) {
            asked.push(ask_for_log(questions, broker, id));
        }
        let answers = try_join_all(asked).await;
        let answers = answers.with_context(|| format!("cannot read the share groups in {topic}-{}", id.partition))?;
        logs.insert(id, BTreeMap::from_iter(answers));
    }
    Ok(logs)
}

async fn ask_for_log(
    questions: &Questions,
    broker: BrokerId,
    id: TopicPartition,
) -> anyhow::Result<(BrokerId, Option<Replica>)> {
    let answer = questions.ask(broker, Question { is_about_queues: true, ..Question::about(id) }).await?;
    let replica = answer.queue_log.map(|log| Replica {
        last_epoch: LeaderEpoch(log.last_epoch),
        end_offset: Offset(log.end_offset),
        is_intact: log.is_intact,
        records: log.records.into_iter().map(|CoordinatorRecord { key, value }| LogRecord { key, value }).collect(),
    });
    Ok((broker, replica))
}

/// Blocks on the disk. `None` for a question about something else.
pub(super) fn answer(examination: &Examination, question: &Question) -> Option<anyhow::Result<Answer>> {
    if let Some(appends) = &question.queue_appends {
        return Some(store(examination, appends.clone()).map(|()| Answer::default()));
    }
    if !question.is_about_queues {
        return None;
    }
    let found = question.log().and_then(|id| examination.queue_logs.get(&id));
    let described = found.map(|(log, records)| describe(log, records)).transpose();
    Some(described.map(|queue_log| Answer { queue_log, ..Answer::default() }))
}

fn describe(log: &KafkaLog, records: &[LogRecord]) -> anyhow::Result<QueueLog> {
    let end_offset = log.end_offset()?;
    let records = records.iter().cloned().map(|LogRecord { key, value }| CoordinatorRecord { key, value });
    let described = QueueLog {
        last_epoch: log.epochs.epoch_of(end_offset.plus(-1)).unwrap_or(LeaderEpoch::NONE).0,
        end_offset: end_offset.value(),
        is_intact: log.has_intact_end()?,
        records: records.collect(),
    };
    ensure!(fits(&described), too_large());
    Ok(described)
}

fn too_large() -> String {
    let mebibytes = MAX_MESSAGE_BYTES >> 20;
    let name = Unsupported::Queues;
    format!(
        "the progress of share groups exceeds {mebibytes} MiB on one broker. With Kafka, delete unused share groups, or \
         add {name} to vltava.import.leave.behind"
    )
}

fn store(examination: &Examination, appends: QueueAppends) -> anyhow::Result<()> {
    // A voter with several addresses may ask twice at once.
    let _storing = examination.storing.lock();
    let appends = QueueAppends { metadata_end_offset: examination.metadata.end().offset, ..appends };
    let path = path(&examination.config);
    fs::write_atomically(&path, &appends.to_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// This broker's batches, by partition of `__consumer_offsets`. They are void if Kafka has run since they were stored.
pub(super) fn stored(examination: &Examination) -> anyhow::Result<BTreeMap<i32, Bytes>> {
    let path = path(&examination.config);
    let context = || format!("cannot read {}", path.display());
    let appends = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        bytes => QueueAppends::from_bytes(&bytes.with_context(context)?).with_context(context)?,
    };
    let is_current = appends.metadata_end_offset == examination.metadata.end().offset;
    Ok(if is_current { appends.batches.into_iter().collect() } else { BTreeMap::new() })
}

pub(super) fn discard(config: &BrokerConfig) -> anyhow::Result<()> {
    let path = path(config);
    fs::remove_if_present(&path).with_context(|| format!("cannot remove {}", path.display()))
}

fn path(config: &BrokerConfig) -> PathBuf {
    config.metadata_log_dir.join(FILE_NAME)
}
