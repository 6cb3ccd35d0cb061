//! Kafka's three predicates.

use vltava_pattern::Pattern;

use crate::{Config, ConfigError, Kind, Record, Setting, Value};

pub(super) enum Predicate {
    TopicNameMatches(Pattern),
    HasHeaderKey(String),
    RecordIsTombstone,
}

impl Predicate {
    pub(super) fn new(connector: &Config, alias: &str) -> Result<Self, ConfigError> {
        let config = connector.section(&format!("predicates.{alias}."));
        let with = |names: &[&'static str]| {
            let settings: Vec<_> = names.iter().map(|name| Setting::required(name, Kind::String, "")).collect();
            config.clone().declared(&settings, &[])
        };
        match config.text("type")?.trim_start_matches(super::PACKAGE).trim_start_matches("predicates.") {
            "TopicNameMatches" => Ok(Self::TopicNameMatches(with(&["type", "pattern"])?.java_pattern("pattern")?)),
            "HasHeaderKey" => Ok(Self::HasHeaderKey(with(&["type", "name"])?.text("name")?.to_owned())),
            "RecordIsTombstone" => with(&["type"]).map(|_| Self::RecordIsTombstone),
            _ => Err(config
                .invalid("type", "the available predicates are TopicNameMatches, HasHeaderKey and RecordIsTombstone")),
        }
    }

    pub(super) fn test(&self, record: &Record) -> bool {
        match self {
            Self::TopicNameMatches(pattern) => pattern.is_match(&record.topic),
            Self::HasHeaderKey(name) => record.headers.iter().any(|header| header.key == name.as_bytes()),
            Self::RecordIsTombstone => record.value.value == Value::Null,
        }
    }
}
