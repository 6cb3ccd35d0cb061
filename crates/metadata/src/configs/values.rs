//! Typed access to static broker settings.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ConfigValue, broker_config};

/// Broker properties, with the table's default for each one that is unset or invalid.
///
/// Every method panics if the table has no such config of that type. Except for [`Self::text`] and [`Self::list`], the
/// config must have a default.
#[derive(Clone, Copy, Debug)]
pub struct Values<'a> {
    properties: &'a BTreeMap<String, String>,
}

impl<'a> Values<'a> {
    #[must_use]
    pub const fn new(properties: &'a BTreeMap<String, String>) -> Self {
        Self { properties }
    }

    /// Whether the properties have a valid value, so that the default does not apply.
    #[must_use]
    pub fn is_set(self, name: &str) -> bool {
        broker_config(name).zip(self.properties.get(name)).is_some_and(|(config, value)| config.parse(value).is_ok())
    }

    /// `None` if the value is null or empty.
    #[must_use]
    pub fn text(self, name: &str) -> Option<String> {
        match self.honoured(name)? {
            ConfigValue::Text(text) => Some(text).filter(|text| !text.is_empty()),
            other => panic!("{name} is not a string: {other:?}"),
        }
    }

    /// The distinct, non-empty elements.
    #[must_use]
    pub fn list(self, name: &str) -> Vec<String> {
        match self.honoured(name) {
            None => Vec::new(),
            Some(ConfigValue::List(list)) => list.into_iter().filter(|element| !element.is_empty()).collect(),
            other => panic!("{name} is not a list: {other:?}"),
        }
    }

    #[must_use]
    pub fn boolean(self, name: &str) -> bool {
        match self.honoured(name) {
            Some(ConfigValue::Boolean(value)) => value,
            other => panic!("{name} is not a boolean: {other:?}"),
        }
    }

    #[must_use]
    pub fn long(self, name: &str) -> i64 {
        match self.honoured(name) {
            Some(ConfigValue::Number(number)) => number,
            other => panic!("{name} is not a number: {other:?}"),
        }
    }

    #[must_use]
    pub fn int(self, name: &str) -> i32 {
        i32::try_from(self.long(name)).expect("the config is an int or a short")
    }

    /// Saturates, because Kafka declares some replication factors as int.
    #[must_use]
    pub fn short(self, name: &str) -> i16 {
        self.long(name).clamp(i16::MIN.into(), i16::MAX.into()) as i16
    }

    /// A negative value counts as zero.
    #[must_use]
    pub fn unsigned(self, name: &str) -> u64 {
        self.long(name).max(0).unsigned_abs()
    }

    /// A count or a number of bytes. A negative value counts as zero.
    #[must_use]
    pub fn size(self, name: &str) -> usize {
        usize::try_from(self.unsigned(name)).unwrap_or(usize::MAX)
    }

    /// A negative value counts as zero.
    #[must_use]
    pub fn millis(self, name: &str) -> Duration {
        Duration::from_millis(self.unsigned(name))
    }

    pub(super) fn get(self, name: &str) -> Option<ConfigValue> {
        let config = broker_config(name).expect("the name is in the table of broker configs");
        config.parse_or_default(self.properties.get(name).map(String::as_str))
    }

    fn honoured(self, name: &str) -> Option<ConfigValue> {
        debug_assert!(broker_config(name).is_some_and(|config| config.is_honoured), "{name} is not marked as honoured");
        self.get(name)
    }
}
