//! Appends each record's value to a file, as one line. After a rotation, it continues in the new file of that name.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use vltava_host::fs::{self, FileExt as _};
use vltava_host::task;

use super::reader::identity;
use crate::{Config, ConfigError, FileAccess, Kind, Record, Setting, Sink, SinkError, Value};

/// How often a put writes its lines, if a rotation interrupts each attempt.
const MAX_ATTEMPTS: usize = 3;

pub(crate) struct FileSink {
    /// A blocking task holds it during each operation.
    output: Option<Output>,
}

struct Output {
    path: PathBuf,
    access: FileAccess,
    file: Option<fs::File>,
    /// The least length that the file has, unless it is truncated.
    length: u64,
    was_truncated: bool,
}

impl Sink for FileSink {
    const SETTINGS: &[Setting] =
        &[Setting::with_default("file", Kind::String, "/dev/stdout", "The file to append to.")];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let (path, access) = (config.path("file")?, config.files().clone());
        Ok(Self { output: Some(Output { path, access, file: None, length: 0, was_truncated: false }) })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        self.run("open", |output| output.current().map(drop)).await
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
        self.run("write", move |output| output.append(&lines)).await?;
        let cause = || anyhow::anyhow!("a field has bytes that are not UTF-8, which a line of text cannot hold");
        rejected.map_or(Ok(()), |index| Err(SinkError::Rejected { index, cause: cause() }))
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.run("write", |output| output.measure().and_then(|()| output.sync())).await
    }

    fn take_gaps(&mut self) -> Vec<String> {
        let Some(output) = self.output.as_mut().filter(|output| output.was_truncated) else { return Vec::new() };
        output.was_truncated = false;
        vec![format!(
            "{} was truncated, and a copy from before may lack its last lines; rotate it by renaming, not by copytruncate",
            output.path.display()
        )]
    }
}

impl FileSink {
    async fn run(
        &mut self,
        action: &'static str,
        work: impl FnOnce(&mut Output) -> io::Result<()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let mut output = self.output.take().context("an earlier write was cancelled")?;
        let (outcome, output) = task::blocking(move || (work(&mut output), output)).await;
        let path = &self.output.insert(output).path;
        outcome.with_context(|| format!("cannot {action} {}", path.display()))
    }
}

impl Output {
    /// A rotated file may be compressed and deleted at any time. Lines are therefore safe only if their file still has
    /// its name after the write. If not, they are written again, and both files may have them.
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            self.current()?.write_all(lines)?;
            self.length += lines.len() as u64;
            self.measure()?;
            if self.is_current()? {
                return Ok(());
            }
        }
        Err(io::Error::other("it was replaced during each write"))
    }

    /// The file that has the name now. The next commit also covers the lines of the previous one, so that one is synced.
    fn current(&mut self) -> io::Result<&mut fs::File> {
        if !self.is_current()? {
            self.sync()?;
            self.access.check(&self.path)?;
            (self.file, self.length) = (Some(open(&self.path)?), 0);
        }
        self.measure()?;
        Ok(self.file.as_mut().expect("it was opened"))
    }

    /// Notices that the file has become shorter.
    fn measure(&mut self) -> io::Result<()> {
        let Some(metadata) = self.file.as_ref().map(fs::File::metadata).transpose()? else { return Ok(()) };
        self.was_truncated |= metadata.is_file() && metadata.len() < self.length;
        self.length = metadata.len();
        Ok(())
    }

    /// A pipe or a terminal is never rotated.
    fn is_current(&self) -> io::Result<bool> {
        let Some(opened) = self.file.as_ref().map(fs::File::metadata).transpose()? else { return Ok(false) };
        if !opened.is_file() {
            return Ok(true);
        }
        match fs::metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            named => Ok(identity(&named?) == identity(&opened)),
        }
    }

    fn sync(&self) -> io::Result<()> {
        match &self.file {
            Some(file) if file.metadata()?.is_file() => file.sync_data(),
            _ => Ok(()),
        }
    }
}

/// Ends a line that a crash or a full disk left incomplete, so that the next record does not join it.
fn open(path: &Path) -> io::Result<fs::File> {
    let mut file = fs::OpenOptions::new().create(true).read(path.is_file()).append(true).open(path)?;
    let (metadata, mut last) = (file.metadata()?, *b"\n");
    if metadata.is_file() && metadata.len() > 0 {
        file.read_exact_at(&mut last, metadata.len() - 1)?;
    }
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    // Whoever created an empty file may not have made its name durable.
    if metadata.is_file()
        && metadata.len() == 0
        && let Some(directory) = path.canonicalize().ok().as_deref().and_then(Path::parent)
    {
        // The worker may have been given the file without the right to read its directory.
        fs::sync_dir(directory)
            .or_else(|error| if error.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })?;
    }
    Ok(file)
}
