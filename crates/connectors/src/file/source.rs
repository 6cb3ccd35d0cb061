//! Produces the lines of the files that match a path or a glob.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vltava_connect_api::{
    Config, ConfigError, Data, Kind, Offsets, Record, Schema, Setting, Source, SourceBatch, Type, Value,
};
use vltava_host::task;

use super::follower::Follower;
use super::stdin;

const IDLE_WAIT: Duration = Duration::from_millis(100);
pub(super) const ROTATED_DIRECTORY: &str = "vltava.rotated.directory";

pub struct FileSource {
    topic: Arc<str>,
    schema: Arc<Schema>,
    batch_size: usize,
    /// `None` for the standard input.
    follower: Option<Arc<Mutex<Follower>>>,
    /// How many lines of the standard input were read.
    stdin_lines: u64,
}

impl Source for FileSource {
    const SETTINGS: &[Setting] = &[
        Setting::optional(
            "file",
            Kind::String,
            "The file to follow, or a glob such as logs/*.log. Without it, the standard input.",
        ),
        Setting::required("topic", Kind::String, "The topic to write to."),
        Setting::with_default("batch.size", Kind::Long, "2000", "The most lines in one poll."),
        Setting::optional(
            ROTATED_DIRECTORY,
            Kind::String,
            "Where rotated files are moved, as logrotate's olddir: absolute, or relative to the file's directory.",
        ),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let batch_size = config.number("batch.size", 1)?;
        let follower = match config.get("file") {
            Some(_) => {
                config.path("file")?;
                let rotated_directory =
                    config.get(ROTATED_DIRECTORY).filter(|path| !path.is_empty()).map(PathBuf::from);
                let follower =
                    Follower::new(config.text("file")?, rotated_directory, config.files().clone(), batch_size);
                Some(Arc::new(Mutex::new(follower.map_err(|error| config.invalid("file", error))?)))
            }
            None => {
                let is_allowed = config.files().check(Path::new(stdin::NAME));
                is_allowed.map_err(|_| {
                    config.invalid("file", "is required, since a request may not name the standard input")
                })?;
                None
            }
        };
        Ok(Self {
            topic: config.text("topic")?.into(),
            schema: Arc::new(Schema::new(Type::String)),
            batch_size,
            follower,
            stdin_lines: 0,
        })
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        self.stdin_lines =
            stdin::covered_lines(offsets).context("the offset of the standard input needs a position of 0 or more")?;
        let Some(follower) = &self.follower else { return Ok(()) };
        follower.lock().resume(offsets).context("a file's offset needs a filename and a position of 0 or more")
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let topic = Arc::clone(&self.topic);
        let schema = Arc::clone(&self.schema);
        let limit = self.batch_size;
        let record = move |line| Record::new(Arc::clone(&topic), Data::new(&schema, Value::String(line)));
        let batch = match self.follower.clone() {
            Some(follower) => task::blocking(move || follower.lock().poll(Instant::now(), record)).await?,
            None => {
                let start = self.stdin_lines;
                let (batch, end) = task::blocking(move || stdin::poll(start, limit, record)).await?;
                self.stdin_lines = end;
                batch
            }
        };
        if batch.offsets.is_empty() && batch.records.is_empty() {
            sleep(IDLE_WAIT).await;
        }
        Ok(batch)
    }
}
