//! Looks up topics, partitions and offsets, with errors that name every item that failed.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{ByPartition, Partition};
use vltava_client::{Admin, ApiError, ClientError};
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::{ErrorCode, TopicId};

use crate::failures::{Failures, Mistake, cannot};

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

pub(crate) async fn topic_exists(admin: &mut Admin, name: &str) -> anyhow::Result<bool> {
    Ok(find_topic(admin, name).await?.is_some())
}

/// The topic's id and its number of partitions.
pub(crate) async fn find_topic(admin: &mut Admin, name: &str) -> anyhow::Result<Option<(TopicId, usize)>> {
    let what = || cannot(format!("look up {name}"));
    let topic = admin.topics(Some(&[name.to_owned()])).await.map_err(what())?.pop().ok_or(ClientError::Incomplete)?;
    match ApiError::check(topic.error_code, None) {
        Err(ApiError { code: ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException, .. }) => Ok(None),
        Err(error) => Err(what()(error.into())),
        Ok(()) => Ok(Some((TopicId::from_wire(topic.topic_id), topic.partitions.len()))),
    }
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

/// The partitions of topics that are written `orders` or `orders:1,2`. `indexes`, unless empty, narrow a single topic.
pub async fn chosen_partitions(
    admin: &mut Admin,
    topics: &[String],
    indexes: &[i32],
) -> anyhow::Result<Vec<Partition>> {
    let choice = choice(topics, indexes)?;
    anyhow::ensure!(!choice.is_empty(), "name at least one topic");
    let names = BTreeSet::from_iter(choice.iter().map(|(topic, _)| topic.clone()));
    Ok(choose(&partitions(admin, &Vec::from_iter(names)).await?, &choice)?)
}

/// Each topic with its chosen partitions, or with none for all.
fn choice(topics: &[String], indexes: &[i32]) -> Result<Vec<(String, Vec<i32>)>, Mistake> {
    if !indexes.is_empty() && !matches!(topics, [topic] if !topic.contains(':')) {
        return Err(Mistake("name the one topic of these partitions, or write each topic as in orders:1,2".to_owned()));
    }
    let parse = |text: &String| {
        let Some((topic, list)) = text.split_once(':') else { return Ok((text.clone(), indexes.to_vec())) };
        match list.split(',').map(|index| index.trim().parse()).collect::<Result<Vec<i32>, _>>() {
            Ok(indexes) => Ok((topic.to_owned(), indexes)),
            Err(_) => Err(Mistake(format!("{text:?} is not a topic with partitions, such as orders:1,2"))),
        }
    };
    topics.iter().map(parse).collect()
}

/// `existing` is sorted.
fn choose(existing: &[Partition], choice: &[(String, Vec<i32>)]) -> Result<Vec<Partition>, Mistake> {
    let mut chosen = BTreeSet::new();
    for (topic, indexes) in choice {
        let all = existing.iter().filter(|(name, _)| name == topic);
        if let Some(index) = indexes.iter().find(|index| existing.binary_search(&(topic.clone(), **index)).is_err()) {
            let last = all.count().saturating_sub(1);
            return Err(Mistake(format!("{topic} has no partition {index}; its partitions are 0 to {last}")));
        }
        chosen.extend(all.filter(|(_, index)| indexes.is_empty() || indexes.contains(index)).cloned());
    }
    Ok(Vec::from_iter(chosen))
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
