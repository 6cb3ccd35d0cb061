//! One open file, read line by line as it grows.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use vltava_host::fs::{self, FileExt as _};

use crate::InvalidRecord;

const READ_BYTES: usize = 256 * 1024;
const MAX_LINE_BYTES: usize = 16 * 1024 * 1024;
const CHECKED_BYTES: usize = 256;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Device and inode.
pub(super) type Identity = (u64, u64);

/// A file's source offset. One that was set by request may have only the position.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The start of the next line, in bytes.
    pub(super) position: u64,
    /// Finds the file after a rename. Device numbers do not survive a reboot.
    pub(super) inode: Option<u64>,
    /// Of the bytes just before the position. Detects a file that was truncated and has grown again.
    checksum: Option<u32>,
}

pub(super) struct Followed {
    pub(super) identity: Identity,
    pub(super) position: Position,
    file: fs::File,
    /// The length and modification time at which there was nothing to read.
    exhausted: Option<(u64, i64, i64)>,
    has_warned_of_encoding: bool,
}

pub(super) fn identity(metadata: &fs::Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

impl Followed {
    /// Starts at `stored` if that is a position in this file, and otherwise at the beginning.
    pub(super) fn open(path: &Path, stored: Position) -> io::Result<Self> {
        let file = fs::OpenOptions::new().read(true).open(path)?;
        let identity @ (_, inode) = identity(&file.metadata()?);
        let position = if stored.inode.is_none_or(|stored| stored == inode) { stored } else { Position::default() };
        let position = Position { inode: Some(inode), ..position };
        Ok(Self { identity, position, file, exhausted: None, has_warned_of_encoding: false })
    }

    /// Whether the bytes before the position are still those that were read.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let (start, checked) = self.checked_range();
        let mut bytes = [0; CHECKED_BYTES];
        match self.file.read_exact_at(&mut bytes[..checked], start) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            outcome => outcome.map(|()| self.continues(&bytes[..checked], checked)),
        }
    }

    /// Up to `limit` lines, or `None` if the position did not change. An unterminated line waits unless `is_final`.
    pub(super) fn read(
        &mut self,
        name: &str,
        buffer: &mut Vec<u8>,
        limit: usize,
        is_final: bool,
    ) -> anyhow::Result<Option<Vec<String>>> {
        let metadata = self.file.metadata()?;
        let state = Some((metadata.len(), metadata.mtime(), metadata.mtime_nsec()));
        if self.exhausted == state && !is_final {
            return Ok(None);
        }
        let (start, checked) = self.checked_range();
        let mut size = READ_BYTES;
        loop {
            buffer.resize(size, 0);
            buffer.shrink_to(size);
            let length = self.file.read_at(buffer, start)?;
            let bytes = &buffer[..length];
            if !self.continues(bytes, checked) {
                tracing::warn!("{name} was truncated or rewritten, and is read again from its start");
                self.position = Position { inode: self.position.inode, ..Position::default() };
                return Ok(Some(Vec::new()));
            }
            let from = if checked == 0 { check_encoding(name, bytes)? } else { checked };
            let (lines, used) = split_lines(&bytes[from..], limit, is_final && length < size);
            if !lines.is_empty() {
                let lines = lines.into_iter().map(|line| self.decode(name, line)).collect();
                let end = from + used;
                self.position.position = start + end as u64;
                self.position.checksum = Some(crc32c::crc32c(&bytes[end.saturating_sub(CHECKED_BYTES)..end]));
                return Ok(Some(lines));
            }
            if length < size {
                self.exhausted = state;
                return Ok(None);
            }
            if size >= MAX_LINE_BYTES {
                let position = self.position.position;
                return Err(InvalidRecord(format!(
                    "the line at byte {position} is longer than {MAX_LINE_BYTES} bytes"
                ))
                .into());
            }
            size *= 2;
        }
    }

    fn checked_range(&self) -> (u64, usize) {
        let checked = self.position.position.min(CHECKED_BYTES as u64);
        (self.position.position - checked, checked as usize)
    }

    fn continues(&self, bytes: &[u8], checked: usize) -> bool {
        bytes.get(..checked).is_some_and(|bytes| self.position.checksum.is_none_or(|sum| sum == crc32c::crc32c(bytes)))
    }

    /// Invalid bytes become U+FFFD, as in Kafka.
    fn decode(&mut self, name: &str, line: &[u8]) -> String {
        str::from_utf8(line).map(str::to_owned).unwrap_or_else(|_| {
            if !std::mem::replace(&mut self.has_warned_of_encoding, true) {
                tracing::warn!(
                    "{name} is not valid UTF-8 after byte {}; invalid bytes are replaced by U+FFFD",
                    self.position.position
                );
            }
            String::from_utf8_lossy(line).into_owned()
        })
    }
}

/// Returns the length of the byte order mark.
fn check_encoding(name: &str, head: &[u8]) -> Result<usize, InvalidRecord> {
    match head {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(InvalidRecord(format!("{name} is UTF-16; save it as UTF-8"))),
        [0x1f, 0x8b, ..] => Err(InvalidRecord(format!("{name} is compressed with gzip; only text can be read"))),
        _ => Ok(if head.starts_with(UTF8_BOM) { UTF8_BOM.len() } else { 0 }),
    }
}

/// The lines that end in LF, CRLF or CR, and the number of bytes that they take. A last CR may still become a CRLF.
fn split_lines(bytes: &[u8], limit: usize, is_final: bool) -> (Vec<&[u8]>, usize) {
    let (mut lines, mut rest) = (Vec::new(), bytes);
    while lines.len() < limit && !rest.is_empty() {
        let length = memchr::memchr2(b'\n', b'\r', rest).unwrap_or(rest.len());
        let (line, after) = rest.split_at(length);
        rest = match after {
            [] | [b'\r'] if !is_final => break,
            [b'\r', b'\n', after @ ..] | [_, after @ ..] | after @ [] => after,
        };
        lines.push(line);
    }
    (lines, bytes.len() - rest.len())
}
