//! A second file that bounds the offsets of a checkpoint.
//!
//! Kafka's format has no checksum, and an offset that is too high does harm: a log start offset deletes records on all
//! replicas, a high watermark exposes uncommitted ones, and a cleaner offset lets values outlive their tombstones. A
//! limit is raised before its offset and lowered after it, so only damage puts an offset above its limit.
//!
//! The file holds a start id on its first line, then the limits in the checkpoint's format. It applies only if that
//! start was the directory's last one, because an older release changes the checkpoint alone.

use std::path::PathBuf;

use tracing::error;
use vltava_host::fs;
use vltava_types::Uuid;

use super::{OffsetCheckpoint, Offsets, parse, print};
use crate::StorageError;
use crate::error::{AtPath, ignore_if_full};

#[derive(Debug)]
pub(super) struct Limits {
    path: PathBuf,
    start_id: Uuid,
    /// The checkpoint file exceeded them when it was opened.
    were_exceeded: bool,
}

impl OffsetCheckpoint {
    /// Lowers the offsets to the limits in `path`, and maintains that file from now on. Returns whether any offset was
    /// too high.
    pub(crate) fn limit_by(&mut self, path: PathBuf, last_start_id: Option<&[u8]>, start_id: Uuid) -> bool {
        let read = |id: &[u8]| parse(fs::read(&path).ok()?.strip_prefix(id)?.strip_prefix(b"\n")?).ok();
        let offsets = self.offsets.get_mut();
        let exceeded = last_start_id.and_then(read).filter(|limits| exceeds(offsets, limits));
        if let Some(limits) = &exceeded {
            error!(
                checkpoint = %self.path.display(), limits = %path.display(),
                "a checkpoint file or its limits are damaged; using the lower offsets"
            );
            for (partition, offset) in offsets {
                *offset = limits.get(partition).copied().unwrap_or_default().min(*offset);
            }
        }
        self.limits = Some(Limits { path, start_id, were_exceeded: exceeded.is_some() });
        exceeded.is_some()
    }

    /// Repairs the checkpoint file, and writes the limits for this start. Call it before the start id is written.
    pub(crate) fn renew_limits(&self) -> Result<(), StorageError> {
        let _writing = self.writing.lock();
        let Some(limits) = self.limits.as_ref().filter(|_| fs::metadata(&self.path).is_ok()) else { return Ok(()) };
        let offsets = self.offsets.lock().clone();
        if limits.were_exceeded {
            match fs::write_atomically(&self.path, print(&offsets).as_bytes()).at_or_full(&self.path) {
                Err(error) if error.is_full() => fs::remove_file(&self.path).at(&self.path)?,
                written => written?,
            }
        }
        ignore_if_full(limits.write(&offsets))
    }
}

impl Limits {
    /// Makes the limits admit both the `old` and the `new` offsets.
    pub fn before_change(&self, old: &Offsets, new: &Offsets) -> Result<(), StorageError> {
        if !exceeds(new, old) {
            return Ok(());
        }
        let mut limits = old.clone();
        for (partition, offset) in new {
            let limit = limits.entry(partition.clone()).or_default();
            *limit = (*limit).max(*offset);
        }
        self.write(&limits)
    }

    /// Lowers the limits, so that an older checkpoint cannot apply to a new log of the same name.
    pub fn after_change(&self, old: &Offsets, new: &Offsets) -> Result<(), StorageError> {
        let is_first = old.is_empty() && !exceeds(new, old);
        if is_first || exceeds(old, new) { ignore_if_full(self.write(new)) } else { Ok(()) }
    }

    fn write(&self, limits: &Offsets) -> Result<(), StorageError> {
        let contents = format!("{}\n{}", self.start_id, print(limits));
        fs::write_atomically(&self.path, contents.as_bytes()).at_or_full(&self.path)
    }
}

/// A partition without a limit may only have the offset 0.
fn exceeds(offsets: &Offsets, limits: &Offsets) -> bool {
    offsets.iter().any(|(partition, offset)| limits.get(partition).copied().unwrap_or_default() < *offset)
}
