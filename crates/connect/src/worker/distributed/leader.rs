//! What only the group's leader does: it changes connectors, and repairs what others have left in the topics.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;
use vltava_client::TransactionalProducer;

use super::assignment::Plan;
use super::config_image::{self, Connector, Entry};
use super::status_image::{StatusImage, UNASSIGNED};
use super::{Topics, publisher, topics};
use crate::worker::alter_offsets;
use crate::worker::change::Change;
use crate::worker::definition::Definition;
use crate::worker::shared::Shared;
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
    /// A connector's is held for the whole of each change to it.
    locks: parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
    /// Held from a decision until its write. With exactly-once sources, its producer fences the earlier leaders.
    writer: Mutex<Option<TransactionalProducer>>,
}

/// The right to write, with an image that has every earlier write.
type Writer<'a> = MutexGuard<'a, Option<TransactionalProducer>>;

impl Leader {
    pub(super) fn new(shared: Arc<Shared>, topics: Arc<Topics>) -> Self {
        Self { shared, topics, locks: parking_lot::Mutex::default(), writer: Mutex::default() }
    }

    /// Returns whether the connector is new. Unlike Kafka, it waits a few seconds for the connector's worker to act.
    pub(super) async fn change(&self, name: &str, change: Change<'_>) -> Result<bool, WorkerError> {
        let lock = self.lock_of(name).lock_owned().await;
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
                drop(writer);
                self.wait_until_applied(name).await;
                alter_offsets::alter(&self.shared, &definition, target, &Arc::default(), changes).await?;
                return Ok(false);
            }
            Change::Delete => {
                let is_sink = old?.definition.plugin(&self.shared).is_ok_and(|plugin| !plugin.is_source());
                let has_owner = self.planned(|plan| plan.has_owner(name));
                self.write(&mut writer, config_image::deletion(name)).await?;
                drop(writer);
                // Its worker removes the status once the task has stored its last state.
                self.wait_for_status(|image| !has_owner || image.connector(name).is_none()).await;
                if is_sink {
                    let _ = timeout(WRITE_TIMEOUT, self.shared.store.delete_sink_state(name)).await;
                }
                return Ok(false);
            }
        };
        self.write(&mut writer, entries).await?;
        drop((writer, lock));
        self.wait_until_applied(name).await;
        Ok(is_new)
    }

    pub(super) async fn run(&self) {
        let mut reported = String::new();
        let mut generations = self.topics.generation.subscribe();
        loop {
            let _ = timeout(REPAIR_INTERVAL, generations.changed()).await;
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
            let statuses = self.status_repairs();
            self.write(&mut writer, self.config_repairs()).await?;
            drop(writer);
            self.topics.write_statuses(statuses).await?;
        }
        Ok(())
    }

    /// For connectors whose task records are incomplete, or those of several tasks.
    fn config_repairs(&self) -> Vec<Entry> {
        self.topics.configs.with(|image| {
            let needs_tasks = |it: &&Connector| it.committed_tasks != Some((it.target != TargetState::Stopped).into());
            image.connectors.values().filter(needs_tasks).flat_map(|it| self.tasks(&it.definition, it.target)).collect()
        })
    }

    /// For connectors that no worker has.
    fn status_repairs(&self) -> Vec<Entry> {
        let generation = self.topics.generation();
        let Some(plan) = generation.as_ref().and_then(|generation| generation.plan.as_ref()) else { return Vec::new() };
        let existing: Vec<_> = self.topics.configs.with(|image| image.connectors.keys().cloned().collect());
        self.topics.statuses.with(|image| {
            let mut entries = Vec::new();
            for (name, stored) in image.0.iter().filter(|(name, _)| !plan.has_owner(name)) {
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

    fn planned(&self, is_so: impl FnOnce(&Plan) -> bool) -> bool {
        self.topics.generation().is_some_and(|generation| generation.plan.as_ref().is_some_and(is_so))
    }

    fn lock_of(&self, connector: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(connector).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(connector.to_owned(), Arc::downgrade(&lock));
        lock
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
        let is_lost = self.planned(|plan| plan.lost.contains(name));
        let is_applied = |image: &StatusImage| {
            let state = image.connector(name).filter(|state| state.state != UNASSIGNED);
            state.and_then(|state| state.details.as_ref()).is_some_and(|it| it.applied.changed_at >= changed_at)
        };
        self.wait_for_status(|image| is_lost || is_applied(image)).await;
    }

    async fn wait_for_status(&self, is_done: impl Fn(&StatusImage) -> bool) {
        let limit = APPLY_TIMEOUT + self.shared.config.shutdown_timeout;
        let mut changes = self.topics.statuses.changes();
        let _ = timeout(limit, changes.wait_for(|tail| is_done(&tail.image))).await;
    }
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
