//! The metrics of share groups. A group's coordinator reports its partitions.

use std::fmt;

use vltava_broker::Broker;
use vltava_client::admin::ShareProblem;
use vltava_host::clock;
use vltava_protocol::share::ShareDetails;
use vltava_types::TimestampMs;

use super::out::Out;
use super::{GroupLabels, GroupTopicLabels};

/// A name after `vltava_share_`, its help, and its value.
type Metric = (&'static str, &'static str, fn(&ShareDetails) -> i64);

const GAUGES: [Metric; 4] = [
    ("waiting_records", "Records that are available to a share group's members", |it| it.waiting),
    ("in_flight_records", "Records that members of a share group hold", |it| it.in_flight),
    ("delayed_records", "Records within their redelivery back-off", |it| it.delayed),
    ("pending_dead_letters", "Records that wait for their dead letter to be written", |it| it.pending_dead_letters),
];

const COUNTERS: [Metric; 3] = [
    ("dead_letters", "Records written to the dead-letter topic", |it| it.dead_lettered),
    ("discarded_records", "Records given up by a share group without a dead-letter topic", |it| it.discarded),
    ("deleted_records", "Offsets deleted from the log before a share group finished them", |it| it.deleted),
];

pub(super) fn encode(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let progress = broker.shares.progress();
    let image = broker.image();
    let now = clock::now();
    let partitions = progress.partitions.iter().filter_map(|((group_id, id), (_, details))| {
        let topic = image.topic_name(id.topic_id)?.to_owned();
        Some((GroupLabels { group: group_id.clone(), topic, partition: id.partition.value() }, details))
    });
    let partitions: Vec<_> = partitions.collect();
    for (name, help, read) in GAUGES {
        out.family(&format!("vltava_share_{name}"), help, &partitions, |(labels, details)| {
            (labels.clone(), read(details))
        })?;
    }
    for (name, help, read) in COUNTERS {
        let values = partitions.iter().map(|(labels, details)| (labels.clone(), read(details).unsigned_abs()));
        out.counters(&format!("vltava_share_{name}"), help, values)?;
    }
    let age_seconds = |written: Option<TimestampMs>| {
        written.map_or(0, |written| now.value().saturating_sub(written.value()).max(0)) as f64 / 1000.0
    };
    let help = "The age of the oldest record that a share group has not finished";
    out.family("vltava_share_oldest_record_seconds", help, &partitions, |(labels, details)| {
        (labels.clone(), age_seconds(details.oldest_timestamp))
    })?;
    let topics = progress.oldest_by_topic.iter().filter_map(|((group_id, topic_id), written)| {
        let topic = image.topic_name(*topic_id)?.to_owned();
        Some((GroupTopicLabels { group: group_id.clone(), topic }, age_seconds(*written)))
    });
    let help = "The age of the oldest record of a topic that a share group has not finished";
    out.family("vltava_share_topic_oldest_record_seconds", help, &topics.collect::<Vec<_>>(), Clone::clone)?;
    let help = "1 if dead letters cannot be written";
    out.family("vltava_share_dead_letters_blocked", help, &partitions, |(labels, details)| {
        (labels.clone(), i64::from(matches!(ShareProblem::of(details), Some(ShareProblem::DeadLettersBlocked(_)))))
    })?;
    let help = "1 if records in their back-off keep new ones from being delivered";
    out.family("vltava_share_stopped_by_backoff", help, &partitions, |(labels, details)| {
        (labels.clone(), i64::from(matches!(ShareProblem::of(details), Some(ShareProblem::StoppedByBackoff(_)))))
    })?;
    let help = "Share partitions of groups coordinated here whose counts are missing or stale";
    out.gauge("vltava_share_unknown_partitions", help, progress.unknown as u64)?;
    out.gauge("vltava_share_sessions", "Open share sessions", broker.shares.session_count() as u64)?;
    out.gauge(
        "vltava_share_partitions",
        "Share partitions loaded by this leader",
        broker.shares.partition_count() as u64,
    )
}
