//! The broker configs of the balancer.

use crate::configs::define::Importance::{High, Low, Medium};
use crate::configs::define::{ConfigDef, int, list, long, unset_string};

pub(super) const TABLE: &[ConfigDef] = &[
    long("vltava.balancer.dead.broker.timeout.ms", "900000", High)
        .at_least(1000)
        .cluster_wide()
        .honoured()
        .doc("How long a broker is down, or a log has failed, before the balancer rebuilds its replicas elsewhere."),
    long("vltava.balancer.interval.ms", "30000", Low)
        .at_least(500)
        .cluster_wide()
        .honoured()
        .doc("How often the balancer plans, and how long no broker must change before it fills a broker or restores a spread."),
    list("vltava.balancer.leader.racks", "", Medium)
        .cluster_wide()
        .honoured()
        .doc("The racks that should lead, the most preferred first. The default of the topic config vltava.leader.racks."),
    int("vltava.balancer.max.disk.percent", "80", Medium)
        .between(10, 100)
        .cluster_wide()
        .honoured()
        .doc("The balancer moves replicas off a log directory whose file system is fuller than this."),
    int("vltava.balancer.max.moves", "20", Low)
        .between(1, 10_000)
        .cluster_wide()
        .honoured()
        .doc("How many partitions the balancer moves at a time."),
    long("vltava.balancer.min.imbalance.bytes", "67108864", Low)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("Brokers whose bytes differ by less than this count as even, in advice and in a rebalance."),
    unset_string("vltava.balancer.mode", High).one_of(&["off", "advise", "continuous"]).cluster_wide().honoured().doc(
        "Whether the balancer moves replicas unasked. Defaults to continuous, or to advise in a cluster that was \
         created without balancer.version.",
    ),
    long("vltava.balancer.throttle.bytes.per.second", "104857600", Medium)
        .at_least(1)
        .cluster_wide()
        .honoured()
        .doc("The most bytes per second that a broker sends for the balancer's moves. Above the default, they do not yield to producers."),
];
