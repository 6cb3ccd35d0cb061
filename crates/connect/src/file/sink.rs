//! Appends each record's value to a file, as one line.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use vltava_host::fs::{self, FileExt as _};
use vltava_host::task;

use crate::{Config, ConfigError, FileAccess, Kind, Record, Setting, Sink, SinkError, Value};

pub(crate) struct FileSink {
    path: PathBuf,
    access: FileAccess,
    file: Option<Arc<fs::File>>,
}

impl Sink for FileSink {
    const SETTINGS: &[Setting] =
        &[Setting::with_default("file", Kind::String, "/dev/stdout", "The file to append to.")];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self { path: config.path("file")?, access: config.files().clone(), file: None })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        let (path, access) = (self.path.clone(), self.access.clone());
        let opened = task::blocking(move || access.check(&path).and_then(|()| open(&path))).await;
        self.file = Some(Arc::new(opened.with_context(|| format!("cannot open {}", self.path.display()))?));
        Ok(())
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        let mut lines = Vec::new();
        let is_lossy =
            |record: &Record| !matches!(record.value.value, Value::Bytes(_)) && record.value.value.has_binary();
        let rejected = records.iter().position(is_lossy);
        for record in &records[..rejected.unwrap_or(records.len())] {
            match &record.value.value {
                Value::String(text) => lines.extend_from_slice(text.as_bytes()),
                Value::Bytes(bytes) => lines.extend_from_slice(bytes),
                _ => lines.extend_from_slice(record.value.to_string().as_bytes()),
            }
            lines.push(b'\n');
        }
        self.write(move |mut file| file.write_all(&lines)).await?;
        let cause = || anyhow::anyhow!("a field has bytes that are not UTF-8, which a line of text cannot hold");
        rejected.map_or(Ok(()), |index| Err(SinkError::Rejected { index, cause: cause() }))
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.write(|file| if file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }).await
    }
}

impl FileSink {
    async fn write(&self, work: impl FnOnce(&fs::File) -> io::Result<()> + Send + 'static) -> anyhow::Result<()> {
        let file = self.file.clone().context("the sink has not started")?;
        task::blocking(move || work(&file)).await.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// Ends a line that a crash or a full disk left incomplete, so that the next record does not join it.
fn open(path: &Path) -> io::Result<fs::File> {
    let is_new = !path.exists();
    let mut file = fs::OpenOptions::new().create(true).read(path.is_file()).append(true).open(path)?;
    let (metadata, mut last) = (file.metadata()?, *b"\n");
    if metadata.is_file() && metadata.len() > 0 {
        file.read_exact_at(&mut last, metadata.len() - 1)?;
    }
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    if is_new && let Some(directory) = path.canonicalize()?.parent() {
        fs::sync_dir(directory)?;
    }
    Ok(file)
}
