//! Writes one record, once, with `acks=all`.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_host::{clock, random};
use vltava_protocol::batch::BatchBuilder;

use super::{Long, Reply};
use crate::Error;
use crate::sessions::User;

const ACKS_ALL: i16 = -1;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The key and the value are in Base64. Headers are text.
#[derive(Deserialize)]
pub struct NewRecord {
    topic: String,
    /// If absent, chosen as Java's producer does by the key, or at random without one.
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, String)>,
}

pub async fn produce(User { cluster, .. }: User, Json(record): Json<NewRecord>) -> Reply {
    let (key, value) = (decode(record.key)?, decode(record.value)?);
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
    let mut admin = cluster.admin().await?;
    match admin.client().produce(&record.topic, partition, batch.build(), ACKS_ALL, TIMEOUT).await.map_err(Error::from)
    {
        Ok(produced) => Ok(Json(json!({ "partition": partition, "offset": Long(produced.base_offset.value()) }))),
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
            Err(Error::unavailable(format!("{}; check whether the record was written before you retry", error.message)))
        }
        Err(error) => Err(error),
    }
}

fn decode(text: Option<String>) -> Result<Option<Vec<u8>>, Error> {
    text.map(|text| STANDARD.decode(text)).transpose().map_err(|error| Error::invalid(format!("bad Base64: {error}")))
}
