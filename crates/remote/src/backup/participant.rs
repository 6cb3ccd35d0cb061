//! One broker's side of a backup point. It abandons the point when a step fails or the next one does not come.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use vltava_admin_messages::inventory::SCHEMAS_TOPIC;
use vltava_host::task;
use vltava_metadata::controller::{CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use vltava_metadata::remote::StoreId;
use vltava_replica::partition::{Cut, Partition};
use vltava_storage::PartitionName;
use vltava_types::{LeaderEpoch, PartitionIndex, TimestampMs, TopicPartition};

use super::copy::{Copier, REPLICATION_TIMEOUT};
use super::error::{CopyError, StepError};
use super::point::{self, Entry, Part};
use super::steps::{Covered, Reply, Request, Stage, Step};
use super::{Host, is_left_out};
use crate::node::Node;
use crate::store::{Store, StoreError};
use crate::uploader::Uploader;
use crate::{Coordinators, Group, document};

/// The limit of a step that uploads, and of the wait for the other brokers to finish theirs.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

/// The wait for the next step while cuts keep deleted segments on the disk.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);

const CONCURRENT_PARTITIONS: usize = 8;
const MARKERS_POLL_INTERVAL: Duration = Duration::from_millis(5);

type Letter = (Request, oneshot::Sender<Result<Reply, StepError>>);

/// Hands steps to the threads of tiered storage.
#[derive(Clone)]
pub struct Inbox(mpsc::Sender<Letter>);

pub struct Participant<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    uploader: &'a Uploader<'a>,
    coordinators: &'a dyn Coordinators,
    host: &'a dyn Host,
    /// The point that `entries` build on.
    previous: Option<(StoreId, TimestampMs)>,
    /// They outlive a failed attempt, so that its uploads are not repeated.
    entries: BTreeMap<(String, i32), Entry>,
    attempt: Option<Attempt>,
}

struct Attempt {
    time: i64,
    deadline: Instant,
    hold: Option<Box<dyn Any + Send + Sync>>,
    transaction_coordinators: Vec<Covered>,
    groups: Vec<Group<String>>,
    cuts: Vec<(Arc<Partition>, Cut)>,
}

impl Inbox {
    pub fn new() -> (Self, mpsc::Receiver<Letter>) {
        let (sender, receiver) = mpsc::channel(4);
        (Self(sender), receiver)
    }

    /// Dropping the future cancels the step.
    pub async fn ask(&self, request: Request) -> Result<Reply, StepError> {
        let (sender, reply) = oneshot::channel();
        self.0.send((request, sender)).await.map_err(|_| StepError::Stopping)?;
        reply.await.map_err(|_| StepError::Stopping)?
    }
}

impl<'a> Participant<'a> {
    pub fn new(
        node: &'a Node,
        store: &'a dyn Store,
        uploader: &'a Uploader<'a>,
        coordinators: &'a dyn Coordinators,
        host: &'a dyn Host,
    ) -> Self {
        Self { node, store, uploader, coordinators, host, previous: None, entries: BTreeMap::new(), attempt: None }
    }

    pub async fn run(mut self, mut letters: mpsc::Receiver<Letter>) {
        loop {
            let deadline = self.attempt.as_ref().map(|attempt| attempt.deadline);
            let letter = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.attempt = None;
                    continue;
                }
                letter = letters.recv() => letter,
            };
            let Some((request, mut sender)) = letter else { return };
            let covered = tokio::select! {
                biased;
                () = sender.closed() => continue,
                covered = self.step(request).boxed() => covered,
            };
            let _ = sender.send(covered.map(|covered| Reply { covered, metadata_offset: self.node.image().offset.0 }));
        }
    }

    /// Owns the attempt meanwhile, so that an error or a cancellation ends the hold.
    async fn step(&mut self, Request { time, step }: Request) -> Result<Vec<Covered>, StepError> {
        if let Step::Prepare { store_id, previous, is_whole, damaged } = &step {
            self.attempt = None;
            self.prepare(StoreId(*store_id), TimestampMs(*previous), *is_whole, damaged).await?;
            let deadline = Instant::now() + UPLOAD_TIMEOUT;
            let transaction_coordinators = vec![];
            self.attempt =
                Some(Attempt { time, deadline, hold: None, transaction_coordinators, groups: vec![], cuts: vec![] });
            return Ok(vec![]);
        }
        let mut attempt = self.attempt.take_if(|attempt| attempt.time == time).ok_or(StepError::Late)?;
        match step {
            Step::Abandon => return Ok(vec![]),
            Step::Save => return self.save(attempt).await.map(|()| vec![]),
            Step::Hold { max_pause_ms } => {
                attempt.deadline = Instant::now() + Duration::from_millis(max_pause_ms).min(UPLOAD_TIMEOUT);
            }
            _ => {}
        }
        let cause = if matches!(step, Step::Hold { .. }) { StepError::UnfinishedCommit } else { StepError::Late };
        let covered = timeout_at(attempt.deadline, self.take(&step, &mut attempt)).await.map_err(|_| cause)??;
        if attempt.hold.is_none() {
            attempt.deadline = Instant::now() + STEP_TIMEOUT;
        }
        self.attempt = Some(attempt);
        Ok(covered)
    }

    /// The steps that only read.
    async fn take(&self, step: &Step, attempt: &mut Attempt) -> Result<Vec<Covered>, StepError> {
        match *step {
            Step::Hold { .. } => {
                attempt.hold = Some(self.host.hold_commits().await);
                attempt.transaction_coordinators = covered(&self.cut(|topic| topic == TRANSACTION_STATE_TOPIC).await?);
                while self.is_committing(&attempt.transaction_coordinators).await? {
                    sleep(MARKERS_POLL_INTERVAL).await;
                }
                Ok(vec![])
            }
            Step::Groups => {
                let partitions = covered(&self.cut(|topic| topic == CONSUMER_OFFSETS_TOPIC).await?);
                for Covered { partition, .. } in &partitions {
                    let groups = self.coordinators.groups(PartitionIndex(*partition)).await;
                    let groups = groups.map_err(|code| StepError::Coordinator {
                        topic: CONSUMER_OFFSETS_TOPIC,
                        partition: *partition,
                        code,
                    })?;
                    let named = |group: Group<_>| group.translate(|it| Some((format!("{}", it.topic), it.offset)));
                    attempt.groups.extend(groups.into_iter().filter_map(named));
                }
                Ok(partitions)
            }
            Step::Cut(stage) => {
                let cuts = self.cut(|topic| Stage::of(topic) == Some(stage)).await?;
                let partitions = covered(&cuts);
                attempt.cuts.extend(cuts);
                Ok(partitions)
            }
            Step::Release => {
                if self.is_committing(&attempt.transaction_coordinators).await? {
                    return Err(StepError::CommitDuringPause);
                }
                attempt.hold = None;
                Ok(attempt.transaction_coordinators.clone())
            }
            Step::Prepare { .. } | Step::Save | Step::Abandon => unreachable!("the caller takes these steps"),
        }
    }

    async fn is_committing(&self, coordinators: &[Covered]) -> Result<bool, StepError> {
        for Covered { partition, leader_epoch, .. } in coordinators {
            let answer = self.host.is_committing(PartitionIndex(*partition), LeaderEpoch(*leader_epoch)).await;
            let failed = |code| StepError::Coordinator { topic: TRANSACTION_STATE_TOPIC, partition: *partition, code };
            if answer.map_err(failed)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn prepare(
        &mut self,
        store_id: StoreId,
        previous: TimestampMs,
        is_whole: bool,
        damaged: &BTreeSet<String>,
    ) -> Result<(), StepError> {
        if self.node.store_id() != Some(store_id) {
            return Err(StepError::NoAccess);
        }
        if self.previous != Some((store_id, previous)) {
            self.entries = match point::Saved::load(self.store, store_id, previous).await {
                Ok(saved) => saved.partitions,
                Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                Err(error) => {
                    tracing::warn!(%error, "the last backup point is damaged; uploading all records again");
                    BTreeMap::new()
                }
            };
            self.previous = Some((store_id, previous));
        }
        // Segments from after the previous point were uploaded in place of the damaged ones.
        self.entries.retain(|_, entry| {
            !damaged.contains(&entry.directory_name()) || entry.segments.iter().all(|it| it.after == previous.0)
        });
        let led = self.led(|topic| if is_whole { Stage::of(topic).is_some() } else { topic == SCHEMAS_TOPIC })?;
        self.upload(led.into_iter().map(|partition| (partition, None)).collect()).await.map(drop)
    }

    async fn save(&mut self, Attempt { time, groups, cuts, .. }: Attempt) -> Result<(), StepError> {
        let partitions = self.upload(cuts.into_iter().map(|(partition, cut)| (partition, Some(cut))).collect()).await?;
        let key = point::part_key(self.copier().store_id, TimestampMs(time), self.node.config.node_id.0);
        document::write(self.store, &key, &Part { partitions, groups }).await.map_err(StepError::Store)
    }

    /// Saves each cut, or catches up without one.
    async fn upload(&mut self, work: Vec<(Arc<Partition>, Option<Cut>)>) -> Result<Vec<Entry>, StepError> {
        let copier = self.copier();
        let deadline = Instant::now() + REPLICATION_TIMEOUT;
        let mut work = BTreeMap::from_iter(work.into_iter().map(|it| (key(it.0.id()), it)));
        let keys = Vec::from_iter(work.keys().cloned());
        for (topic_id, partition) in keys.iter().cloned() {
            let entry = Entry { topic_id: topic_id.clone(), partition, ..Entry::default() };
            self.entries.entry((topic_id, partition)).or_insert(entry);
        }
        let mut uploads = vec![];
        for (key, entry) in &mut self.entries {
            let Some((partition, cut)) = work.remove(key) else { continue };
            let upload = async move {
                let uploaded = match &cut {
                    Some(cut) => copier.save(&partition, cut, deadline, entry).await,
                    None => copier.catch_up(&partition, entry).await,
                };
                uploaded.map_err(|error| StepError::Partition(partition.name().clone(), error))
            };
            uploads.push(upload.boxed());
        }
        let mut uploads = stream::iter(uploads).buffer_unordered(CONCURRENT_PARTITIONS);
        while uploads.next().await.transpose()?.is_some() {}
        drop(uploads);
        Ok(keys.iter().map(|key| self.entries[key].clone()).collect())
    }

    fn copier(&self) -> Copier<'a> {
        let (store_id, after) = self.previous.expect("an attempt begins with its preparation");
        Copier { uploader: self.uploader, store_id, after }
    }

    async fn cut(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<(Arc<Partition>, Cut)>, StepError> {
        let led = self.led(is_chosen)?;
        let cut = |partition: Arc<Partition>| match partition.cut() {
            Ok(cut) => Ok((partition, cut)),
            Err(code) => Err(StepError::Partition(partition.name().clone(), CopyError::NotServing(code))),
        };
        task::blocking(move || led.into_iter().map(cut).collect()).await
    }

    fn led(&self, is_chosen: impl Fn(&str) -> bool) -> Result<Vec<Arc<Partition>>, StepError> {
        let image = self.node.image();
        let mut led = vec![];
        for topic in image
            .topics
            .values()
            .filter(|topic| is_chosen(&topic.name) && !is_left_out(self.node, &image, topic.topic_id))
        {
            for (partition, _) in topic.indexed_partitions().filter(|it| it.1.leader == Some(self.node.config.node_id))
            {
                let found = self.node.replicas.partition(TopicPartition { topic_id: topic.topic_id, partition });
                let name = || PartitionName { topic: topic.name.clone(), partition };
                led.push(found.ok_or_else(|| StepError::Partition(name(), CopyError::LogNotOpen))?);
            }
        }
        Ok(led)
    }
}

fn key(id: TopicPartition) -> (String, i32) {
    (id.topic_id.to_string(), id.partition.0)
}

fn covered(cuts: &[(Arc<Partition>, Cut)]) -> Vec<Covered> {
    let covered = |(partition, cut): &(Arc<Partition>, Cut)| {
        let (topic_id, partition) = key(partition.id());
        Covered { topic_id, partition, leader_epoch: cut.leader_epoch.0, end_offset: cut.reader.log_end_offset().0 }
    };
    cuts.iter().map(covered).collect()
}
