//! The broker configs of the group coordinator and the consumer group protocol (KIP-848).

use crate::configs::define::Importance::{High, Medium};
use crate::configs::define::{ConfigDef, boolean, int, list, string};

pub(super) const TABLE: &[ConfigDef] = &[
    int("group.consumer.assignment.interval.ms", "1000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The least time between two target assignments of a consumer group."),
    boolean("group.consumer.assignor.offload.enable", "true", Medium).cluster_wide().internal(),
    list("group.consumer.assignors", "uniform,range", Medium)
        .honoured()
        .doc("The assignors that consumers may choose, of uniform and range. The first is the default."),
    int("group.consumer.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a consumer group send heartbeats."),
    int("group.consumer.max.assignment.interval.ms", "15000", Medium)
        .at_least(0)
        .honoured()
        .doc("The upper bound of the group config consumer.assignment.interval.ms."),
    int("group.consumer.max.heartbeat.interval.ms", "15000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config consumer.heartbeat.interval.ms."),
    int("group.consumer.max.session.timeout.ms", "60000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config consumer.session.timeout.ms."),
    int("group.consumer.max.size", "2147483647", Medium)
        .at_least(1)
        .honoured()
        .doc("The maximum number of members of a consumer group."),
    string("group.consumer.migration.policy", "bidirectional", Medium)
        .honoured()
        .doc("How a group with members may change protocol: bidirectional, upgrade, downgrade or disabled."),
    int("group.consumer.min.assignment.interval.ms", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The lower bound of the group config consumer.assignment.interval.ms."),
    int("group.consumer.min.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config consumer.heartbeat.interval.ms."),
    int("group.consumer.min.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config consumer.session.timeout.ms."),
    int("group.consumer.regex.refresh.interval.ms", "600000", Medium).at_least(10_000).internal(),
    int("group.consumer.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a consumer group may go without a heartbeat."),
    int("group.coordinator.append.linger.ms", "-1", Medium).at_least(-1),
    int("group.coordinator.background.threads", "2", High).at_least(1),
    int("group.coordinator.cached.buffer.max.bytes", "1048588", Medium).at_least(524_288).cluster_wide(),
    list("group.coordinator.rebalance.protocols", "classic,consumer,streams", Medium)
        .list_of(&["consumer", "classic", "share", "streams"])
        .honoured()
        .doc("Omit consumer or streams to disable that group protocol."),
    int("group.coordinator.threads", "4", High).at_least(1),
];
