//! Produces the lines of the files that match a path or a glob.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vltava_host::task;

use super::follower::Follower;
use crate::{Config, ConfigError, Data, Kind, Offsets, Record, Schema, Setting, Source, SourceBatch, Type, Value};

const IDLE_WAIT: Duration = Duration::from_millis(100);
const ROTATED_DIRECTORY: &str = "vltava.rotated.directory";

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
        Setting::optional(
            ROTATED_DIRECTORY,
            Kind::String,
            "Where rotated files are moved, as logrotate's olddir: absolute, or relative to the file's directory.",
        ),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        config.path("file")?;
        let rotated_directory = config.get(ROTATED_DIRECTORY).filter(|path| !path.is_empty()).map(PathBuf::from);
        let follower = Follower::new(
            config.text("file")?,
            rotated_directory,
            config.files().clone(),
            config.number("batch.size", 1)?,
        );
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
        let (follower, topic, schema) = (Arc::clone(&self.follower), Arc::clone(&self.topic), Arc::clone(&self.schema));
        let record = move |line| Record::new(Arc::clone(&topic), Data::new(&schema, Value::String(line)));
        let batch = task::blocking(move || follower.lock().poll(Instant::now(), record)).await?;
        if batch.offsets.is_empty() {
            sleep(IDLE_WAIT).await;
        }
        Ok(batch)
    }
}
