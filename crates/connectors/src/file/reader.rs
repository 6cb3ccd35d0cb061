//! One open file, read line by line as it grows.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use vltava_connect_api::{FileAccess, InvalidRecord};
use vltava_host::fs;

use super::content::{Compression, Content};
use super::offset::{CHECKED_BYTES, Position, modified};

const READ_BYTES: usize = 256 * 1024;
pub(super) const MAX_LINE_BYTES: usize = 16 * 1024 * 1024;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Device and inode.
pub(super) type Identity = (u64, u64);

pub(super) struct Reader {
    pub(super) identity: Identity,
    /// Where the file was when it was opened.
    pub(super) path: PathBuf,
    content: Content,
    /// The length and modification time at which there was nothing to read.
    exhausted: Option<(u64, i64)>,
    /// Kept for a compressed file, whose decoder would have to start again.
    head: Option<u32>,
    /// Invalid UTF-8 is reported once for each file.
    pub(super) has_invalid_text: bool,
}

pub(super) enum Read {
    Nothing,
    Lines(Lines),
    /// A line of more than [`MAX_LINE_BYTES`], and the position after it.
    LongLine(Position),
    /// The bytes before the position are not those that were read.
    Truncated,
}

/// Consecutive lines, with the bytes before them that their checksums need.
pub(super) struct Lines {
    before: Position,
    /// The position of `bytes` in the file.
    start: u64,
    bytes: Vec<u8>,
    /// The start and end of each line in `bytes`.
    ranges: Vec<(usize, usize)>,
}

impl Lines {
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.iter().map(|(start, end)| &self.bytes[*start..*end])
    }

    /// The position of a line, or after the last one.
    pub(super) fn position(&self, index: usize) -> Position {
        let end = self.ranges.get(index).map_or(self.bytes.len(), |(start, _)| *start);
        if index == 0 { self.before } else { self.before.after(self.start, &self.bytes[..end]) }
    }

    /// The position of the first byte that is not UTF-8.
    pub(super) fn first_invalid_byte(&self) -> Option<u64> {
        let (from, _) = *self.ranges.first()?;
        let error = str::from_utf8(&self.bytes[from..]).err()?;
        Some(self.start + (from + error.valid_up_to()) as u64)
    }

    pub(super) fn end(&self) -> Position {
        self.position(self.ranges.len())
    }
}

pub(super) fn identity(metadata: &fs::Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

pub(super) fn unless_absent<T>(outcome: io::Result<T>, path: &Path) -> anyhow::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some).with_context(|| format!("cannot open {}", path.display())),
    }
}

impl Reader {
    /// `None` if there is no regular file.
    pub(super) fn open(path: &Path, compression: Compression, access: &FileAccess) -> anyhow::Result<Option<Self>> {
        if !unless_absent(fs::metadata(path), path)?.is_some_and(|metadata| metadata.is_file()) {
            return Ok(None);
        }
        access.check(path)?;
        let Some(file) = unless_absent(fs::OpenOptions::new().read(true).open(path), path)? else { return Ok(None) };
        Ok(Some(Self {
            identity: identity(&file.metadata()?),
            path: path.to_owned(),
            content: Content::new(file, compression),
            exhausted: None,
            head: None,
            has_invalid_text: false,
        }))
    }

    pub(super) fn metadata(&self) -> io::Result<fs::Metadata> {
        self.content.metadata()
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.content.compression != Compression::None
    }

    /// Whether the file was written to since a read found nothing.
    pub(super) fn has_changed(&self) -> io::Result<bool> {
        let metadata = self.metadata()?;
        Ok(self.exhausted != Some((metadata.len(), modified(&metadata))))
    }

    /// Whether the bytes before the position are those that were read.
    pub(super) fn holds(&mut self, position: Position) -> anyhow::Result<bool> {
        if !position.has_head(self.head()?) {
            return Ok(false);
        }
        let mut bytes = [0; CHECKED_BYTES];
        let length = self.read_at(&mut bytes, position.checked_range().0)?;
        Ok(position.is_continued_by(&bytes[..length]))
    }

    /// Up to `limit` lines. An unterminated line waits unless `is_final`.
    pub(super) fn read(
        &mut self,
        position: Position,
        buffer: &mut Vec<u8>,
        limit: usize,
        is_final: bool,
    ) -> anyhow::Result<Read> {
        let metadata = self.metadata()?;
        let state = Some((metadata.len(), modified(&metadata)));
        if self.exhausted == state && !is_final {
            return Ok(Read::Nothing);
        }
        let head = self.head()?;
        if !position.has_head(head) {
            return Ok(Read::Truncated);
        }
        let position = Position { head, ..position };
        let (mut start, mut from) = position.checked_range();
        let mut length = self.fill(buffer, READ_BYTES, start)?;
        if !position.is_continued_by(&buffer[..length]) {
            return Ok(Read::Truncated);
        }
        if position.position == 0 {
            from = self.check_encoding(&buffer[..length])?;
            // A writer that does not append leaves a hole of NUL bytes after a truncation.
            while let hole @ 1.. = buffer[from..length].iter().take_while(|byte| **byte == 0).count() {
                let end = start + (from + hole) as u64;
                (start, from) = Position { position: end, ..position }.checked_range();
                length = self.fill(buffer, READ_BYTES, start)?.max(from);
            }
        }
        loop {
            let is_all = length < buffer.len();
            let (ranges, end) = split_lines(&buffer[..length], from, limit, is_final && is_all);
            if !ranges.is_empty() {
                return Ok(Read::Lines(Lines { before: position, start, bytes: buffer[..end].to_vec(), ranges }));
            }
            if is_all {
                break;
            }
            // Space for the checked bytes, the longest line and a CRLF.
            let most = from + MAX_LINE_BYTES + 2;
            if buffer.len() == most {
                match self.pass_line(position, buffer, start + (most - 2) as u64, is_final)? {
                    Some(end) => return Ok(Read::LongLine(end)),
                    None => break,
                }
            }
            length = self.fill(buffer, most.min(buffer.len() * 2), start)?.max(from);
        }
        self.exhausted = state;
        Ok(Read::Nothing)
    }

    /// The position after the line that includes byte `at`, once that line has ended.
    fn pass_line(
        &mut self,
        position: Position,
        buffer: &mut Vec<u8>,
        mut at: u64,
        is_final: bool,
    ) -> anyhow::Result<Option<Position>> {
        loop {
            let start = at - CHECKED_BYTES as u64;
            let length = self.fill(buffer, READ_BYTES, start)?.max(CHECKED_BYTES);
            let is_all = length < buffer.len();
            let (ranges, end) = split_lines(&buffer[..length], CHECKED_BYTES, 1, is_final && is_all);
            if !ranges.is_empty() || is_all {
                return Ok((!ranges.is_empty()).then(|| position.after(start, &buffer[..end])));
            }
            at = start + length as u64 - 1;
        }
    }

    /// The checksum of the first bytes, unless the file is shorter.
    fn head(&mut self) -> anyhow::Result<Option<u32>> {
        if self.head.is_none() || !self.is_compressed() {
            let mut bytes = [0; CHECKED_BYTES];
            self.head = (self.read_at(&mut bytes, 0)? == CHECKED_BYTES).then(|| crc32c::crc32c(&bytes));
        }
        Ok(self.head)
    }

    fn fill(&mut self, buffer: &mut Vec<u8>, size: usize, start: u64) -> anyhow::Result<usize> {
        buffer.resize(size, 0);
        buffer.shrink_to(size);
        self.read_at(buffer, start)
    }

    fn read_at(&mut self, buffer: &mut [u8], start: u64) -> anyhow::Result<usize> {
        self.content.read_at(buffer, start).with_context(|| format!("cannot read {}", self.path.display()))
    }

    /// Returns the length of the byte order mark.
    fn check_encoding(&self, head: &[u8]) -> Result<usize, InvalidRecord> {
        let name = self.path.display();
        match head {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(InvalidRecord(format!("{name} is UTF-16; save it as UTF-8"))),
            [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0xfd, b'7', b'z', b'X', b'Z', ..] => {
                Err(InvalidRecord(format!(
                    "{name} is compressed; make `file` match only the uncompressed log, whose rotated files are then found"
                )))
            }
            _ => Ok(if head.starts_with(UTF8_BOM) { UTF8_BOM.len() } else { 0 }),
        }
    }
}

/// The lines after `from` that end in LF, CRLF or CR, and where the last one ends. A last CR may still become a CRLF.
fn split_lines(bytes: &[u8], from: usize, limit: usize, is_final: bool) -> (Vec<(usize, usize)>, usize) {
    let mut lines = Vec::new();
    let mut start = from;
    while lines.len() < limit && start < bytes.len() {
        let end = memchr::memchr2(b'\n', b'\r', &bytes[start..]).map_or(bytes.len(), |length| start + length);
        let terminator = match &bytes[end..] {
            [] | [b'\r'] if !is_final => break,
            [] => 0,
            [b'\r', b'\n', ..] => 2,
            _ => 1,
        };
        lines.push((start, end));
        start = end + terminator;
    }
    (lines, start)
}
