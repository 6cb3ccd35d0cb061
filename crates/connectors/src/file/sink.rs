//! Appends each record's value to a file, as one line. After a rotation, it continues in the new file of that name.
//!
//! A renamed file may be compressed and deleted at any time, so a put ends only with a write that no rotation has
//! overlapped. `copytruncate` deletes what follows its copy, however late, and no lock prevents that. The sink therefore
//! remembers which records it wrote where, and after a truncation asks for those again that no copy has.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::mem;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use vltava_client::TopicPartition;
use vltava_connect_api::redelivery::{Origins, PartitionOffsets, Recoverable};
use vltava_connect_api::{Config, ConfigError, FileAccess, Kind, Record, Setting, Sink, SinkError, Value};
use vltava_host::fs::{self, FileExt as _};
use vltava_host::task;

use super::copies::Copies;
use super::offset::{CHECKED_BYTES, Position, created, modified};
use super::reader::identity;
use super::spans::{Spans, Truncation};

/// How often a put writes its lines, if a rotation interrupts each attempt.
const MAX_ATTEMPTS: usize = 3;

const STANDARD_OUTPUT: &str = "/dev/stdout";

const ROTATED_DIRECTORY: Setting = Setting::optional(
    super::source::ROTATED_DIRECTORY,
    Kind::String,
    "Where copytruncate puts the file's copies, if not beside it. Absolute, or relative to the file's directory.",
);

const REPEAT: Setting = Setting::with_default(
    "vltava.truncation.repeat.ms",
    Kind::Long,
    "60000",
    "If the file is truncated and has no copy, the lines of this last period are written again, once. 0 turns that off.",
);

pub struct FileSink {
    /// A blocking task holds it during each operation.
    output: Option<Output>,
}

struct Output {
    path: PathBuf,
    access: FileAccess,
    file: Option<fs::File>,
    is_synced: bool,
    copies: Copies,
    repeat_micros: i64,
    /// `None` for a pipe, a terminal or the standard output.
    written: Option<Written>,
    /// Of the current put.
    origins: Origins,
    lost: PartitionOffsets,
    has_gap: bool,
}

/// The inode and the creation time, since a new file can reuse an inode.
type FileId = (u64, Option<u64>);

/// What the sink knows of its file. The worker stores it with each commit.
#[derive(Serialize, Deserialize)]
struct Written {
    file: FileId,
    spans: Spans,
}

impl Sink for FileSink {
    const SETTINGS: &[Setting] = &[
        Setting::with_default("file", Kind::String, STANDARD_OUTPUT, "The file to append to."),
        ROTATED_DIRECTORY,
        REPEAT,
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let path = config.path("file")?;
        let access = config.files().clone();
        let copies = Copies::new(&path, config.get(ROTATED_DIRECTORY.name).map(PathBuf::from), access.clone());
        let output = Output {
            path,
            access,
            file: None,
            is_synced: true,
            copies,
            repeat_micros: config.number(REPEAT.name, 0_i64)?.saturating_mul(1000),
            written: None,
            origins: Origins::default(),
            lost: PartitionOffsets::default(),
            has_gap: false,
        };
        Ok(Self { output: Some(output) })
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        self.run("open", Output::follow).await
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
        self.run("write", Output::flush).await
    }

    fn take_gaps(&mut self) -> Vec<String> {
        let Some(output) = self.output.as_mut().filter(|output| output.has_gap) else { return Vec::new() };
        output.has_gap = false;
        vec![format!(
            "{} was truncated or replaced, and some lines are neither in a rotated file nor written again; if its \
             copies are in another directory, set {}",
            output.path.display(),
            ROTATED_DIRECTORY.name
        )]
    }

    fn as_recoverable(&mut self) -> Option<&mut dyn Recoverable> {
        self.output.as_mut().map(|output| output as _)
    }
}

impl FileSink {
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

impl Recoverable for Output {
    fn resume(&mut self, state: serde_json::Value) -> Result<(), serde_json::Error> {
        self.written = Option::deserialize(state)?;
        Ok(())
    }

    fn set_origins(&mut self, origins: Origins) {
        self.origins = origins;
    }

    fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) {
        if let Some(written) = &mut self.written {
            written.spans.forget(partitions);
        }
    }

    fn knows(&self, partition: &TopicPartition) -> bool {
        self.written.as_ref().is_some_and(|written| written.spans.knows(partition))
    }

    fn take_lost(&mut self) -> PartitionOffsets {
        mem::take(&mut self.lost)
    }

    fn state(&self) -> serde_json::Value {
        serde_json::json!(self.written)
    }
}

impl Output {
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        for _ in 0..MAX_ATTEMPTS {
            self.follow()?;
            // These records come again after the lost ones, which keeps their order.
            if !self.lost.is_empty() {
                self.lost.merge(mem::take(&mut self.origins).first);
                return Ok(());
            }
            self.is_synced = false;
            self.file.as_mut().expect("it was opened").write_all(lines)?;
            if self.confirm(lines.len() as u64)? {
                return Ok(());
            }
        }
        Err(io::Error::other("it was rotated during each write"))
    }

    /// A rotation waits for the next record, but a backup that has replaced the file is completed at once.
    fn flush(&mut self) -> io::Result<()> {
        let has_content = fs::metadata(&self.path).is_ok_and(|named| named.len() > 0);
        if has_content { self.follow() } else { self.check() }?;
        self.sync()
    }

    /// Whether the file still has its name, its earlier lines and the `bytes` of the last write.
    fn confirm(&mut self, bytes: u64) -> io::Result<bool> {
        let is_current = self.is_current()?;
        let (Some(file), Some(Written { spans, .. })) = (&self.file, &mut self.written) else { return Ok(true) };
        let end = position(file, file.metadata()?.len())?.filter(|end| end.position >= spans.end().position + bytes);
        // In this order, a truncation either shows here or leaves a file that does not hold `end`.
        match end {
            Some(end) if is_current && holds(file, spans.end())? => spans.push(end, mem::take(&mut self.origins)),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Changes to the file that has the name now. The next commit also covers the previous one, so that one is synced.
    fn follow(&mut self) -> io::Result<()> {
        self.check()?;
        if self.is_current()? {
            return Ok(());
        }
        self.sync()?;
        self.access.check(&self.path)?;
        let is_first = self.file.is_none();
        let file = open(&self.path)?;
        let metadata = file.metadata()?;
        let id = file_id(&metadata);
        if !metadata.is_file() || self.path == Path::new(STANDARD_OUTPUT) {
            self.written = None;
        } else if let Some(written) = self.written.as_mut().filter(|it| is_first && it.spans.end().position > 0)
            && holds(&file, written.spans.end())?
        {
            // It has all lines of the last run, even if it was moved to another volume.
            written.file = id;
        } else if self.written.as_ref().is_none_or(|written| written.file != id) {
            if is_first || metadata.len() > 0 {
                self.check_previous(&file)?;
            }
            let held = |Written { spans, .. }| held_length(&file, &spans).map(|length| spans.up_to(length));
            let mut spans = self.written.take().and_then(held).unwrap_or_default();
            // An earlier run may have written the other lines, so their loss is a gap.
            let has_others = |end: &Position| is_first && end.position > spans.end().position;
            if let Some(end) = position(&file, metadata.len())?.filter(has_others) {
                spans.push(end, Origins::default());
            }
            self.written = Some(Written { file: id, spans });
        }
        self.file = Some(file);
        self.check()
    }

    /// Notices that the previous file, which has lost its name, was truncated or replaced. `current` may be a backup of it.
    fn check_previous(&mut self, current: &fs::File) -> io::Result<()> {
        let Some(Written { file: id, spans }) = &self.written else { return Ok(()) };
        let time_micros = match self.copies.find_renamed(|metadata| file_id(metadata) == *id) {
            Some(file) if holds(&file, spans.end())? => return Ok(()),
            Some(file) => Some(modified(&file.metadata()?)),
            None => None,
        };
        let copied = self.copies.copied_length(spans);
        let held = held_length(current, spans);
        if copied.or(held).is_some() || time_micros.is_some() {
            self.recover(Truncation { copied, held, time_micros: time_micros.unwrap_or_default() });
        } else {
            // It was deleted or moved away on purpose, unless another file has replaced it.
            self.has_gap |= spans.end().position > 0 && current.metadata()?.len() > 0;
        }
        Ok(())
    }

    /// Notices a truncation, also if the file has grown again.
    fn check(&mut self) -> io::Result<()> {
        let (Some(file), Some(Written { spans, .. })) = (&mut self.file, &self.written) else { return Ok(()) };
        if holds(file, spans.end())? {
            return Ok(());
        }
        let time_micros = modified(&file.metadata()?);
        let copied = self.copies.copied_length(spans);
        let held = held_length(file, spans);
        end_line(file)?;
        self.recover(Truncation { copied, held, time_micros });
        Ok(())
    }

    /// After a restore, all later lines are repeated, however old the backup is.
    fn recover(&mut self, mut truncation: Truncation) {
        let Some(Written { spans, .. }) = &mut self.written else { return };
        let repeat_micros = if truncation.held > truncation.copied { i64::MAX } else { self.repeat_micros };
        truncation.copied = truncation.copied.max(truncation.held);
        let recovery = spans.recover(&truncation, repeat_micros);
        let path = self.path.display();
        let setting = ROTATED_DIRECTORY.name;
        match truncation.copied {
            _ if recovery.records.is_empty() => {}
            Some(_) => tracing::info!("the copy of {path} lacks its last lines, so the sink writes them again"),
            None => tracing::warn!(
                "{path} was emptied and has no copy, so the sink writes its last lines again; if its copies are in \
                 another directory, set {setting}"
            ),
        }
        self.lost.merge(recovery.records);
        self.has_gap |= !recovery.is_complete;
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

    fn sync(&mut self) -> io::Result<()> {
        if !self.is_synced {
            self.regular_file()?.map_or(Ok(()), fs::File::sync_data)?;
        }
        self.is_synced = true;
        Ok(())
    }
}

fn file_id(metadata: &fs::Metadata) -> FileId {
    (identity(metadata).1, created(metadata))
}

/// The end of the last span that the file has.
fn held_length(file: &fs::File, spans: &Spans) -> Option<u64> {
    spans.ends().take_while(|end| holds(file, *end).unwrap_or(false)).last().map(|end| end.position)
}

fn holds(file: &fs::File, end: Position) -> io::Result<bool> {
    let is_same = |found: Position| (found.checksum, found.head) == (end.checksum, end.head);
    Ok(end.position == 0 || position(file, end.position)?.is_some_and(is_same))
}

/// The position after `length` bytes of the file. `None` if it is shorter.
fn position(file: &fs::File, length: u64) -> io::Result<Option<Position>> {
    let end = Position { position: length, modified: Some(modified(&file.metadata()?)), ..Position::default() };
    let (start, checked) = end.checked_range();
    let mut first = vec![0; checked];
    let mut last = vec![0; checked];
    match file.read_exact_at(&mut first, 0).and_then(|()| file.read_exact_at(&mut last, start)) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        outcome => outcome?,
    }
    let head = (checked == CHECKED_BYTES).then(|| crc32c::crc32c(&first));
    Ok(Some(Position { head, ..end.after(start, &last) }))
}

/// Ends a line that a crash, a full disk or a truncation left incomplete, so that the next record does not join it.
fn end_line(file: &mut fs::File) -> io::Result<()> {
    if has_open_line(file)? { file.write_all(b"\n") } else { Ok(()) }
}

fn has_open_line(file: &fs::File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let mut last = *b"\n";
    if metadata.is_file() && metadata.len() > 0 {
        // After another truncation, this reads nothing.
        file.read_at(&mut last, metadata.len() - 1)?;
    }
    Ok(last != *b"\n")
}

fn open(path: &Path) -> io::Result<fs::File> {
    // Opened again, the file would get a position of its own, and the worker's log could overwrite the records.
    #[cfg(not(vltava_sim))]
    if path == Path::new(STANDARD_OUTPUT) && path.is_file() {
        let mut file = fs::File::from(std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?);
        // The descriptor is not readable, and the worker may lack the right to read the file.
        if fs::OpenOptions::new().read(true).open(path).and_then(|it| has_open_line(&it)).unwrap_or(false) {
            file.write_all(b"\n")?;
        }
        return Ok(file);
    }
    let mut file =
        fs::OpenOptions::new().create(true).read(path.is_file() || !path.exists()).append(true).open(path)?;
    end_line(&mut file)?;
    let metadata = file.metadata()?;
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
