//! Builds a [`BrokerConfig`] from validated properties.

use std::path::PathBuf;
use std::time::Duration;

use vltava_metadata::balancer::{CORDONED_LOG_DIRS, check_cordoned};
use vltava_types::BrokerId;

use crate::listeners::{
    HostPort, client_listeners, controller_listener_names, parse_listeners, peer_listener, read_inter_broker_listener,
    security_protocols,
};
use crate::quorum::{read_quorum, read_voters};
use crate::reader::Reader;
use crate::{
    BrokerConfig, Durability, GroupSettings, HttpListener, LifecycleSettings, NetworkSettings, ProducerSettings,
    ReplicaSelector, ReplicationSettings, Roles, StorageSettings, TopicSettings, Values,
};

/// Reads every setting, so that all problems are reported together. `None` if a problem leaves no usable value.
pub(super) fn read(reader: &mut Reader, host_name: &str) -> Option<BrokerConfig> {
    let node_id = read_node_id(reader);
    let voters = read_voters(reader);
    let roles = read_roles(reader, voters.is_empty() || voters.contains_key(&node_id));
    let protocols = security_protocols(reader);
    let bound = parse_listeners(reader, "listeners");
    let advertised = parse_listeners(reader, "advertised.listeners");
    let controller_names = controller_listener_names(reader);
    let listeners = client_listeners(reader, &bound, &advertised, &controller_names, &protocols, host_name);
    let inter_broker_listener = read_inter_broker_listener(reader, roles, &listeners);
    let peer = peer_listener(
        reader,
        &bound,
        &advertised,
        &controller_names,
        listeners.iter().find(|listener| listener.name == inter_broker_listener),
        voters.get(&node_id),
        host_name,
    );
    let own_hosts = [host_name, host_name.split('.').next().unwrap_or(host_name)];
    let quorum = read_quorum(reader, node_id, roles, voters, peer.as_ref(), &own_hosts);
    if roles.broker && listeners.is_empty() {
        reader.problem("listeners names no listener for clients, but process.roles contains broker".to_owned());
    }
    let log_dirs = read_log_dirs(reader);
    if let Err(problem) = check_cordoned(&reader.values().list(CORDONED_LOG_DIRS).join(","), &log_dirs) {
        reader.problem(problem);
    }
    if reader.values().text("vltava.journal.dir").is_some_and(|path| log_dirs.contains(&path.into())) {
        reader.problem("vltava.journal.dir must not be one of log.dirs".to_owned());
    }
    let metadata_log_dir = reader.values().text("metadata.log.dir").map_or_else(|| log_dirs[0].clone(), PathBuf::from);
    Some(BrokerConfig {
        node_id,
        cluster_id: reader.values().text("cluster.id"),
        roles,
        rack: reader.values().text("broker.rack"),
        listeners: if roles.broker { listeners } else { Vec::new() },
        inter_broker_listener,
        peer: peer?,
        quorum,
        log_dirs,
        metadata_log_dir,
        durability: read_durability(reader.values()),
        network: read_network(reader.values()),
        lifecycle: read_lifecycle(reader.values()),
        storage: read_storage(reader.values()),
        replication: read_replication(reader),
        topics: read_topics(reader.values()),
        groups: read_groups(reader),
        http: read_http(reader),
        producers: ProducerSettings { producer_id_expiration: reader.values().millis("producer.id.expiration.ms") },
        properties: reader.properties.clone(),
    })
}

/// `node.id`, or else `broker.id`, where -1 means unset.
fn read_node_id(reader: &mut Reader) -> BrokerId {
    let node_id = reader.values().int("node.id");
    let broker_id = reader.values().int("broker.id");
    if broker_id == -1 || broker_id == node_id {
        return BrokerId(node_id);
    }
    if reader.raw("node.id").is_some() {
        reader.warning(format!("broker.id={broker_id} is ignored because node.id={node_id} is set"));
        return BrokerId(node_id);
    }
    if broker_id < 0 {
        reader.problem("broker.id must not be negative".to_owned());
    }
    BrokerId(broker_id)
}

/// If `process.roles` is unset, the roles follow from the voters. Members of a StatefulSet can then share their
/// settings: those listed as voters are controllers too, and those added later are brokers only.
fn read_roles(reader: &mut Reader, may_vote: bool) -> Roles {
    let named = reader.values().list("process.roles");
    let has = |role: &str| named.iter().any(|named| named == role);
    let is_set = reader.raw("process.roles").is_some();
    let roles = Roles { broker: has("broker"), controller: has("controller") && (is_set || may_vote) };
    if !roles.broker && !roles.controller {
        reader.problem("process.roles must name broker, controller, or both".to_owned());
    }
    roles
}

fn read_http(reader: &mut Reader) -> Option<HttpListener> {
    let name = "vltava.http.listener";
    let is_default = reader.raw(name).is_none();
    let text = reader.values().text(name)?;
    let address = HostPort::parse(&text);
    if address.is_none() {
        reader.problem(format!("{name} is {text:?}; it is written host:port"));
    }
    Some(HttpListener { address: address?, is_default })
}

/// `log.dirs`, or `log.dir`, or `./vltava-data`. Never empty.
fn read_log_dirs(reader: &mut Reader) -> Vec<PathBuf> {
    let single = reader.values().list("log.dir");
    let several = reader.values().list("log.dirs");
    let mut directories: Vec<PathBuf> = Vec::new();
    for directory in if several.is_empty() { single } else { several } {
        let directory = PathBuf::from(directory);
        if directories.contains(&directory) {
            reader.problem(format!("log.dirs names {} twice", directory.display()));
        } else {
            directories.push(directory);
        }
    }
    if directories.is_empty() {
        reader.problem("log.dirs is empty: name at least one directory".to_owned());
        directories.push(PathBuf::new());
    }
    directories
}

fn read_durability(values: Values<'_>) -> Durability {
    let is_cached = values.text("vltava.durability").is_some_and(|mode| mode == "page-cache");
    if is_cached { Durability::PageCache } else { Durability::Flush }
}

fn read_network(values: Values<'_>) -> NetworkSettings {
    NetworkSettings {
        socket_request_max_bytes: values.size("socket.request.max.bytes"),
        connections_max_idle: u64::try_from(values.long("connections.max.idle.ms")).ok().map(Duration::from_millis),
        max_connections: values.size("max.connections"),
        max_connections_per_ip: values.size("max.connections.per.ip"),
        max_requests_in_flight: values.size("vltava.connection.max.requests.in.flight"),
        request_timeout: values.millis("request.timeout.ms"),
    }
}

fn read_lifecycle(values: Values<'_>) -> LifecycleSettings {
    LifecycleSettings {
        heartbeat_interval: values.millis("broker.heartbeat.interval.ms"),
        session_timeout: values.millis("broker.session.timeout.ms"),
        controlled_shutdown: values.boolean("controlled.shutdown.enable"),
        controlled_shutdown_timeout: values.millis("vltava.controlled.shutdown.timeout.ms"),
        min_insync_replicas: values.is_set("min.insync.replicas").then(|| values.int("min.insync.replicas")),
    }
}

fn read_storage(values: Values<'_>) -> StorageSettings {
    StorageSettings {
        recovery_threads_per_data_dir: values.size("num.recovery.threads.per.data.dir"),
        retention_check_interval: values.millis("log.retention.check.interval.ms"),
        recovery_point_checkpoint_interval: values.millis("log.flush.offset.checkpoint.interval.ms"),
        log_start_offset_checkpoint_interval: values.millis("log.flush.start.offset.checkpoint.interval.ms"),
        high_watermark_checkpoint_interval: values.millis("replica.high.watermark.checkpoint.interval.ms"),
        scrub_interval: Some(values.millis("vltava.scrub.interval.ms")).filter(|time| !time.is_zero()),
        scrub_bytes_per_second: values.unsigned("vltava.scrub.bytes.per.second"),
        disk_reserve_bytes: values.unsigned("vltava.disk.reserve.bytes"),
    }
}

fn read_replica_selector(reader: &mut Reader) -> ReplicaSelector {
    let Some(class) = reader.values().text("replica.selector.class") else {
        return ReplicaSelector::Leader;
    };
    ReplicaSelector::from_class(&class).unwrap_or_else(|| {
        reader.problem(format!(
            "replica.selector.class names {class}; only org.apache.kafka.common.replica.RackAwareReplicaSelector and \
             org.apache.kafka.common.replica.LeaderSelector are known"
        ));
        ReplicaSelector::Leader
    })
}

fn read_replication(reader: &mut Reader) -> ReplicationSettings {
    let replica_selector = read_replica_selector(reader);
    let values = reader.values();
    ReplicationSettings {
        replica_lag_time_max: values.millis("replica.lag.time.max.ms"),
        replica_fetch_response_max_bytes: values.size("replica.fetch.response.max.bytes"),
        fetch_max_bytes: values.size("fetch.max.bytes"),
        fetch_session_slots: values.size("max.incremental.fetch.session.cache.slots"),
        replica_selector,
        auto_leader_rebalance: values.boolean("auto.leader.rebalance.enable"),
        leader_imbalance_check_interval: Duration::from_secs(
            values.unsigned("leader.imbalance.check.interval.seconds"),
        ),
        leader_imbalance_per_broker_percentage: values.int("leader.imbalance.per.broker.percentage"),
        unclean_leader_election: values.boolean("unclean.leader.election.enable"),
    }
}

fn read_topics(values: Values<'_>) -> TopicSettings {
    TopicSettings {
        auto_create: values.boolean("auto.create.topics.enable"),
        delete_enabled: values.boolean("delete.topic.enable"),
        default_partitions: values.int("num.partitions"),
        default_replication_factor: values
            .is_set("default.replication.factor")
            .then(|| values.short("default.replication.factor")),
    }
}

fn read_groups(reader: &mut Reader) -> GroupSettings {
    let values = reader.values();
    let settings = GroupSettings {
        initial_rebalance_delay: values.millis("group.initial.rebalance.delay.ms"),
        min_session_timeout: values.millis("group.min.session.timeout.ms"),
        max_session_timeout: values.millis("group.max.session.timeout.ms"),
        max_size: values.size("group.max.size"),
        offset_metadata_max_bytes: values.size("offset.metadata.max.bytes"),
        offsets_retention: Duration::from_mins(values.unsigned("offsets.retention.minutes")),
        offsets_retention_check_interval: values.millis("offsets.retention.check.interval.ms"),
        offsets_commit_timeout: values.millis("offsets.commit.timeout.ms"),
        offsets_topic_partitions: values.int("offsets.topic.num.partitions"),
        offsets_topic_replication_factor: values.short("offsets.topic.replication.factor"),
        offsets_topic_segment_bytes: values.int("offsets.topic.segment.bytes"),
        offsets_load_buffer_bytes: values.size("offsets.load.buffer.size"),
    };
    if settings.max_session_timeout < settings.min_session_timeout {
        reader.warning(
            "group.max.session.timeout.ms is below group.min.session.timeout.ms: no consumer can join".to_owned(),
        );
    }
    settings
}
