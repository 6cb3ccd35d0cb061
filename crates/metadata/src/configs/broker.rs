//! The configs of a broker: the only source of their types, defaults and bounds.
//!
//! These defaults differ from Kafka's: `listeners`, `log.dir`, `node.id`, `process.roles`,
//! `broker.heartbeat.interval.ms`, `broker.session.timeout.ms` and `controller.quorum.election.timeout.ms`. Settings
//! that Vltava does not act on yet carry no documentation.

mod balancer;
mod consumer_groups;
mod remote_storage;
mod security;
mod share_groups;
mod streams_groups;
mod transactions;

use std::sync::LazyLock;

use super::define::Importance::{High, Low, Medium};
use super::define::{
    ConfigDef, DynamicScope, Valid, boolean, double, int, list, long, short, string, unset_class, unset_int,
    unset_list, unset_long, unset_string,
};

/// All broker configs, sorted by name.
pub(super) static TABLE: LazyLock<Vec<ConfigDef>> = LazyLock::new(|| {
    let mut table = [
        GENERAL,
        balancer::TABLE,
        consumer_groups::TABLE,
        remote_storage::TABLE,
        security::TABLE,
        share_groups::TABLE,
        streams_groups::TABLE,
        transactions::TABLE,
    ]
    .concat();
    table.sort_by_key(|config| config.name);
    table
});

/// Dynamic in Kafka, but read only at start-up here.
const NEED_RESTART: [&str; 5] = [
    "follower.fetch.last.tiered.offset.enable",
    "listener.security.protocol.map",
    "listeners",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

impl ConfigDef {
    /// Whether this broker config concerns encryption, authentication, authorization or a policy.
    #[must_use]
    pub fn is_security_setting(&self) -> bool {
        security::TABLE.iter().any(|config| config.name == self.name)
    }

    /// Whether this broker config takes effect under `name`, which may have a listener's prefix.
    #[must_use]
    pub fn is_honoured_as(&self, name: &str) -> bool {
        let is_per_listener = self.is_security_setting() || self.name == "max.connection.creation.rate";
        self.is_honoured && (self.name == name || is_per_listener)
    }

    /// Whether a running broker applies a change of this broker config.
    #[must_use]
    pub fn applies_without_restart(&self) -> bool {
        let needs_restart = NEED_RESTART.contains(&self.name) || self.is_security_setting();
        self.is_honoured && self.dynamic != DynamicScope::ReadOnly && !needs_restart
    }
}

const GENERAL: &[ConfigDef] = &[
    unset_list("advertised.listeners", High)
        .honoured()
        .doc("The addresses given to clients. Defaults to listeners."),
    int("alter.log.dirs.replication.quota.window.num", "11", Low),
    int("alter.log.dirs.replication.quota.window.size.seconds", "1", Low),
    boolean("auto.create.topics.enable", "true", High)
        .honoured()
        .doc("Whether asking for an unknown topic creates it."),
    boolean("auto.leader.rebalance.enable", "true", High)
        .honoured()
        .doc("Whether leadership returns to preferred replicas by itself."),
    int("background.threads", "10", High).at_least(1).cluster_wide(),
    int("broker.heartbeat.interval.ms", "500", Medium)
        .honoured()
        .doc("How often a broker sends a heartbeat to the controller."),
    int("broker.id", "-1", High).honoured().doc("The older name of node.id."),
    boolean("broker.id.generation.enable", "true", Medium),
    unset_string("broker.rack", Medium)
        .honoured()
        .doc("The broker's rack; replicas of a partition are spread over racks."),
    int("broker.session.timeout.ms", "2000", Medium).honoured().doc("A broker silent for this long is fenced; up to 5 s later while its heartbeats are often late. Use the same value on all nodes."),
    unset_class("client.quota.callback.class", Low),
    unset_string("cluster.id", High).honoured().doc("The id of a new cluster."),
    int("compression.gzip.level", "-1", Medium).valid(Valid::BetweenOr(1, 9, -1)).cluster_wide().honoured(),
    int("compression.lz4.level", "9", Medium).between(1, 17).cluster_wide(),
    string("compression.type", "producer", High)
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .cluster_wide()
        .honoured()
        .doc("The codec of topics that do not set one."),
    int("compression.zstd.level", "3", Medium).between(-131_072, 22).cluster_wide().honoured(),
    list("config.providers", "", Low).honoured().doc("The providers that resolve references in static settings."),
    int("connection.failed.authentication.delay.ms", "100", Low).honoured().doc("The delay before a failed login is reported."),
    long("connections.max.idle.ms", "600000", Medium).honoured().doc("An idle connection is closed after this long."),
    boolean("controlled.shutdown.enable", "true", Medium)
        .honoured()
        .doc("Whether leadership moves away before the broker stops."),
    unset_list("controller.listener.names", High).honoured().doc("The listeners for other nodes of the cluster."),
    long("controller.performance.always.log.threshold.ms", "2000", Medium).internal(),
    long("controller.performance.sample.period.ms", "60000", Medium).internal(),
    int("controller.quorum.append.linger.ms", "25", Medium),
    boolean("controller.quorum.auto.join.enable", "false", Low),
    list("controller.quorum.bootstrap.servers", "", High).honoured().doc("Where the quorum can be found."),
    int("controller.quorum.election.backoff.max.ms", "1000", High),
    int("controller.quorum.election.timeout.ms", "500", High)
        .at_least(0)
        .honoured()
        .doc("Without a leader for this long, a voter starts an election; up to 5 s later while heartbeats are often late."),
    int("controller.quorum.fetch.max.bytes", "1048576", Low),
    int("controller.quorum.fetch.snapshot.max.bytes", "1048576", Low),
    int("controller.quorum.fetch.timeout.ms", "2000", High),
    int("controller.quorum.request.timeout.ms", "2000", Medium),
    int("controller.quorum.retry.backoff.ms", "20", Low),
    list("controller.quorum.voters", "", High).honoured().doc("The voters of the metadata quorum, as id@host:port."),
    int("controller.quota.window.num", "11", Low)
        .at_least(1)
        .honoured()
        .doc("A client may use this many windows of its controller_mutation_rate at once."),
    int("controller.quota.window.size.seconds", "1", Low)
        .at_least(1)
        .honoured()
        .doc("The length of a window of controller_mutation_rate."),
    int("controller.socket.timeout.ms", "30000", Medium),
    list("cordoned.log.dirs", "", Medium).per_broker().honoured().doc("The log directories that get no new replicas, or * for all."),
    int("default.replication.factor", "1", Medium)
        .honoured()
        .doc("The replication factor of topics that are created without one. Unset, they get up to 3 replicas, and grow as brokers join."),
    int("delete.records.purgatory.purge.interval.requests", "1", Medium),
    boolean("delete.topic.enable", "true", High).honoured().doc("Whether topics can be deleted."),
    unset_list("early.start.listeners", High),
    int("fetch.max.bytes", "57671680", Medium).at_least(1024).honoured().doc("The maximum size of a fetch response."),
    int("fetch.purgatory.purge.interval.requests", "1000", Medium),
    long("follower.replication.throttled.rate", "9223372036854775807", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The bytes per second that all leaders together send to this broker's throttled, out-of-sync replicas."),
    int("group.initial.rebalance.delay.ms", "3000", Medium)
        .honoured()
        .doc("How long a new group waits for more members."),
    int("group.max.session.timeout.ms", "1800000", Medium).honoured().doc("The longest session a member may ask for."),
    int("group.max.size", "2147483647", Medium).at_least(1).honoured().doc("The maximum number of members of a group."),
    int("group.min.session.timeout.ms", "6000", Medium).honoured().doc("The shortest session a member may ask for."),
    int("initial.broker.registration.timeout.ms", "60000", Medium),
    unset_string("inter.broker.listener.name", Medium)
        .honoured()
        .doc("The listener that brokers use among themselves."),
    long("internal.metadata.delete.delay.millis", "60000", Low).internal(),
    unset_int("internal.metadata.log.segment.bytes", Low).internal(),
    int("internal.metadata.max.batch.size.in.bytes", "8388608", Low).internal(),
    int("kafka.metrics.polling.interval.secs", "10", Low),
    list("kafka.metrics.reporters", "", Low),
    long("leader.imbalance.check.interval.seconds", "300", High)
        .at_least(1)
        .honoured()
        .doc("How often the controller checks for leaders that are not preferred."),
    int("leader.imbalance.per.broker.percentage", "10", High)
        .honoured()
        .doc("The percentage of a broker's preferred partitions that others may lead before a rebalance."),
    long("leader.replication.throttled.rate", "9223372036854775807", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The bytes per second that this broker's throttled leaders may send to out-of-sync replicas."),
    string(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        Low,
    )
    .per_broker()
    .honoured()
    .doc("The protocol of each listener name."),
    list("listeners", "PLAINTEXT://localhost:9092", High)
        .valid(Valid::NotEmpty)
        .per_broker()
        .honoured()
        .doc("Where the broker listens, as name://host:port."),
    long("log.cleaner.backoff.ms", "15000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How long the cleaner pauses when no log is due."),
    long("log.cleaner.dedupe.buffer.size", "134217728", Medium)
        .cluster_wide()
        .honoured()
        .doc("Memory for the keys of the logs being compacted, shared by the cleaner threads."),
    long("log.cleaner.delete.retention.ms", "86400000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The minimum lifetime of a tombstone. It also stays until every replica has it."),
    boolean("log.cleaner.enable", "true", Medium).honoured().doc("Whether logs are compacted at all."),
    double("log.cleaner.io.buffer.load.factor", "0.9", Medium)
        .cluster_wide()
        .honoured()
        .doc("How full the dedupe buffer becomes, from 0 to 1."),
    int("log.cleaner.io.buffer.size", "524288", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How much the cleaner reads at once."),
    double("log.cleaner.io.max.bytes.per.second", "1.7976931348623157E308", Medium)
        .cluster_wide()
        .honoured()
        .doc("The I/O limit of all cleaner threads together."),
    long("log.cleaner.max.compaction.lag.ms", "9223372036854775807", Medium)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("A record is compacted at the latest after this long."),
    double("log.cleaner.min.cleanable.ratio", "0.5", Medium)
        .valid(Valid::Fraction(0.0, 1.0))
        .cluster_wide()
        .honoured()
        .doc("How much of a log must be uncompacted before it is compacted."),
    long("log.cleaner.min.compaction.lag.ms", "0", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("A record stays uncompacted at least this long."),
    int("log.cleaner.threads", "1", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How many logs are compacted at the same time."),
    list("log.cleanup.policy", "delete", Medium)
        .list_of(&["compact", "delete"])
        .cluster_wide()
        .honoured()
        .doc("What happens to old segments: delete, compact or both."),
    list("log.dir", "vltava-data", High).honoured().doc("The log directory; log.dirs takes precedence."),
    long("log.dir.failure.timeout.ms", "30000", Low),
    unset_list("log.dirs", High).honoured().doc("The directories that hold the logs."),
    long("log.flush.interval.messages", "9223372036854775807", High)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("A log is flushed to disk after this many records."),
    unset_long("log.flush.interval.ms", High).at_least(0).cluster_wide().honoured().doc("A log is flushed to disk after this long."),
    int("log.flush.offset.checkpoint.interval.ms", "60000", High)
        .at_least(0).honoured()
        .doc("How often recovery points are written, from which recovery after a crash begins."),
    long("log.flush.scheduler.interval.ms", "9223372036854775807", High).cluster_wide().honoured(),
    int("log.flush.start.offset.checkpoint.interval.ms", "60000", High)
        .at_least(0).honoured()
        .doc("How often log start offsets are checkpointed."),
    int("log.index.interval.bytes", "4096", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("An index entry is added after this many bytes of the log."),
    int("log.index.size.max.bytes", "10485760", Medium)
        .at_least(4)
        .cluster_wide()
        .honoured()
        .doc("The size of an index, which bounds its segment too."),
    long("log.initial.task.delay.ms", "30000", Low).internal(),
    long("log.message.timestamp.after.max.ms", "3600000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How far a record's timestamp may be ahead of the broker's clock."),
    long("log.message.timestamp.before.max.ms", "9223372036854775807", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How far a record's timestamp may be behind the broker's clock."),
    string("log.message.timestamp.type", "CreateTime", Medium)
        .one_of(&["CreateTime", "LogAppendTime"])
        .cluster_wide()
        .honoured()
        .doc("CreateTime or LogAppendTime."),
    boolean("log.preallocate", "false", Medium).cluster_wide(),
    long("log.retention.bytes", "-1", High)
        .cluster_wide()
        .honoured()
        .doc("The size above which a partition's oldest segments are deleted; -1 for no limit."),
    long("log.retention.check.interval.ms", "300000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often retention runs. On a disk that is short of space, it runs every second."),
    int("log.retention.hours", "168", High)
        .cluster_wide()
        .honoured()
        .doc("The age above which segments are deleted, unless log.retention.minutes is set."),
    unset_int("log.retention.minutes", High)
        .cluster_wide()
        .honoured()
        .doc("The age above which segments are deleted, unless log.retention.ms is set."),
    unset_long("log.retention.ms", High)
        .cluster_wide()
        .honoured()
        .doc("The age above which segments are deleted; -1 for no limit."),
    int("log.roll.hours", "168", High)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("The age at which a segment is rolled, unless log.roll.ms is set."),
    int("log.roll.jitter.hours", "0", High).at_least(0).cluster_wide().honoured(),
    unset_long("log.roll.jitter.ms", High).at_least(0).cluster_wide().honoured(),
    unset_long("log.roll.ms", High).at_least(1).cluster_wide().honoured().doc("The age at which a segment is rolled."),
    int("log.segment.bytes", "1073741824", High)
        .at_least(1 << 20)
        .cluster_wide()
        .honoured()
        .doc("The size of a segment."),
    long("log.segment.delete.delay.ms", "60000", High)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How long the files of a deleted segment stay, unless the disk needs their space."),
    int("max.connection.creation.rate", "2147483647", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("New client connections per second; further ones wait. With a listener's prefix, a limit for that listener."),
    int("max.connections", "2147483647", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The maximum number of connections of a broker."),
    int("max.connections.per.ip", "2147483647", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The maximum number of connections from one address."),
    string("max.connections.per.ip.overrides", "", Medium)
        .cluster_wide()
        .honoured()
        .doc("Limits that replace max.connections.per.ip for single IP addresses, as address:count,..."),
    int("max.decompressed.message.bytes", "2147483639", Medium)
        .between(1, 2_147_483_639)
        .cluster_wide()
        .honoured()
        .doc("The largest record in a compressed batch, after decompression."),
    int("max.incremental.fetch.session.cache.slots", "1000", Medium).at_least(0).honoured()
        .doc("The maximum number of incremental fetch sessions (KIP-227) that the broker keeps."),
    int("max.request.partition.size.limit", "2000", Medium),
    int("message.max.bytes", "1048588", High)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The largest record batch, as compressed."),
    unset_string("metadata.log.dir", High)
        .honoured()
        .doc("The directory of the metadata log; the first log directory by default."),
    long("metadata.log.max.record.bytes.between.snapshots", "20971520", High),
    long("metadata.log.max.snapshot.interval.ms", "3600000", High),
    int("metadata.log.segment.bytes", "1073741824", High),
    long("metadata.log.segment.ms", "604800000", High),
    int("metadata.max.idle.interval.ms", "500", Low),
    long("metadata.max.retention.bytes", "104857600", High),
    long("metadata.max.retention.ms", "604800000", High),
    list("metric.reporters", "org.apache.kafka.common.metrics.JmxReporter", Low).cluster_wide(),
    int("metrics.num.samples", "2", Low),
    string("metrics.recording.level", "INFO", Low),
    long("metrics.sample.window.ms", "30000", Low),
    int("min.insync.replicas", "1", High)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("With fewer in-sync replicas, writes with acks=all are refused. Unset, it is 2 for three or more replicas."),
    int("node.id", "1", High)
        .at_least(0)
        .honoured()
        .doc("This node's id, unique in the cluster."),
    int("num.io.threads", "8", High).at_least(1).cluster_wide(),
    int("num.network.threads", "3", High).at_least(1).cluster_wide(),
    int("num.partitions", "1", Medium)
        .at_least(1)
        .honoured()
        .doc("The default partition count of new topics."),
    int("num.recovery.threads.per.data.dir", "2", High)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("How many logs of a directory are recovered at once."),
    unset_int("num.replica.alter.log.dirs.threads", High),
    int("num.replica.fetchers", "1", High)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("The replica streams from each leader, if more than vltava.data.threads. At most 64 are used."),
    int("offset.metadata.max.bytes", "4096", High)
        .honoured()
        .doc("The maximum metadata size of one committed offset."),
    int("offsets.commit.timeout.ms", "5000", High).at_least(1).honoured()
        .doc("How long a write to the offsets topic may wait for its replicas."),
    int("offsets.load.buffer.size", "5242880", High).at_least(1).honoured()
        .doc("How much a group coordinator reads at a time while it loads a partition of the offsets topic."),
    long("offsets.retention.check.interval.ms", "600000", High).at_least(1).honoured()
        .doc("How often expired offsets are removed. The first check is within 30 seconds of a start, unless the interval exceeds a day."),
    int("offsets.retention.minutes", "10080", High)
        .at_least(1)
        .honoured()
        .doc("How long the offsets of an empty group stay."),
    int("offsets.topic.compression.codec", "0", High),
    int("offsets.topic.num.partitions", "50", High).at_least(1).honoured().doc("Partitions of __consumer_offsets."),
    short("offsets.topic.replication.factor", "3", High)
        .at_least(1)
        .honoured()
        .doc("Replicas of __consumer_offsets, at most the live brokers."),
    int("offsets.topic.segment.bytes", "104857600", High)
        .at_least(1)
        .honoured()
        .doc("The segment size of __consumer_offsets."),
    list("process.roles", "broker,controller", High)
        .list_of(&["broker", "controller"])
        .honoured()
        .doc("broker, controller or both."),
    int("producer.id.expiration.check.interval.ms", "600000", Low).at_least(1).internal(),
    int("producer.id.expiration.ms", "86400000", Low)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("How long a partition remembers an idle producer."),
    int("producer.purgatory.purge.interval.requests", "1000", Medium),
    long("queued.max.request.bytes", "-1", Medium)
        .honoured()
        .doc("The memory for requests that are being read or served. If not positive, a share of vltava.memory.bytes."),
    int("queued.max.requests", "500", High).at_least(1),
    int("quota.window.num", "11", Low).at_least(1).honoured().doc("A client may use one window fewer than this of its quota at once."),
    int("quota.window.size.seconds", "1", Low).at_least(1).honoured().doc("The length of a quota window."),
    long("remote.log.index.file.cache.total.size.bytes", "1073741824", Low).cluster_wide(),
    long("remote.log.index.file.cache.ttl.ms", "900000", Low).internal(),
    int("remote.log.manager.copier.thread.pool.size", "10", Medium).cluster_wide(),
    int("remote.log.manager.copy.quota.window.num", "11", Medium),
    int("remote.log.manager.copy.quota.window.size.seconds", "1", Medium),
    int("remote.log.manager.expiration.thread.pool.size", "10", Medium).cluster_wide(),
    int("remote.log.manager.fetch.quota.window.num", "11", Medium),
    int("remote.log.manager.fetch.quota.window.size.seconds", "1", Medium),
    int("remote.log.manager.follower.thread.pool.size", "2", Medium).cluster_wide(),
    long("remote.log.manager.task.retry.backoff.max.ms", "30000", Low).internal(),
    long("remote.log.manager.task.retry.backoff.ms", "500", Low).internal(),
    double("remote.log.manager.task.retry.jitter", "0.2", Low).internal(),
    int("remote.log.manager.thread.pool.size", "2", Medium),
    int("remote.log.metadata.custom.metadata.max.bytes", "128", Low),
    string(
        "remote.log.metadata.manager.class.name",
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
        Medium,
    ),
    unset_string("remote.log.metadata.manager.class.path", Medium),
    string("remote.log.metadata.manager.impl.prefix", "rlmm.config.", Medium),
    unset_string("remote.log.metadata.manager.listener.name", Medium),
    int("remote.log.reader.max.pending.tasks", "100", Medium),
    int("remote.log.reader.threads", "10", Medium).cluster_wide(),
    unset_string("remote.log.storage.manager.class.name", Medium),
    unset_string("remote.log.storage.manager.class.path", Medium),
    string("remote.log.storage.manager.impl.prefix", "rsm.config.", Medium),
    long("replica.alter.log.dirs.io.max.bytes.per.second", "9223372036854775807", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("How fast replicas that move to other log directories are copied, in bytes per second, all together."),
    int("replica.fetch.backoff.ms", "1000", Medium).at_least(0),
    int("replica.fetch.max.bytes", "1048576", Medium).at_least(0),
    int("replica.fetch.min.bytes", "1", High),
    int("replica.fetch.response.max.bytes", "10485760", Medium).at_least(0).honoured()
        .doc("The maximum bytes in flight on one replica stream."),
    int("replica.fetch.wait.max.ms", "500", High),
    long("replica.high.watermark.checkpoint.interval.ms", "5000", High).honoured()
        .doc("How often high watermarks are checkpointed."),
    long("replica.lag.time.max.ms", "30000", High)
        .honoured()
        .doc("A follower that was not caught up for this long leaves the ISR."),
    unset_string("replica.selector.class", Medium)
        .honoured()
        .doc("Which replica consumers read from: Kafka's RackAwareReplicaSelector, or else the leader."),
    int("replica.socket.receive.buffer.bytes", "65536", High),
    int("replica.socket.timeout.ms", "30000", High),
    int("replication.quota.window.num", "11", Low),
    int("replication.quota.window.size.seconds", "1", Low),
    int("request.timeout.ms", "30000", High).honoured().doc("How long a request to another node may take."),
    string("security.inter.broker.protocol", "PLAINTEXT", Medium)
        .one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
        .honoured()
        .doc("The protocol of the listener that brokers use among themselves, where inter.broker.listener.name is not set."),
    long("server.max.startup.time.ms", "9223372036854775807", Medium).internal(),
    int("share.coordinator.append.linger.ms", "-1", Medium),
    int("share.coordinator.cached.buffer.max.bytes", "1048588", Medium).cluster_wide(),
    int("share.coordinator.cold.partition.snapshot.interval.ms", "300000", Low).internal(),
    int("share.coordinator.load.buffer.size", "5242880", High),
    int("share.coordinator.snapshot.update.records.per.snapshot", "500", Medium),
    int("share.coordinator.state.topic.compression.codec", "0", High),
    short("share.coordinator.state.topic.min.isr", "2", High),
    int("share.coordinator.state.topic.num.partitions", "50", High),
    int("share.coordinator.state.topic.prune.interval.ms", "300000", Low).internal(),
    short("share.coordinator.state.topic.replication.factor", "3", High),
    int("share.coordinator.state.topic.segment.bytes", "104857600", High),
    int("share.coordinator.threads", "1", Medium),
    int("share.coordinator.write.timeout.ms", "5000", High),
    int("share.fetch.purgatory.purge.interval.requests", "1000", Medium),
    long("socket.connection.setup.timeout.max.ms", "30000", Medium),
    long("socket.connection.setup.timeout.ms", "10000", Medium),
    int("socket.listen.backlog.size", "50", Medium),
    int("socket.receive.buffer.bytes", "102400", High),
    int("socket.request.max.bytes", "104857600", High).at_least(1).honoured().doc("The largest request."),
    int("socket.send.buffer.bytes", "102400", High),
    int("telemetry.max.bytes", "1048576", Low),
    boolean("unclean.leader.election.enable", "false", High)
        .cluster_wide()
        .honoured()
        .doc("Whether a replica that may lack committed records can become leader."),
    long("unclean.leader.election.interval.ms", "300000", Medium).internal(),
    boolean("unstable.api.versions.enable", "false", High).internal(),
    boolean("unstable.feature.versions.enable", "false", High).internal(),
    int("vltava.connection.max.requests.in.flight", "64", Medium)
        .at_least(1)
        .honoured()
        .doc("The broker stops reading a connection that has this many requests in flight."),
    string("vltava.console.connect.url", "", Low)
        .honoured()
        .doc("The REST API of a Connect worker whose connectors the console manages, as http://host:port."),
    string("vltava.console.enable", "auto", Medium)
        .one_of(&["auto", "true", "false"])
        .honoured()
        .doc("Whether vltava.http.listener serves the web console. With auto, only if it is bound to loopback."),
    list("vltava.console.hosts", "", Low)
        .honoured()
        .doc("Further host names under which browsers may open the console, such as a proxy's."),
    string("vltava.console.listener.name", "", Low)
        .honoured()
        .doc("The client listener that the console connects to. By default a SASL listener, or else the inter-broker one."),
    boolean("vltava.console.read.only", "false", Low)
        .honoured()
        .doc("Whether the console refuses every change, whatever the user's ACLs allow."),
    long("vltava.controlled.shutdown.timeout.ms", "10000", Medium)
        .at_least(0)
        .honoured()
        .doc("How long leadership may take to move away before the process ends anyway."),
    int("vltava.data.threads", "0", Medium)
        .between(0, 256)
        .honoured()
        .doc("The threads for client connections and replica streams. With 0, one less than the cores, from 1 to 16."),
    boolean("vltava.import.kafka", "false", Medium)
        .honoured()
        .doc("Whether a start takes over directories of a stopped Apache Kafka node. Otherwise it refuses them."),
    list("vltava.import.leave.behind", "", Low)
        .honoured()
        .doc("What an import goes on without, of queues, tiered-segments, delegation-tokens, missing-records and replica-differences."),
    list("vltava.import.lost.nodes", "", Low)
        .honoured()
        .doc("The ids of Kafka's nodes whose disks are gone for good, so that an import does not wait for them."),
    boolean("vltava.io.uring.enable", "true", Low)
        .honoured()
        .doc("Has no effect. A thread commits the journal."),
    boolean("vltava.write.buffer.enable", "true", Low)
        .honoured()
        .doc("Whether small appends reach their segments in large pieces, which reserves 64 MiB in each log directory."),
    unset_string("vltava.journal.dir", Medium)
        .honoured()
        .doc("A directory on a volume of its own for the journals of all log directories. By default each holds its own."),
    long("vltava.disk.reserve.bytes", "67108864", Medium)
        .at_least(0)
        .honoured()
        .doc("Produce requests are refused while a log directory has less free space."),
    long("vltava.set.aside.retention.ms", "604800000", Low)
        .at_least(-1)
        .honoured()
        .doc("The running time for which replaced set-aside data is kept. -1 is unlimited."),
    long("vltava.set.aside.last.copy.retention.ms", "-1", Low)
        .at_least(-1)
        .honoured()
        .doc("The running time for which set-aside data that may be the last copy is kept. -1 is unlimited."),
    long("vltava.set.aside.max.bytes", "10737418240", Low)
        .at_least(-1)
        .honoured()
        .doc("Replaced set-aside data is deleted while a log directory has more set aside. -1 is unlimited."),
    string("vltava.durability", "flush", High)
        .one_of(&["flush", "page-cache"])
        .cluster_wide()
        .honoured()
        .doc("Whether a replica acknowledges a batch once it is on disk, or once it is in the page cache."),
    string("vltava.http.listener", "localhost:9644", Medium)
        .honoured()
        .doc("Where /livez, /readyz, /metrics and the console are served, as host:port. Empty disables them."),
    unset_string("vltava.audit.log.file", Medium)
        .honoured()
        .doc("The file that gets the audit log, as JSON lines. Without one, audit events go to standard error."),
    long("vltava.audit.log.max.bytes", "104857600", Low)
        .at_least(65536)
        .honoured()
        .doc("The audit log file is rotated before it exceeds this size."),
    int("vltava.audit.log.max.files", "10", Low)
        .at_least(2)
        .honoured()
        .doc("How many audit log files are kept, including the current one."),
    long("vltava.log.cleanup.paused.until.ms", "0", Low)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("No retention or compaction runs before this Unix time. A recovery of the quorum sets it."),
    long("vltava.memory.bytes", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The memory that a broker divides among its pools, at least 256 MiB. 0 is the limit of its container, or the machine's memory."),
    long("vltava.metadata.reserve.bytes", "16777216", Medium)
        .at_least(0)
        .honoured()
        .doc("Disk space reserved so that the metadata log stays writable on a full disk."),
    long("vltava.metadata.snapshot.interval.entries", "5000", Low)
        .at_least(1)
        .honoured()
        .doc("The number of metadata log entries between snapshots."),
    boolean("vltava.metrics.kafka.names.enable", "true", Low)
        .honoured()
        .doc("Whether /metrics also has the kafka_* names that Kafka's dashboards and alerts use."),
    list("vltava.metrics.kafka.names.extra", "", Low)
        .list_of(&["bitnami", "confluent", "grafana"])
        .honoured()
        .doc("Further spellings of the kafka_* names, for the dashboards of bitnami, confluent or grafana."),
    long("vltava.request.max.memory.bytes", "268435456", Medium)
        .at_least(16_777_216)
        .honoured()
        .doc("A request that would take more memory to serve is refused. All large requests together take at most twice this. If unset, at most an eighth of vltava.memory.bytes."),
    string("vltava.schema.registry.listener", "", Medium)
        .honoured()
        .doc("Where this broker serves the schema registry, as host:port. Empty disables it."),
    string("vltava.schema.registry.listener.name", "", Low)
        .honoured()
        .doc("The client listener whose TLS and SASL settings the schema registry uses. By default the most secure one."),
    long("vltava.scrub.bytes.per.second", "4194304", Low)
        .at_least(1)
        .honoured()
        .doc("How fast closed segments are read again to detect corruption. Unless set, it rises with the stored data."),
    long("vltava.scrub.interval.ms", "604800000", Low)
        .at_least(0)
        .honoured()
        .doc("How often closed segments are read again to detect corruption. 0 is never."),
];
