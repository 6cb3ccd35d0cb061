//! The source offset of a followed file name.

use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_host::fs;

/// How many bytes before a position its checksum covers.
pub(super) const CHECKED_BYTES: usize = 256;

/// An offset that was set by request may have only `position`.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Offset {
    #[serde(flatten)]
    pub(super) current: Position,
    /// In the file before the current one, to which a writer may still append.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) previous: Option<Position>,
    /// The creation time of the last file that was opened under the log's own name, in microseconds, if the file system
    /// has one. Files that were created earlier are finished. At position 0, only this time distinguishes the file from
    /// a new file that reuses its inode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) created: Option<u64>,
    /// The current file was read to its end or reported as lost, and had no successor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) closed: bool,
}

/// A place in one file, with what identifies that file after it was renamed, copied or compressed.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The start of the next line, in uncompressed bytes.
    pub(super) position: u64,
    /// Device numbers do not survive a reboot, so there is none.
    pub(super) inode: Option<u64>,
    /// The checksum of the bytes just before the position.
    pub(super) checksum: Option<u32>,
    /// The checksum of the file's first bytes, once it has that many. Lines of a fixed width can all end alike.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) head: Option<u32>,
    /// The file's modification time in microseconds. Rotated files that are newer are unread. At position 0, so are those of
    /// exactly this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) modified: Option<i64>,
}

impl Position {
    /// Whether this is the start of whichever file has the name.
    pub(super) const fn is_unset(&self) -> bool {
        self.position == 0 && self.modified.is_none()
    }

    /// The start and the length of the bytes that the checksum covers.
    pub(super) fn checked_range(&self) -> (u64, usize) {
        let length = self.position.min(CHECKED_BYTES as u64);
        (self.position - length, length as usize)
    }

    /// Whether `bytes`, read from the start of the checked range, begin with what was read before.
    pub(super) fn is_continued_by(&self, bytes: &[u8]) -> bool {
        let checked = bytes.get(..self.checked_range().1);
        checked.is_some_and(|bytes| self.checksum.is_none_or(|sum| sum == crc32c::crc32c(bytes)))
    }

    /// Whether a file with this checksum of its first bytes can be the one that was read.
    pub(super) fn has_head(&self, head: Option<u32>) -> bool {
        self.position == 0 || self.head.is_none() || self.head == head
    }

    /// The position after `bytes`, which were read from `start`.
    pub(super) fn after(self, start: u64, bytes: &[u8]) -> Self {
        let checksum = crc32c::crc32c(&bytes[bytes.len().saturating_sub(CHECKED_BYTES)..]);
        Self { position: start + bytes.len() as u64, checksum: Some(checksum), ..self }
    }
}

pub(super) fn partition(name: &str) -> Value {
    json!({"filename": name})
}

pub(super) fn modified(metadata: &fs::Metadata) -> i64 {
    metadata.mtime().saturating_mul(1_000_000).saturating_add(metadata.mtime_nsec() / 1000)
}

pub(super) fn created(metadata: &fs::Metadata) -> Option<u64> {
    metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_micros().try_into().ok()
}
