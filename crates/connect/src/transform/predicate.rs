//! Kafka's three predicates.

use vltava_connect_api::{Config, ConfigError, Kind, Record, Setting, Value};
use vltava_pattern::Pattern;

use super::interface::PLUGIN_VERSION;

const PACKAGE: &str = "org.apache.kafka.connect.transforms.predicates.";

type Build = fn(&Config) -> Result<Predicate, ConfigError>;

const CLASSES: [(&str, &[Setting], Build); 3] = [
    ("HasHeaderKey", &[Setting::required("name", Kind::String, "The name of the header.")], |config| {
        Ok(Predicate::HasHeaderKey(config.text("name")?.to_owned()))
    }),
    ("RecordIsTombstone", &[], |_| Ok(Predicate::RecordIsTombstone)),
    ("TopicNameMatches", &[Setting::required("pattern", Kind::String, "Matches the whole topic name.")], |config| {
        Ok(Predicate::TopicNameMatches(config.java_pattern("pattern")?))
    }),
];

pub(super) enum Predicate {
    TopicNameMatches(Pattern),
    HasHeaderKey(String),
    RecordIsTombstone,
}

/// The full names of the classes, with their settings.
pub(crate) fn classes() -> [(String, &'static [Setting]); 3] {
    CLASSES.map(|(name, settings, _)| (format!("{PACKAGE}{name}"), settings))
}

impl Predicate {
    pub(super) fn new(connector: &Config, alias: &str) -> Result<Self, ConfigError> {
        let config = connector.section(&format!("predicates.{alias}."));
        let class = config.text("type")?.trim_start_matches(PACKAGE).trim_start_matches("predicates.");
        let Some((_, settings, build)) = CLASSES.into_iter().find(|(name, ..)| *name == class) else {
            let available = CLASSES.map(|(name, ..)| name).join(", ");
            return Err(config.invalid("type", format!("the available predicates are {available}")));
        };
        let common = [Setting::required("type", Kind::String, "The class of the predicate."), PLUGIN_VERSION];
        build(&config.declared(&[&common, settings].concat(), &[])?)
    }

    pub(super) fn test(&self, record: &Record) -> bool {
        match self {
            Self::TopicNameMatches(pattern) => pattern.is_match(&record.topic),
            Self::HasHeaderKey(name) => record.headers.iter().any(|header| header.key == name.as_bytes()),
            Self::RecordIsTombstone => record.value.value == Value::Null,
        }
    }
}
