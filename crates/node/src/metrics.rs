//! Metrics in OpenMetrics text. `docs/reference/metrics.md` lists them all, and a test compares it with what is published.
//!
//! The broker's counters are in [`vltava_broker::metrics`]. Everything else is read from the node at each scrape, so
//! that an idle partition costs nothing between scrapes.

mod anonymous;
mod balancer;
mod jobs;
mod kafka_names;
mod mirrors;
mod out;
mod remote;
mod set_aside;
mod shares;
mod state;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use vltava_broker::Broker;
use vltava_broker::group_lag::{PartitionLag, TopicLag};
use vltava_broker::replica_manager::LogDirStatus;
use vltava_host::{clock, fs, output};
use vltava_storage::LogDir;

use super::view::NodeView;
pub use anonymous::without_names;
pub(super) use kafka_names::KafkaNames;
use out::Out;
use state::{ClusterState, ReplicaState};

/// Encodes all metrics. Without a view, while the node starts or stops, only those of the process are published.
#[must_use]
pub fn encode(view: Option<&NodeView>) -> String {
    encode_with(view, |_| ())
}

/// As [`encode`], with the metrics that `register` adds for services beside the node.
#[must_use]
pub fn encode_with(view: Option<&NodeView>, register: impl FnOnce(&mut Registry)) -> String {
    let mut registry = Registry::default();
    register(&mut registry);
    registry.register("vltava_build", "The running release", Info::new([("version", env!("CARGO_PKG_VERSION"))]));
    registry.register(
        "vltava_commit",
        "The commit of the running build",
        Info::new([("commit", crate::build::commit())]),
    );
    if let Some(broker) = view.and_then(|view| view.broker.as_ref()) {
        registry.register(
            "vltava_request_duration_seconds",
            "Time from the last byte of a request to its response, including waits that the client asked for",
            broker.broker.metrics.request_duration.clone(),
        );
        broker.broker.register_request_metrics(&mut registry);
        registry.register("vltava_sasl_logins", "SASL logins of clients, by outcome", broker.broker.logins.0.clone());
        registry.register(
            "vltava_quota_throttle_seconds",
            "Delays imposed on clients that exceeded a quota",
            broker.broker.quotas.throttled.clone(),
        );
        registry.register(
            "vltava_log_flush_duration_seconds",
            "Time to flush the appends of one log to disk",
            broker.broker.replicas.flush_durations().clone(),
        );
    }
    registry.register_collector(Box::new(Scrape(view.cloned())));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("writing to a string does not fail");
    text
}

struct Scrape(Option<NodeView>);

impl fmt::Debug for Scrape {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Scrape")
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut Out(&mut encoder);
        out.gauge(anonymous::WITHHELD, "1 if this scrape lacks the series with names, which need the token", 0)?;
        process(out)?;
        logging(out)?;
        events(out)?;
        let Some(view) = &self.0 else { return Ok(()) };
        let cluster = ClusterState::read(view);
        quorum(out, view, &cluster)?;
        balancer::encode(out, view.quorum.balancer_status().as_ref())?;
        certificates(out, view)?;
        jobs::encode(out, &view.jobs())?;
        let replicas = view.broker.as_ref().map(|running| ReplicaState::read(&running.broker, &cluster.image));
        let running = view.broker.as_ref().zip(replicas.as_ref());
        if let Some((running, replicas)) = running {
            let broker = &*running.broker;
            clients(out, broker)?;
            partitions(out, broker, replicas)?;
            traffic(out, broker)?;
            log_directories(out, &replicas.log_dirs)?;
            journals(out, broker)?;
            set_aside::encode(out, &broker.replicas.set_aside_usage())?;
            cleaner(out, broker)?;
            group_lags(out, broker)?;
            shares::encode(out, broker)?;
            streams_groups(out, broker)?;
            transactions(out, broker)?;
            mirrors::encode(out, broker)?;
            remote::encode(out, broker, view.kafka_names.is_some())?;
        }
        view.kafka_names.as_ref().map_or(Ok(()), |names| names.encode(out, &cluster, running))
    }
}

/// What this process uses, from Linux's `/proc`.
pub(crate) struct ProcessUsage {
    resident_bytes: u64,
    pub cpu_seconds: f64,
}

impl ProcessUsage {
    pub fn read() -> Option<Self> {
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        // The command name, in parentheses, may contain spaces, so fields are counted from its end (proc(5)).
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).and_then(|it| it.parse::<u64>().ok()).unwrap_or_default();
        Some(Self {
            resident_bytes: field(24) * rustix::param::page_size() as u64,
            cpu_seconds: (field(14) + field(15)) as f64 / rustix::param::clock_ticks_per_second() as f64,
        })
    }
}

/// The memory, CPU time and open files of this process.
fn process(out: &mut Out<'_, '_>) -> fmt::Result {
    let Some(usage) = ProcessUsage::read() else { return Ok(()) };
    out.gauge("process_resident_memory_bytes", "Resident memory", usage.resident_bytes)?;
    out.counter("process_cpu_seconds", "User and system CPU time", usage.cpu_seconds)?;
    let open_files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    out.gauge("process_open_fds", "Open files and sockets", open_files as u64)
}

fn events(out: &mut Out<'_, '_>) -> fmt::Result {
    let counts = super::events::counts();
    let by_kind = counts.by_kind.into_iter().map(|(kind, count)| ([("kind", kind)], count));
    out.counters("vltava_events", "Events that the node has recorded", by_kind)?;
    out.counter("vltava_events_dropped", "Events that the node has removed from its history", counts.dropped)
}

fn logging(out: &mut Out<'_, '_>) -> fmt::Result {
    let logs = [("main", &output::DROPPED_LOG_LINES), ("audit", &output::DROPPED_AUDIT_LINES)];
    let dropped = logs.into_iter().map(|(log, dropped)| ([("log", log)], dropped.load(Ordering::Relaxed)));
    out.counters(
        "vltava_logging_dropped_lines",
        "Lines that were not written to the main log or the audit log",
        dropped,
    )
}

fn quorum(out: &mut Out<'_, '_>, view: &NodeView, cluster: &ClusterState) -> fmt::Result {
    let ClusterState { status, image, .. } = cluster;
    out.gauge(
        "vltava_quorum_lost",
        "1 while this node has no contact with a majority of the voters; what it reports of the cluster is then stale",
        u64::from(cluster.is_quorum_lost),
    )?;
    out.gauge_of(
        "vltava_quorum_contact_age_seconds",
        "Time since this node last confirmed that a majority of the voters followed a leader",
        view.quorum_contact.silence().as_secs_f64(),
    )?;
    out.gauge("vltava_active_controller", "1 on the leader of the metadata quorum", u64::from(cluster.is_controller))?;
    let leader = cluster.leader.map_or(-1, |leader| i64::from(leader.value()));
    out.gauge_signed(
        "vltava_raft_leader_id",
        "The leader of the metadata quorum as this node knows it, or -1",
        leader,
    )?;
    out.gauge_signed("vltava_raft_term", "The term of the metadata quorum", status.term)?;
    out.counter(
        "vltava_raft_transfer_failures",
        "Times that metadata transfers to a running node had kept failing for 10 seconds",
        view.quorum.activity().transfer_failures,
    )?;
    out.gauge_signed(
        "vltava_raft_committed_offset",
        "The committed end of the metadata log",
        status.high_watermark.value(),
    )?;
    out.gauge_signed(
        "vltava_metadata_applied_offset",
        "The offset of the metadata that this node has applied",
        image.offset.value(),
    )?;
    let live = cluster.live_brokers;
    out.gauge("vltava_live_brokers", "Brokers that are registered and not fenced", live)?;
    out.gauge("vltava_fenced_brokers", "Brokers that are registered and fenced", image.brokers.len() as u64 - live)?;
    out.gauge("vltava_topics", "Topics of the cluster", image.topics.len() as u64)?;
    out.gauge("vltava_offline_partitions", "Partitions of the cluster without a leader", cluster.offline_partitions)?;
    out.counter(
        "vltava_unclean_leader_elections",
        "Elections by this controller of a leader that may lack committed records",
        cluster.activity.unclean_elections,
    )
}

fn clients(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let errors = broker.counters().errors().into_iter();
    let errors = errors.map(|(api, error, count)| ([("api", api), ("error", error)], count));
    out.counters("vltava_request_errors", "Error codes in responses", errors)?;

    let listeners =
        broker.counters().listeners().iter().map(|(name, counters)| (("listener", name.as_str()), counters));
    let listeners: Vec<_> = listeners.collect();
    out.family("vltava_connections", "Open client connections", &listeners, |(label, counters)| {
        ([*label], counters.open.load(Ordering::Relaxed) as i64)
    })?;
    let opened = listeners.iter().map(|(label, counters)| ([*label], counters.opened.load(Ordering::Relaxed)));
    out.counters("vltava_connections_opened", "Client connections that were accepted", opened)?;
    let dropped = listeners.iter().flat_map(|(label, counters)| {
        [("limit", &counters.over_limit), ("invalid_request", &counters.invalid_request)]
            .map(|(cause, count)| ([*label, ("cause", cause)], count.load(Ordering::Relaxed)))
    });
    out.counters("vltava_connections_dropped", "Client connections closed for a limit or an invalid request", dropped)
}

/// Of several certificates with one subject in a store, the one that expires last counts: it replaces the others.
fn certificates(out: &mut Out<'_, '_>, view: &NodeView) -> fmt::Result {
    let mut times = BTreeMap::new();
    for (listener, certificate) in view.security.dated_certificates() {
        let labels = [
            ("listener", listener.to_owned()),
            ("store", certificate.info.store.name().to_owned()),
            ("subject", certificate.info.subject),
        ];
        let latest: &mut (i64, i64) = times.entry(labels).or_default();
        *latest = (*latest).max((certificate.info.expires_at.0 / 1000, certificate.lifetime_ms / 1000));
    }
    let times = Vec::from_iter(times);
    out.family(
        "vltava_tls_certificate_expiry_timestamp_seconds",
        "When a certificate in a listener's key store or trust store expires",
        &times,
        |(labels, (expiry, _))| (labels.clone(), *expiry),
    )?;
    out.family(
        "vltava_tls_certificate_lifetime_seconds",
        "The time from the start of a certificate's validity to its expiry",
        &times,
        |(labels, (_, lifetime))| (labels.clone(), *lifetime),
    )
}

fn partitions(out: &mut Out<'_, '_>, broker: &Broker, replicas: &ReplicaState) -> fmt::Result {
    let ReplicaState { hosted, led_here, .. } = replicas;
    out.gauge("vltava_partitions", "Replicas on this broker", hosted.len() as u64)?;
    out.gauge("vltava_leader_partitions", "Partitions that this broker leads", replicas.led)?;
    out.gauge(
        "vltava_under_replicated_partitions",
        "Partitions led here with a replica out of sync",
        replicas.under_replicated,
    )?;
    out.gauge(
        "vltava_under_min_isr_partitions",
        "Partitions led here whose ISR is too small for acks=all",
        replicas.under_min_isr,
    )?;
    out.gauge(
        "vltava_at_min_isr_partitions",
        "Partitions led here whose ISR has exactly min.insync.replicas members",
        replicas.at_min_isr,
    )?;
    out.gauge(
        "vltava_reassigning_partitions",
        "Partitions led here whose replicas are being moved",
        replicas.reassigning,
    )?;
    out.gauge("vltava_replicas_out_of_sync", "Replicas on this broker that are not in sync", replicas.out_of_sync)?;
    let changes = broker.replicas.isr_changes();
    out.counter("vltava_isr_shrinks", "Replicas that this broker removed from an ISR", changes.shrinks)?;
    out.counter("vltava_isr_expansions", "Replicas that this broker added to an ISR", changes.expansions)?;
    let failures =
        broker.replicas.transfer_failures().totals().into_iter().map(|(kind, total)| ([("kind", kind)], total));
    out.counters("vltava_peer_transfer_failures", "Failed streams and calls to other brokers", failures)?;
    out.counter(
        "vltava_leader_handovers",
        "Leaderships given up because of a cut link or a slow disk",
        broker.replicas.handovers(),
    )?;
    out.gauge(
        "vltava_slow_log_dirs",
        "Log directories that flush much more slowly than the other replicas'",
        broker.replicas.slow_log_dirs(),
    )?;
    let skew_seconds = broker.replicas.clock().read().skew_ms / 1000;
    out.gauge_signed("vltava_clock_skew_seconds", "How far this broker's clock is ahead of the median", skew_seconds)?;

    let of = |partition: &vltava_broker::partition::Partition| PartitionLabels {
        topic: partition.name().topic.clone(),
        partition: partition.name().partition.value(),
    };
    out.family("vltava_log_size_bytes", "Bytes of a replica's segments", hosted, |p| (of(p), p.size_bytes() as i64))?;
    out.family("vltava_log_start_offset", "The first offset of a replica", hosted, |p| {
        (of(p), p.log_start_offset().value())
    })?;
    out.family("vltava_log_end_offset", "The next offset of a replica", hosted, |p| {
        (of(p), p.log_end_offset().value())
    })?;
    out.family("vltava_high_watermark", "The high watermark of a replica", hosted, |p| {
        (of(p), p.high_watermark().value())
    })?;
    let follower_lags: Vec<_> = led_here
        .iter()
        .flat_map(|(partition, replication)| {
            replication.follower_lags.iter().map(|(follower, lag)| {
                let PartitionLabels { topic, partition } = of(partition);
                (FollowerLabels { topic, partition, follower: follower.value() }, *lag)
            })
        })
        .collect();
    out.family("vltava_follower_lag_offsets", "Offsets that a follower has yet to store", &follower_lags, Clone::clone)
}

fn streams_groups(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let help = "Streams groups whose coordinator is this broker";
    out.family("vltava_streams_groups", help, &broker.group_lags.streams_groups(), |(state, count)| {
        ([("state", *state)], *count as i64)
    })
}

/// The lag of the groups that this broker coordinates. Offsets are those of the last refresh; ages are computed now.
fn group_lags(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let lags = broker.group_lags.latest();
    let now = clock::now();
    let of = |lag: &PartitionLag| GroupLabels {
        group: lag.committed.group_id.clone(),
        topic: lag.committed.topic.clone(),
        partition: lag.committed.partition.value(),
    };
    out.family("vltava_group_committed_offset", "A group's committed offset", &lags.partitions, |lag| {
        (of(lag), lag.committed.offset.value())
    })?;
    out.family("vltava_group_lag_records", "Records that a group has yet to consume", &lags.partitions, |lag| {
        (of(lag), lag.records())
    })?;
    let seconds: Vec<_> = lags.partitions.iter().filter_map(|lag| Some((of(lag), lag.seconds(now)?))).collect();
    out.family(
        "vltava_group_lag_seconds",
        "How long the oldest record that a group has yet to consume has been waiting",
        &seconds,
        Clone::clone,
    )?;
    out.gauge(
        "vltava_group_lag_unknown_partitions",
        "Committed offsets of groups coordinated here that have no series of their own",
        lags.unknown as u64,
    )?;

    let topics = broker.group_lags.topics();
    let of = |lag: &TopicLag| GroupTopicLabels { group: lag.group_id().to_owned(), topic: lag.topic().to_owned() };
    let help = "Records of a topic that a group has yet to consume";
    out.family("vltava_group_topic_lag_records", help, &topics, |lag| (of(lag), lag.records()))?;
    let seconds: Vec<_> = topics.iter().filter_map(|lag| Some((of(lag), lag.seconds(now)?))).collect();
    let help = "How long the oldest record of a topic that a group has yet to consume has been waiting";
    out.family("vltava_group_topic_lag_seconds", help, &seconds, Clone::clone)
}

/// Read from the partitions led here, so that a transaction shows even if no coordinator knows it.
fn transactions(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let hosted = broker.replicas.partitions();
    let open = hosted.iter().filter_map(|partition| {
        let open = partition.open_transactions()?;
        let name = partition.name();
        Some((PartitionLabels { topic: name.topic.clone(), partition: name.partition.value() }, open))
    });
    let open: Vec<_> = open.collect();
    let count = open.iter().map(|(_, open)| open.count as u64).sum();
    out.gauge("vltava_open_transactions", "Open transactions, counted once for each partition led here", count)?;
    out.family(
        "vltava_oldest_open_transaction_age_seconds",
        "The age of a partition's oldest open transaction",
        &open,
        |(labels, open)| (labels.clone(), open.oldest_age_ms as f64 / 1000.0),
    )
}

/// Summed by topic over the partitions that are led here.
fn traffic(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let mut topics: BTreeMap<String, [u64; 3]> = BTreeMap::new();
    for partition in broker.replicas.partitions() {
        let traffic = partition.traffic();
        let sums = topics.entry(partition.name().topic.clone()).or_default();
        for (sum, count) in
            sums.iter_mut().zip([&traffic.produced_records, &traffic.produced_bytes, &traffic.fetched_bytes])
        {
            *sum += count.load(Ordering::Relaxed);
        }
    }
    let columns = [
        ("vltava_produced_records", "Records that clients wrote"),
        ("vltava_produced_bytes", "Bytes of batches that clients wrote, as stored"),
        ("vltava_fetched_bytes", "Bytes of batches that clients read"),
    ];
    for (index, (name, help)) in columns.into_iter().enumerate() {
        out.counters(
            name,
            help,
            topics.iter().map(|(topic, sums)| (TopicLabel { topic: topic.clone() }, sums[index])),
        )?;
    }
    Ok(())
}

fn log_directories(out: &mut Out<'_, '_>, directories: &[LogDirStatus]) -> fmt::Result {
    let of = |path: &std::path::Path| DirectoryLabel { log_dir: path.display().to_string() };
    out.family("vltava_log_dir_online", "0 once a log directory has failed", directories, |d| {
        (of(&d.path), i64::from(d.online))
    })?;
    out.family("vltava_log_dir_usable_bytes", "Usable free space on a log directory's file system", directories, |d| {
        (of(&d.path), d.usable_bytes.map_or(-1, u64::cast_signed))
    })
}

fn journals(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let disks = broker.replicas.disks();
    let of = |dir: &LogDir| DirectoryLabel { log_dir: dir.path().display().to_string() };
    out.family("vltava_journal_size_bytes", "Size of a log directory's journal files", disks, |disk| {
        (of(&disk.log_dir), disk.log_dir.journal().size_bytes().cast_signed())
    })?;
    let fallbacks = disks.iter().map(|disk| (of(&disk.log_dir), disk.log_dir.journal().fallbacks()));
    out.counters(
        "vltava_journal_fallbacks",
        "Times that a log had to sync its segment because the journal had no space",
        fallbacks,
    )
}

fn cleaner(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let status = broker.replicas.cleaner_status();
    out.gauge(
        "vltava_cleaner_uncleanable_partitions",
        "Logs that cannot be compacted",
        status.uncleanable_partitions as u64,
    )?;
    out.gauge("vltava_cleaner_uncleanable_bytes", "Bytes of logs that cannot be compacted", status.uncleanable_bytes)?;
    out.gauge_of(
        "vltava_cleaner_max_dirty_ratio",
        "The largest share of a compacted log that was never cleaned",
        status.max_dirty_ratio,
    )?;
    out.gauge_of(
        "vltava_cleaner_time_since_last_run_seconds",
        "Time since the cleaner last looked for a log to clean",
        status.last_run.elapsed().as_secs_f64(),
    )?;
    out.gauge_of(
        "vltava_cleaner_buffer_utilization_ratio",
        "How much of its share of the buffer the last pass used",
        status.buffer_utilization,
    )?;
    out.counter("vltava_cleaner_passes", "Logs that were cleaned", status.passes)?;
    out.counter("vltava_cleaner_read_bytes", "Bytes that the cleaner read", status.bytes_read)?;
    out.counter("vltava_cleaner_written_bytes", "Bytes that the cleaner wrote", status.bytes_written)
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TopicLabel {
    topic: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: i32,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct FollowerLabels {
    topic: String,
    partition: i32,
    follower: i32,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct GroupTopicLabels {
    group: String,
    topic: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct GroupLabels {
    group: String,
    topic: String,
    partition: i32,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DirectoryLabel {
    log_dir: String,
}
