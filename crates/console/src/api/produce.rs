//! Writes one record, once, with `acks=all`.

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_client::{ApiError, ClientError};
use vltava_host::{clock, random};
use vltava_protocol::batch::BatchBuilder;
use vltava_protocol::make;
use vltava_protocol::messages::ProduceRequest;
use vltava_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use vltava_protocol::messages::produce_response::PartitionProduceResponse;
use vltava_schema::wire::Part;
use vltava_schema_client::Version;
use vltava_types::ErrorCode;

use super::{Long, Reply};
use crate::Error;
use crate::sessions::User;

const PRODUCE_VERSION: i16 = 9;
const ACKS_ALL: i16 = -1;
const TIMEOUT_MS: i32 = 10_000;

/// The key and the value are in Base64. Headers are text.
#[derive(Deserialize)]
pub struct NewRecord {
    topic: String,
    /// If absent, chosen as Java's producer does by the key, or at random without one.
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
    /// If present, the key is JSON, to be encoded with this schema.
    key_schema: Option<SchemaChoice>,
    value_schema: Option<SchemaChoice>,
}

#[derive(Deserialize)]
struct SchemaChoice {
    subject: String,
    /// The latest if absent.
    version: Option<i32>,
    /// A Protobuf schema's first message if absent.
    message: Option<String>,
}

pub async fn produce(user: User, Json(record): Json<NewRecord>) -> Reply {
    let key = serialize(&user, &record.topic, Part::Key, decode(record.key)?, record.key_schema).await?;
    let value = serialize(&user, &record.topic, Part::Value, decode(record.value)?, record.value_schema).await?;
    let cluster = user.cluster;
    let layout = cluster.layout_of(&record.topic).await?;
    let count = layout.topics[&record.topic].partitions.len().max(1) as i32;
    let partition = match (record.partition, &key) {
        (Some(partition), _) if (0..count).contains(&partition) => partition,
        (Some(partition), _) => return Err(Error::invalid(format!("the topic has no partition {partition}"))),
        (None, Some(key)) => partition_of_key(key, count),
        (None, None) => (random::u64() % count as u64) as i32,
    };
    let headers: Vec<_> =
        record.headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect();
    let mut batch = BatchBuilder::new();
    batch.append(clock::now(), key.as_deref(), value.as_deref(), &headers);
    let data = make!(PartitionProduceData { index: partition, records: Some(batch.build()) });
    let topic_data = vec![make!(TopicProduceData { name: record.topic.as_str().into(), partition_data: vec![data] })];
    let request = make!(ProduceRequest { acks: ACKS_ALL, timeout_ms: TIMEOUT_MS, topic_data });
    let leader = layout.leader(&record.topic, partition);
    let leader = leader.ok_or_else(|| Error::unavailable(format!("partition {partition} has no leader")))?;
    // Not through the pooled connections, which repeat a request.
    let response = cluster.admin().await?.client().call_broker(leader, PRODUCE_VERSION, &request).await;
    let response = response.map_err(|error| uncertain(error.into()))?;
    let outcome = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let offset = offset(outcome.ok_or_else(|| uncertain(ClientError::Incomplete.into()))?)?;
    Ok(Json(json!({ "partition": partition, "offset": offset })))
}

async fn serialize(
    user: &User,
    topic: &str,
    part: Part,
    data: Option<Vec<u8>>,
    schema: Option<SchemaChoice>,
) -> Result<Option<Vec<u8>>, Error> {
    let (Some(text), Some(schema)) = (&data, schema) else { return Ok(data) };
    let invalid =
        |cause: &dyn std::error::Error| Error::invalid(format!("the {} cannot be encoded: {cause}", part.name()));
    let text = str::from_utf8(text).map_err(|error| invalid(&error))?;
    let json = vltava_schema::Json::parse(text).map_err(|error| invalid(&error))?;
    let version = schema.version.map_or(Version::Latest, Version::Number);
    let registry = user.schemas()?.for_subject(&part.subject(topic));
    let mut serializer = registry.serializer(&schema.subject, version).await?;
    if let Some(message) = &schema.message {
        serializer = serializer.with_message(message)?;
    }
    serializer.serialize(&json).map(Some).map_err(|error| invalid(&error))
}

/// The record's offset, or the broker's reason for refusing it.
fn offset(outcome: &PartitionProduceResponse) -> Result<Long, Error> {
    // The message for the batch only counts the records that were rejected.
    let reason = outcome.record_errors.first().and_then(|error| error.batch_index_error_message.as_ref());
    let Err(mut refusal) = ApiError::check(outcome.error_code, reason.or(outcome.error_message.as_ref())) else {
        return Ok(Long(outcome.base_offset));
    };
    let code = refusal.code;
    refusal.message = refusal.message.map(|reason| format!("{} ({code})", reason.trim_end_matches('.')));
    Err(if code == ErrorCode::NotEnoughReplicas { refusal.into() } else { uncertain(refusal.into()) })
}

fn uncertain(mut error: Error) -> Error {
    if error.status == StatusCode::SERVICE_UNAVAILABLE {
        error.message += "; check whether the record was written before you retry";
    }
    error
}

fn decode(text: Option<String>) -> Result<Option<Vec<u8>>, Error> {
    text.map(|text| STANDARD.decode(text)).transpose().map_err(|error| Error::invalid(format!("bad Base64: {error}")))
}
