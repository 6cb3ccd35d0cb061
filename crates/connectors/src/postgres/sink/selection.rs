//! Which fields of a value the sink writes.

use vltava_connect_api::{Config, ConfigError};

use super::flavor::Flavor;

/// Each entry of Debezium's lists, with the topic to which it is limited.
type Scoped = Vec<(Option<String>, String)>;

#[derive(Default)]
pub(crate) struct Selection {
    /// Confluent's `fields.whitelist`.
    pub(crate) whitelist: Vec<String>,
    included: Scoped,
    excluded: Scoped,
}

impl Selection {
    pub(crate) fn new(config: &Config, flavor: &Flavor) -> Result<Self, ConfigError> {
        if !flavor.is_debezium {
            return Ok(Self { whitelist: config.list("fields.whitelist"), ..Self::default() });
        }
        let scoped = |entry: String| match entry.split_once(':') {
            Some((topic, field)) => (Some(topic.to_owned()), field.to_owned()),
            None => (None, entry),
        };
        let [included, excluded] = ["field.include.list", "field.exclude.list"]
            .map(|setting| config.list(setting).into_iter().map(scoped).collect::<Scoped>());
        if !included.is_empty() && !excluded.is_empty() {
            return Err(config.invalid("field.exclude.list", "field.include.list is set too; choose one"));
        }
        Ok(Self { whitelist: Vec::new(), included, excluded })
    }

    /// A topic to which no entry applies has all its fields written.
    pub(crate) fn has(&self, topic: &str, field: &str) -> bool {
        let lists = |entries: &Scoped| {
            let applying = entries.iter().filter(|(scope, _)| scope.as_ref().is_none_or(|scope| scope == topic));
            applying.map(|(_, listed)| listed == field).reduce(|one, other| one || other)
        };
        (self.whitelist.is_empty() || self.whitelist.iter().any(|listed| listed == field))
            && lists(&self.included) != Some(false)
            && lists(&self.excluded) != Some(true)
    }
}
