//! Metrics under the names that Kafka's have in Prometheus, so that existing dashboards and alerts work.
//!
//! Kafka publishes JMX beans, and an exporter names them. These are the names that Strimzi's rules for the JMX Exporter
//! produce. Where Strimzi's Metrics Reporter spells one differently, both are published.

use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::encoding::NoLabelSet;
use vltava_broker::Broker;
use vltava_broker::metrics::TopicCounter;
use vltava_broker::partition::Partition;
use vltava_host::fs;

use super::out::Out;
use super::state::{ClusterState, ReplicaState};
use crate::node::idle::{Idle, IdleMeter};

/// Publishes the `kafka_*` metrics of one node.
pub(super) fn encode(
    out: &mut Out<'_, '_>,
    idle_meter: &IdleMeter,
    cluster: &ClusterState,
    broker: Option<&(&Broker, ReplicaState)>,
) -> fmt::Result {
    controller(out, cluster)?;
    raft(out, cluster)?;
    disk_io(out)?;
    let Some((broker, replicas)) = broker else { return Ok(()) };
    threads(out, &idle_meter.read())?;
    replica_manager(out, broker, replicas)?;
    partitions(out, cluster, replicas)?;
    topics(out, broker, cluster)?;
    network(out, broker)
}

fn controller(out: &mut Out<'_, '_>, cluster: &ClusterState) -> fmt::Result {
    let (image, live) = (&cluster.image, cluster.live_brokers);
    // Dashboards add up the offline partitions of all nodes.
    let offline = if cluster.is_controller { cluster.offline_partitions } else { 0 };
    for (name, help, value) in [
        ("activecontrollercount", "1 on the active controller", u64::from(cluster.is_controller)),
        ("offlinepartitionscount", "Partitions without a leader, on the active controller", offline),
        ("activebrokercount", "Brokers that are not fenced", live),
        ("fencedbrokercount", "Brokers that are fenced", image.brokers.len() as u64 - live),
        ("globaltopiccount", "Topics of the cluster", image.topics.len() as u64),
        ("globalpartitioncount", "Partitions of the cluster", cluster.partitions),
    ] {
        out.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help, value)?;
    }
    for name in meter_names("kafka_controller_controllerstats_uncleanleaderelections") {
        out.counter(&name, "Unclean elections by this controller", cluster.activity.unclean_elections)?;
    }
    Ok(())
}

fn raft(out: &mut Out<'_, '_>, cluster: &ClusterState) -> fmt::Result {
    let activity = &cluster.activity;
    let id = |node: Option<vltava_types::BrokerId>| node.map_or(-1, |node| i64::from(node.value()));
    let latency_ms = activity.commit_latency.map_or(f64::NAN, |latency| latency.as_secs_f64() * 1000.0);
    for (prefix, state) in
        [("kafka_server_raftmetrics", "current_state"), ("kafka_server_raft_metrics", "current_state_info")]
    {
        for (name, help, value) in [
            ("current_leader", "The leader of the metadata quorum, or -1", id(cluster.leader)),
            ("current_vote", "The node that this one has voted for, or -1", id(activity.vote)),
            ("current_epoch", "The term of the metadata quorum", cluster.status.term),
            ("high_watermark", "The committed end of the metadata log", cluster.status.high_watermark.value()),
            ("log_end_offset", "The end of this node's metadata log", activity.log_end_offset.value()),
        ] {
            out.gauge_signed(&format!("{prefix}_{name}"), help, value)?;
        }
        for (name, help, value) in [
            ("append_records_rate", "Metadata records committed here per second", activity.records_per_second),
            ("commit_latency_avg", "Milliseconds to commit a metadata entry", latency_ms),
        ] {
            out.gauge_of(&format!("{prefix}_{name}"), help, value)?;
        }
        out.family(&format!("{prefix}_{state}"), "This node's Raft state", &[activity.state], |state| {
            ([("current_state", *state)], 1_i64)
        })?;
    }
    Ok(())
}

/// The same threads do the work of Kafka's network threads and request handlers.
fn threads(out: &mut Out<'_, '_>, idle: &Idle) -> fmt::Result {
    for name in [
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_network_socketserver_networkprocessoravgidlepercent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    ] {
        out.gauge_of(name, "The idle share of the request threads, from 0 to 1", idle.ratio)?;
    }
    out.counter(
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent",
        "Idle nanoseconds of an average request thread",
        idle.total.as_nanos() as f64,
    )
}

fn disk_io(out: &mut Out<'_, '_>) -> fmt::Result {
    let Ok(io) = fs::read_to_string("/proc/self/io") else { return Ok(()) };
    for (field, value) in io.lines().filter_map(|line| line.split_once(": ")) {
        if let ("read_bytes" | "write_bytes", Ok(bytes)) = (field, value.parse()) {
            out.gauge(&format!("kafka_server_kafkaserver_linux_disk_{field}"), "Disk I/O of this process", bytes)?;
        }
    }
    Ok(())
}

fn replica_manager(out: &mut Out<'_, '_>, broker: &Broker, replicas: &ReplicaState) -> fmt::Result {
    for (name, help, value) in [
        ("partitioncount", "Replicas on this broker", replicas.hosted.len() as u64),
        ("leadercount", "Partitions led here", replicas.led),
        ("underreplicatedpartitions", "Partitions led here with a replica out of sync", replicas.under_replicated),
        ("underminisrpartitioncount", "Partitions led here below min.insync.replicas", replicas.under_min_isr),
        ("atminisrpartitioncount", "Partitions led here at min.insync.replicas", replicas.at_min_isr),
        ("reassigningpartitions", "Partitions led here that are being reassigned", replicas.reassigning),
    ] {
        out.gauge(&format!("kafka_server_replicamanager_{name}"), help, value)?;
    }
    let changes = broker.replicas.isr_changes();
    for (name, count) in [("isrshrinks", changes.shrinks), ("isrexpands", changes.expansions)] {
        for name in meter_names(&format!("kafka_server_replicamanager_{name}")) {
            out.counter(&name, "ISR changes by this broker", count)?;
        }
    }
    let offline = replicas.log_dirs.iter().filter(|directory| !directory.online).count();
    out.gauge("kafka_log_logmanager_offlinelogdirectorycount", "Log directories that have failed", offline as u64)
}

/// Kafka also publishes `kafka_cluster_partition_*` for followers, always as 0.
fn partitions(out: &mut Out<'_, '_>, cluster: &ClusterState, replicas: &ReplicaState) -> fmt::Result {
    out.family("kafka_log_log_size", "Bytes of a replica's segments", &replicas.hosted, |partition| {
        (labels(partition), partition.size_bytes() as i64)
    })?;
    let led = &replicas.led_here;
    out.family("kafka_cluster_partition_underminisr", "1 below min.insync.replicas", led, |(partition, state)| {
        (labels(partition), i64::from(state.spare_in_sync_replicas < 0))
    })?;
    out.family("kafka_cluster_partition_atminisr", "1 at min.insync.replicas", led, |(partition, state)| {
        (labels(partition), i64::from(state.spare_in_sync_replicas == 0))
    })?;
    out.family("kafka_cluster_partition_replicascount", "Replicas of a partition led here", led, |(partition, _)| {
        let assigned = cluster.image.partition(partition.id().topic_id, partition.id().partition);
        (labels(partition), assigned.map_or(0, |assigned| assigned.replicas.len() as i64))
    })
}

type PartitionLabels<'a> = ([(&'static str, &'a str); 1], [(&'static str, i32); 1]);

fn labels(partition: &Partition) -> PartitionLabels<'_> {
    let name = partition.name();
    ([("topic", name.topic.as_str())], [("partition", name.partition.value())])
}

/// As in Kafka, the series without a label is the broker's total.
fn topics(out: &mut Out<'_, '_>, broker: &Broker, cluster: &ClusterState) -> fmt::Result {
    let (total, topics) = broker.counters().topics(&cluster.image);
    for (name, help, counter) in [
        ("messagesin", "Records that clients produced", TopicCounter::RecordsIn),
        ("bytesin", "Bytes of batches that clients produced", TopicCounter::BytesIn),
        ("bytesout", "Bytes of batches that clients fetched", TopicCounter::BytesOut),
        ("totalproducerequests", "Partitions of produce requests", TopicCounter::ProduceRequests),
        ("failedproducerequests", "Partitions whose append failed unexpectedly", TopicCounter::FailedProduceRequests),
        ("totalfetchrequests", "Partitions of fetch requests", TopicCounter::FetchRequests),
        ("failedfetchrequests", "Partitions whose read failed unexpectedly", TopicCounter::FailedFetchRequests),
    ] {
        for name in meter_names(&format!("kafka_server_brokertopicmetrics_{name}")) {
            let mut metric = out.counter_family(&name, help)?;
            metric.encode_counter::<NoLabelSet, _, u64>(&total.get(counter), None)?;
            for (topic, counts) in &topics {
                let labels = [("topic", *topic)];
                metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&counts.get(counter), None)?;
            }
        }
    }
    Ok(())
}

fn network(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let errors = broker.counters().errors();
    for name in meter_names("kafka_network_requestmetrics_errors") {
        let series = errors.iter().map(|(api, error, count)| ([("request", *api), ("error", *error)], *count));
        out.counters(&name, "Error codes in responses", series)?;
    }
    let listeners: Vec<_> = broker.counters().listeners().iter().collect();
    out.family(
        "kafka_server_socket_server_metrics_connection_count",
        "Open client connections",
        &listeners,
        |(name, counters)| ([("listener", name.as_str())], counters.open.load(Ordering::Relaxed) as i64),
    )
}

/// The JMX Exporter's rules drop the `PerSec` of a meter's name, and the Metrics Reporter keeps it.
pub(super) fn meter_names(name: &str) -> [String; 2] {
    [name.to_owned(), format!("{name}persec")]
}
