//! The configs of a topic.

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

/// In alphabetical order.
pub(super) const TABLE: &[ConfigDef] = &[
    list("cleanup.policy", "delete", Medium)
        .list_of(&["compact", "delete"])
        .synonyms(from![same_unit("log.cleanup.policy")])
        .honoured()
        .doc("What happens to old segments: deleted by time and size, or compacted to the last record of each key."),
    int("compression.gzip.level", "-1", Medium)
        .valid(Valid::BetweenOr(1, 9, -1))
        .synonyms(from![same_unit("compression.gzip.level")])
        .honoured()
        .doc("The level if compression.type is gzip."),
    int("compression.lz4.level", "9", Medium)
        .between(1, 17)
        .synonyms(from![same_unit("compression.lz4.level")])
        .doc("The level if compression.type is lz4."),
    string("compression.type", "producer", Medium)
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .synonyms(from![same_unit("compression.type")])
        .honoured()
        .doc("The codec of the topic's batches; producer keeps what the producer chose."),
    int("compression.zstd.level", "3", Medium)
        .between(-131_072, 22)
        .synonyms(from![same_unit("compression.zstd.level")])
        .honoured()
        .doc("The level if compression.type is zstd."),
    boolean("confluent.key.schema.validation", "false", Low)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.key.schema.validation."),
    string("confluent.key.subject.name.strategy", STRATEGY_CLASSES[0], Low)
        .one_of(STRATEGY_CLASSES)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.key.subject.name.strategy."),
    boolean("confluent.value.schema.validation", "false", Low)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.value.schema.validation."),
    string("confluent.value.subject.name.strategy", STRATEGY_CLASSES[0], Low)
        .one_of(STRATEGY_CLASSES)
        .internal()
        .honoured()
        .doc("Confluent's name for vltava.value.subject.name.strategy."),
    long("delete.retention.ms", "86400000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.cleaner.delete.retention.ms")])
        .honoured()
        .doc("The minimum lifetime of a tombstone. It also stays until every replica has it."),
    boolean("errors.deadletterqueue.group.enable", "false", Medium)
        .honoured()
        .doc("Lets share groups write their dead letters to the topic."),
    long("file.delete.delay.ms", "60000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.segment.delete.delay.ms")])
        .honoured()
        .doc("How long the files of a deleted segment stay."),
    long("flush.messages", "9223372036854775807", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.flush.interval.messages")])
        .honoured()
        .doc("The log is flushed to disk after this many records."),
    long("flush.ms", "9223372036854775807", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.flush.interval.ms"), same_unit("log.flush.scheduler.interval.ms")])
        .honoured()
        .doc("The log is flushed to disk after this long."),
    list("follower.replication.throttled.replicas", "", Medium).valid(Valid::ThrottledReplicas).honoured().doc(
        "Replicas (partition:broker,... or *) that are sent, until they are in sync, no more than the broker's \
               follower.replication.throttled.rate.",
    ),
    int("index.interval.bytes", "4096", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.index.interval.bytes")])
        .honoured()
        .doc("An index entry is added after this many bytes of the log."),
    list("leader.replication.throttled.replicas", "", Medium).valid(Valid::ThrottledReplicas).honoured().doc(
        "Leaders (partition:broker,... or *) that send to replicas that are not in sync no more than the broker's \
               leader.replication.throttled.rate.",
    ),
    long("local.retention.bytes", "-2", Medium)
        .at_least(-2)
        .synonyms(from![same_unit("log.local.retention.bytes")])
        .honoured()
        .doc("How much of a tiered partition stays on local disk; -2 is retention.bytes."),
    long("local.retention.ms", "-2", Medium)
        .at_least(-2)
        .synonyms(from![same_unit("log.local.retention.ms")])
        .honoured()
        .doc("How long a tiered partition's segments stay on local disk; -2 is retention.ms."),
    long("max.compaction.lag.ms", "9223372036854775807", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.cleaner.max.compaction.lag.ms")])
        .honoured()
        .doc("A record is compacted at the latest after this long."),
    int("max.decompressed.message.bytes", "2147483639", Medium)
        .between(1, 2_147_483_639)
        .synonyms(from![same_unit("max.decompressed.message.bytes")])
        .honoured()
        .doc("The largest record that a producer may send in a compressed batch, after decompression."),
    int("max.message.bytes", "1048588", Medium)
        .at_least(0)
        .synonyms(from![same_unit("message.max.bytes")])
        .honoured()
        .doc("The largest record batch, as compressed."),
    long("message.timestamp.after.max.ms", "3600000", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.message.timestamp.after.max.ms")])
        .honoured()
        .doc("How far a record's timestamp may be ahead of the broker's clock."),
    long("message.timestamp.before.max.ms", "9223372036854775807", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.message.timestamp.before.max.ms")])
        .honoured()
        .doc("How far a record's timestamp may be behind the broker's clock."),
    string("message.timestamp.type", "CreateTime", Medium)
        .one_of(&["CreateTime", "LogAppendTime"])
        .synonyms(from![same_unit("log.message.timestamp.type")])
        .honoured()
        .doc("Whether a record's timestamp is when the producer made it or when the leader appended it."),
    double("min.cleanable.dirty.ratio", "0.5", Medium)
        .valid(Valid::Fraction(0.0, 1.0))
        .synonyms(from![same_unit("log.cleaner.min.cleanable.ratio")])
        .honoured()
        .doc("How much of a log must be uncompacted before it is compacted."),
    long("min.compaction.lag.ms", "0", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.cleaner.min.compaction.lag.ms")])
        .honoured()
        .doc("A record stays uncompacted at least this long."),
    int("min.insync.replicas", "1", Medium)
        .at_least(1)
        .synonyms(from![same_unit("min.insync.replicas")])
        .honoured()
        .doc("With fewer in-sync replicas, writes with acks=all are refused and the high watermark stays."),
    boolean("preallocate", "false", Medium)
        .synonyms(from![same_unit("log.preallocate")])
        .doc("Whether a segment's file has its full size from the start."),
    long("remote.copy.lag.bytes", "-1", Medium)
        .at_least(-1)
        .synonyms(from![same_unit("log.remote.copy.lag.bytes")])
        .honoured()
        .doc("Delays the upload of a tiered partition's segments, by size."),
    long("remote.copy.lag.ms", "0", Medium)
        .at_least(-1)
        .synonyms(from![same_unit("log.remote.copy.lag.ms")])
        .honoured()
        .doc("Delays the upload of a tiered partition's segments, by time."),
    boolean("remote.log.copy.disable", "false", Medium).honoured().doc("Stops copying a tiered topic."),
    boolean("remote.log.delete.on.disable", "false", Medium)
        .honoured()
        .doc("Deletes remote data when tiering is disabled."),
    boolean("remote.storage.enable", "false", Medium)
        .honoured()
        .doc("Whether the topic's segments are uploaded to the object store."),
    long("retention.bytes", "-1", Medium)
        .synonyms(from![same_unit("log.retention.bytes")])
        .honoured()
        .doc("The size above which a partition's oldest segments are deleted; -1 for no limit."),
    long("retention.ms", "604800000", Medium)
        .at_least(-1)
        .synonyms(from![
            same_unit("log.retention.ms"),
            in_minutes("log.retention.minutes"),
            in_hours("log.retention.hours")
        ])
        .honoured()
        .doc("The age above which segments are deleted; -1 for no limit."),
    int("segment.bytes", "1073741824", Medium)
        .at_least(1 << 20)
        .synonyms(from![same_unit("log.segment.bytes")])
        .honoured()
        .doc("The size of a segment."),
    int("segment.index.bytes", "10485760", Medium)
        .at_least(4)
        .synonyms(from![same_unit("log.index.size.max.bytes")])
        .honoured()
        .doc("The size of an index, which bounds its segment too."),
    long("segment.jitter.ms", "0", Medium)
        .at_least(0)
        .synonyms(from![same_unit("log.roll.jitter.ms"), in_hours("log.roll.jitter.hours")])
        .honoured()
        .doc("How much earlier, at random, a segment may be rolled, so that not all roll at once."),
    long("segment.ms", "604800000", Medium)
        .at_least(1)
        .synonyms(from![same_unit("log.roll.ms"), in_hours("log.roll.hours")])
        .honoured()
        .doc("The age at which a segment is rolled even if it is not full."),
    boolean("unclean.leader.election.enable", "false", Medium)
        .synonyms(from![same_unit("unclean.leader.election.enable")])
        .honoured()
        .doc("Whether a replica that may lack committed records can become leader when no other is left."),
    boolean("vltava.backup.exclude", "false", Low)
        .honoured()
        .doc("Whether backup points leave this topic out. They always include _schemas."),
    string("vltava.durability", "flush", Low)
        .one_of(&["flush", "page-cache"])
        .synonyms(from![same_unit("vltava.durability")])
        .honoured()
        .doc("Whether a replica acknowledges a batch once it is on disk, or once it is in the page cache."),
    boolean("vltava.key.schema.validation", "false", Low)
        .honoured()
        .doc("Whether the leader refuses a record whose key has no schema id that is registered under its subject."),
    string("vltava.key.subject.name.strategy", "TopicNameStrategy", Low)
        .one_of(STRATEGIES)
        .honoured()
        .doc("How schema validation derives the subject of a key."),
    boolean("vltava.schema.registry.deletable", "false", Low)
        .honoured()
        .doc("Whether a broker that serves the schema registry allows deleting _schemas. Other topics ignore it."),
    int("vltava.target.replication.factor", "-1", Low).at_least(-1).honoured().doc(
        "The controller adds replicas as brokers join, up to this many, and then removes this config; -1 for off.",
    ),
    boolean("vltava.value.schema.validation", "false", Low)
        .honoured()
        .doc("Whether the leader refuses a record whose value has no schema id that is registered under its subject."),
    string("vltava.value.subject.name.strategy", "TopicNameStrategy", Low)
        .one_of(STRATEGIES)
        .honoured()
        .doc("How schema validation derives the subject of a value."),
];
