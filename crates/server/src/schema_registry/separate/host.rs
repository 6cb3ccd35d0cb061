//! Gives a separate registry what a broker gives its own, through Kafka requests on a client listener.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use vltava_acl::{Operation, Requester};
use vltava_broker::schemas::{CLIENT_ID, CONDITIONAL_APPEND};
use vltava_broker::topic_creation::SCHEMAS_TOPIC;
use vltava_client::{ApiError, Client, ClientError, Connection, Options, Security};
use vltava_metadata::features::SCHEMA_VERSION;
use vltava_protocol::make;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_protocol::messages::{ApiVersionsResponse, CreateTopicsRequest, CreateTopicsResponse, WireId as _};
use vltava_registry::{Host, Leader, LogError};
use vltava_security::sasl::{ScramCredential, ScramMechanism};
use vltava_types::{BrokerId, ErrorCode, HostPort, TopicId};

use super::config::Config;
use crate::schema_registry::identity::api_versions;

/// The first version with features, so that an old Kafka can be refused clearly too.
const API_VERSIONS_VERSION: i16 = 3;
const CREATE_TOPICS_VERSION: i16 = 7;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONTROLLER_TIMEOUT_MS: i32 = 4000;

pub struct ClientHost {
    client: tokio::sync::Mutex<Client>,
    security: Security,
    replication_factor: i16,
    known: Mutex<Known>,
}

/// From the latest responses.
#[derive(Default)]
struct Known {
    cluster_id: String,
    addresses: BTreeMap<BrokerId, String>,
    has_topic: bool,
    feature_level: i16,
}

impl ClientHost {
    pub fn new(config: &Config) -> Self {
        Self {
            client: Client::with_security(&config.bootstrap, options(), config.security.clone()).into(),
            security: config.security.clone(),
            replication_factor: config.replication_factor,
            known: Mutex::default(),
        }
    }

    async fn locate(&self) -> Result<Option<Leader>, LogError> {
        let mut client = self.client.lock().await;
        if self.feature_level() < SCHEMA_VERSION.max_level {
            self.check_broker(&client.call_any(API_VERSIONS_VERSION, &api_versions()).await.map_err(unanswered)?)?;
        }
        let metadata = client.metadata(Some(&[SCHEMAS_TOPIC]), false).await.map_err(unanswered)?;
        let topic = metadata.topics.first().ok_or(ClientError::Incomplete)?;
        let is_unknown = topic.error_code == ErrorCode::UnknownTopicOrPartition.code();
        {
            let mut known = self.known.lock();
            let brokers = metadata.brokers.iter();
            known.addresses = brokers.map(|it| (BrokerId(it.node_id), HostPort::join(&it.host, it.port))).collect();
            known.cluster_id = metadata.cluster_id.as_deref().unwrap_or_default().to_owned();
            known.has_topic = !is_unknown;
        }
        if is_unknown {
            // The broker may be behind another, which has acknowledged the first schema. The controller knows.
            let response = client.call_any(CREATE_TOPICS_VERSION, &self.creation(true)).await.map_err(unanswered)?;
            return match exists_already(&response)? {
                true => Err(LogError::Transient("a broker's metadata is behind".to_owned())),
                false => Ok(None),
            };
        }
        ApiError::check(topic.error_code, None).map_err(refused)?;
        match &topic.partitions[..] {
            [partition] if partition.leader_id >= 0 => {
                Ok(Some(Leader { topic_id: TopicId::from_wire(topic.topic_id), broker: BrokerId(partition.leader_id) }))
            }
            [] | [_] => Err(LogError::Transient("_schemas has no leader".to_owned())),
            _ => Err(LogError::Permanent(
                "_schemas has several partitions: save its records, create it again with one, and copy them back"
                    .to_owned(),
            )),
        }
    }

    /// Checks every connection, because a cluster may mix releases.
    async fn open(&self, broker: BrokerId) -> Result<Connection, LogError> {
        let address = self.known.lock().addresses.get(&broker).cloned();
        let address = address.ok_or_else(|| LogError::Transient(format!("broker {broker} is not registered")))?;
        let connected = Connection::connect_with_security(&address, options(), &self.security).await;
        let mut connection =
            connected.map_err(|error| failure(&format!("cannot connect to broker {broker} at {address}"), &error))?;
        self.check_broker(&connection.call(API_VERSIONS_VERSION, &api_versions()).await?)?;
        Ok(connection)
    }

    /// A broker without the conditional append could let two registries give one id to different schemas.
    fn check_broker(&self, response: &ApiVersionsResponse) -> Result<(), LogError> {
        if !response.supported_features.iter().any(|feature| feature.name.as_str() == CONDITIONAL_APPEND) {
            return Err(LogError::Permanent(
                "a broker is Apache Kafka or an older Vltava, which cannot order this registry's changes: upgrade the \
                 brokers, or keep Confluent's registry"
                    .to_owned(),
            ));
        }
        let finalized = response.finalized_features.iter().find(|feature| feature.name.as_str() == SCHEMA_VERSION.name);
        let level = finalized.map_or(0, |feature| feature.max_version_level);
        self.known.lock().feature_level = level;
        if level < 1 {
            let advice = "the schema registry needs schema.version 1: run `vltava features upgrade`";
            return Err(LogError::Permanent(advice.to_owned()));
        }
        Ok(())
    }

    /// Asks a checked broker, which adds the topic's configs.
    async fn create_topic(&self) -> Result<(), LogError> {
        let brokers: Vec<BrokerId> = self.known.lock().addresses.keys().copied().collect();
        let mut last_error = LogError::Transient("no broker is registered".to_owned());
        for broker in brokers {
            match self.open(broker).await {
                Ok(mut connection) => {
                    return exists_already(&connection.call(CREATE_TOPICS_VERSION, &self.creation(false)).await?)
                        .map(drop);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn creation(&self, validate_only: bool) -> CreateTopicsRequest {
        let name = SCHEMAS_TOPIC.into();
        let replication_factor = self.replication_factor;
        let topics = vec![make!(CreatableTopic { name, num_partitions: 1, replication_factor })];
        make!(CreateTopicsRequest { topics, timeout_ms: CONTROLLER_TIMEOUT_MS, validate_only })
    }
}

impl Host for ClientHost {
    fn cluster_id(&self) -> String {
        self.known.lock().cluster_id.clone()
    }

    fn has_topic(&self) -> bool {
        self.known.lock().has_topic
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<Leader>, LogError>> {
        Box::pin(self.locate())
    }

    fn connect(&self, broker: BrokerId, _: Options) -> BoxFuture<'_, Result<Connection, LogError>> {
        Box::pin(self.open(broker))
    }

    /// The leader checks the topic's retention, at each append.
    fn prepare_write(&self) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async { if self.has_topic() { Ok(()) } else { self.create_topic().await } })
    }

    /// The brokers authorize this process, and it knows no users of its own.
    fn allows(&self, _: Requester<'_>, _: Operation, _: Option<&str>) -> bool {
        true
    }

    fn scram_credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
        None
    }

    fn feature_level(&self) -> i16 {
        self.known.lock().feature_level
    }

    /// The brokers' audit log has only this process's user, so the changes are logged here.
    fn is_audited(&self) -> bool {
        true
    }
}

fn options() -> Options {
    let client_id = CLIENT_ID.to_owned();
    Options { client_id, connect_timeout: CONNECT_TIMEOUT, timeout: REQUEST_TIMEOUT, ..Options::default() }
}

fn exists_already(response: &CreateTopicsResponse) -> Result<bool, LogError> {
    let topic = response.topics.first().ok_or(ClientError::Incomplete)?;
    match ApiError::check(topic.error_code, topic.error_message.as_ref()) {
        Ok(()) => Ok(false),
        Err(error) if error.code == ErrorCode::TopicAlreadyExists => Ok(true),
        // The factor is lowered to the number of brokers, so none is active yet.
        Err(error) if error.code == ErrorCode::InvalidReplicationFactor => Err(LogError::Transient(error.to_string())),
        Err(error) => Err(refused(error)),
    }
}

fn refused(error: ApiError) -> LogError {
    if error.code != ErrorCode::TopicAuthorizationFailed {
        return error.into();
    }
    LogError::Permanent("the registry's Kafka user needs READ, WRITE and CREATE on the topic _schemas".to_owned())
}

fn unanswered(error: ClientError) -> LogError {
    failure("no broker of kafkastore.bootstrap.servers answers", &error)
}

fn failure(what: &str, error: &ClientError) -> LogError {
    let cause = format!("{what}: {error}");
    if error.is_retriable() { LogError::Transient(cause) } else { LogError::Permanent(cause) }
}
