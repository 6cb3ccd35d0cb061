//! A node's static settings, parsed from Kafka's property names once at start-up.
//!
//! Parsing is pure: it takes the properties and the host name, and returns the settings or a list of problems. Topic
//! defaults such as `log.retention.hours` are not here. They are resolved per topic from [`BrokerConfig::properties`]
//! and the dynamic configs, because they can change while the broker runs. Types, defaults and bounds come from the
//! tables in [`vltava_metadata::configs`].

mod fallbacks;
mod legacy;
mod listeners;
mod protection;
mod quorum;
mod read;
mod reader;
mod replica_selector;
mod schema_registry;
mod security;
mod validation;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use vltava_metadata::ClusterImage;
use vltava_metadata::configs::Configs;
pub use vltava_metadata::configs::Values;
use vltava_types::BrokerId;
pub use vltava_types::Durability;

pub use replica_selector::ReplicaSelector;

pub use legacy::is_removed as is_removed_setting;
pub use listeners::{HostPort, Listener, SecurityProtocol};
use reader::Reader;
pub use schema_registry::SchemaRegistryListener;
pub use security::{CONSOLE_LISTENER_NAME, NodeListener};

/// The static settings of a node. They do not change while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `node.id`.
    pub node_id: BrokerId,
    /// `cluster.id`: the id that a new quorum takes, or that an existing one must have.
    pub cluster_id: Option<String>,
    pub roles: Roles,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The listeners that clients connect to, in the order of `listeners`. Empty for a controller-only node.
    pub listeners: Vec<Listener>,
    /// `inter.broker.listener.name`: the listener that is advertised to other brokers. Empty for a controller-only
    /// node.
    pub inter_broker_listener: String,
    /// The listener on which this node serves gRPC to other nodes: the first controller listener, or else the
    /// inter-broker listener. In the latter case it is also in `listeners` and serves both protocols.
    pub peer: Listener,
    pub quorum: QuorumSettings,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`; the first log directory by default.
    pub metadata_log_dir: PathBuf,
    /// `vltava.durability`, the default of topics that do not set it.
    pub durability: Durability,
    pub network: NetworkSettings,
    pub lifecycle: LifecycleSettings,
    pub storage: StorageSettings,
    pub replication: ReplicationSettings,
    pub topics: TopicSettings,
    pub groups: GroupSettings,
    pub producers: ProducerSettings,
    /// `vltava.http.listener`; `None` if it is set to an empty value.
    pub http: Option<HttpListener>,
    /// The effective static properties, for resolving dynamic configs and for DescribeConfigs (`STATIC_BROKER_CONFIG`).
    pub properties: BTreeMap<String, String>,
}

/// `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Hosts partitions and serves clients.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

/// The metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumSettings {
    /// `controller.quorum.voters`. A controller with no voters and no other node among its bootstrap servers forms a
    /// quorum of one.
    pub voters: BTreeMap<BrokerId, HostPort>,
    /// `controller.quorum.bootstrap.servers`: nodes to ask for the leader besides the voters.
    pub bootstrap_servers: Vec<HostPort>,
    /// `vltava.metadata.reserve.bytes`: disk space reserved for the metadata log in case its disk fills up.
    pub metadata_reserve_bytes: u64,
    /// `vltava.metadata.snapshot.interval.entries`: entries of the metadata log between two snapshots.
    pub snapshot_every: u64,
    /// `controller.quorum.election.timeout.ms`: a voter starts an election after this long without a leader. 500 by
    /// default, where Kafka has 1000.
    pub election_timeout: Duration,
}

/// Bounds on connections and requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkSettings {
    /// `socket.request.max.bytes`: a longer frame closes the connection.
    pub socket_request_max_bytes: usize,
    /// `connections.max.idle.ms`; `None` for never.
    pub connections_max_idle: Option<Duration>,
    /// `max.connections`.
    pub max_connections: usize,
    /// `max.connections.per.ip`.
    pub max_connections_per_ip: usize,
    /// `vltava.connection.max.requests.in.flight`: at this many requests in flight, the broker stops reading a
    /// connection.
    pub max_requests_in_flight: usize,
    /// `request.timeout.ms`, for requests to other brokers.
    pub request_timeout: Duration,
}

/// Registration, heartbeats and shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LifecycleSettings {
    /// `broker.heartbeat.interval.ms`; 500 by default, where Kafka has 2000.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`; 2000 by default, where Kafka has 9000. That spans four heartbeats. After a silent
    /// network partition, even a broker that was also the controller is replaced within three seconds.
    pub session_timeout: Duration,
    /// `controlled.shutdown.enable`.
    pub controlled_shutdown: bool,
    /// `vltava.controlled.shutdown.timeout.ms`: how long a shutdown waits for leadership to move before it proceeds
    /// anyway.
    pub controlled_shutdown_timeout: Duration,
    /// `min.insync.replicas`, if it is set. Heartbeats report it, and the controller decides the value that applies.
    pub min_insync_replicas: Option<i32>,
}

/// Log directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageSettings {
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_data_dir: usize,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_interval: Duration,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_offset_checkpoint_interval: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval: Duration,
    /// `vltava.scrub.interval.ms`: closed segments are read and checked again this often; `None` is never.
    pub scrub_interval: Option<Duration>,
    /// `vltava.scrub.bytes.per.second`.
    pub scrub_bytes_per_second: u64,
    /// `vltava.disk.reserve.bytes`: produce requests are refused while a log directory has less free space.
    pub disk_reserve_bytes: u64,
}

/// Followers and the ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationSettings {
    /// `replica.lag.time.max.ms`: a follower that was not caught up for this long leaves the ISR.
    pub replica_lag_time_max: Duration,
    /// `replica.fetch.response.max.bytes`: bytes in flight on one replica stream.
    pub replica_fetch_response_max_bytes: usize,
    /// `fetch.max.bytes`: the most that one fetch response carries.
    pub fetch_max_bytes: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_session_slots: usize,
    /// `replica.selector.class`: which replica consumers are sent to.
    pub replica_selector: ReplicaSelector,
    /// `auto.leader.rebalance.enable`.
    pub auto_leader_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`.
    pub leader_imbalance_check_interval: Duration,
    /// `leader.imbalance.per.broker.percentage`.
    pub leader_imbalance_per_broker_percentage: i32,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
}

/// Creating and deleting topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub delete_enabled: bool,
    /// `num.partitions`.
    pub default_partitions: i32,
    /// `default.replication.factor`, if it is set.
    pub default_replication_factor: Option<i16>,
}

/// Consumer groups and their topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout: Duration,
    /// `group.max.size`.
    pub max_size: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// `offsets.commit.timeout.ms`: how long a write to the offsets topic may wait for its replicas.
    pub offsets_commit_timeout: Duration,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`, clamped to the live brokers at creation.
    pub offsets_topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: i32,
    /// `offsets.load.buffer.size`.
    pub offsets_load_buffer_bytes: usize,
}

/// The listener for health probes and Prometheus (`vltava.http.listener`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpListener {
    pub address: HostPort,
    /// The setting was not given, so the broker starts without the listener if the port is in use.
    pub is_default: bool,
}

/// Idempotent producers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerSettings {
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
}

/// The parsed settings, with warnings for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadConfig {
    pub config: BrokerConfig,
    /// One line each.
    pub warnings: Vec<String>,
}

/// All problems that make the settings unusable, one line each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .problems.join("\n"))]
pub struct ConfigError {
    pub problems: Vec<String>,
}

impl BrokerConfig {
    /// Parses settings from Kafka's property names. `host_name` is advertised for a listener that binds all interfaces
    /// and has no advertised address.
    pub fn from_properties(properties: &BTreeMap<String, String>, host_name: &str) -> Result<ReadConfig, ConfigError> {
        let mut reader = Reader::new(properties.clone());
        fallbacks::replace_invalid_lenient_values(&mut reader);
        validation::check(&mut reader);
        legacy::translate(&mut reader);
        fallbacks::replace_unusable_values(&mut reader);
        let config = read::read(&mut reader, host_name);
        if let Some(config) = &config {
            security::check_node_listeners(&mut reader, config);
        }
        let (problems, mut warnings) = reader.finish();
        match config {
            Some(config) if problems.is_empty() => {
                warnings.extend(listeners::unreachable_address_warnings(&config));
                warnings.extend(legacy::zookeeper_warning(&config));
                Ok(ReadConfig { config, warnings })
            }
            _ => Err(ConfigError { problems }),
        }
    }

    /// Any static setting by name, typed, validated and with its default.
    #[must_use]
    pub const fn values(&self) -> Values<'_> {
        Values::new(&self.properties)
    }

    /// The static settings combined with the dynamic configs in `image`.
    #[must_use]
    pub const fn with_image<'a>(&'a self, image: &'a ClusterImage) -> Configs<'a> {
        Configs { image, broker_id: self.node_id, properties: &self.properties }
    }

    /// The client listener of this name.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }

    /// Whether gRPC shares its port with Kafka clients, so that the acceptor must distinguish them.
    #[must_use]
    pub fn peer_shares_client_port(&self) -> bool {
        self.listeners.iter().any(|listener| listener.name == self.peer.name)
    }

    /// Whether this node votes in the metadata quorum.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.quorum.voters.contains_key(&self.node_id)
    }
}

#[cfg(test)]
mod tests;
