//! The loop of an instance: poll, process, commit, checkpoint.
//!
//! Every transient failure is handled the same way. The instance drops its tasks with their uncommitted changes, and
//! opens them again from the committed offsets, the state file and the changelogs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerEvent, ConsumerRecord, ProducerRecord, Start, TopicPartition};
use vltava_host::clock;
use vltava_types::TimestampMs;

use super::barriers::{Barriers, Commits};
use super::input::Progress;
use super::inputs::Inputs;
use super::observer::Observer;
use super::restoration::{Restoration, stores};
use super::warnings::Warning;
use super::writer::{Receipt, Writer, with_remedy};
use super::{Control, MAX_QUEUED_QUERIES, Metrics, Query, State, topics};
use crate::config::Config;
use crate::plan::Plan;
use crate::state::{Database, Store};
use crate::task::{Output, Task};
use crate::{Error, Result};

/// The longest wait in a poll, and so the resolution of idle timeouts.
const TICK: Duration = Duration::from_millis(100);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Bounds the changelog that a restart after a crash must read.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);
/// The number of records between two checks of the commit interval and the cache size.
const RECORDS_PER_CHECK: u64 = 32;
/// A commit that is this late does not wait for the next check.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(1);
/// The time limit for requests that processing does not depend on.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(5);
/// How soon a change of a topic's limits is noticed.
const LIMITS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Engine {
    config: Config,
    plan: Plan,
    control: Control,
    consumer: Consumer,
    writer: Option<Writer>,
    assignment: Vec<TopicPartition>,
    phase: Phase,
    /// Their snapshots must be dropped before the database is.
    tasks: Vec<Task>,
    database: Database,
    inputs: Inputs,
    barriers: Barriers,
    observer: Option<Observer>,
    /// By store.
    partition_counts: Vec<i32>,
    committed: Commits,
    has_uncommitted_output: bool,
    query: Option<Query>,
    metrics: Metrics,
    next_commit: Instant,
    next_checkpoint: Instant,
    next_purge: Instant,
    next_limits_update: Instant,
    late_warning: Warning,
    dead_letter_warning: Warning,
    skip_warning: Warning,
    /// The first failure since the last commit.
    failing_since: Option<Instant>,
}

enum Phase {
    /// There are no tasks, and all assigned partitions are paused.
    Closed,
    Restoring(Box<Restoration>),
    Running,
}

impl Engine {
    pub(super) async fn new(config: Config, plan: Plan, database: Database, control: Control) -> Result<Self> {
        let mut admin = topics::connect(&config).await?;
        let layout = topics::prepare(&mut admin, &config, &plan).await?;
        topics::prepare_late_topic(&mut admin, &config, &plan).await?;
        // A cluster that cannot run transactions stops the start, where later failures are retried.
        let writer = Writer::connect(&config, database.instance_id).await;
        let writer = writer.map_err(|error| with_remedy(error, &config))?;
        let sources = 0..plan.sources.len();
        let partitions = sources.clone().map(|source| layout.task_counts[plan.subtopology_of(source)] as usize);
        let mut consumer = config.consumer(partitions.sum());
        consumer.subscribe(sources.map(|source| plan.source_topic(source)))?;
        let now = Instant::now();
        Ok(Self {
            partition_counts: partition_counts(&plan, &layout.task_counts),
            next_purge: now + config.purge_interval,
            config,
            plan,
            control,
            consumer,
            writer: Some(writer),
            assignment: Vec::new(),
            phase: Phase::Closed,
            tasks: Vec::new(),
            database,
            inputs: Inputs::default(),
            barriers: Barriers::default(),
            observer: None,
            committed: BTreeMap::new(),
            has_uncommitted_output: false,
            query: None,
            metrics: Metrics::default(),
            next_commit: now,
            next_checkpoint: now + CHECKPOINT_INTERVAL,
            next_limits_update: now + LIMITS_INTERVAL,
            late_warning: Warning::new("records that arrived after their grace period"),
            dead_letter_warning: Warning::new("records that went to the dead-letter topic"),
            skip_warning: Warning::new("records that the error handler skipped"),
            failing_since: None,
        })
    }

    pub(super) async fn run(mut self) -> Result<()> {
        let outcome = loop {
            if *self.control.stop.borrow() || self.control.stop.has_changed().is_err() {
                break self.close_tasks().await;
            }
            let outcome = self.turn().await;
            self.publish_metrics();
            let Err(error) = outcome else { continue };
            let failing_since = *self.failing_since.get_or_insert_with(Instant::now);
            if !error.is_retriable() || self.config.task_timeout <= failing_since.elapsed() {
                break Err(with_remedy(error, &self.config));
            }
            tracing::warn!(%error, "repeating the work since the last commit");
            self.abandon_tasks().await;
            tokio::time::sleep(RETRY_BACKOFF).await;
        };
        self.abandon_tasks().await;
        let left = self.consumer.close().await;
        outcome.and(left.map_err(Error::from))
    }

    async fn turn(&mut self) -> Result<()> {
        if self.writer.is_none() {
            self.writer = Some(Writer::connect(&self.config, self.database.instance_id).await?);
        }
        let timeout = match self.phase {
            Phase::Closed if self.assignment.is_empty() => TICK,
            Phase::Running if self.query.is_none() => {
                self.commit_due_at().saturating_duration_since(Instant::now()).clamp(TICK / 10, TICK)
            }
            _ => Duration::ZERO,
        };
        let event = tokio::select! {
            biased;
            Some(query) = self.control.queries.recv(), if self.query.is_none() => {
                self.query = Some(query);
                return Ok(());
            }
            event = self.consumer.poll_event(timeout) => event?,
        };
        match event {
            ConsumerEvent::Records(records) => return self.advance(records).await,
            ConsumerEvent::Assigned(partitions) => {
                partitions.iter().for_each(|partition| _ = self.consumer.pause(partition));
                self.assignment = partitions;
            }
            ConsumerEvent::Revoked(_) => {
                self.assignment.clear();
                self.close_tasks().await?;
            }
            ConsumerEvent::Lost(_) => {
                tracing::warn!("the group has removed this instance; its uncommitted work is repeated elsewhere");
                self.assignment.clear();
                self.abandon_tasks().await;
            }
        }
        Ok(())
    }

    async fn advance(&mut self, records: Vec<ConsumerRecord>) -> Result<()> {
        match &mut self.phase {
            // A member without partitions can only report that a key belongs to another instance.
            Phase::Closed if self.assignment.is_empty() && self.consumer.generation_id().is_some() => {
                self.failing_since = None;
                self.answer_queries();
            }
            Phase::Closed if self.assignment.is_empty() => {}
            Phase::Closed => self.open_tasks().await?,
            Phase::Restoring(restoration) if restoration.is_complete() => {
                stores(&mut self.tasks).try_for_each(|(_, store)| store.finish_restoring())?;
                self.inputs.apply_backpressure(&mut self.consumer);
                self.phase = Phase::Running;
                self.next_commit = Instant::now() + self.config.commit_interval;
            }
            Phase::Restoring(restoration) => {
                self.metrics.restored_records += restoration.step(&mut self.tasks).await? as u64;
                if self.is_cache_full() {
                    self.checkpoint()?;
                }
            }
            Phase::Running => {
                for reset in self.consumer.take_position_resets() {
                    self.metrics.position_resets += 1;
                    self.inputs.on_position_reset(&reset.partition);
                }
                self.inputs.add(records, Instant::now(), |partition| Progress::of(&self.consumer, partition));
                self.process().await?;
                self.inputs.apply_backpressure(&mut self.consumer);
                self.follow_wall_clock().await?;
                self.follow_barriers().await?;
                self.commit_if_due().await?;
                // Queries and this instance's own inputs see a transaction only after its commit.
                let awaits_output = self.inputs.waits_for_loop() && self.has_uncommitted_output;
                if (self.query.is_some() || awaits_output) && self.config.transaction.is_some() {
                    self.commit().await?;
                }
                self.answer_queries();
            }
        }
        Ok(())
    }

    async fn open_tasks(&mut self) -> Result<()> {
        // This waits for pending transactions. It must precede the changelog ends, which then include their records.
        self.committed = self.consumer.committed(&self.assignment).await?;
        // Partitions may have been added since the start.
        let mut admin = topics::connect(&self.config).await?;
        let layout = topics::prepare(&mut admin, &self.config, &self.plan).await?;
        self.partition_counts = partition_counts(&self.plan, &layout.task_counts);
        topics::update_limits(&mut admin, &self.config, &mut self.plan).await?;
        let (inputs, ids) = Inputs::new(&self.plan, &self.assignment, &layout.partition_counts);
        let mut tasks = Vec::new();
        for (index, (subtopology, partition)) in ids.into_iter().enumerate() {
            let mut task = Task::new(&self.plan, subtopology, partition, layout.task_counts[subtopology]);
            let spec = &self.plan.subtopologies[subtopology];
            for store in &spec.stores {
                let topic = &self.plan.changelogs[*store];
                if inputs.iter().filter(|input| input.task == index).count() < spec.sources.len() {
                    let cause = "the instances of the application read different topics";
                    return Err(Error::Topics(format!(
                        "inputs of {topic}-{partition} are assigned elsewhere: {cause}"
                    )));
                }
                let changelog = &mut task.store(*store).changelog;
                (changelog.topic, changelog.topic_id) = (topic.clone(), layout.ids[topic]);
            }
            tasks.push(task);
        }
        let restoration = Restoration::begin(&mut admin, &self.config, &self.database, &mut tasks).await?;
        for input in inputs.iter() {
            let start = match self.committed.get(&input.partition) {
                Some(committed) => Start::Offset(committed.offset),
                None if self.plan.is_repartition(input.source) => Start::Earliest,
                None => Start::Committed,
            };
            self.consumer.seek(input.partition.clone(), start);
        }
        self.barriers =
            Barriers::new(&self.plan, &mut tasks, &self.assignment, &layout.partition_counts, &self.committed);
        self.observer = Observer::start(&self.config, self.barriers.watched());
        tracing::info!(tasks = tasks.len(), "tasks are assigned");
        (self.tasks, self.inputs, self.phase) = (tasks, inputs, Phase::Restoring(Box::new(restoration)));
        Ok(())
    }

    /// Commits and saves, so that the next owner, or this one, has little to restore.
    async fn close_tasks(&mut self) -> Result<()> {
        if matches!(self.phase, Phase::Running) {
            self.commit().await?;
        }
        self.checkpoint()?;
        self.drop_tasks();
        Ok(())
    }

    async fn abandon_tasks(&mut self) {
        self.drop_tasks();
        self.assignment.iter().for_each(|partition| _ = self.consumer.pause(partition));
        if let Some(writer) = self.writer.take() {
            writer.abandon().await;
        }
    }

    fn drop_tasks(&mut self) {
        self.publish_metrics();
        (self.tasks, self.inputs, self.phase) = (Vec::new(), Inputs::default(), Phase::Closed);
        self.barriers = Barriers::default();
        self.observer = None;
        self.has_uncommitted_output = false;
        self.publish_metrics();
    }

    async fn process(&mut self) -> Result<()> {
        let now = clock::now().0;
        self.tasks.iter_mut().for_each(|task| task.now = now);
        self.inputs.on_wall_clock(&self.tasks);
        for group in 0..self.inputs.groups() {
            while let Some((input, record)) = self.inputs.next(group, &self.plan) {
                let index = input.task;
                let task = &mut self.tasks[index];
                if let Err(error) = task.process(&self.plan, input.source, &record) {
                    if error.is_caused_by_record() {
                        // The work before the record is kept, so the committed offset is that of the record.
                        input.queue.push_front(record);
                        self.close_tasks().await?;
                    }
                    return Err(error);
                }
                self.metrics.processed_records += 1;
                if !task.output.is_empty() || task.due_store().is_some() {
                    self.settle(index).await?;
                }
                // A few slow records must not outlast the transaction's timeout.
                if self.metrics.processed_records.is_multiple_of(RECORDS_PER_CHECK)
                    || self.commit_due_at() + MAX_COMMIT_DELAY <= Instant::now()
                {
                    self.commit_if_due().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends a task's output, and closes its due windows in steps that fit the memory budget.
    async fn settle(&mut self, index: usize) -> Result<()> {
        self.send_output(index).await?;
        while let Some(store) = self.tasks[index].due_store() {
            self.tasks[index].expire(&self.plan, store)?;
            self.send_output(index).await?;
            self.commit_if_due().await?;
        }
        Ok(())
    }

    async fn send_output(&mut self, index: usize) -> Result<()> {
        let writer = self.writer.as_mut().expect("each iteration connects the writer first");
        for output in self.tasks[index].output.drain(..) {
            let receipt = self.inputs.on_write(&output).map(Receipt::Input);
            let Output { topic, partition, time, key, value, headers } = output;
            self.has_uncommitted_output = true;
            let topic = self.plan.topics[topic].clone();
            let timestamp = time.map(TimestampMs);
            writer.send(ProducerRecord { topic, partition, timestamp, key, value, headers }, receipt).await?;
        }
        Ok(())
    }

    /// Fires wall-clock timers, and closes the windows of idle tasks.
    async fn follow_wall_clock(&mut self) -> Result<()> {
        let now = clock::now().0;
        for (index, is_idle) in self.inputs.idle_tasks(self.tasks.len()).into_iter().enumerate() {
            let task = &mut self.tasks[index];
            let Some(is_idle) = is_idle else {
                // An outage is not idle time.
                task.stores_mut().for_each(|(_, store)| store.reset_idle_time());
                continue;
            };
            task.on_wall_clock(&self.plan, now);
            if is_idle {
                task.on_idle(&self.plan, now);
            }
            self.settle(index).await?;
        }
        Ok(())
    }

    /// Closes the windows for which no instance has records any more.
    async fn follow_barriers(&mut self) -> Result<()> {
        let Some(observer) = &mut self.observer else { return Ok(()) };
        if let Some(observation) = observer.take()? {
            let released = self.barriers.on_observation(&observation, &mut self.tasks);
            for index in 0..self.tasks.len() {
                self.settle(index).await?;
            }
            self.barriers.on_windows_closed(released);
        } else if !observer.is_busy() && self.barriers.mark(&mut self.tasks, &self.inputs.offsets(&self.consumer)) {
            observer.request();
        }
        Ok(())
    }

    fn commit_due_at(&self) -> Instant {
        self.next_commit + self.writer.as_ref().map_or(Duration::ZERO, Writer::commit_delay)
    }

    async fn commit_if_due(&mut self) -> Result<()> {
        let now = Instant::now();
        let needs_checkpoint = self.next_checkpoint <= now || self.is_cache_full();
        if needs_checkpoint || self.commit_due_at() <= now {
            Box::pin(self.commit()).await?;
        }
        if needs_checkpoint {
            self.checkpoint()?;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<()> {
        let offsets = self.barriers.annotate(self.inputs.offsets(&self.consumer));
        let has_changes = self.tasks.iter().flat_map(Task::stores).any(Store::has_unlogged_changes);
        if has_changes || self.has_uncommitted_output || offsets != self.committed {
            let writer = self.writer.as_mut().expect("each iteration connects the writer first");
            writer.secure_output().await?;
            let timestamp = Some(clock::now());
            for (partition, store) in stores(&mut self.tasks) {
                let topic = store.changelog.topic.clone();
                let end = Arc::clone(&store.changelog.end);
                for (key, value) in store.take_changes() {
                    let record = ProducerRecord {
                        topic: topic.clone(),
                        partition: Some(partition),
                        timestamp,
                        key: Some(Bytes::copy_from_slice(&key)),
                        value: value.map(|value| Bytes::copy_from_slice(&value)),
                        headers: Vec::new(),
                    };
                    writer.send(record, Some(Receipt::Changelog(Arc::clone(&end)))).await?;
                }
            }
            writer.commit(&mut self.consumer, offsets.clone()).await?;
            (self.committed, self.has_uncommitted_output) = (offsets, false);
            self.metrics.commits += 1;
            self.failing_since = None;
        } else if self.inputs.iter().all(|input| input.is_drained() == Some(true)) {
            self.failing_since = None;
        }
        if self.next_purge <= Instant::now() {
            self.purge_repartition_topics().await;
        }
        if self.next_limits_update <= Instant::now() {
            self.update_limits().await;
        }
        self.next_commit = Instant::now() + self.config.commit_interval;
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<()> {
        self.next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
        self.database.save(stores(&mut self.tasks), clock::now().0)
    }

    async fn purge_repartition_topics(&mut self) {
        let internal = self.inputs.iter().filter(|input| self.plan.is_repartition(input.source));
        let committed = internal.filter_map(|input| self.committed.get_key_value(&input.partition));
        let offsets: BTreeMap<_, _> = committed
            .map(|(partition, next)| ((partition.topic.clone(), partition.partition), next.offset.0))
            .collect();
        if !offsets.is_empty()
            && let Ok(Err(error)) =
                tokio::time::timeout(MAINTENANCE_TIMEOUT, topics::purge(&self.config, &offsets)).await
        {
            tracing::warn!(%error, "cannot purge the repartition topics");
        }
        self.next_purge = Instant::now() + self.config.purge_interval;
    }

    async fn update_limits(&mut self) {
        let update = async {
            topics::update_limits(&mut topics::connect(&self.config).await?, &self.config, &mut self.plan).await
        };
        if let Ok(Err(error)) = tokio::time::timeout(MAINTENANCE_TIMEOUT, update).await {
            tracing::warn!(%error, "cannot update the limits of the topics");
        }
        let strictest: Vec<_> =
            (0..self.plan.subtopologies.len()).map(|part| self.plan.strictest_topic(part)).collect();
        self.tasks.iter_mut().for_each(|task| task.strictest_topic.clone_from(&strictest[task.subtopology]));
        self.next_limits_update = Instant::now() + LIMITS_INTERVAL;
    }

    fn cached_bytes(&self) -> usize {
        self.tasks.iter().flat_map(Task::stores).map(Store::cached_bytes).sum()
    }

    fn is_cache_full(&self) -> bool {
        self.config.budget.write_cache_bytes() <= self.cached_bytes()
    }

    fn answer_queries(&mut self) {
        let Some(first) = self.query.take() else { return };
        let queued = std::iter::from_fn(|| self.control.queries.try_recv().ok()).take(MAX_QUEUED_QUERIES);
        std::iter::once(first).chain(queued).for_each(|query| query(&self.tasks, &self.partition_counts));
    }

    fn publish_metrics(&mut self) {
        for task in &mut self.tasks {
            self.metrics.late_records += self.late_warning.collect(&mut task.late);
            self.metrics.dead_letters += self.dead_letter_warning.collect(&mut task.dead_letters);
            self.metrics.skipped_records += self.skip_warning.collect(&mut task.skipped);
        }
        for warning in [&mut self.late_warning, &mut self.dead_letter_warning, &mut self.skip_warning] {
            warning.report_if_due();
        }
        self.metrics.state = match self.phase {
            Phase::Closed if self.assignment.is_empty() && self.consumer.generation_id().is_some() => State::Running,
            Phase::Closed => State::Rebalancing,
            Phase::Restoring(_) => State::Restoring,
            Phase::Running => State::Running,
        };
        (self.metrics.tasks, self.metrics.cached_bytes) = (self.tasks.len(), self.cached_bytes());
        *self.control.metrics.lock() = self.metrics;
    }
}

fn partition_counts(plan: &Plan, task_counts: &[i32]) -> Vec<i32> {
    plan.stores.iter().map(|store| task_counts[plan.subtopology_of(store.source)]).collect()
}
