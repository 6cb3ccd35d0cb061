//! The records of `_schemas`, in Confluent's format. Keys and values are JSON, and a null value is a tombstone.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use vltava_schema::Level;

use crate::contexts;
use crate::definition::Definition;

/// The subject of the NOOP record that keeps the highest id. Other registries ignore NOOP records.
const HIGHEST_ID: &str = "__vltava_highest_id";
const SKIPPED_IDS: &str = "__vltava_skipped_ids";
const OWNED_TOPIC: &str = "__vltava_owned_topic";

/// A subject or a context, or with `None` the whole registry.
pub type Scope = Option<String>;

/// A record as the log holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Version {
        subject: String,
        version: i32,
        value: Option<VersionValue>,
    },
    Config(Scope, Option<Config>),
    Mode(Scope, Option<Mode>),
    /// Soft-deletes the versions up to `last_version`.
    DeleteSubject {
        subject: String,
        last_version: Option<i32>,
    },
    /// Removes soft-deleted versions. Confluent writes it when an import begins.
    ClearSubject(Scope),
    /// Outlives the compaction of permanently deleted schemas, so that their ids are not given again.
    HighestId(i32),
    /// A restore and the forced promotion of a mirror write it. The old cluster may have given out this many ids after the
    /// copy ended.
    SkippedIds(i32),
    /// The id of the topic that the registry has written a schema to. In a copy of that topic it has no effect.
    OwnedTopic(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct VersionValue {
    pub id: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(flatten)]
    pub definition: Definition,
    #[serde(default)]
    pub deleted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    /// The subject that requests for this one go to. It is not inherited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// A property of the metadata. Only versions with the same value of it must be compatible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_indexes: Option<MessageIndexes>,
}

impl Config {
    /// What a reset leaves. Stored records depend on the message indexes, so those end only on request or with the ids.
    pub fn after_reset(&self) -> Option<Self> {
        self.message_indexes.map(|indexes| Self { message_indexes: Some(indexes), ..Self::default() })
    }
}

/// How records count the nested messages of a stored Protobuf text that hides map entries. Only their writers know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum MessageIndexes {
    /// With the entries.
    Compiled,
    /// Without them.
    Declared,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// As the registry's mode, it overrides the modes of subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    Import,
}

/// Compaction compares the bytes of keys, so the order of these fields must not change.
#[derive(Deserialize, Serialize)]
struct Key {
    keytype: String,
    subject: Scope,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: u8,
}

impl Record {
    pub fn key(&self) -> Bytes {
        let (keytype, subject, version) = self.key_fields();
        let key = Key {
            keytype: keytype.to_owned(),
            subject: subject.map(str::to_owned),
            version,
            magic: version.is_some().into(),
        };
        serde_json::to_vec(&key).expect("a key is plain data").into()
    }

    pub fn encode(&self) -> Encoded {
        let value = match self {
            Self::Version { value, .. } => value.as_ref().map(|value| json!(value)),
            Self::Config(_, config) => config.as_ref().map(|config| json!(config)),
            Self::Mode(_, mode) => mode.map(|mode| json!({ "mode": mode })),
            Self::DeleteSubject { last_version, .. } => last_version.map(|version| json!({ "version": version })),
            Self::ClearSubject(_) => Some(json!({})),
            Self::HighestId(id) => Some(json!({ "id": id })),
            Self::SkippedIds(count) => Some(json!({ "count": count })),
            Self::OwnedTopic(topic_id) => Some(json!({ "topicId": topic_id })),
        };
        let (_, subject, version) = self.key_fields();
        let value = value.map(|mut value| {
            if let Some(subject) = subject {
                value["subject"] = subject.into();
            }
            if let Some(version) = version {
                value["version"] = version.into();
            }
            value.to_string().into()
        });
        Encoded { key: self.key(), value }
    }

    /// `None` for a kind of record that has no meaning here.
    pub fn decode(encoded: &Encoded) -> Result<Option<Self>, serde_json::Error> {
        use serde::de::Error as _;
        let Key { keytype, subject, version, .. } = vltava_json::from_slice(&encoded.key)?;
        if subject.as_deref().is_some_and(|subject| subject.starts_with(contexts::EXPLICIT_DEFAULT)) {
            return Err(serde_json::Error::custom("a stored subject does not name the default context"));
        }
        let value = encoded.value.as_deref().filter(|value| !value.is_empty());
        let missing = serde_json::Error::missing_field;
        Ok(match keytype.as_str() {
            "SCHEMA" => {
                let value: Option<VersionValue> = value.map(vltava_json::from_slice).transpose()?;
                if value.as_ref().is_some_and(|value| value.definition.schema.is_empty()) {
                    return Err(missing("schema"));
                }
                let subject = subject.ok_or_else(|| missing("subject"))?;
                Some(Self::Version { subject, version: version.ok_or_else(|| missing("version"))?, value })
            }
            "CONFIG" => Some(Self::Config(subject, value.map(vltava_json::from_slice).transpose()?)),
            "MODE" => Some(Self::Mode(subject, field(value, "mode")?)),
            "DELETE_SUBJECT" => Some(Self::DeleteSubject {
                subject: subject.ok_or_else(|| missing("subject"))?,
                last_version: field(value, "version")?,
            }),
            "CLEAR_SUBJECT" => value.map(|_| Self::ClearSubject(subject)),
            "NOOP" if subject.as_deref() == Some(HIGHEST_ID) => field(value, "id")?.map(Self::HighestId),
            "NOOP" if subject.as_deref() == Some(SKIPPED_IDS) => field(value, "count")?.map(Self::SkippedIds),
            "NOOP" if subject.as_deref() == Some(OWNED_TOPIC) => field(value, "topicId")?.map(Self::OwnedTopic),
            _ => None,
        })
    }

    /// The level of `schema.version` from which every broker gives the record its full meaning.
    pub fn feature_level(&self) -> i16 {
        let is_in_context = self.key_fields().1.is_some_and(|subject| contexts::of(subject) != contexts::DEFAULT);
        let has_new_setting = matches!(self, Self::Config(_, Some(config))
            if config.alias.is_some() || config.compatibility_group.is_some() || config.message_indexes.is_some());
        if is_in_context || has_new_setting { 2 } else { 1 }
    }

    fn key_fields(&self) -> (&'static str, Option<&str>, Option<i32>) {
        match self {
            Self::Version { subject, version, .. } => ("SCHEMA", Some(subject), Some(*version)),
            Self::Config(scope, _) => ("CONFIG", scope.as_deref(), None),
            Self::Mode(scope, _) => ("MODE", scope.as_deref(), None),
            Self::DeleteSubject { subject, .. } => ("DELETE_SUBJECT", Some(subject), None),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", scope.as_deref(), None),
            Self::HighestId(_) => ("NOOP", Some(HIGHEST_ID), None),
            Self::SkippedIds(_) => ("NOOP", Some(SKIPPED_IDS), None),
            Self::OwnedTopic(_) => ("NOOP", Some(OWNED_TOPIC), None),
        }
    }
}

impl Encoded {
    /// The id in the value, even if the rest cannot be decoded.
    pub fn id(&self) -> Option<i32> {
        // A struct skips the other fields, however deep they are.
        #[derive(Deserialize)]
        struct Identified {
            id: i32,
        }
        serde_json::from_slice::<Identified>(self.value.as_deref()?).ok().map(|value| value.id)
    }
}

fn field<T: for<'de> Deserialize<'de>>(value: Option<&[u8]>, name: &str) -> Result<Option<T>, serde_json::Error> {
    let Some(value) = value else { return Ok(None) };
    let mut fields: Map<String, Value> = vltava_json::from_slice(value)?;
    serde_json::from_value(fields.remove(name).unwrap_or_default())
}
