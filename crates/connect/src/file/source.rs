//! Produces the lines of the files that match a path or a glob.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vltava_host::task;

use super::follower::Follower;
use crate::{Config, ConfigError, Data, Kind, Offsets, Record, Schema, Setting, Source, SourceBatch, Type, Value};

const IDLE_WAIT: Duration = Duration::from_millis(100);

pub(crate) struct FileSource {
    topic: Arc<str>,
    schema: Arc<Schema>,
    follower: Arc<Mutex<Follower>>,
}

impl Source for FileSource {
    const SETTINGS: &[Setting] = &[
        Setting::required("file", Kind::String, "The file to follow, or a glob such as logs/*.log."),
        Setting::required("topic", Kind::String, "The topic to write to."),
        Setting::with_default("batch.size", Kind::Long, "2000", "The most lines in one poll."),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        config.path("file")?;
        let follower = Follower::new(config.text("file")?, config.files().clone(), config.number("batch.size", 1)?);
        Ok(Self {
            topic: config.text("topic")?.into(),
            schema: Arc::new(Schema::new(Type::String)),
            follower: Arc::new(Mutex::new(follower.map_err(|error| config.invalid("file", error))?)),
        })
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        self.follower.lock().resume(offsets).context("a file's offset needs a filename and a position of 0 or more")
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let follower = Arc::clone(&self.follower);
        let (lines, offsets) = task::blocking(move || follower.lock().poll(Instant::now())).await?;
        if offsets.is_empty() {
            sleep(IDLE_WAIT).await;
        }
        let record = |line| Record::new(Arc::clone(&self.topic), Data::new(&self.schema, Value::String(line)));
        Ok(SourceBatch { records: lines.into_iter().map(record).collect(), offsets })
    }
}
