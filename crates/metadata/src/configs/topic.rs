//! The configs of a topic.

use super::copy_class::CopyClass;
use super::define::Importance::{Low, Medium};
use super::define::{
    BrokerSynonym, ConfigDef, Valid, boolean, double, in_hours, in_minutes, int, list, long, same_unit, string,
};

/// The broker synonyms of a topic config.
macro_rules! from {
    ($($synonym:expr),+) => {{
        const SYNONYMS: &[BrokerSynonym] = &[$($synonym),+];
        SYNONYMS
    }};
}

const STRATEGIES: &[&str] = &["TopicNameStrategy", "RecordNameStrategy", "TopicRecordNameStrategy"];

const STRATEGY_CLASSES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// [`DEFINITIONS`] without their classes.
pub(super) const TABLE: &[ConfigDef] = &{
    let mut table = [DEFINITIONS[0].0; DEFINITIONS.len()];
    let mut index = 0;
    while index < table.len() {
        table[index] = DEFINITIONS[index].0;
        index += 1;
    }
    table
};

/// In alphabetical order.
pub(super) const DEFINITIONS: &[(ConfigDef, CopyClass)] = &[
    list("cleanup.policy", "delete", Medium)
        .list_of(&["compact", "delete"])
        .synonyms(from![same_unit("log.cleanup.policy")])
        .honoured()
        .doc("What happens to old segments: deleted by time and size, or compacted to the last record of each key.")
        .copied_as(CopyClass::CleanupPolicy),
    int("compression.gzip.level", "-1", Medium)
        .valid(Valid::BetweenOr(1, 9, -1))
        .synonyms(from![same_unit("compression.gzip.level")])
        .honoured()
        .doc("The level if compression.type is gzip.")
        .copied_as(CopyClass::Ordinary),
    int("compression.lz4.level", "9", Medium)
        .between(1, 17)
        .synonyms(from![same_unit("compression.lz4.level")])
        .doc("The level if compression.type is lz4.")
        .copied_as(CopyClass::Ordinary),
    string("compression.type", "producer", Medium)
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .synonyms(from![same_unit("compression.type")])
        .honoured()
        .doc("The codec of the topic's batches; producer keeps what the producer chose.")
        .copied_as(CopyClass::Appends),
    int("compression.zstd.level", "3", Medium)
        .between(-131_072, 22)
        .synonyms(from![same_unit("compression.zstd.level")])
        .honoured()
        .doc("The level if compression.type is zstd.")
        .copied_as(CopyClass::Ordinary),
    boolean("confluent.key.schema.validation", "false", Low)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.key.schema.validation.")
        .copied_as(CopyClass::Ordinary),
    string("confluent.key.subject.name.strategy", STRATEGY_CLASSES[0], Low)
        .one_of(STRATEGY_CLASSES)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.key.subject.name.strategy.")
        .copied_as(CopyClass::Ordinary),
    boolean("confluent.value.schema.validation", "false", Low)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.value.schema.validation.")
        .copied_as(CopyClass::Ordinary),
    string("confluent.value.subject.name.strategy", STRATEGY_CLASSES[0], Low)
        .one_of(STRATEGY_CLASSES)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.value.subject.name.strategy.")
        .copied_as(CopyClass::Ordinary),
    long("delete.retention.ms", "86400000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.cleaner.delete.retention.ms")])
        .honoured()
        .doc("The minimum lifetime of a tombstone. It also stays until every replica has it.")
        .copied_as(CopyClass::Compaction),
    boolean("errors.deadletterqueue.group.enable", "false", Medium)
        .honoured()
        .doc("Lets share groups write their dead letters to the topic.")
        .copied_as(CopyClass::Ordinary),
    long("file.delete.delay.ms", "60000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.segment.delete.delay.ms")])
        .honoured()
        .doc("How long the files of a deleted segment stay, unless the disk needs their space.")
        .copied_as(CopyClass::Ordinary),
    long("flush.messages", "9223372036854775807", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.flush.interval.messages")])
        .honoured()
        .doc("The log is flushed to disk after this many records.")
        .copied_as(CopyClass::Ordinary),
    long("flush.ms", "9223372036854775807", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.flush.interval.ms"), same_unit("log.flush.scheduler.interval.ms")])
        .honoured()
        .doc("The log is flushed to disk after this long.")
        .copied_as(CopyClass::Ordinary),
    list("follower.replication.throttled.replicas", "", Medium)
        .valid(Valid::ThrottledReplicas)
        .honoured()
        .doc(
            "Replicas (partition:broker,... or *) that are sent, until they are in sync, no more than the broker's \
               follower.replication.throttled.rate.",
        )
        .copied_as(CopyClass::Placement),
    int("index.interval.bytes", "4096", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.index.interval.bytes")])
        .honoured()
        .doc("An index entry is added after this many bytes of the log.")
        .copied_as(CopyClass::Ordinary),
    list("leader.replication.throttled.replicas", "", Medium)
        .valid(Valid::ThrottledReplicas)
        .honoured()
        .doc(
            "Leaders (partition:broker,... or *) that send to replicas that are not in sync no more than the broker's \
               leader.replication.throttled.rate.",
        )
        .copied_as(CopyClass::Placement),
    long("local.retention.bytes", "-2", Medium)
        .at_least(-2)
        .synonyms(from![same_unit("log.local.retention.bytes")])
        .honoured()
        .doc("How much of a tiered partition stays on local disk; -2 is retention.bytes.")
        .copied_as(CopyClass::LocalTier),
    long("local.retention.ms", "-2", Medium)
        .at_least(-2)
        .synonyms(from![same_unit("log.local.retention.ms")])
        .honoured()
        .doc("How long a tiered partition's segments stay on local disk; -2 is retention.ms.")
        .copied_as(CopyClass::LocalTier),
    long("max.compaction.lag.ms", "9223372036854775807", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.cleaner.max.compaction.lag.ms")])
        .honoured()
        .doc("A record is compacted at the latest after this long.")
        .copied_as(CopyClass::Compaction),
    int("max.decompressed.message.bytes", "2147483639", Medium)
        .between(1, 2_147_483_639)
        .synonyms(from![same_unit("max.decompressed.message.bytes")])
        .honoured()
        .doc("The largest record that a producer may send in a compressed batch, after decompression.")
        .copied_as(CopyClass::Ordinary),
    int("max.message.bytes", "1048588", Medium)
        .at_least(0)
        .synonyms(from![same_unit("message.max.bytes")])
        .honoured()
        .doc("The largest record batch, as compressed.")
        .copied_as(CopyClass::Appends),
    long("message.timestamp.after.max.ms", "3600000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.message.timestamp.after.max.ms")])
        .honoured()
        .doc("How far a record's timestamp may be ahead of the broker's clock.")
        .copied_as(CopyClass::Appends),
    long("message.timestamp.before.max.ms", "9223372036854775807", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.message.timestamp.before.max.ms")])
        .honoured()
        .doc("How far a record's timestamp may be behind the broker's clock.")
        .copied_as(CopyClass::Appends),
    string("message.timestamp.type", "CreateTime", Medium)
        .one_of(&["CreateTime", "LogAppendTime"])
        .synonyms(from![same_unit("log.message.timestamp.type")])
        .honoured()
        .doc("Whether a record's timestamp is when the producer made it or when the leader appended it.")
        .copied_as(CopyClass::Appends),
    double("min.cleanable.dirty.ratio", "0.5", Medium)
        .valid(Valid::Fraction(0.0, 1.0))
        .synonyms(from![same_unit("log.cleaner.min.cleanable.ratio")])
        .honoured()
        .doc("How much of a log must be uncompacted before it is compacted.")
        .copied_as(CopyClass::Ordinary),
    long("min.compaction.lag.ms", "0", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.cleaner.min.compaction.lag.ms")])
        .honoured()
        .doc("A record stays uncompacted at least this long.")
        .copied_as(CopyClass::Compaction),
    int("min.insync.replicas", "1", Medium)
        .at_least(1)
        .synonyms(from![same_unit("min.insync.replicas")])
        .honoured()
        .doc("With fewer in-sync replicas, writes with acks=all are refused and the high watermark stays. Unset, it is 2 for three or more replicas.")
        .copied_as(CopyClass::Ordinary),
    boolean("preallocate", "false", Medium)
        .synonyms(from![same_unit("log.preallocate")])
        .doc("Whether a segment's file has its full size from the start.")
        .copied_as(CopyClass::Ordinary),
    long("remote.copy.lag.bytes", "-1", Medium)
        .at_least(-1)
        .synonyms(from![same_unit("log.remote.copy.lag.bytes")])
        .honoured()
        .doc("Delays the upload of a tiered partition's segments, by size.")
        .copied_as(CopyClass::LocalTier),
    long("remote.copy.lag.ms", "0", Medium)
        .at_least(-1)
        .synonyms(from![same_unit("log.remote.copy.lag.ms")])
        .honoured()
        .doc("Delays the upload of a tiered partition's segments, by time.")
        .copied_as(CopyClass::LocalTier),
    boolean("remote.log.copy.disable", "false", Medium)
        .honoured()
        .doc("Stops copying a tiered topic.")
        .copied_as(CopyClass::Local),
    boolean("remote.log.delete.on.disable", "false", Medium)
        .honoured()
        .doc("Deletes remote data when tiering is disabled.")
        .copied_as(CopyClass::RemoteDeletion),
    boolean("remote.storage.enable", "false", Medium)
        .honoured()
        .doc("Whether the topic's segments are uploaded to the object store.")
        .copied_as(CopyClass::Local),
    long("retention.bytes", "-1", Medium)
        .synonyms(from![same_unit("log.retention.bytes")])
        .honoured()
        .doc("The size above which a partition's oldest segments are deleted; -1 for no limit.")
        .copied_as(CopyClass::Retention),
    long("retention.ms", "604800000", Medium)
        .at_least(-1)
        .synonyms(from![
            same_unit("log.retention.ms"),
            in_minutes("log.retention.minutes"),
            in_hours("log.retention.hours")
        ])
        .honoured()
        .doc("The age above which segments are deleted; -1 for no limit.")
        .copied_as(CopyClass::Retention),
    int("segment.bytes", "1073741824", Medium)
        .at_least(1 << 20)
        .synonyms(from![same_unit("log.segment.bytes")])
        .honoured()
        .doc("The size of a segment.")
        .copied_as(CopyClass::Ordinary),
    int("segment.index.bytes", "10485760", Medium)
        .at_least(4)
        .synonyms(from![same_unit("log.index.size.max.bytes")])
        .honoured()
        .doc("The size of an index, which bounds its segment too.")
        .copied_as(CopyClass::Ordinary),
    long("segment.jitter.ms", "0", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.roll.jitter.ms"), in_hours("log.roll.jitter.hours")])
        .honoured()
        .doc("How much earlier, at random, a segment may be rolled, so that not all roll at once.")
        .copied_as(CopyClass::Ordinary),
    long("segment.ms", "604800000", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.roll.ms"), in_hours("log.roll.hours")])
        .honoured()
        .doc("The age at which a segment is rolled even if it is not full.")
        .copied_as(CopyClass::Ordinary),
    boolean("unclean.leader.election.enable", "false", Medium)
        .synonyms(from![same_unit("unclean.leader.election.enable")])
        .honoured()
        .doc("Whether a replica that may lack committed records can become leader when no other is left.")
        .copied_as(CopyClass::Ordinary),
    boolean("vltava.backup.exclude", "false", Low)
        .honoured()
        .doc("Whether backup points leave this topic out. They always include _schemas.")
        .copied_as(CopyClass::Ordinary),
    string("vltava.durability", "flush", Low)
        .one_of(&["flush", "page-cache"])
        .synonyms(from![same_unit("vltava.durability")])
        .honoured()
        .doc("Whether a replica acknowledges a batch once it is on disk, or once it is in the page cache.")
        .copied_as(CopyClass::Local),
    boolean("vltava.key.schema.validation", "false", Low)
        .honoured()
        .doc("Whether the leader refuses a record whose key has no schema id that is registered under its subject.")
        .copied_as(CopyClass::Ordinary),
    string("vltava.key.subject.name.strategy", "TopicNameStrategy", Low)
        .one_of(STRATEGIES)
        .honoured()
        .doc("How schema validation derives the subject of a key.")
        .copied_as(CopyClass::Ordinary),
    list("vltava.leader.racks", "", Low)
        .synonyms(from![same_unit("vltava.balancer.leader.racks")])
        .honoured()
        .doc("The racks that should lead, the most preferred first. The balancer orders the replicas by them.")
        .copied_as(CopyClass::Local),
    boolean("vltava.schema.registry.deletable", "false", Low)
        .honoured()
        .doc("Whether a broker that serves the schema registry allows deleting _schemas. Other topics ignore it.")
        .copied_as(CopyClass::Ordinary),
    int("vltava.target.replication.factor", "-1", Low)
        .at_least(-1)
        .honoured()
        .doc("The controller adds replicas as brokers join, up to this many, and then removes this config; -1 for off.")
        .copied_as(CopyClass::Placement),
    boolean("vltava.value.schema.validation", "false", Low)
        .honoured()
        .doc("Whether the leader refuses a record whose value has no schema id that is registered under its subject.")
        .copied_as(CopyClass::Ordinary),
    string("vltava.value.subject.name.strategy", "TopicNameStrategy", Low)
        .one_of(STRATEGIES)
        .honoured()
        .doc("How schema validation derives the subject of a value.")
        .copied_as(CopyClass::Ordinary),
];
