//! The records of `__consumer_offsets` as JSON.

mod membership;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use vltava_client::ConsumerRecord;
use vltava_coordinator::LogRecord;
use vltava_coordinator::records::{GroupMetadataValue, GroupRecord, MemberMetadata, OffsetCommitValue, RecordError};

pub const TOPIC: &str = "__consumer_offsets";
pub const OFFSET_COMMIT: &str = "OffsetCommit";
pub const GROUP_METADATA: &str = "GroupMetadata";

pub struct Entry {
    /// The name of the record's type.
    pub name: &'static str,
    key: Vec<(&'static str, Value)>,
    /// `None` for a tombstone.
    pub value: Option<String>,
}

/// `None` for a record of an unknown type.
pub fn decode(record: &ConsumerRecord) -> Result<Option<Entry>, RecordError> {
    match (decode_classic(record)?, stored(record)) {
        (None, Some(stored)) => membership::decode(&stored),
        (entry, _) => Ok(entry),
    }
}

/// Decodes only offset commits and classic groups. Their fields are those of Kafka's formatters.
pub fn decode_classic(record: &ConsumerRecord) -> Result<Option<Entry>, RecordError> {
    let Some(stored) = stored(record) else { return Ok(None) };
    let version = leading_number(record.value.as_deref());
    Ok(GroupRecord::decode(&stored)?.map(|decoded| match decoded {
        GroupRecord::OffsetCommit { group_id, topic, partition, value } => Entry {
            name: OFFSET_COMMIT,
            key: vec![("group", json!(group_id)), ("topic", json!(topic)), ("partition", json!(partition.0))],
            value: value.map(|value| offset_commit(&value, version)),
        },
        GroupRecord::GroupMetadata { group_id, value } => Entry {
            name: GROUP_METADATA,
            key: vec![("group", json!(group_id))],
            value: value.map(|value| group_metadata(&value, version)),
        },
    }))
}

impl Entry {
    /// The key's fields.
    #[must_use]
    pub fn key(&self) -> String {
        object(&self.key)
    }

    /// The key's fields, and the name of its `type`.
    #[must_use]
    pub fn named_key(mut self) -> String {
        self.key.push(("type", json!(self.name)));
        object(&self.key)
    }

    /// What Kafka's formatters write for the record that this was decoded from.
    #[must_use]
    pub fn in_kafka_format(&self, record: &ConsumerRecord) -> String {
        let [kind, version] = [record.key.as_deref(), record.value.as_deref()].map(leading_number);
        let value = self.value.as_ref().map(|data| format!(r#"{{"version":{version},"data":{data}}}"#));
        let key = object(&self.key);
        let value = value.as_deref().unwrap_or("null");
        format!(r#"{{"key":{{"type":{kind},"data":{key}}},"value":{value}}}"#)
    }
}

fn stored(record: &ConsumerRecord) -> Option<LogRecord> {
    Some(LogRecord { key: record.key.clone()?, value: record.value.clone() })
}

/// A key's type, or a value's version.
#[must_use]
pub fn leading_number(bytes: Option<&[u8]>) -> i16 {
    bytes.and_then(<[u8]>::first_chunk).map_or(-1, |number| i16::from_be_bytes(*number))
}

fn offset_commit(value: &OffsetCommitValue, version: i16) -> String {
    let mut data = vec![("offset", json!(value.offset.0))];
    if version >= 3 {
        data.push(("leaderEpoch", json!(value.leader_epoch.0)));
    }
    data.push(("metadata", json!(value.metadata)));
    data.push(("commitTimestamp", json!(value.commit_timestamp.0)));
    if version == 1 {
        data.push(("expireTimestamp", json!(value.expire_timestamp.map_or(-1, |expiry| expiry.0))));
    }
    if !value.topic_id.is_zero() {
        data.push(("topicId", json!(value.topic_id.to_string())));
    }
    object(&data)
}

fn group_metadata(value: &GroupMetadataValue, version: i16) -> String {
    let member = |member: &MemberMetadata| {
        let mut data = vec![("memberId", json!(member.member_id))];
        if version >= 3 {
            data.push(("groupInstanceId", json!(member.group_instance_id)));
        }
        data.push(("clientId", json!(member.client_id)));
        data.push(("clientHost", json!(member.client_host)));
        if version >= 1 {
            data.push(("rebalanceTimeout", json!(member.rebalance_timeout_ms)));
        }
        data.push(("sessionTimeout", json!(member.session_timeout_ms)));
        data.push(("subscription", json!(base64(&member.subscription))));
        data.push(("assignment", json!(base64(&member.assignment))));
        object(&data)
    };
    let members: Vec<String> = value.members.iter().map(member).collect();
    let mut data = vec![
        ("protocolType", json!(value.protocol_type)),
        ("generation", json!(value.generation)),
        ("protocol", json!(value.protocol)),
        ("leader", json!(value.leader)),
    ];
    if version >= 2 {
        data.push(("currentStateTimestamp", json!(value.current_state_timestamp.0)));
    }
    let mut text = object(&data);
    text.pop();
    format!("{text},\"members\":[{}]}}", members.join(","))
}

/// A JSON object with its fields in the order of the schema.
fn object(fields: &[(&str, Value)]) -> String {
    let fields: Vec<String> = fields.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", fields.join(","))
}

/// With padding, as Kafka's JSON carries bytes.
fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_padded_base64() {
        assert_eq!(["", "f", "fo", "foo"].map(|text| base64(text.as_bytes())), ["", "Zg==", "Zm8=", "Zm9v"]);
    }
}
