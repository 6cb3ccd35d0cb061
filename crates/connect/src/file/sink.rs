//! Appends each record's value to a file, as one line. After a rotation, it continues in the new file of that name.
//!
//! A rotated file may be compressed and deleted at any time, and `copytruncate` deletes what follows its copy. A put
//! therefore ends only with a write that no rotation has overlapped. Any later rotation keeps those lines, so their
//! offsets can be committed. The lines of an overlapped write are written again, and both files may have them.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use vltava_host::fs::{self, FileExt as _};
use vltava_host::task;

use super::copies::{self, Copies};
use super::offset::Position;
use super::reader::identity;
use crate::{Config, ConfigError, FileAccess, Kind, Record, Setting, Sink, SinkError, Value};

/// How often a put writes its lines, if a rotation interrupts each attempt.
const MAX_ATTEMPTS: usize = 3;

const TRUNCATION_CHECK_INTERVAL: Duration = Duration::from_millis(50);

const ROTATED_DIRECTORY: Setting = Setting::optional(
    super::source::ROTATED_DIRECTORY,
    Kind::String,
    "Where copytruncate puts the file's copies, if not beside it. Absolute, or relative to the file's directory.",
);

pub(crate) struct FileSink {
    /// A blocking task holds it during each operation.
    output: Option<Output>,
}

struct Output {
    path: PathBuf,
    access: FileAccess,
    file: Option<fs::File>,
    copies: Copies,
    /// After the lines that may be committed. Always at 0 for a pipe or a terminal.
    end: Position,
    has_lost_lines: bool,
}

impl Sink for FileSink {
    const SETTINGS: &[Setting] =
        &[Setting::with_default("file", Kind::String, "/dev/stdout", "The file to append to."), ROTATED_DIRECTORY];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let (path, access) = (config.path("file")?, config.files().clone());
        let copies = Copies::new(&path, config.get(ROTATED_DIRECTORY.name).map(PathBuf::from), access.clone());
        let output = Output { path, access, file: None, copies, end: Position::default(), has_lost_lines: false };
        Ok(Self { output: Some(output) })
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
        self.append(lines.into()).await?;
        let cause = || anyhow::anyhow!("a field has bytes that are not UTF-8, which a line of text cannot hold");
        rejected.map_or(Ok(()), |index| Err(SinkError::Rejected { index, cause: cause() }))
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.run("write", |output| output.measure().and_then(|()| output.sync())).await
    }

    fn take_gaps(&mut self) -> Vec<String> {
        let Some(output) = self.output.as_mut().filter(|output| output.has_lost_lines) else { return Vec::new() };
        output.has_lost_lines = false;
        vec![format!(
            "{} was truncated, and no rotated file has its last lines; if its copies are in another directory, set {}",
            output.path.display(),
            ROTATED_DIRECTORY.name
        )]
    }
}

impl FileSink {
    async fn append(&mut self, lines: Bytes) -> anyhow::Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            // This wait only avoids repeated lines. The second one prevents their loss.
            self.await_truncation(false).await?;
            let (attempt, length) = (lines.clone(), lines.len() as u64);
            let start = self.run("write", move |output| output.write(&attempt)).await?;
            self.await_truncation(start == 0 && length > 0).await?;
            if self.run("write", move |output| output.confirm(start + length)).await? {
                return Ok(());
            }
        }
        self.run("write", |_| Err(io::Error::other("it was rotated during each write"))).await
    }

    async fn await_truncation(&mut self, was_empty: bool) -> anyhow::Result<()> {
        while self.run("write", move |output| output.is_truncation_due(was_empty)).await? {
            tokio::time::sleep(TRUNCATION_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    async fn run<T: Send + 'static>(
        &mut self,
        action: &'static str,
        work: impl FnOnce(&mut Output) -> io::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let mut output = self.output.take().context("an earlier write was cancelled")?;
        let (outcome, output) = task::blocking(move || (work(&mut output), output)).await;
        let path = &self.output.insert(output).path;
        outcome.with_context(|| format!("cannot {action} {}", path.display()))
    }
}

impl Output {
    /// Returns the length of the file before the write.
    fn write(&mut self, lines: &[u8]) -> io::Result<u64> {
        self.current()?.write_all(lines)?;
        Ok(self.end.position)
    }

    fn is_truncation_due(&mut self, was_empty: bool) -> io::Result<bool> {
        let is_rotatable = self.regular_file()?.is_some() && self.is_current()?;
        let file = self.file.as_ref().filter(|_| is_rotatable);
        Ok(file.is_some_and(|file| self.copies.is_truncation_due(file, was_empty)))
    }

    /// Whether the file still has its name and the `length` that a write gave it.
    fn confirm(&mut self, length: u64) -> io::Result<bool> {
        let Some(file) = self.regular_file()? else { return Ok(true) };
        match copies::position(file, length) {
            Ok(end) => self.end = end,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            Err(error) => return Err(error),
        }
        self.is_current()
    }

    /// The file that has the name now. The next commit also covers the lines of the previous one, so that one is synced.
    fn current(&mut self) -> io::Result<&mut fs::File> {
        if !self.is_current()? {
            self.sync()?;
            self.access.check(&self.path)?;
            (self.file, self.end) = (Some(open(&self.path)?), Position::default());
            self.copies.reset();
        }
        self.measure()?;
        Ok(self.file.as_mut().expect("it was opened"))
    }

    /// Moves `end` to the end of the file, and notices a truncation that has lost lines.
    fn measure(&mut self) -> io::Result<()> {
        let Some(file) = self.regular_file()? else { return Ok(()) };
        let length = file.metadata()?.len();
        if length == self.end.position {
            return Ok(());
        }
        let end = match copies::position(file, length) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Position::default(),
            end => end?,
        };
        if end.position < self.end.position {
            self.has_lost_lines |= !self.copies.hold(self.end);
            self.copies.reset();
        }
        self.end = end;
        Ok(())
    }

    fn regular_file(&self) -> io::Result<Option<&fs::File>> {
        let Some(file) = &self.file else { return Ok(None) };
        Ok(file.metadata()?.is_file().then_some(file))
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
        self.regular_file()?.map_or(Ok(()), fs::File::sync_data)
    }
}

/// Ends a line that a crash or a full disk left incomplete, so that the next record does not join it.
fn open(path: &Path) -> io::Result<fs::File> {
    let mut file =
        fs::OpenOptions::new().create(true).read(path.is_file() || !path.exists()).append(true).open(path)?;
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
