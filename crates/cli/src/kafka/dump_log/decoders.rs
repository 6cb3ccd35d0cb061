//! Keys and values as text.

use bytes::Bytes;
use serde_json::json;
use vltava_admin::records::group_log;
use vltava_client::ConsumerRecord;
use vltava_coordinator::LogRecord;
use vltava_coordinator::transaction::{self, TransactionMetadata, TransactionState};
use vltava_protocol::batch::{Record, TimestampType};
use vltava_types::LeaderEpoch;

use crate::error::Failure;
use crate::kafka::options::Options;

/// The decoders of logs that Vltava does not keep in Kafka's format, each with what to use instead.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("cluster-metadata-decoder", "`vltava events` shows the changes of metadata, and `vltava export` their result"),
    ("remote-log-metadata-decoder", "`vltava topics describe --sizes` shows what is in tiered storage"),
    ("share-group-state-decoder", "queues are stored in __consumer_offsets, so use --offsets-decoder"),
];

pub enum Decoder {
    Classes { key: Class, value: Class },
    Groups,
    Transactions,
}

#[derive(Clone, Copy)]
pub enum Class {
    String,
    Integer,
    Long,
}

/// The JSON of a key, and of its value unless it is a tombstone. `None` for an unknown type of record.
type Decoded = Option<(String, Option<String>)>;

impl Decoder {
    pub fn requested(options: &Options) -> Result<Option<Self>, Failure> {
        if let Some((name, advice)) = UNSUPPORTED.iter().find(|(name, _)| options.has(name)) {
            return Err(Failure::Message(format!("--{name} is not supported; {advice}")));
        }
        Ok(if options.has("offsets-decoder") {
            Some(Self::Groups)
        } else if options.has("transaction-log-decoder") {
            Some(Self::Transactions)
        } else if ["print-data-log", "key-decoder-class", "value-decoder-class"].iter().any(|name| options.has(name)) {
            let key = Class::named(options.value("key-decoder-class")?)?;
            Some(Self::Classes { key, value: Class::named(options.value("value-decoder-class")?)? })
        } else {
            None
        })
    }

    pub fn decode(&self, record: &Record) -> Result<(Option<String>, Option<String>), Failure> {
        let offset = record.offset.0;
        let failed = |cause: &str| Failure::Message(format!("Failed to decode message at offset {offset}: {cause}"));
        let decoded = match (self, &record.key) {
            (Self::Classes { key, value }, _) => {
                let text = |class: &Class, part: &Option<Bytes>| {
                    part.as_deref()
                        .map(|bytes| class.text(bytes).ok_or_else(|| failed("too short for a number")))
                        .transpose()
                };
                return Ok((text(key, &record.key)?, text(value, &record.value)?));
            }
            (_, None) => return Err(failed("it has no key")),
            (Self::Groups, Some(_)) => of_group(record),
            (Self::Transactions, Some(key)) => {
                of_transaction(&LogRecord { key: key.clone(), value: record.value.clone() })
            }
        };
        let [kind, version] = [record.key.as_deref(), record.value.as_deref()].map(group_log::leading_number);
        Ok(match decoded {
            Ok(Some((key, value))) => {
                let value = value.map(|data| format!(r#"{{"version":"{version}","data":{data}}}"#));
                (
                    Some(format!(r#"{{"type":"{kind}","data":{key}}}"#)),
                    Some(value.unwrap_or_else(|| "<DELETE>".to_owned())),
                )
            }
            Ok(None) => (Some(format!("Unknown record type {kind} at offset {offset}, skipping.")), None),
            Err(error) => (Some(format!("Error at offset {offset}, skipping. {error}")), None),
        })
    }
}

impl Class {
    fn named(class: Option<&str>) -> Result<Self, Failure> {
        let Some(class) = class else { return Ok(Self::String) };
        match class.strip_prefix("org.apache.kafka.tools.api.").or_else(|| class.strip_prefix("kafka.serializer.")) {
            Some("StringDecoder") => Ok(Self::String),
            Some("IntegerDecoder") => Ok(Self::Integer),
            Some("LongDecoder") => Ok(Self::Long),
            _ => Err(Failure::Message(format!(
                "{class} is not built in; use org.apache.kafka.tools.api.StringDecoder, IntegerDecoder or LongDecoder"
            ))),
        }
    }

    fn text(self, bytes: &[u8]) -> Option<String> {
        Some(match self {
            Self::String => String::from_utf8_lossy(bytes).into_owned(),
            Self::Integer => i32::from_be_bytes(*bytes.first_chunk()?).to_string(),
            Self::Long => i64::from_be_bytes(*bytes.first_chunk()?).to_string(),
        })
    }
}

fn of_group(record: &Record) -> anyhow::Result<Decoded> {
    let record = ConsumerRecord {
        topic: group_log::TOPIC.into(),
        partition: 0,
        offset: record.offset,
        leader_epoch: LeaderEpoch::NONE,
        timestamp: record.timestamp,
        timestamp_type: TimestampType::CreateTime,
        key: record.key.clone(),
        value: record.value.clone(),
        headers: vec![],
    };
    Ok(group_log::decode(&record)?.map(|entry| (entry.key(), entry.value)))
}

fn of_transaction(record: &LogRecord) -> anyhow::Result<Decoded> {
    let decoded = transaction::record::decode(record)?;
    Ok(decoded.map(|(id, value)| (json!({ "transactionalId": id }).to_string(), value.as_ref().map(transaction_value))))
}

/// The fields of Kafka's `TransactionLogValue`, in its order. Tagged fields appear only if they are set.
fn transaction_value(metadata: &TransactionMetadata) -> String {
    let topics = metadata.partitions.iter().map(|(topic, indexes)| {
        let indexes = Vec::from_iter(indexes.iter().map(|index| index.0));
        format!(r#"{{"topic":{},"partitionIds":{}}}"#, json!(topic), json!(indexes))
    });
    let partitions = match metadata.state {
        TransactionState::Empty => "null".to_owned(),
        _ => format!("[{}]", Vec::from_iter(topics).join(",")),
    };
    let fields = [
        ("producerId", Some(metadata.producer.id.0.to_string())),
        ("previousProducerId", metadata.previous_producer_id.map(|id| id.0.to_string())),
        ("producerEpoch", Some(metadata.producer.epoch.0.to_string())),
        ("transactionTimeoutMs", Some(metadata.timeout_ms.to_string())),
        ("transactionStatus", Some((metadata.state as u8).to_string())),
        ("transactionPartitions", Some(partitions)),
        ("transactionLastUpdateTimestampMs", Some(metadata.last_update.0.to_string())),
        ("transactionStartTimestampMs", Some(metadata.start.0.to_string())),
        ("clientTransactionVersion", metadata.is_v2.then(|| "2".to_owned())),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| Some(format!("\"{name}\":{}", value?)));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}
