//! Warns of misspelt names in a transform's lists of fields. As in Kafka, a transform ignores a name that no field has.

use vltava_connect_api::{Config, Value, spelling};

/// The settings that list fields, alone or before a colon.
const SETTINGS: [&str; 7] = ["fields", "include", "exclude", "whitelist", "blacklist", "renames", "spec"];

/// Comparing names is too slow for every record.
const MAX_CHECKED_RECORDS: usize = 1000;

pub(super) struct ListedFields {
    all: Vec<String>,
    /// Neither found nor reported yet.
    unseen: Vec<String>,
    checked_records: usize,
}

impl ListedFields {
    pub(super) fn new(config: &Config) -> Self {
        let items = SETTINGS.into_iter().flat_map(|setting| config.list(setting));
        let all: Vec<_> = items.map(|item| item.split(':').next().unwrap_or_default().trim().to_owned()).collect();
        Self { unseen: all.clone(), all, checked_records: 0 }
    }

    pub(super) fn check(&mut self, alias: &str, value: &Value) {
        let Value::Object(fields) = value else { return };
        if self.checked_records == MAX_CHECKED_RECORDS {
            return;
        }
        self.checked_records += 1;
        self.unseen.retain(|name| {
            if fields.contains_key(name.as_str()) {
                return false;
            }
            let Some((_, meant)) = spelling::nearest_field(name, fields, &self.all) else { return true };
            tracing::warn!(
                "transforms.{alias} names the field {name:?}, which a record lacks; did you mean {meant:?}?"
            );
            false
        });
    }
}
