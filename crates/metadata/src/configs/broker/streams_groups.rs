//! The broker configs of streams groups (KIP-1071).

use crate::configs::define::Importance::{Low, Medium};
use crate::configs::define::{ConfigDef, boolean, int, list, long, unset_class};

pub(super) const TABLE: &[ConfigDef] = &[
    long("group.streams.acceptable.recovery.lag", "10000", Medium).internal(),
    int("group.streams.assignment.interval.ms", "1000", Medium)
        .at_least(0)
        .cluster_wide()
        .honoured()
        .doc("The least time between two target assignments of a streams group."),
    boolean("group.streams.assignor.offload.enable", "true", Medium).cluster_wide().internal(),
    list("group.streams.assignors", "sticky", Medium),
    int("group.streams.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a streams group send heartbeats."),
    int("group.streams.initial.rebalance.delay.ms", "3000", Medium)
        .at_least(0)
        .honoured()
        .doc("How long an empty streams group waits for more members before it assigns tasks."),
    int("group.streams.max.assignment.interval.ms", "15000", Medium)
        .at_least(0)
        .honoured()
        .doc("The upper bound of the group config streams.assignment.interval.ms."),
    int("group.streams.max.heartbeat.interval.ms", "15000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config streams.heartbeat.interval.ms."),
    int("group.streams.max.session.timeout.ms", "60000", Medium)
        .at_least(1)
        .honoured()
        .doc("The upper bound of the group config streams.session.timeout.ms."),
    int("group.streams.max.size", "2147483647", Medium)
        .at_least(1)
        .honoured()
        .doc("The maximum number of members of a streams group."),
    int("group.streams.max.standby.replicas", "2", Medium)
        .at_least(0)
        .honoured()
        .doc("The upper bound of the group config streams.num.standby.replicas."),
    int("group.streams.max.warmup.replicas", "20", Medium).internal(),
    int("group.streams.min.assignment.interval.ms", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The lower bound of the group config streams.assignment.interval.ms."),
    int("group.streams.min.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config streams.heartbeat.interval.ms."),
    int("group.streams.min.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("The lower bound of the group config streams.session.timeout.ms."),
    int("group.streams.min.task.offset.interval.ms", "15000", Medium).internal(),
    int("group.streams.num.standby.replicas", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The number of standby tasks for each stateful task of a streams group."),
    int("group.streams.num.warmup.replicas", "2", Medium).internal(),
    list("group.streams.rack.aware.assignment.tags", "", Low)
        .honoured()
        .doc("The client tags in which the instances with copies of a task should differ."),
    int("group.streams.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a streams group may go without a heartbeat."),
    int("group.streams.task.offset.interval.ms", "60000", Medium).internal(),
    unset_class("group.streams.topology.description.plugin.class", Medium),
];
