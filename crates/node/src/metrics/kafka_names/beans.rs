//! The table of Kafka's MBeans for which this node has a measured value.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use vltava_broker::Broker;
use vltava_broker::lifecycle::BrokerState;
use vltava_broker::metrics::TopicCounter;
use vltava_broker::partition::Partition;
use vltava_host::fs;
use vltava_types::BrokerId;

use super::request_times::Requests;
use super::spellings::Attribute;
use super::spellings::Kind::{self, Count, Number, Percentiles, Rate, Text, Value};
use crate::idle::Idle;
use crate::metrics::state::{ClusterState, ReplicaState};

/// One attribute of all MBeans that differ only in their labels.
pub(super) struct Bean<'a> {
    pub attribute: Attribute,
    pub help: &'static str,
    /// Of the MBean without labels.
    pub value: Option<Reading>,
    /// `None` if the MBean never has labels.
    pub labeled: Option<Vec<Series<'a>>>,
}

pub(super) type Series<'a> = (Vec<(&'static str, Cow<'a, str>)>, Reading);

#[derive(Clone, Copy)]
pub(super) enum Reading {
    Integer(i64),
    Float(f64),
}

/// An MBean's domain without `kafka.`, and its type.
#[derive(Clone, Copy)]
struct Group(&'static str, &'static str);

const CONTROLLER: Group = Group("controller", "KafkaController");
const LOG: Group = Group("log", "Log");
const PARTITION: Group = Group("cluster", "Partition");
const RAFT: Group = Group("server", "raft-metrics");
const REPLICAS: Group = Group("server", "ReplicaManager");
const REQUESTS: Group = Group("network", "RequestMetrics");
const SERVER: Group = Group("server", "KafkaServer");
const TOPICS: Group = Group("server", "BrokerTopicMetrics");

/// What every node has.
pub(super) fn of_node(cluster: &ClusterState) -> Vec<Bean<'static>> {
    let ClusterState { image, status, activity, is_controller, live_brokers, .. } = cluster;
    let controller = |name, help, value: u64| CONTROLLER.one(name, Value, help, value);
    let raft = |name, help, value: i64| RAFT.one(name, Number, help, value);
    let id = |node: Option<BrokerId>| node.map_or(-1, |node| i64::from(node.value()));
    // Dashboards add up the offline partitions of all nodes.
    let offline = if *is_controller { cluster.offline_partitions } else { 0 };
    let elections = Group("controller", "ControllerStats");
    let unclean = activity.unclean_elections;
    let rate = activity.records_per_second;
    let state = [series([("current_state", activity.state)], 1_i64)];
    let latency_ms = activity.commit_latency.map_or(f64::NAN, |latency| latency.as_secs_f64() * 1000.0);
    let mut beans = vec![
        controller("ActiveControllerCount", "1 on the active controller", u64::from(*is_controller)),
        controller("OfflinePartitionsCount", "Partitions without a leader, on the active controller", offline),
        controller("ActiveBrokerCount", "Brokers that are not fenced", *live_brokers),
        controller("FencedBrokerCount", "Brokers that are fenced", image.brokers.len() as u64 - live_brokers),
        controller("GlobalTopicCount", "Topics of the cluster", image.topics.len() as u64),
        controller("GlobalPartitionCount", "Partitions of the cluster", cluster.partitions),
        elections.one("UncleanLeaderElectionsPerSec", Count, "Unclean elections by this controller", unclean),
        raft("current-leader", "The leader of the metadata quorum, or -1", id(cluster.leader)),
        raft("current-vote", "The node that this one has voted for, or -1", id(activity.vote)),
        raft("current-epoch", "The term of the metadata quorum", status.term),
        raft("high-watermark", "The committed end of the metadata log", status.high_watermark.value()),
        raft("log-end-offset", "The end of this node's metadata log", activity.log_end_offset.value()),
        RAFT.one("append-records-rate", Number, "Metadata records committed here per second", rate),
        RAFT.one("commit-latency-avg", Number, "Milliseconds to commit a metadata entry", latency_ms),
        RAFT.many("current-state", Text, "This node's Raft state", state),
    ];
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    for (name, field) in [("linux-disk-read-bytes", "read_bytes: "), ("linux-disk-write-bytes", "write_bytes: ")] {
        let bytes = io.lines().find_map(|line| line.strip_prefix(field)?.parse::<u64>().ok());
        beans.extend(bytes.map(|bytes| SERVER.one(name, Value, "Disk I/O of this process", bytes)));
    }
    beans
}

/// What every node has, if an extra spelling is selected.
pub(super) fn extra_of_node(cluster: &ClusterState) -> Bean<'static> {
    let partitions = cluster.image.partitions().map(|(_, partition)| partition);
    let imbalanced = partitions.filter(|partition| partition.leader != partition.replicas.first().copied());
    let count = if cluster.is_controller { imbalanced.count() as u64 } else { 0 };
    let help = "Partitions that their preferred replica does not lead, on the active controller";
    CONTROLLER.one("PreferredReplicaImbalanceCount", Value, help, count)
}

/// The same threads do the work of Kafka's network threads and request handlers.
pub(super) fn of_threads(idle: &Idle) -> [Bean<'static>; 3] {
    let network = Group("network", "SocketServer");
    let handlers = Group("server", "KafkaRequestHandlerPool");
    let help = "The idle share of the request threads, from 0 to 1";
    let nanoseconds = idle.total.as_nanos() as f64;
    [
        network.one("NetworkProcessorAvgIdlePercent", Value, help, idle.ratio),
        handlers.one("RequestHandlerAvgIdlePercent", Rate, help, idle.ratio),
        handlers.one(
            "RequestHandlerAvgIdlePercent",
            Count,
            "Idle nanoseconds of an average request thread",
            nanoseconds,
        ),
    ]
}

/// Kafka also has the MBeans of [`PARTITION`] on followers, always with 0.
pub(super) fn of_broker<'a>(broker: &'a Broker, cluster: &ClusterState, replicas: &'a ReplicaState) -> Vec<Bean<'a>> {
    let manager = |name, help, value: u64| REPLICAS.one(name, Value, help, value);
    let led = |name, help, is_set: fn(isize) -> bool| {
        let led = replicas.led_here.iter();
        let flags = led.map(|(it, state)| of_partition(it, i64::from(is_set(state.spare_in_sync_replicas))));
        PARTITION.many(name, Value, help, flags)
    };
    let changes = broker.replicas.isr_changes();
    let log_manager = Group("log", "LogManager");
    let sockets = Group("server", "socket-server-metrics");
    let offline = replicas.log_dirs.iter().filter(|directory| !directory.online).count() as u64;
    let sizes = replicas.hosted.iter().map(|it| of_partition(it, it.size_bytes() as i64));
    let assigned = replicas.led_here.iter().map(|(it, _)| {
        let image = cluster.image.partition(it.id().topic_id, it.id().partition);
        of_partition(it, image.map_or(0, |image| image.replicas.len() as i64))
    });
    let errors = broker.counters().errors().into_iter();
    let errors = errors.map(|(api, error, count)| series([("request", api), ("error", error)], count));
    let listeners = broker.counters().listeners().iter();
    let connections =
        listeners.map(|(name, it)| series([("listener", name.as_str())], it.open.load(Ordering::Relaxed)));
    vec![
        manager("PartitionCount", "Replicas on this broker", replicas.hosted.len() as u64),
        manager("LeaderCount", "Partitions led here", replicas.led),
        manager(
            "UnderReplicatedPartitions",
            "Partitions led here with a replica out of sync",
            replicas.under_replicated,
        ),
        manager("UnderMinIsrPartitionCount", "Partitions led here below min.insync.replicas", replicas.under_min_isr),
        manager("AtMinIsrPartitionCount", "Partitions led here at min.insync.replicas", replicas.at_min_isr),
        manager("ReassigningPartitions", "Partitions led here that are being reassigned", replicas.reassigning),
        REPLICAS.one("IsrShrinksPerSec", Count, "ISR changes by this broker", changes.shrinks),
        REPLICAS.one("IsrExpandsPerSec", Count, "ISR changes by this broker", changes.expansions),
        log_manager.one("OfflineLogDirectoryCount", Value, "Log directories that have failed", offline),
        LOG.many("Size", Value, "Bytes of a replica's segments", sizes),
        led("UnderMinIsr", "1 below min.insync.replicas", |spare| spare < 0),
        led("AtMinIsr", "1 at min.insync.replicas", |spare| spare == 0),
        PARTITION.many("ReplicasCount", Value, "Replicas of a partition led here", assigned),
        REQUESTS.many("ErrorsPerSec", Count, "Error codes in responses", errors),
        sockets.many("connection-count", Number, "Open client connections", connections),
    ]
}

/// What a broker has, if an extra spelling is selected.
pub(super) fn extra_of_broker<'a>(
    state: BrokerState,
    cluster: &ClusterState,
    replicas: &'a ReplicaState,
) -> [Bean<'a>; 4] {
    // Kafka's STARTING, RECOVERY, RUNNING, PENDING_CONTROLLED_SHUTDOWN and SHUTTING_DOWN.
    let code: i64 = match state {
        BrokerState::Starting => 1,
        BrokerState::Fenced => 2,
        BrokerState::Running => 3,
        BrokerState::ShuttingDown => 6,
        BrokerState::Stopped => 7,
    };
    let starts = replicas.hosted.iter().map(|it| of_partition(it, it.log_start_offset().value()));
    let ends = replicas.hosted.iter().map(|it| of_partition(it, it.log_end_offset().value()));
    let under_replicated = replicas.led_here.iter().map(|(it, _)| {
        let image = cluster.image.partition(it.id().topic_id, it.id().partition);
        of_partition(it, i64::from(image.is_some_and(|image| image.isr.len() < image.replicas.len())))
    });
    [
        SERVER.one("BrokerState", Value, "3 while the broker serves", code),
        LOG.many("LogStartOffset", Value, "The first offset of a replica", starts),
        LOG.many("LogEndOffset", Value, "The next offset of a replica", ends),
        PARTITION.many("UnderReplicated", Value, "1 with a replica out of sync", under_replicated),
    ]
}

/// As in Kafka, a consumer's fetch counts as `Fetch` and as `FetchConsumer`. Followers send no such requests.
pub(super) fn extra_of_requests(requests: &[Requests]) -> [Bean<'_>; 2] {
    let consumers = requests.iter().filter(|it| it.api == "Fetch").map(|it| ("FetchConsumer", it));
    let all = requests.iter().map(|it| (it.api.as_str(), it)).chain(consumers);
    let counts = all.clone().map(|(api, it)| series([("request", api)], it.count));
    let times =
        all.flat_map(|(api, it)| it.percentiles.map(|(rank, ms)| series([("request", api), ("quantile", rank)], ms)));
    [
        REQUESTS.many("RequestsPerSec", Count, "Requests that were served", counts),
        REQUESTS.many("TotalTimeMs", Percentiles, "Milliseconds from a recent request to its response", times),
    ]
}

/// As in Kafka, the MBean without a topic is the broker's total.
pub(super) fn of_topics<'a>(broker: &Broker, cluster: &'a ClusterState) -> [Bean<'a>; 7] {
    use TopicCounter::{
        BytesIn, BytesOut, FailedFetchRequests, FailedProduceRequests, FetchRequests, ProduceRequests, RecordsIn,
    };
    let (total, topics) = broker.counters().topics(&cluster.image);
    [
        ("MessagesInPerSec", "Records that clients produced", RecordsIn),
        ("BytesInPerSec", "Bytes of batches that clients produced", BytesIn),
        ("BytesOutPerSec", "Bytes of batches that clients fetched", BytesOut),
        ("TotalProduceRequestsPerSec", "Partitions of produce requests", ProduceRequests),
        ("FailedProduceRequestsPerSec", "Partitions whose append failed unexpectedly", FailedProduceRequests),
        ("TotalFetchRequestsPerSec", "Partitions of fetch requests", FetchRequests),
        ("FailedFetchRequestsPerSec", "Partitions whose read failed unexpectedly", FailedFetchRequests),
    ]
    .map(|(name, help, counter)| {
        let by_topic = topics.iter().map(|(topic, counts)| series([("topic", *topic)], counts.get(counter)));
        Bean { value: Some(total.get(counter).into()), ..TOPICS.many(name, Count, help, by_topic) }
    })
}

fn series<'a, const N: usize>(labels: [(&'static str, &'a str); N], value: impl Into<Reading>) -> Series<'a> {
    (labels.into_iter().map(|(name, value)| (name, Cow::Borrowed(value))).collect(), value.into())
}

fn of_partition(partition: &Partition, value: i64) -> Series<'_> {
    let name = partition.name();
    let index = Cow::Owned(name.partition.value().to_string());
    (vec![("topic", Cow::Borrowed(name.topic.as_str())), ("partition", index)], value.into())
}

impl Group {
    fn one<'a>(self, name: &'static str, kind: Kind, help: &'static str, value: impl Into<Reading>) -> Bean<'a> {
        Bean { attribute: self.attribute(name, kind), help, value: Some(value.into()), labeled: None }
    }

    fn many<'a>(
        self,
        name: &'static str,
        kind: Kind,
        help: &'static str,
        series: impl IntoIterator<Item = Series<'a>>,
    ) -> Bean<'a> {
        Bean { attribute: self.attribute(name, kind), help, value: None, labeled: Some(Vec::from_iter(series)) }
    }

    const fn attribute(self, name: &'static str, kind: Kind) -> Attribute {
        Attribute { domain: self.0, type_name: self.1, name, kind }
    }
}

impl From<i64> for Reading {
    fn from(value: i64) -> Self {
        Self::Integer(value)
    }
}

impl From<u64> for Reading {
    fn from(value: u64) -> Self {
        Self::Integer(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<f64> for Reading {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}
