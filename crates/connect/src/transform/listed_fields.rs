//! Checks the names in a transform's lists of fields. As in Kafka, a transform ignores a name that no field has, unless
//! that would reveal a column of a change event.

use anyhow::ensure;
use vltava_connect_api::change_event::Envelope;
use vltava_connect_api::{Config, Data, Value, spelling};

/// The settings that list fields, alone or before a colon.
const SETTINGS: [&str; 7] = ["fields", "include", "exclude", "whitelist", "blacklist", "renames", "spec"];

/// Comparing names is too slow for every record.
const MAX_CHECKED_RECORDS: usize = 1000;

pub(super) struct ListedFields {
    all: Vec<String>,
    /// Those that the transform masks or drops.
    withheld: Vec<String>,
    /// Neither found nor reported yet.
    unseen: Vec<String>,
    checked_records: usize,
}

impl ListedFields {
    pub(super) fn new(config: &Config, masks: bool) -> Self {
        let items = SETTINGS.into_iter().flat_map(|setting| config.list(setting));
        let all: Vec<_> = items.map(|item| item.split(':').next().unwrap_or_default().trim().to_owned()).collect();
        let withheld =
            if masks { config.list("fields") } else { [config.list("exclude"), config.list("blacklist")].concat() };
        Self { unseen: all.clone(), all, withheld, checked_records: 0 }
    }

    /// A transform reaches only the fields of a change event itself, and not those of its rows.
    pub(super) fn ensure_reachable(&self, data: &Data) -> anyhow::Result<()> {
        let Value::Object(event) = &data.value else { return Ok(()) };
        if self.withheld.is_empty() || Envelope::of(data).is_none() {
            return Ok(());
        }
        for name in self.withheld.iter().filter(|name| !event.contains_key(name.as_str())) {
            for image in ["before", "after"] {
                let Some(Value::Object(row)) = event.get(image) else { continue };
                let column = name.strip_prefix(image).and_then(|rest| rest.strip_prefix('.')).unwrap_or(name);
                ensure!(
                    !row.contains_key(column) || self.withheld.iter().any(|name| name == image),
                    "{name:?} is a column of a change event, which this transform would leave as it is; put \
                     ExtractNewRecordState before it, or use the source's column.exclude.list or column.mask.with.N.chars"
                );
            }
        }
        Ok(())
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
