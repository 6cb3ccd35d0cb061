//! The broker configs of the group coordinator and the consumer group protocol (KIP-848).

use crate::configs::define::Importance::{High, Medium};
use crate::configs::define::{ConfigDef, int, list, string};

pub(super) const TABLE: &[ConfigDef] = &[
    int("group.consumer.assignment.interval.ms", "1000", Medium).at_least(0),
    list("group.consumer.assignors", "uniform,range", Medium),
    int("group.consumer.heartbeat.interval.ms", "5000", Medium).at_least(1),
    int("group.consumer.max.assignment.interval.ms", "15000", Medium).at_least(0),
    int("group.consumer.max.heartbeat.interval.ms", "15000", Medium).at_least(1),
    int("group.consumer.max.session.timeout.ms", "60000", Medium).at_least(1),
    int("group.consumer.max.size", "2147483647", Medium).at_least(1),
    string("group.consumer.migration.policy", "bidirectional", Medium),
    int("group.consumer.min.assignment.interval.ms", "0", Medium).at_least(0),
    int("group.consumer.min.heartbeat.interval.ms", "5000", Medium).at_least(1),
    int("group.consumer.min.session.timeout.ms", "45000", Medium).at_least(1),
    int("group.consumer.regex.refresh.interval.ms", "600000", Medium).at_least(10_000).internal(),
    int("group.consumer.session.timeout.ms", "45000", Medium).at_least(1),
    int("group.coordinator.append.linger.ms", "-1", Medium).at_least(-1),
    int("group.coordinator.background.threads", "2", High).at_least(1),
    int("group.coordinator.cached.buffer.max.bytes", "1048588", Medium).at_least(524_288),
    list("group.coordinator.rebalance.protocols", "classic,consumer,streams", Medium)
        .list_of(&["consumer", "classic", "share", "streams"]),
    int("group.coordinator.threads", "4", High).at_least(1),
];
