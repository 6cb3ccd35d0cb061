//! Repeatedly creates, writes, reads and deletes a topic with the same name. A log belongs to a topic id, not to a
//! name, so no record of an earlier incarnation may appear in a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Client, ClientError};
use vltava_protocol::batch::{BatchBuilder, Record};
use vltava_protocol::make;
use vltava_protocol::messages::delete_topics_request::DeleteTopicState;
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::{DeleteTopicsRequest, ProduceRequest, Uuid};
use vltava_types::{ErrorCode, Offset};

use super::replicas::{check, fetch_from};
use super::{Context, now};
use crate::long_run::history::Stage;

const TOPIC: &str = "phoenix";

/// The first versions that address topics by id.
const PRODUCE_VERSION: i16 = 13;
const DELETE_TOPICS_VERSION: i16 = 6;

pub async fn run(context: Context) {
    let mut random = context.random(5, 0);
    let mut client = context.client("phoenix");
    let mut incarnation = 0;
    // The ids of all incarnations. A create request that timed out may still succeed later and add one.
    let mut ids = BTreeSet::new();
    while context.stage() < Stage::Draining {
        incarnation += 1;
        let idle_time = Duration::from_millis(random.below(5_000));
        let outcome = run_incarnation(&context, &mut client, incarnation, random.below(30), idle_time, &mut ids).await;
        if let Err(error) = outcome {
            context.history().note(now(), format!("incarnation {incarnation} of {TOPIC}: {error}"));
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        tokio::time::sleep(Duration::from_millis(random.below(300))).await;
    }
}

type Ids = BTreeSet<Uuid>;

async fn run_incarnation(
    context: &Context,
    client: &mut Client,
    incarnation: u64,
    values: u64,
    idle_time: Duration,
    ids: &mut Ids,
) -> Result<(), ClientError> {
    let topic_id = create(context, client, ids).await?;
    let mut acknowledged = vec![];
    for number in 0..values {
        let value = format!("life-{incarnation}-{number}");
        let mut builder = BatchBuilder::new();
        builder.append(vltava_host::clock::now(), None, Some(value.as_bytes()), &[]);
        let batch: Bytes = builder.build();
        match produce(client, topic_id, batch).await {
            Ok(offset) => acknowledged.push((offset, value)),
            Err(error) if error.is_retriable() => pause(context).await?,
            Err(error) => return Err(error),
        }
    }
    // Keep the topic most of the time, so that a broker often stops in one incarnation and starts in another.
    tokio::time::sleep(idle_time).await;
    read(context, client, incarnation, topic_id, &acknowledged).await?;
    delete(context, client, topic_id).await
}

/// Creates the topic and returns its id, which no earlier incarnation had.
async fn create(context: &Context, client: &mut Client, ids: &mut Ids) -> Result<Uuid, ClientError> {
    let began = now();
    loop {
        match client.create_topic(TOPIC, 1, 3, &[("min.insync.replicas", "2"), ("segment.ms", "2000")]).await {
            Ok(()) | Err(ClientError::Refused(ErrorCode::TopicAlreadyExists)) => break,
            Err(ClientError::Refused(ErrorCode::InvalidReplicationFactor)) => {}
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
        pause(context).await?;
    }
    context.history().operation("CreateTopics", began, true);
    loop {
        match client.metadata(Some(&[TOPIC]), false).await {
            Ok(response) => {
                let topic = response.topics.first().filter(|topic| topic.error_code == 0);
                match topic.map(|topic| topic.topic_id) {
                    Some(topic_id) if ids.insert(topic_id) => return Ok(topic_id),
                    // The previous incarnation has not been deleted yet.
                    Some(topic_id) => {
                        delete(context, client, topic_id).await?;
                        return Err(ClientError::Incomplete);
                    }
                    // This broker's metadata does not have the topic yet.
                    None => client.ask_another(),
                }
            }
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
        pause(context).await?;
    }
}

/// Deletes by id, so that a delayed request cannot delete the next incarnation.
async fn delete(context: &Context, client: &mut Client, topic_id: Uuid) -> Result<(), ClientError> {
    let began = now();
    loop {
        let named = make!(DeleteTopicState { name: None, topic_id: topic_id });
        let request = make!(DeleteTopicsRequest { topics: vec![named], timeout_ms: 4_000 });
        match client.call_any(DELETE_TOPICS_VERSION, &request).await {
            Ok(response) => {
                let code = response.responses.first().and_then(|topic| ErrorCode::from_code(topic.error_code));
                match code {
                    Some(ErrorCode::None | ErrorCode::UnknownTopicId) => break,
                    _ => client.ask_another(),
                }
            }
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
        pause(context).await?;
    }
    context.history().operation("DeleteTopics", began, true);
    Ok(())
}

/// Produces by id, so that a broker with stale metadata cannot append to another incarnation.
async fn produce(client: &mut Client, topic_id: Uuid, batch: Bytes) -> Result<i64, ClientError> {
    let leader = leader(client).await?;
    let data = make!(PartitionProduceData { index: 0, records: Some(batch) });
    let topic = make!(TopicProduceData { topic_id, partition_data: vec![data] });
    let request = make!(ProduceRequest { acks: -1, timeout_ms: 3_000, topic_data: vec![topic] });
    let response = client.call_broker(leader, PRODUCE_VERSION, &request).await?;
    let written = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let written = written.ok_or(ClientError::Incomplete)?;
    check(written.error_code)?;
    Ok(written.base_offset)
}

async fn fetch(client: &mut Client, topic_id: Uuid, offset: Offset) -> Result<Vec<Record>, ClientError> {
    let leader = leader(client).await?;
    fetch_from(client, leader, topic_id, 0, offset).await
}

/// Refreshes the metadata each time. A broker that does not know this incarnation yet returns an error.
async fn leader(client: &mut Client) -> Result<i32, ClientError> {
    client.metadata(Some(&[TOPIC]), false).await?;
    client.ask_another();
    client.leader(TOPIC, 0).await
}

async fn pause(context: &Context) -> Result<(), ClientError> {
    tokio::time::sleep(Duration::from_millis(200)).await;
    // The run does not wait for this topic.
    if context.stage() >= Stage::Auditing { Err(ClientError::Closed) } else { Ok(()) }
}

/// Checks that all acknowledged records are present, and that none comes from an earlier incarnation.
async fn read(
    context: &Context,
    client: &mut Client,
    incarnation: u64,
    topic_id: Uuid,
    acknowledged: &[(i64, String)],
) -> Result<(), ClientError> {
    let end = acknowledged.iter().map(|(offset, _)| offset + 1).max().unwrap_or(0);
    let mut offset = Offset(0);
    let mut found = BTreeMap::new();
    while offset.value() < end {
        match fetch(client, topic_id, offset).await {
            Ok(records) => {
                for record in records {
                    let value = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
                    offset = offset.max(Offset(record.offset.value() + 1));
                    found.insert(record.offset.value(), value);
                }
            }
            Err(error) if error.is_retriable() => pause(context).await?,
            Err(ClientError::Refused(ErrorCode::OffsetOutOfRange)) => {
                let detail =
                    format!("incarnation {incarnation} of {TOPIC} lacks offset {offset}, but acknowledged {end}");
                context.history().violate(now(), "lost-write", detail);
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
    let prefix = format!("life-{incarnation}-");
    for (offset, value) in &found {
        if !value.starts_with(&prefix) {
            let detail = format!("incarnation {incarnation} of {TOPIC} holds {value} at offset {offset}");
            context.history().violate(now(), "earlier-incarnation", detail);
        }
    }
    for (offset, value) in acknowledged {
        if found.get(offset) != Some(value) {
            let detail =
                format!("{value} of {TOPIC} was acknowledged at {offset}, which holds {:?}", found.get(offset));
            context.history().violate(now(), "lost-write", detail);
        }
    }
    Ok(())
}
