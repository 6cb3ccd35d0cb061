//! The transform that renames topics.

use vltava_connect_api::{Kind, Record, Setting};

use super::interface::{Arguments, Built, Transform};
use super::routing::{Renaming, Routing};

pub(super) struct RegexRouter(Renaming);

impl RegexRouter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::required("regex", Kind::String, "Matches the whole topic name."),
        Setting::required("replacement", Kind::String, "The new name, with $1 or ${name} for groups."),
    ];

    pub(super) fn build(Arguments { config, .. }: &Arguments<'_>) -> Built {
        Ok(Box::new(Self(Renaming::new(config, "regex", "replacement")?)))
    }
}

impl Transform for RegexRouter {
    fn routing(&self) -> Routing<'_> {
        Routing::ByName(&self.0)
    }

    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        record.topic = self.0.apply(&record.topic)?;
        Ok(())
    }
}
