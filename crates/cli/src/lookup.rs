//! Looks up topics, partitions and offsets, with errors that name every item that failed.

use std::collections::BTreeMap;

use vltava_client::admin::{ByPartition, EARLIEST, LATEST, Partition};
use vltava_client::{Admin, ApiError};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::failures::{Failures, cannot};
use crate::place::Place;

/// These topics, or all if none is named. Those that cannot be looked up are added to `failures`.
pub async fn find_topics(
    admin: &mut Admin,
    names: &[String],
    failures: &mut Failures,
) -> anyhow::Result<Vec<MetadataResponseTopic>> {
    let mut topics = admin.topics((!names.is_empty()).then_some(names)).await.map_err(cannot("list topics"))?;
    topics.retain(|topic| failures.check(topic_name(topic), ApiError::check(topic.error_code, None)).is_some());
    Ok(topics)
}

pub fn topic_name(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// The partitions of these topics in order, each with whether it has a leader.
pub fn partitions_of(topics: &[MetadataResponseTopic]) -> BTreeMap<Partition, bool> {
    let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)));
    partitions.map(|(topic, p)| ((topic_name(topic).to_owned(), p.partition_index), p.leader_id >= 0)).collect()
}

/// All partitions of these topics, or of all topics if none is named. The error names every topic that is missing.
pub async fn partitions(admin: &mut Admin, topics: &[String]) -> anyhow::Result<Vec<Partition>> {
    let mut failures = Failures::to("look up");
    let topics = find_topics(admin, topics, &mut failures).await?;
    failures.finish()?;
    Ok(partitions_of(&topics).into_keys().collect())
}

/// All outcomes, or an error that names every failure.
pub fn all<T>(outcomes: ByPartition<T>) -> anyhow::Result<BTreeMap<Partition, T>> {
    let mut failures = Failures::to("look up");
    let values = outcomes.into_iter().filter_map(|(partition, outcome)| {
        failures.check(format!("{}-{}", partition.0, partition.1), outcome).map(|value| (partition, value))
    });
    let values = values.collect();
    failures.finish().map(|()| values)
}

/// The offsets at a place, each within its partition's log.
pub async fn offsets_at(
    admin: &mut Admin,
    group: &str,
    partitions: &[Partition],
    to: Place,
) -> anyhow::Result<BTreeMap<Partition, i64>> {
    let what = || cannot(format!("reset the offsets of {group}"));
    let at = |place: i64| partitions.iter().map(|partition| (partition.clone(), place)).collect::<BTreeMap<_, _>>();
    let starts = all(admin.list_offsets(&at(EARLIEST)).await.map_err(what())?)?;
    let ends = all(admin.list_offsets(&at(LATEST)).await.map_err(what())?)?;
    let wanted = match to {
        Place::Offset(offset) => at(offset),
        Place::Time(time) => all(admin.list_offsets(&at(time)).await.map_err(what())?)?,
    };
    let mut new = BTreeMap::new();
    for (partition, offset) in wanted {
        let (start, end) = (starts[&partition], ends[&partition]);
        // No record is at or after that time, so use the log end offset.
        let offset = if offset < 0 { end } else { offset.clamp(start, end.max(start)) };
        new.insert(partition, offset);
    }
    Ok(new)
}
