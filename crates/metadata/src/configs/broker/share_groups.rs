//! The broker configs of share groups (KIP-932) and their dead letters (KIP-1191).

use crate::configs::define::Importance::{Low, Medium};
use crate::configs::define::{ConfigDef, boolean, int, list, string};

pub(super) const TABLE: &[ConfigDef] = &[
    boolean("errors.deadletterqueue.auto.create.topics.enable", "false", Medium)
        .cluster_wide()
        .honoured()
        .doc("Whether a share group's dead-letter topic is created at first use."),
    string("errors.deadletterqueue.topic.name.prefix", "dlq.", Medium)
        .cluster_wide()
        .honoured()
        .doc("The prefix that the name of a share group's dead-letter topic must have."),
    int("group.share.assignment.interval.ms", "1000", Medium)
        .cluster_wide()
        .at_least(0)
        .honoured()
        .doc("The least time between two runs of a share group's assignor for members that join or leave."),
    boolean("group.share.assignor.offload.enable", "true", Medium).cluster_wide().internal(),
    list("group.share.assignors", "simple", Medium),
    int("group.share.delivery.count.limit", "5", Medium)
        .between(1, 1000)
        .honoured()
        .doc("How often a share group delivers a record before it gives up."),
    string(
        "group.share.dlq.manager.class.name",
        "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager",
        Medium,
    )
    .internal(),
    int("group.share.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a share group send heartbeats."),
    int("group.share.initialize.retry.interval.ms", "30000", Low).internal(),
    int("group.share.max.assignment.interval.ms", "15000", Medium)
        .at_least(0)
        .honoured()
        .doc("The upper bound of the group config share.assignment.interval.ms."),
    int("group.share.max.delivery.count.limit", "10", Medium)
        .between(1, 1000)
        .honoured()
        .doc("The upper bound of the group config share.delivery.count.limit."),
    int("group.share.max.heartbeat.interval.ms", "15000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config share.heartbeat.interval.ms."),
    int("group.share.max.partition.max.record.locks", "4000", Medium)
        .between(1, 10_000)
        .honoured()
        .doc("The upper bound of the group config share.partition.max.record.locks."),
    int("group.share.max.record.lock.duration.ms", "60000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config share.record.lock.duration.ms."),
    int("group.share.max.session.timeout.ms", "60000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config share.session.timeout.ms."),
    int("group.share.max.share.sessions", "2000", Medium)
        .at_least(1)
        .honoured()
        .doc("The maximum number of share sessions on a broker."),
    int("group.share.max.size", "200", Medium)
        .between(1, 1000)
        .honoured()
        .doc("The maximum number of members of a share group."),
    int("group.share.min.assignment.interval.ms", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The lower bound of the group config share.assignment.interval.ms."),
    int("group.share.min.delivery.count.limit", "2", Medium)
        .between(1, 1000)
        .honoured()
        .doc("The lower bound of the group config share.delivery.count.limit."),
    int("group.share.min.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config share.heartbeat.interval.ms."),
    int("group.share.min.partition.max.record.locks", "100", Medium)
        .between(1, 10_000)
        .honoured()
        .doc("The lower bound of the group config share.partition.max.record.locks."),
    int("group.share.min.record.lock.duration.ms", "15000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config share.record.lock.duration.ms."),
    int("group.share.min.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config share.session.timeout.ms."),
    int("group.share.partition.max.record.locks", "2000", Medium)
        .between(1, 10_000)
        .honoured()
        .doc("The most records of one partition that are locked or wait for their dead letters."),
    string("group.share.persister.class.name", "org.apache.kafka.server.share.persister.DefaultStatePersister", Medium)
        .internal(),
    int("group.share.record.lock.duration.ms", "30000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a share group may hold a record without acknowledging it."),
    int("group.share.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a share group may go without a heartbeat."),
    boolean("group.vltava.redrive.trust.offsets", "true", Low).cluster_wide().honoured().doc(
        "The default of the group config vltava.redrive.trust.offsets. An import from Apache Kafka sets it to false.",
    ),
];
