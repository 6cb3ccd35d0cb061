//! The transform that adds a record's time to its topic.

use anyhow::Context as _;
use vltava_connect_api::time::DateFormat;
use vltava_connect_api::{Kind, Record, Setting};

use super::interface::{Arguments, Built, Transform};
use super::routing::Routing;

pub(super) struct TimestampRouter {
    topic_format: String,
    timestamp_format: DateFormat,
}

impl TimestampRouter {
    pub(super) const SETTINGS: &[Setting] = &[
        Setting::with_default("topic.format", Kind::String, "${topic}-${timestamp}", "The new name."),
        Setting::with_default(
            "timestamp.format",
            Kind::String,
            "yyyyMMdd",
            "The SimpleDateFormat pattern of the time.",
        ),
    ];

    pub(super) fn build(Arguments { config, .. }: &Arguments<'_>) -> Built {
        let format = DateFormat::new(config.text("timestamp.format")?);
        Ok(Box::new(Self {
            topic_format: config.text("topic.format")?.to_owned(),
            timestamp_format: format.map_err(|error| config.invalid("timestamp.format", error))?,
        }))
    }
}

impl Transform for TimestampRouter {
    fn routing(&self) -> Routing<'_> {
        Routing::ByContent
    }

    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()> {
        let time = self.timestamp_format.format(record.timestamp.context("the record has no timestamp")?.0)?;
        record.topic = self.topic_format.replace("${topic}", &record.topic).replace("${timestamp}", &time).into();
        Ok(())
    }
}
