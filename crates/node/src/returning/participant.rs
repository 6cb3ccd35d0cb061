//! What every node does when the chosen voter asks.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;
use vltava_broker::security::Security;
use vltava_host::fs;
use vltava_kraft::returning::queues::QueueRecords;
use vltava_kraft::returning::{Append, Findings, LOG_STARTS_FILE, Log, Node, Refusal, Release, metadata_end, settings};
use vltava_metadata::controller::CONSUMER_OFFSETS_TOPIC;
use vltava_peer::import::returning::{Conversion, Description, Outcome, Step, fits};
use vltava_peer::import::{Answer, MAX_MESSAGE_BYTES, Question};
use vltava_quorum::recovery::SurvivingLog;
use vltava_replication::EpochCache;
use vltava_storage::PartitionName;
use vltava_storage::returning::{KafkaFiles, ReturningLog};
use vltava_types::{BrokerId, DirectoryId, Offset, TopicPartition};

use super::directories::identity;
use super::{Directories, Goal, Output, introduction, wire};

/// A description has no earlier leader epochs of a log.
const MAX_EPOCHS: usize = 16;

pub(super) struct Participant {
    metadata: Arc<SurvivingLog>,
    goal: Goal,
    output: Output,
    security: Arc<Security>,
    state: Mutex<State>,
    outcome: watch::Sender<Option<Outcome>>,
}

struct State {
    directories: Directories,
    /// From a description until the conversion.
    described: Option<Logs>,
    findings: Findings,
    /// By question. A step must not run again, because a late description would undo the conversion.
    answers: BTreeMap<u64, Answer>,
}

/// What a description has found. The directories are locked, so it holds until the conversion.
#[derive(Default)]
pub(super) struct Logs {
    /// Those of `__consumer_offsets`.
    offsets: BTreeMap<TopicPartition, ReturningLog>,
    /// One entry for each of [`Directories::all`].
    others: Vec<Vec<ReturningLog>>,
}

impl Participant {
    pub fn new(
        directories: Directories,
        metadata: Arc<SurvivingLog>,
        goal: Goal,
        output: Output,
        security: Arc<Security>,
    ) -> Self {
        let state = State { directories, described: None, findings: Findings::default(), answers: BTreeMap::new() };
        Self { metadata, goal, output, security, state: Mutex::new(state), outcome: watch::Sender::default() }
    }

    pub async fn outcome(&self) -> Outcome {
        let mut outcomes = self.outcome.subscribe();
        let outcome = outcomes.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.expect("the sender lives")
    }

    /// This node's own.
    pub fn findings(&self) -> Findings {
        self.state.lock().findings.clone()
    }

    /// Blocks on the disk.
    pub fn answer(&self, question: &Question) -> Answer {
        let mut state = self.state.lock();
        if let Some(answer) = state.answers.get(&question.id) {
            return answer.clone();
        }
        let answer = self.take_step(&mut state, question);
        let answer = answer.unwrap_or_else(|error| Answer { error: Some(format!("{error:#}")), ..Answer::default() });
        let answer = Answer { question_id: question.id, ..answer };
        state.answers.insert(question.id, answer.clone());
        answer
    }

    fn take_step(&self, state: &mut State, question: &Question) -> anyhow::Result<Answer> {
        let mut answer = Answer::default();
        // A node that was restarted with another goal still gets the voter's open question.
        match (question.return_step.as_ref().and_then(|it| it.step.as_ref()), self.goal) {
            (Some(Step::Check(_)), _) => answer.has_kafka_started = state.directories.has_kafka_started()?,
            (Some(Step::Describe(describe)), Goal::Return(release)) => {
                answer.description = Some(self.describe(state, release, &describe.restated)?);
            }
            (Some(Step::Conversion(conversion)), Goal::Return(release)) => match state.described.take() {
                Some(logs) => self.convert(&mut state.directories, &logs, conversion, release)?,
                None => answer.is_restarted = true,
            },
            (Some(Step::Undo(_)), Goal::Undo) => super::undo_alone(&mut state.directories, &self.output)?,
            (Some(Step::Outcome(outcome)), goal) => {
                let mut outcome = outcome.clone();
                let (is_reached, failure) = match goal {
                    Goal::Return(_) => (state.directories.is_returned(), "this node has undone its return"),
                    Goal::Undo => (!state.directories.is_returning(), "the other nodes have not run --undo"),
                };
                if outcome.refusals.is_empty() && !is_reached {
                    outcome.failure.get_or_insert_with(|| failure.to_owned());
                }
                self.outcome.send_replace(Some(outcome));
            }
            (_, Goal::Return(_)) => bail!("this node is returning to Kafka"),
            (_, Goal::Undo) => bail!("this node is undoing a return to Kafka"),
        }
        Ok(answer)
    }

    fn describe(&self, state: &mut State, release: Release, restated: &[i32]) -> anyhow::Result<Description> {
        state.directories.undo()?;
        state.findings = Findings::default();
        let (node, logs) =
            describe(&state.directories, &self.metadata, release, &self.security, restated, &mut state.findings)?;
        state.described = Some(logs);
        if self.metadata.is_damaged {
            state.findings.refuse(Refusal::MetadataLog(state.directories.config().node_id));
        }
        let description = wire::description(node, release, &state.findings);
        ensure!(fits(&description), Refusal::TooLarge(MAX_MESSAGE_BYTES >> 20));
        Ok(description)
    }

    fn convert(
        &self,
        directories: &mut Directories,
        logs: &Logs,
        conversion: &Conversion,
        release: Release,
    ) -> anyhow::Result<()> {
        info!("converting this node's directories");
        let appends = conversion.appends.iter().map(wire::read_append).collect::<anyhow::Result<Vec<_>>>()?;
        let mut files = vec![];
        for (directory, other_logs) in directories.all().iter().zip(&logs.others) {
            let identity = identity(directory)?;
            let mut of_directory = KafkaFiles::new(&identity);
            of_directory.copy_checkpoints(directory.path())?;
            if directory.path() == directories.config().metadata_log_dir {
                let Conversion { snapshot, snapshot_epoch, snapshot_end_offset, .. } = conversion;
                of_directory.add_snapshot(*snapshot_end_offset, *snapshot_epoch, snapshot.clone());
                of_directory.set_file(LOG_STARTS_FILE, conversion.log_starts.clone());
            }
            let mut restated = vec![];
            for append in appends.iter().filter(|append| append.directory_id == identity.directory_id) {
                add_append(&mut of_directory, logs, append)?;
                if append.is_log_start {
                    restated.extend(logs.offsets.get(&append.partition).map(|log| (log, &append.batches)));
                }
            }
            of_directory.skip_records(directory.path(), &restated)?;
            for log in other_logs {
                of_directory.keep_last_batches(log)?;
            }
            files.push(of_directory);
        }
        let nodes = conversion.nodes.iter().map(wire::read_introduction).collect();
        let cluster = settings::Cluster {
            image: &self.metadata.image,
            release,
            voters: &conversion.voters.iter().copied().map(BrokerId).collect(),
            nodes: &nodes,
            secret: &conversion.secret,
        };
        let properties = introduction::properties(directories.config(), &cluster, &mut Findings::default())?;
        self.output.write(directories.config(), release, &properties)?;
        Ok(directories.convert(&files)?)
    }
}

fn add_append(files: &mut KafkaFiles, logs: &Logs, append: &Append) -> anyhow::Result<()> {
    let log = logs.offsets.get(&append.partition);
    ensure!(append.base_offset == log.map_or(Offset(0), |log| log.end_offset), "the plan is for other logs");
    match log {
        Some(log) => files.append(log, append.leader_epoch, append.batches.clone()),
        None => {
            let name: PartitionName = format!("{}-{}", append.topic, append.partition.partition).parse()?;
            files.add_log(&name, append.partition.topic_id, append.leader_epoch, append.batches.clone());
        }
    }
    Ok(())
}

/// Reads the directories. Adds the findings that need nothing but this node's files and settings.
pub(super) fn describe(
    directories: &Directories,
    metadata: &SurvivingLog,
    release: Release,
    security: &Security,
    restated: &[i32],
    findings: &mut Findings,
) -> anyhow::Result<(Node, Logs)> {
    let config = directories.config();
    let mut node = Node { metadata_end: metadata_end(&metadata.image), ..Node::default() };
    let mut logs = Logs::default();
    let mut clean_epochs = vec![];
    for directory in directories.all() {
        let contents = directory.examine()?;
        let directory_id = identity(directory)?.directory_id;
        contents.refusals.iter().for_each(|refusal| findings.refuse(refusal));
        if contents.set_aside_items > 0 {
            findings.note(format_args!(
                "Kafka does not serve the set-aside data in {0}, which is kept with Vltava's files. See `vltava \
                 set-aside list {0}` before the return",
                directory.path().display()
            ));
        }
        if config.roles.broker && config.log_dirs.iter().any(|path| path == directory.path()) {
            node.directory_ids.push(directory_id);
            clean_epochs.push(contents.clean_epoch);
        }
        let mut other_logs = vec![];
        for log in contents.logs {
            let id = TopicPartition { topic_id: log.topic_id, partition: log.partition.partition };
            let mut described = describe_log(&log, directory_id, restated)?;
            // Kafka does not start with a partition in two directories.
            described.is_doubtful |= node.logs.contains_key(&id);
            node.logs.insert(id, described);
            if log.partition.topic == CONSUMER_OFFSETS_TOPIC {
                logs.offsets.insert(id, log);
            } else {
                other_logs.push(log);
            }
        }
        logs.others.push(other_logs);
    }
    clean_epochs.dedup();
    node.clean_epoch = if let [epoch] = clean_epochs[..] { epoch } else { None };
    node.introduction = introduction::introduce(config, security, &metadata.image)?;
    let nodes = [(config.node_id, node.introduction.clone())].into();
    let cluster =
        settings::Cluster { image: &metadata.image, release, voters: &metadata.voters, nodes: &nodes, secret: "" };
    introduction::properties(config, &cluster, findings)?;
    Ok((node, logs))
}

fn describe_log(log: &ReturningLog, directory_id: DirectoryId, restated: &[i32]) -> anyhow::Result<Log> {
    let mut queue_records = QueueRecords::starting_at(log.start_offset);
    if log.partition.topic == CONSUMER_OFFSETS_TOPIC {
        for path in &log.segments {
            let segment = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            queue_records.segment(&Bytes::from(segment));
        }
        // After a failed start, Kafka would also read the records before the log start offset.
        if log.first_segment < log.start_offset || restated.contains(&log.partition.partition.value()) {
            queue_records.restate();
        }
    }
    let epochs = log.epochs.entries();
    Ok(Log {
        directory_id,
        start_offset: log.start_offset,
        first_segment: log.first_segment,
        end_offset: log.end_offset,
        epochs: EpochCache::from_entries(epochs[epochs.len().saturating_sub(MAX_EPOCHS)..].iter().copied()),
        is_doubtful: log.is_doubtful,
        queue_records: queue_records.finish(),
    })
}
