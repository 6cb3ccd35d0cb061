//! What only the group's leader does: it changes connectors, and repairs what others have left in the topics.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout};
use vltava_client::TransactionalProducer;

use super::config_image::{self, Connector, Entry, Fencing};
use super::status_image::{StatusImage, UNASSIGNED};
use super::{Topics, publisher, topics};
use crate::worker::pipeline::Definition;
use crate::worker::{Change, Shared, alter_offsets};
use crate::{TargetState, WorkerError};

/// For each read and write of the config topic.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request waits this long for the connector's worker, besides the time that its task may take to stop.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// A change was not made, because the group has another leader or none.
#[derive(Debug, thiserror::Error)]
#[error("Cannot complete request because of a conflicting operation (e.g. worker rebalance)")]
pub(crate) struct NotLeader;

pub(super) struct Leader {
    shared: Arc<Shared>,
    topics: Arc<Topics>,
    /// Held for the whole of each change. With exactly-once sources, its producer fences the earlier leaders.
    writer: Mutex<Option<TransactionalProducer>>,
}

/// The right to write, with an image that has every earlier write.
type Writer<'a> = MutexGuard<'a, Option<TransactionalProducer>>;

impl Leader {
    pub(super) fn new(shared: Arc<Shared>, topics: Arc<Topics>) -> Self {
        Self { shared, topics, writer: Mutex::default() }
    }

    /// Returns whether the connector is new. Unlike Kafka, it waits a few seconds for the connector's worker to act.
    pub(super) async fn change(&self, name: &str, change: Change<'_>) -> Result<bool, WorkerError> {
        let mut writer = self.claim().await?;
        let (old, count) =
            self.topics.configs.with(|image| (image.connectors.get(name).cloned(), image.connectors.len()));
        let is_new = old.is_none();
        let old = old.ok_or_else(|| WorkerError::NotFound(name.to_owned()));
        let entries = match change {
            Change::Configure(configure) => {
                let old = old.ok();
                let (definition, initial) =
                    configure.decide(&self.shared, old.as_ref().map(|it| &it.definition), count)?;
                // Every worker reads the settings as those of a request.
                let definition = Definition { origin: crate::Origin::Rest, ..definition };
                definition.build(&self.shared)?;
                let target = old.map_or(initial, |old| old.target);
                let state = Vec::from_iter(is_new.then(|| config_image::target_state(name, target)));
                [state, vec![config_image::settings(name, &definition.properties)], self.tasks(&definition, target)]
                    .concat()
            }
            Change::SetState(target) => {
                let old = old?;
                let has_other_tasks = (old.target == TargetState::Stopped) != (target == TargetState::Stopped);
                let tasks = if has_other_tasks { self.tasks(&old.definition, target) } else { Vec::new() };
                [tasks, Vec::from_iter((old.target != target).then(|| config_image::target_state(name, target)))]
                    .concat()
            }
            Change::Restart { only_failed } => old.map(|_| vec![config_image::restart(name, only_failed)])?,
            Change::AlterOffsets(changes) => {
                let Connector { definition, target, .. } = old?;
                self.wait_until_applied(name).await;
                self.repair_configs(&mut writer).await?;
                alter_offsets::alter(&self.shared, &definition, target, &Arc::default(), changes).await?;
                return Ok(false);
            }
            Change::Delete => {
                old?;
                let has_worker = self.topics.generation().is_some_and(|it| it.assignment.owner(name).is_some());
                self.write(&mut writer, config_image::deletion(name)).await?;
                // Its worker removes the status once the task has stored its last state.
                self.wait_for_status(|image| !has_worker || image.connector(name).is_none()).await;
                let _ = timeout(WRITE_TIMEOUT, self.shared.store.delete_sink_state(name)).await;
                return Ok(false);
            }
        };
        self.write(&mut writer, entries).await?;
        drop(writer);
        self.wait_until_applied(name).await;
        Ok(is_new)
    }

    pub(super) async fn run(&self) {
        let mut reported = String::new();
        loop {
            sleep(REPAIR_INTERVAL).await;
            let problem = self.repair().await.err().map(|error| format!("{error:#}")).unwrap_or_default();
            if problem != reported && !problem.is_empty() {
                tracing::warn!("the group's leader cannot update its topics: {problem}");
            }
            reported = problem;
        }
    }

    async fn repair(&self) -> anyhow::Result<()> {
        if !self.topics.generation().is_some_and(|generation| generation.is_leader()) {
            *self.writer.lock().await = None;
            return Ok(());
        }
        let must_fence_leaders = self.shared.config.is_exactly_once && self.writer.lock().await.is_none();
        if must_fence_leaders || !self.config_repairs().is_empty() || !self.status_repairs().is_empty() {
            let mut writer = self.claim().await?;
            self.repair_configs(&mut writer).await?;
            let entries = self.status_repairs();
            drop(writer);
            self.topics.write_statuses(entries).await?;
        }
        Ok(())
    }

    async fn repair_configs(&self, writer: &mut Writer<'_>) -> anyhow::Result<()> {
        for Repair { connector, earlier_tasks, entries } in self.config_repairs() {
            // Each start of task 0 fences its own predecessor.
            for task in 1..earlier_tasks {
                let id = self.shared.config.transactional_id(&connector, task);
                let fenced = self.topics.clients.admin().await?.fence_producer(&id).await;
                fenced.with_context(|| format!("cannot fence transactional id {id}"))?;
            }
            self.write(writer, entries).await?;
        }
        Ok(())
    }

    /// For connectors whose task records are incomplete or those of Java workers, or whose tasks need fencing.
    fn config_repairs(&self) -> Vec<Repair> {
        self.topics.configs.with(|image| {
            let repair = |(name, connector): (&String, &Connector)| {
                let plugin = connector.definition.plugin(&self.shared).ok()?;
                let (count, fencing) = (u32::from(connector.target != TargetState::Stopped), image.fencing(name));
                let mut repair = Repair { connector: name.clone(), earlier_tasks: 0, entries: Vec::new() };
                if connector.committed_tasks != Some(count) {
                    repair.entries = self.tasks(&connector.definition, connector.target);
                }
                let is_unfenced = connector.is_unfenced || !repair.entries.is_empty();
                if self.shared.config.is_exactly_once && ((is_unfenced && plugin.is_source()) || fencing.task_count > 1)
                {
                    repair.earlier_tasks = fencing.task_count;
                    repair.entries.push(config_image::fencing(name, &Fencing { task_count: 1, ..fencing }));
                }
                (!repair.entries.is_empty()).then_some(repair)
            };
            image.connectors.iter().filter_map(repair).collect()
        })
    }

    /// For connectors that no worker has.
    fn status_repairs(&self) -> Vec<Entry> {
        let Some(generation) = self.topics.generation() else { return Vec::new() };
        let existing: Vec<_> = self.topics.configs.with(|image| image.connectors.keys().cloned().collect());
        self.topics.statuses.with(|image| {
            let mut entries = Vec::new();
            for (name, stored) in image.0.iter().filter(|(name, _)| generation.assignment.owner(name).is_none()) {
                match stored.connector.as_ref().filter(|state| state.state != UNASSIGNED) {
                    _ if existing.binary_search(name).is_err() => entries.extend(publisher::deletion(name, stored)),
                    Some(last) => entries.extend(publisher::unassignment(name, stored, last.clone())),
                    None => {}
                }
            }
            entries
        })
    }

    /// None for a class that this worker lacks.
    fn tasks(&self, definition: &Definition, target: TargetState) -> Vec<Entry> {
        let Ok(plugin) = definition.plugin(&self.shared) else { return Vec::new() };
        let class = (target != TargetState::Stopped).then(|| task_class(plugin.class));
        config_image::tasks(definition.name(), &definition.properties, class)
    }

    async fn claim(&self) -> anyhow::Result<Writer<'_>> {
        let claimed = async {
            let mut writer = self.writer.lock().await;
            self.topics.generation().filter(|generation| generation.is_leader()).ok_or(NotLeader)?;
            if self.shared.config.is_exactly_once && writer.is_none() {
                let id = format!("connect-cluster-{}", self.topics.group_id);
                let producer = self.topics.clients.transactional_producer(id.clone()).await;
                *writer = Some(producer.with_context(|| format!("cannot use transactional id {id}"))?);
            }
            self.topics.configs.read_to_end().await?;
            Ok(writer)
        };
        timeout(WRITE_TIMEOUT, claimed).await.context("the config topic could not be read in time")?
    }

    /// Returns once the image has the records.
    async fn write(&self, writer: &mut Writer<'_>, entries: Vec<Entry>) -> anyhow::Result<()> {
        let written = async {
            if self.shared.config.is_exactly_once {
                // A producer that has failed is not used again.
                let mut producer = writer.take().ok_or(NotLeader)?;
                for record in topics::records(&self.topics.configs.topic, entries) {
                    producer.send(record).await?;
                }
                producer.commit().await?;
                **writer = Some(producer);
            } else {
                self.topics.write_configs(entries).await?;
            }
            self.topics.configs.read_to_end().await
        };
        let outcome = timeout(WRITE_TIMEOUT, written).await.unwrap_or_else(|_| Err(anyhow!("no answer in time")));
        outcome.context("the change may or may not be stored in the config topic")
    }

    async fn wait_until_applied(&self, name: &str) {
        let Some(changed_at) = self.topics.configs.with(|image| Some(image.connectors.get(name)?.changed_at)) else {
            return;
        };
        let is_lost = self.topics.generation().is_some_and(|generation| generation.assignment.is_lost(name));
        let is_applied = |image: &StatusImage| {
            let state = image.connector(name).filter(|state| state.state != UNASSIGNED);
            state.and_then(|state| state.details.as_ref()).is_some_and(|it| it.applied.changed_at >= changed_at)
        };
        self.wait_for_status(|image| is_lost || is_applied(image)).await;
    }

    async fn wait_for_status(&self, is_done: impl Fn(&StatusImage) -> bool) {
        let (limit, mut changes) =
            (APPLY_TIMEOUT + self.shared.config.shutdown_timeout, self.topics.statuses.changes());
        let _ = timeout(limit, changes.wait_for(|tail| is_done(&tail.image))).await;
    }
}

struct Repair {
    connector: String,
    /// The number of tasks to fence first.
    earlier_tasks: u32,
    entries: Vec<Entry>,
}

/// The class of the Java connector's task. If it is wrong, a Java worker's task fails until the connector replaces it.
fn task_class(connector_class: &str) -> String {
    match connector_class {
        "io.confluent.connect.jdbc.JdbcSourceConnector" => "io.confluent.connect.jdbc.source.JdbcSourceTask".to_owned(),
        "io.confluent.connect.jdbc.JdbcSinkConnector" => "io.confluent.connect.jdbc.sink.JdbcSinkTask".to_owned(),
        class if class.starts_with("io.debezium.") => format!("{class}Task"),
        class => format!("{}Task", class.trim_end_matches("Connector")),
    }
}
