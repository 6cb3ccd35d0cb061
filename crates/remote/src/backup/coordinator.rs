//! Takes the backup points, on the broker that is on duty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::{join_all, try_join_all};
use tokio::time::timeout;
use vltava_admin_messages::inventory::{self, Carriage, Carrier, Kind, SCHEMAS_TOPIC};
use vltava_host::schedule::Stopwatch;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::features::REMOTE_STORAGE_VERSION;
use vltava_metadata::mirrors::MirrorRecord;
use vltava_metadata::remote::{BackupPoint, StoreId};
use vltava_metadata::{ClusterImage, MetadataRecord, codec, configs};
use vltava_storage::PartitionName;
use vltava_types::{Backoff, BrokerId, TimestampMs};

use super::error::{PointError, StepError};
use super::participant::{Inbox, STEP_TIMEOUT, UPLOAD_TIMEOUT};
use super::point::{self, Head, Topic};
use super::steps::{Covered, Reply, Request, Stage, Step};
use super::{ENABLE, Host, INTERVAL, expiry, is_left_out, is_true};
use crate::catalog::topics::TopicDocument;
use crate::document;
use crate::node::Node;
use crate::status::Job;
use crate::store::Store;

const ABANDON_TIMEOUT: Duration = Duration::from_secs(2);

/// Prefixes of cluster configs whose absence refuses no restore. A controller sets the first (KIP-966), and the others
/// concern only the object store.
const UNNOTICED_CONFIGS: [&str; 4] =
    ["min.insync.replicas", "remote.log.manager.", "vltava.backup.", "vltava.remote.storage."];

pub struct Coordinator<'a> {
    node: &'a Node,
    store: &'a dyn Store,
    host: &'a dyn Host,
    inbox: Inbox,
    /// The directories of partitions whose newest point lacks an object.
    damaged: BTreeSet<String>,
    /// The last point that has only the schemas, with what it was made from.
    schemas: Option<(BackupPoint, Head, Vec<Covered>)>,
}

/// One attempt to take a point.
struct Round<'a> {
    coordinator: &'a Coordinator<'a>,
    point: BackupPoint,
    brokers: Vec<BrokerId>,
}

impl<'a> Coordinator<'a> {
    pub fn new(node: &'a Node, store: &'a dyn Store, host: &'a dyn Host, inbox: Inbox) -> Self {
        Self { node, store, host, inbox, damaged: BTreeSet::new(), schemas: None }
    }

    pub async fn run(mut self) {
        let node = self.node;
        let mut swept_at = None::<Stopwatch>;
        let mut failures = 0_u32;
        let mut job = node.job("backup");
        loop {
            // Each failed attempt may have paused commits.
            let backoff = Backoff::new(node.task_interval().saturating_mul(2), node.duration(INTERVAL));
            job.wait(node.task_interval().max(backoff.after(failures))).await;
            let Some(access) = node.access().filter(|access| access.is_on_duty) else {
                node.problems.clear(Job::Backup);
                node.problems.clear(Job::BackupExpiry);
                job.succeed_if(node.access().is_some());
                continue;
            };
            let failure = self.take_if_due(access.store_id).await.err();
            failures = if failure.is_some() && is_true(node, ENABLE) { failures.saturating_add(1) } else { 0 };
            if let Some(newest) = node.image().remote.backup.filter(|it| failures > 0 && it.is_whole) {
                let age = node.replicas.clock().latest().0.saturating_sub(newest.time.0).max(0).unsigned_abs();
                job.set_due_since(Duration::from_millis(age).saturating_sub(node.duration(INTERVAL)));
            }
            node.problems.report(Job::Backup, failure.map(|error| format!("cannot take a backup point: {error}")));
            let is_due =
                swept_at.is_none_or(|at| node.duration("vltava.remote.storage.sweep.interval.ms") <= at.elapsed());
            if let Some(newest) =
                node.image().remote.backup.filter(|it| is_due && access.may_delete() && it.store_id == access.store_id)
            {
                let swept = expiry::sweep(node, self.store, newest).await.map(|damaged| self.damaged = damaged);
                node.problems
                    .report(Job::BackupExpiry, swept.err().map(|it| format!("cannot delete old backup points: {it}")));
                swept_at = Some(Stopwatch::start());
            }
            job.succeed_if(node.problems.get(Job::Backup).or_else(|| node.problems.get(Job::BackupExpiry)).is_none());
        }
    }

    async fn take_if_due(&mut self, store_id: StoreId) -> Result<(), PointError> {
        let node = self.node;
        let image = self.node.image();
        let is_whole = is_true(self.node, ENABLE);
        if REMOTE_STORAGE_VERSION.level(&image) < 2 {
            return if is_whole { Err(PointError::FeatureLevel) } else { Ok(()) };
        }
        let last = image.remote.backup.filter(|it| it.store_id == store_id);
        let now = node.replicas.clock().read().now;
        let is_due = match last {
            Some(last) if is_whole && last.is_whole => node.number(INTERVAL) <= now.0.abs_diff(last.time.0),
            _ => is_whole || last.is_some() || !image.remote.topics.is_empty(),
        };
        if !is_due {
            return Ok(());
        }
        if is_whole && image.remote.has_unmoved() {
            return Err(PointError::UnmovedSegments);
        }
        let previous = last.map_or(0, |last| last.time.0);
        let point = BackupPoint { store_id, time: now.max(TimestampMs(previous + 1)), is_whole };
        let topics = image.topics.values().filter(|topic| is_whole || topic.name == SCHEMAS_TOPIC);
        let topics = topics.filter(|topic| !is_left_out(node, &image, topic.topic_id));
        let leaders = BTreeSet::from_iter(topics.flat_map(|topic| &topic.partitions).filter_map(|it| it.leader));
        let round = Round { coordinator: self, point, brokers: leaders.into_iter().collect() };
        let taken = round.take(previous, last).await;
        if !matches!(taken, Ok(Some(_))) {
            join_all(Vec::from_iter(round.brokers.iter().map(|it| round.ask(*it, Step::Abandon, ABANDON_TIMEOUT))))
                .await;
        }
        let Some((head, covered)) = taken? else { return Ok(()) };
        if let Err(error) = document::write(self.store, &point::head_key(point), &head).await {
            // A restore would stop at a corrupt head.
            let _ = self.store.delete(vec![point::head_key(point)]).await;
            return Err(error.into());
        }
        let change = RemoteChange::RecordBackup { previous: image.remote.backup, point };
        node.change(change).await.map_err(PointError::Controller)?;
        self.damaged.clear();
        self.schemas = (!is_whole).then_some((point, head, covered));
        Ok(())
    }
}

impl Round<'_> {
    /// Takes all steps. `None` if the point would have only the schemas, and would equal the last one.
    async fn take(&self, previous: i64, last: Option<BackupPoint>) -> Result<Option<(Head, Vec<Covered>)>, PointError> {
        let Coordinator { node, damaged, schemas, .. } = self.coordinator;
        let is_whole = self.point.is_whole;
        let prepare = Step::Prepare { store_id: self.point.store_id.0, previous, is_whole, damaged: damaged.clone() };
        self.ask_all(prepare, UPLOAD_TIMEOUT).await?;
        let max_pause_ms = node.number("vltava.backup.max.pause.ms");
        let mut replies = vec![];
        let positions = Step::Cut(Stage::Positions);
        let records = Step::Cut(Stage::Records);
        let held = [Step::Hold { max_pause_ms }, Step::Groups, positions, records, Step::Release];
        for step in held.into_iter().filter(|_| is_whole).chain([Step::Cut(Stage::Schemas)]) {
            replies.extend(self.ask_all(step, STEP_TIMEOUT.max(Duration::from_millis(max_pause_ms))).await?);
        }
        // This image has every topic that a covered record or transaction knows of.
        let offset = replies.iter().map(|reply| reply.metadata_offset).max().unwrap_or(0);
        let mut images = node.controller.images();
        let image = timeout(STEP_TIMEOUT, async {
            images.wait_for(|it| offset <= it.offset.0).await.map(|it| Arc::clone(&it))
        });
        let image = image.await.ok().and_then(Result::ok).ok_or(PointError::StaleMetadata)?;
        let covered = Vec::from_iter(replies.into_iter().flat_map(|reply| reply.covered));
        check_coverage(node, &image, &covered, is_whole)?;
        let brokers = self.brokers.iter().map(|broker| broker.0).collect();
        let head = Head { previous, brokers, ..describe(node, &image, is_whole) };
        let is_same = |(point, old, ends): &(BackupPoint, Head, Vec<Covered>)| {
            Some(*point) == last && *ends == covered && old.left_without_backup == head.left_without_backup
        };
        if !is_whole && damaged.is_empty() && schemas.as_ref().is_some_and(is_same) {
            return Ok(None);
        }
        self.ask_all(Step::Save, UPLOAD_TIMEOUT).await?;
        Ok(Some((head, covered)))
    }

    async fn ask_all(&self, step: Step, limit: Duration) -> Result<Vec<Reply>, PointError> {
        try_join_all(Vec::from_iter(self.brokers.iter().map(|broker| self.ask(*broker, step.clone(), limit)))).await
    }

    async fn ask(&self, broker: BrokerId, step: Step, limit: Duration) -> Result<Reply, PointError> {
        let Coordinator { node, host, inbox, .. } = self.coordinator;
        let request = Request { time: self.point.time.0, step };
        let reply = async {
            if broker == node.config.node_id {
                return timeout(limit, inbox.ask(request)).await.map_err(|_| StepError::NoAnswer(limit))?;
            }
            let json = host.call(broker, vltava_admin_messages::rpc::to_json(&request), limit).await;
            let reply: Result<Reply, String> =
                vltava_json::from_slice(&json.map_err(StepError::Call)?).map_err(|_| StepError::UnknownAnswer)?;
            reply.map_err(StepError::Reported)
        };
        reply.await.map_err(|error| PointError::Step { broker, error })
    }
}

/// Each partition's current leader must have answered, and no former one.
fn check_coverage(node: &Node, image: &ClusterImage, covered: &[Covered], is_whole: bool) -> Result<(), PointError> {
    let mut epochs: BTreeMap<(&str, i32), Vec<i32>> = BTreeMap::new();
    for it in covered {
        epochs.entry((it.topic_id.as_str(), it.partition)).or_default().push(it.leader_epoch);
    }
    let topics = image.topics.values().filter(|topic| is_whole || topic.name == SCHEMAS_TOPIC);
    for topic in topics.filter(|topic| !is_left_out(node, image, topic.topic_id)) {
        let id = topic.topic_id.to_string();
        for (index, state) in topic.indexed_partitions() {
            if epochs.get(&(id.as_str(), index.0)).is_none_or(|epochs| *epochs != [state.leader_epoch.0]) {
                let name = PartitionName { topic: topic.name.clone(), partition: index };
                let can_exclude = state.leader.is_none() && Kind::of_topic(&topic.name) == Kind::Topics;
                return Err(if can_exclude { PointError::Excludable(name) } else { PointError::Uncovered(name) });
            }
        }
    }
    Ok(())
}

/// Sorts the image's records by the inventory.
fn describe(node: &Node, image: &ClusterImage, is_whole: bool) -> Head {
    let mut head = Head::default();
    let mut settings = vec![];
    let has_users = is_true(node, "vltava.backup.users.enable");
    for record in inventory::records(image) {
        let kind = Kind::of_metadata(&record);
        let (name, is_tiered, is_withheld) = match &record {
            MetadataRecord::Topic { topic_id, name } if is_left_out(node, image, *topic_id) => {
                (Some(name), image.remote.topics.contains_key(topic_id), true)
            }
            MetadataRecord::Topic { topic_id, name } if Stage::of(name).is_some() => {
                let generation = image.remote.topics.get(topic_id).map(|it| it.0);
                if is_whole || kind == Kind::Schemas {
                    let document = TopicDocument::of(node, image, *topic_id);
                    head.topics.insert(name.clone(), Topic { id: topic_id.to_string(), generation, document });
                }
                (Some(name), generation.is_some(), false)
            }
            // A topic's document has its configs, and the coordinators' topics are not copied.
            MetadataRecord::Topic { .. } => continue,
            _ if kind == Kind::Topics => continue,
            MetadataRecord::Mirror(MirrorRecord::Settings { mirror, .. }) => (Some(mirror), false, false),
            MetadataRecord::Mirror(_) => continue,
            MetadataRecord::ScramCredential { user, .. } => (Some(user), false, !has_users),
            MetadataRecord::Config { name, .. } => {
                (Some(name), false, configs::broker_config(name).is_some_and(|it| it.is_sensitive()))
            }
            _ if matches!(kind, Kind::Topology | Kind::Producers) => continue,
            _ => (None, false, false),
        };
        let name = name.map(String::as_str);
        let is_unnoticed = kind == Kind::ClusterConfigs
            && UNNOTICED_CONFIGS.iter().any(|it| name.is_some_and(|name| name.starts_with(it)));
        if !is_tiered && !is_unnoticed && kind.carriage(Carrier::TieredTopics) != Carriage::Carried {
            head.left_without_backup.add(kind, name);
        }
        if is_withheld || matches!(kind.carriage(Carrier::Backup), Carriage::Left(_) | Carriage::Replaced(_)) {
            head.left_behind.add(kind, name);
        } else if is_whole && !matches!(record, MetadataRecord::Topic { .. }) {
            settings.push(record);
        }
    }
    Head { settings: STANDARD.encode(codec::encode_records(&settings)), ..head }
}
