//! The group's three topics: their creation, their images, and writes to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use vltava_client::admin::ConfigResourceType;
use vltava_client::{Admin, AdminError, ClientError, Producer, ProducerRecord};
use vltava_connect_api::{Config, Properties};
use vltava_protocol::messages::WireId as _;
use vltava_types::{ErrorCode, TopicId};

use super::config_image::{ConfigImage, Entry};
use super::generation::Generation;
use super::settings::GroupConfig;
use super::status_image::StatusImage;
use crate::worker::clients::{self, Clients};
use crate::worker::definition::Definition;
use crate::worker::epoch_guard::Epoch;
use crate::worker::follower::{self, Follower};
use crate::worker::offset_topic::OffsetImage;
use crate::worker::storage_topic::StorageTopic;
use crate::{Origin, TargetState, WorkerConfig};

/// How long a new topic waits for enough brokers, which may start together with the worker.
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// One answer may be that of a broker with stale metadata.
const ABSENCES: u32 = 3;

/// The settings of the worker's own clients.
const CLIENT_SETTINGS: [(&str, &str); 4] = [
    // A leader that dies in a transaction blocks the readers of the config topic for this long.
    ("producer.transaction.timeout.ms", "20000"),
    // A request can have 1 MiB, and its record repeats it.
    ("producer.max.request.size", "2097152"),
    ("producer.linger.ms", "0"),
    ("consumer.allow.auto.create.topics", "false"),
];

pub(in crate::worker) struct Topics {
    pub(in crate::worker) clients: Arc<Clients>,
    pub(in crate::worker) cluster_id: Option<String>,
    pub(in crate::worker) offsets: Follower<OffsetImage>,
    pub(super) configs: Follower<ConfigImage>,
    pub(super) statuses: Follower<StatusImage>,
    pub(super) group_id: String,
    pub(super) group: GroupConfig,
    /// `None` while this worker may have lost its membership.
    pub(super) generation: watch::Sender<Option<Arc<Generation>>>,
    /// The last epoch that this worker has claimed for each source.
    pub(super) epochs: Mutex<BTreeMap<String, Epoch>>,
    /// In the order of [`GroupConfig::topics`].
    ids: Vec<TopicId>,
    producer: Producer,
}

impl Topics {
    pub(in crate::worker) async fn open(worker: &WorkerConfig) -> anyhow::Result<Self> {
        let group = worker.group.clone().context("these settings are for a standalone worker")?;
        let clients = Arc::new(own_clients(&worker.values)?);
        // The brokers may start long after the worker.
        let mut admin = loop {
            match clients.admin().await {
                Err(error) if error.downcast_ref().is_some_and(ClientError::is_retriable) => {}
                outcome => break outcome?,
            }
        };
        let cluster_id = admin.client().metadata(Some(&[]), false).await?.cluster_id;
        let mut ids = Vec::new();
        for topic in group.topics() {
            create(&clients, topic).await?;
            ids.push(check(&clients, topic, topic.name == group.config_topic.name).await?);
        }
        Ok(Self {
            cluster_id: cluster_id.map(|id| id.to_string()),
            offsets: Follower::new(group.offset_topic.name.clone(), Arc::clone(&clients)),
            configs: Follower::new(group.config_topic.name.clone(), Arc::clone(&clients)),
            statuses: Follower::new(group.status_topic.name.clone(), Arc::clone(&clients)),
            group_id: worker.group_id.clone(),
            group,
            generation: watch::Sender::new(None),
            epochs: Mutex::default(),
            ids,
            producer: clients.producer(),
            clients,
        })
    }

    pub(in crate::worker) fn task_id(&self, connector: &str) -> String {
        format!("{} {} {connector}", self.cluster_id.as_deref().unwrap_or_default(), self.group_id)
    }

    pub(super) fn generation(&self) -> Option<Arc<Generation>> {
        self.generation.borrow().clone()
    }

    /// Waits until the task belongs to this worker with these settings. Otherwise its runner soon stops it.
    pub(in crate::worker) async fn confirm(&self, definition: &Definition) -> anyhow::Result<()> {
        let name = definition.name();
        let is_current = |image: &ConfigImage| {
            let connector = image.connectors.get(name);
            connector.is_some_and(|it| it.definition == *definition && it.target == TargetState::Running)
        };
        loop {
            self.configs.read_to_end().await?;
            if self.configs.with(is_current) && self.generation().is_some_and(|generation| generation.owns(name)) {
                return Ok(());
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns once a topic is deleted. A write could create it again, empty and without compaction.
    pub(super) async fn deletion(&self) -> anyhow::Error {
        let mut admin = None;
        let mut absences = [0; 3];
        let names = self.group.topics().map(|topic| topic.name.clone());
        loop {
            sleep(DELETION_CHECK_INTERVAL).await;
            let described = async {
                let mut current = match admin.take() {
                    Some(admin) => admin,
                    None => self.clients.any_admin().await?,
                };
                let described = current.client().metadata(Some(&names.each_ref().map(String::as_str)), false).await?;
                admin = Some(current);
                anyhow::Ok(described.topics)
            };
            let Ok(described) = described.await else { continue };
            for (index, name) in names.iter().enumerate() {
                let is_gone = described.iter().filter(|it| it.name.as_deref() == Some(name.as_str())).any(|it| {
                    it.error_code == ErrorCode::UnknownTopicOrPartition.code()
                        || (it.error_code == 0 && TopicId::from_wire(it.topic_id) != self.ids[index])
                });
                absences[index] = if is_gone { absences[index] + 1 } else { 0 };
                if absences[index] >= ABSENCES {
                    let prefix = self.group.topics()[index].prefix;
                    return anyhow!(
                        "{prefix}topic {name} was deleted, with what the workers stored there. Restore it, or start the \
                         workers again to continue without that"
                    );
                } else if is_gone {
                    admin = None;
                }
            }
        }
    }

    /// Returns the offset of the last record, if the broker has told it.
    pub(in crate::worker) async fn write(&self, records: Vec<ProducerRecord>) -> anyhow::Result<Option<i64>> {
        let mut acknowledgements = Vec::new();
        let mut last_offset = None;
        for record in records {
            let failure = format!("cannot write to topic {}", record.topic);
            acknowledgements.push((self.producer.send(record).await.with_context(|| failure.clone())?, failure));
        }
        for (acknowledgement, failure) in acknowledgements {
            last_offset = acknowledgement.await.context(failure)?.offset.map(|offset| offset.0);
        }
        Ok(last_offset)
    }

    /// Writes one record after another, so that none follows a refused one.
    pub(super) async fn write_configs(&self, entries: Vec<Entry>) -> anyhow::Result<Option<i64>> {
        let mut last_offset = None;
        for record in records(&self.configs.topic, entries) {
            last_offset = self.write(vec![record]).await?;
        }
        Ok(last_offset)
    }

    /// Returns once the image has the records.
    pub(super) async fn write_statuses(&self, entries: Vec<Entry>) -> anyhow::Result<()> {
        if !entries.is_empty() {
            self.write(records(&self.statuses.topic, entries)).await?;
            self.statuses.read_to_end().await?;
        }
        Ok(())
    }
}

pub(super) fn records(topic: &str, entries: Vec<Entry>) -> Vec<ProducerRecord> {
    let record = |(key, value): Entry| ProducerRecord {
        topic: topic.to_owned(),
        key: Some(key.into()),
        value: (!value.is_null()).then(|| value.to_string().into()),
        ..ProducerRecord::default()
    };
    entries.into_iter().map(record).collect()
}

/// As in Kafka, `producer.*`, `consumer.*` and `admin.*` apply only to connectors.
fn own_clients(worker: &Config) -> anyhow::Result<Clients> {
    let mut settings: Properties = worker.values().clone();
    settings.retain(|name, _| clients::is_shared(name) || name == clients::POLICY);
    settings.extend(CLIENT_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for role in ["producer", "consumer", "admin"] {
        settings.insert(format!("{role}.client.id"), worker.get("client.id").unwrap_or("connect-worker").to_owned());
        let timeout = worker.get("request.timeout.ms");
        settings.extend(timeout.map(|timeout| (format!("{role}.request.timeout.ms"), timeout.to_owned())));
    }
    Ok(Clients::new(&Config::new(settings), &Config::default(), "worker", Origin::File)?)
}

async fn create(clients: &Clients, topic: &StorageTopic) -> anyhow::Result<()> {
    let StorageTopic { prefix, name, partitions, replication_factor, configs } = topic;
    let deadline = Instant::now() + CREATION_TIMEOUT;
    for attempt in 0.. {
        let Err(error) = clients.ensure_topic(name, *partitions, *replication_factor, configs).await else { break };
        let is_too_small = |error: &AdminError| matches!(error, AdminError::Api(error) if error.code == ErrorCode::InvalidReplicationFactor);
        if !error.downcast_ref().is_some_and(is_too_small) {
            return Err(error);
        }
        let advice = format!("start more brokers, or lower {prefix}replication.factor");
        if deadline < Instant::now() {
            bail!("{error:#}; {advice}");
        } else if attempt == 0 {
            tracing::warn!("waiting for brokers: {error:#}; {advice}");
        }
        sleep(RETRY_BACKOFF).await;
    }
    Ok(())
}

/// Several partitions have no common order. Returns the topic's id.
async fn check(clients: &Clients, topic: &StorageTopic, needs_one_partition: bool) -> anyhow::Result<TopicId> {
    let StorageTopic { prefix, name, .. } = topic;
    let mut admin = clients.admin().await?;
    let count =
        follower::existing_end_offsets(&mut admin, name).await.with_context(|| format!("cannot read {name}"))?.len();
    ensure!(
        !needs_one_partition || count == 1,
        "{prefix}topic {name} has {count} partitions, but must have one; name a topic that does not exist yet"
    );
    check_compaction(&mut admin, prefix, name).await?;
    loop {
        let described = admin.topics(Some(std::slice::from_ref(name))).await?;
        if let Some(found) = described.iter().find(|topic| topic.error_code == 0) {
            return Ok(TopicId::from_wire(found.topic_id));
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Retention would delete connectors and offsets. As in Kafka, the worker needs no right to describe configs.
pub(in crate::worker) async fn check_compaction(admin: &mut Admin, prefix: &str, name: &str) -> anyhow::Result<()> {
    let results = admin.describe_configs(None, &[(ConfigResourceType::Topic, name.to_owned())]).await?;
    let policy =
        results.iter().flat_map(|result| &result.configs).find(|config| config.name.as_str() == "cleanup.policy");
    if let Some(policy) = policy.and_then(|config| config.value.as_deref()).filter(|policy| policy.trim() != "compact")
    {
        bail!(
            "{prefix}topic {name} has cleanup.policy={policy}, so it can lose the workers' data; run kafka-configs \
             --alter --topic {name} --add-config cleanup.policy=compact"
        );
    }
    Ok(())
}
