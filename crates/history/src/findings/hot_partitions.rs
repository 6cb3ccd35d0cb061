//! A partition that takes most of its topic's writes. Its leader reports it.
//!
//! A sticky partitioner also writes to one partition for a while. It does so only with records without keys, and moves
//! on after about `batch.size` bytes. Such records therefore count only after many more bytes.

use vltava_types::event::{Category, EventKind};

use super::episodes::{self, MAX_EPISODE_MS, during, mean_during, time_of_day};
use super::{Finding, WRITER};
use crate::metrics::{
    HOT_PARTITION_HAS_KEYS, HOT_PARTITION_OTHER_RECORDS, HOT_PARTITION_RECORDS, TOPIC_BYTES_IN, TOPIC_PARTITIONS,
    WRITER_RECORDS,
};
use crate::{Client, INTERVAL_MS, Point, Series, Store, Subject};

const PARTITION_HOT: EventKind = EventKind::info("partition-hot", Category::Client);

const MIN_INTERVALS: usize = 9;
const MIN_RECORDS_PER_SECOND: f64 = 10.0;

/// An episode outlasts one interval in which the partition is not hot.
const MAX_GAP_MS: i64 = 2 * INTERVAL_MS;

/// No sticky partitioner writes this much to one partition.
const MIN_BYTES_WITHOUT_KEYS: f64 = (16 << 20) as f64;

/// Less suffices if the other partitions are written all the time, which one sticky producer never does.
const MIN_BYTES_BESIDE_OTHERS: f64 = (512 << 10) as f64;

pub(super) fn find(store: &Store, now_ms: i64) -> Vec<Finding> {
    let of_partition = |(partition, records)| of_partition(store, partition, records, now_ms);
    store.series(HOT_PARTITION_RECORDS).filter_map(of_partition).collect()
}

fn of_partition(store: &Store, partition: &Subject, records: &Series, now_ms: i64) -> Option<Finding> {
    records.latest(now_ms)?;
    let name = partition.topic.as_deref()?;
    let topic = Subject::topic(name);
    let partitions = store.get(TOPIC_PARTITIONS, &topic)?.latest(now_ms)?;
    if partitions < 2.0 {
        return None;
    }
    // From 85 % of two partitions to little more than half of many.
    let min_share = 0.5 + 0.7 / partitions;
    let others = store.get(HOT_PARTITION_OTHER_RECORDS, partition)?.points(now_ms - MAX_EPISODE_MS);
    let mut hot = records.points(now_ms - MAX_EPISODE_MS);
    hot.retain(|point| {
        let index = others.binary_search_by_key(&point.time_ms, |other| other.time_ms);
        index.is_ok_and(|index| point.value >= min_share * (point.value + others[index].value))
    });
    let episode = episodes::latest(&hot, MAX_GAP_MS);
    if episode.len() < MIN_INTERVALS || now_ms - episodes::end_ms(episode) > MAX_GAP_MS {
        return None;
    }
    let rate = mean_during(store, HOT_PARTITION_RECORDS, partition, episode);
    let has_keys = mean_during(store, HOT_PARTITION_HAS_KEYS, partition, episode) >= 0.5;
    if rate < MIN_RECORDS_PER_SECOND || (!has_keys && may_be_sticky(store, partition, &topic, episode)) {
        return None;
    }

    let percent = 100.0 * rate / (rate + mean_during(store, HOT_PARTITION_OTHER_RECORDS, partition, episode));
    let since_ms = episode[0].time_ms;
    let is_older = now_ms - since_ms >= MAX_EPISODE_MS - 3 * MAX_GAP_MS;
    let writer = busiest_writer(store, name, episode);
    let text = format!(
        "partition {name}-{} takes {percent:.0} % of the writes to its topic's {partitions} partitions, {rate:.0} records \
         a second, since {}{}{}",
        partition.partition?,
        if is_older { "before " } else { "" },
        time_of_day(since_ms),
        writer.map(|writer| format!("; the busiest writer is {writer}")).unwrap_or_default(),
    );
    let advice = if has_keys {
        "Its records have keys, so probably one key dominates. Choose a key with more values."
    } else {
        "Check how the producer chooses partitions."
    };
    let fix = format!("{advice} More partitions or consumers do not help, because one consumer reads this partition.");
    let mut finding = Finding::new(PARTITION_HOT, partition.clone(), text, fix).with_detail("since_ms", since_ms);
    finding.details.extend(writer.map(|writer| (WRITER, writer.to_string())));
    Some(finding.with_detail("percent", percent.round()))
}

fn may_be_sticky(store: &Store, partition: &Subject, topic: &Subject, episode: &[Point]) -> bool {
    let bytes = during(store, TOPIC_BYTES_IN, topic, episode).iter().sum::<f64>() * (INTERVAL_MS / 1000) as f64;
    let others = during(store, HOT_PARTITION_OTHER_RECORDS, partition, episode);
    let are_others_written = others.iter().filter(|rate| **rate > 0.0).count() * 10 >= episode.len() * 8;
    bytes < if are_others_written { MIN_BYTES_BESIDE_OTHERS } else { MIN_BYTES_WITHOUT_KEYS }
}

/// On this node, the topic's writes are mostly those to the hot partition.
fn busiest_writer<'a>(store: &'a Store, topic: &str, episode: &[Point]) -> Option<&'a Client> {
    let writers = store.series(WRITER_RECORDS).map(|(writer, _)| writer);
    let writers = writers.filter(|writer| writer.topic.as_deref() == Some(topic));
    let rates = writers.map(|writer| (writer, mean_during(store, WRITER_RECORDS, writer, episode)));
    let (busiest, _) = rates.filter(|(_, rate)| *rate > 0.0).max_by(|left, right| left.1.total_cmp(&right.1))?;
    busiest.client.as_deref()
}
