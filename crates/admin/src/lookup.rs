//! Looks up topics, partitions and offsets, with errors that name every item that failed.

use std::collections::BTreeMap;

use vltava_client::admin::{ByPartition, Partition};
use vltava_client::{Admin, ApiError};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::failures::{Failures, cannot};

/// These topics, or all if none is named. Those that cannot be looked up are added to `failures`.
pub async fn find_topics(
    admin: &mut Admin,
    names: &[String],
    failures: &mut Failures,
) -> anyhow::Result<Vec<MetadataResponseTopic>> {
    let mut topics = admin.topics((!names.is_empty()).then_some(names)).await.map_err(cannot("list topics"))?;
    topics.retain(|topic| failures.check_api(topic_name(topic), ApiError::check(topic.error_code, None)).is_some());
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
        failures.check_api(format!("{}-{}", partition.0, partition.1), outcome).map(|value| (partition, value))
    });
    let values = values.collect();
    failures.finish().map(|()| values)
}
