//! The metrics of tiered storage. They come from the broker's own state, so an outage of the object store hides none.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::metrics::MetricType;
use vltava_broker::Broker;
use vltava_metadata::controller::remote::MAX_REMOTE_SEGMENTS;

use super::out::Out;

/// The sums over the partitions of a topic that this broker leads.
#[derive(Default)]
struct Topic {
    size_bytes: i64,
    segments: i64,
    lag_bytes: i64,
    lag_segments: i64,
    pending_offsets: i64,
    failing_uploads: i64,
    unreadable: i64,
}

/// A name after `vltava_remote_`, Kafka's name, the help, and the value.
type Gauge = (&'static str, Option<&'static str>, &'static str, fn(&Topic) -> i64);

const GAUGES: [Gauge; 7] = [
    ("size_bytes", Some("remotelogsizebytes"), "Bytes of records in the object store", |it| it.size_bytes),
    ("segments", Some("remotelogmetadatacount"), "Segments in the object store", |it| it.segments),
    ("upload_lag_bytes", Some("remotecopylagbytes"), "Bytes of closed segments not uploaded", |it| it.lag_bytes),
    ("upload_lag_segments", Some("remotecopylagsegments"), "Closed segments not uploaded", |it| it.lag_segments),
    ("pending_offsets", None, "Committed offsets that are only on the brokers", |it| it.pending_offsets),
    ("failing_upload_partitions", None, "Partitions whose last upload failed", |it| it.failing_uploads),
    ("unreadable_partitions", None, "Partitions in which a read met a corrupt or missing object", |it| it.unreadable),
];

pub(super) fn encode(out: &mut Out<'_, '_>, broker: &Broker, has_kafka_names: bool) -> fmt::Result {
    let status = broker.remote.status();
    let counters = broker.remote.counters();
    if status.backup.is_enabled {
        let help = "1 while the cluster has no backup point, or none from the last two intervals";
        out.gauge("vltava_backup_overdue", help, status.backup.is_overdue.into())?;
        if let Some(age_ms) = status.backup.age_ms {
            out.gauge("vltava_backup_age_seconds", "The age of the newest backup point", age_ms / 1000)?;
        }
    }
    // A broker without an object store has a problem only if a topic is tiered.
    if counters.is_none() && status.store_problem.is_none() {
        return Ok(());
    }
    let help = "0 while this broker cannot use the object store";
    out.gauge("vltava_remote_store_available", help, status.store_problem.is_none().into())?;
    let help = "1 while obsolete objects cannot be deleted";
    out.gauge(
        "vltava_remote_deletions_failing",
        help,
        (status.deletion_problem.is_some() || status.hold.is_some() || status.may_be_copy).into(),
    )?;
    let help = "1 while the claim to the cluster's directory cannot be renewed";
    out.gauge("vltava_remote_claim_failing", help, status.claim_problem.is_some().into())?;
    let help = "1 while uploads are stopped because a cluster from the same disks has written to the directory";
    out.gauge("vltava_remote_second_writer", help, status.is_second_writer.into())?;
    let help = "1 while configs or groups' positions cannot be saved for a restore";
    out.gauge("vltava_remote_catalog_failing", help, status.catalog_problem.is_some().into())?;
    let help = "Directories of other clusters from which segments still have to be copied";
    out.gauge("vltava_remote_former_directories", help, status.former_directories.len() as u64)?;
    out.gauge("vltava_remote_cache_bytes", "Memory of downloaded records", status.cached_bytes as u64)?;
    let segments = broker.image().remote.segment_count as u64;
    out.gauge("vltava_remote_cluster_segments", "Remote segments of the whole cluster", segments)?;
    let help = "The number of remote segments at which uploads fail";
    out.gauge("vltava_remote_cluster_segments_limit", help, MAX_REMOTE_SEGMENTS as u64)?;

    let mut topics: BTreeMap<&str, Topic> = BTreeMap::new();
    for partition in &status.partitions {
        let topic = topics.entry(partition.topic.as_str()).or_default();
        topic.size_bytes += partition.remote_bytes as i64;
        topic.segments += partition.remote_segments as i64;
        topic.lag_bytes += partition.lag_bytes as i64;
        topic.lag_segments += partition.lag_segments as i64;
        topic.pending_offsets += (partition.high_watermark - partition.pending_offset).max(0);
        topic.failing_uploads += i64::from(partition.upload_problem.is_some());
        topic.unreadable += i64::from(partition.read_problem.is_some());
    }
    gauges(out, &Vec::from_iter(topics), has_kafka_names)?;

    let Some(counters) = counters else { return Ok(()) };
    let operations =
        [("put", &counters.put), ("get", &counters.get), ("list", &counters.list), ("delete", &counters.delete)];
    let operations = operations.map(|(name, counters)| ([("operation", name)], counters));
    let requests = operations.iter().map(|(label, it)| (*label, it.requests.load(Relaxed)));
    out.counters("vltava_remote_requests", "Requests to the object store", requests)?;
    let errors = operations.iter().map(|(label, it)| (*label, it.errors.load(Relaxed)));
    out.counters("vltava_remote_request_errors", "Failed requests to the object store", errors)?;
    let help = "Downloads for consumers that failed their checksum";
    out.counter("vltava_remote_corrupt_reads", help, counters.corrupt_reads.load(Relaxed))?;
    out.counter(
        "vltava_remote_downloaded_bytes",
        "Bytes read from the object store",
        counters.get.bytes.load(Relaxed),
    )?;
    let kafka_names =
        ["kafka_server_brokertopicmetrics_remotecopybytes", "kafka_server_brokertopicmetrics_remotecopybytespersec"];
    for name in kafka_names.into_iter().filter(|_| has_kafka_names).chain(["vltava_remote_uploaded_bytes"]) {
        out.counter(name, "Bytes written to the object store", counters.put.bytes.load(Relaxed))?;
    }
    Ok(())
}

fn gauges(out: &mut Out<'_, '_>, topics: &[(&str, Topic)], has_kafka_names: bool) -> fmt::Result {
    for (name, kafka_name, help, value) in GAUGES {
        out.family(&format!("vltava_remote_{name}"), help, topics, |(name, topic)| ([("topic", *name)], value(topic)))?;
        let Some(name) = kafka_name.filter(|_| has_kafka_names) else { continue };
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        let mut metric = out.0.encode_descriptor(&name, help, None, MetricType::Gauge)?;
        // As in Kafka, the series without a label is the broker's total.
        metric.encode_gauge(&topics.iter().map(|(_, topic)| value(topic)).sum::<i64>())?;
        for (name, topic) in topics {
            metric.encode_family(&[("topic", *name)])?.encode_gauge(&value(topic))?;
        }
    }
    Ok(())
}
