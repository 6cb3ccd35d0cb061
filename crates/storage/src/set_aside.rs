//! Keeps the data that a broker can neither use nor explain (see docs/operate/set-aside-data.md).
//!
//! Each item is a directory `<name>.<32 hexadecimal digits>-stray` beside the partitions, as Kafka names a stray log.
//! Start-up ignores these. A file in the item states the reason. A crash or a full disk may leave an item without that
//! file, and it then counts as a possible last copy.

mod item;
mod reason;
mod records;
mod store;

use std::path::{Path, PathBuf};

use vltava_host::fs::{self, Directory};
use vltava_types::mutation;

use crate::error::{AtPath, ignore_if_full};
use crate::file::names::{DELETE_SUFFIX, STRAY_SUFFIX, name_of, name_with_id, unique_name};
use crate::{PartitionName, StorageError};

pub use item::SetAsideItem;
pub use reason::SetAsideReason;
pub(crate) use records::{copy, link, set_aside_copy, set_aside_segments};
pub use store::{Redundancy, SetAsideLimits, SetAsideStore};

const REASON_FILE: &str = "vltava-set-aside-reason";
/// Start-up deletes only directories that are named like a partition.
const PARTIAL_NAME: &str = "vltava-set-aside-0";

/// Sets aside a file or directory that is directly in a data directory, and returns the item's directory. Durable on
/// return. After a retriable error `path` is unchanged.
pub fn set_aside(path: &Path, reason: SetAsideReason) -> Result<PathBuf, StorageError> {
    set_aside_as(path, name_of(path), reason)
}

/// Keeps a future log until its source is known to have survived. On a full disk it stays for the next start.
pub(crate) fn set_future_aside(path: &Path, partition: &PartitionName) -> Result<(), StorageError> {
    ignore_if_full(set_aside_as(path, &partition.to_string(), SetAsideReason::InterruptedMove).map(drop))
}

fn set_aside_as(path: &Path, name: &str, reason: SetAsideReason) -> Result<PathBuf, StorageError> {
    let item = path.with_file_name(unique_name(name, STRAY_SUFFIX));
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let directory = Directory::open(parent).at(parent)?;
    if fs::metadata(path).at(path)?.is_dir() {
        fs::rename(path, &item).at_or_full(path)?;
    } else {
        let moved = fs::create_dir_all_durably(&item).and_then(|()| {
            let target = Directory::open(&item)?;
            fs::rename(path, item.join(name_of(path))).map(|()| target)
        });
        moved.inspect_err(|_| drop(fs::remove_dir(&item))).at_or_full(path)?.sync().at(&item)?;
    }
    directory.sync().at(parent)?;
    label(&item, reason).map(|()| item)
}

/// Keeps `contents` as a file of a new item in a data directory. Durable on return. A retry returns the same item.
pub fn set_aside_bytes(
    directory: &Path,
    file_name: &str,
    contents: &[u8],
    reason: SetAsideReason,
) -> Result<PathBuf, StorageError> {
    let id = id_of_contents(crc32c::crc32c(contents), contents.len());
    build(directory, file_name, id, reason, |item| {
        fs::write_atomically(&item.join(file_name), contents).at_or_full(item)
    })
}

pub(crate) fn id_of_contents(crc: u32, length: usize) -> u128 {
    u128::from(crc) << 96 | length as u128
}

/// Records the reason of an item that has been renamed durably.
pub(crate) fn label(item: &Path, reason: SetAsideReason) -> Result<(), StorageError> {
    ignore_if_full(write_reason(item, reason))?;
    announce(item, reason)
}

/// Creates an item from copies, unless it exists. It is filled under a name that start-up deletes, so a crash leaves
/// all of it or nothing.
pub(crate) fn build(
    directory: &Path,
    name: &str,
    id: u128,
    reason: SetAsideReason,
    fill: impl FnOnce(&Path) -> Result<(), StorageError>,
) -> Result<PathBuf, StorageError> {
    let item = directory.join(name_with_id(name, id, STRAY_SUFFIX));
    if fs::metadata(&item).is_err() {
        let partial = directory.join(unique_name(PARTIAL_NAME, DELETE_SUFFIX));
        fs::create_dir(&partial).at_or_full(&partial)?;
        fill(&partial)
            // This also syncs the directory's other entries.
            .and_then(|()| write_reason(&partial, reason))
            .and_then(|()| fs::rename(&partial, &item).at_or_full(&item))
            .inspect_err(|_| drop(fs::remove_dir_all(&partial)))?;
        announce(&item, reason)?;
    }
    fs::sync_dir(directory).at(directory).map(|()| item)
}

fn write_reason(item: &Path, reason: SetAsideReason) -> Result<(), StorageError> {
    fs::write_atomically(&item.join(REASON_FILE), format!("{reason}\n").as_bytes()).at_or_full(item)
}

fn announce(item: &Path, reason: SetAsideReason) -> Result<(), StorageError> {
    if mutation::is_off("set-aside") {
        return fs::remove_dir_all(item).at(item);
    }
    tracing::warn!(path = %item.display(), %reason, "set data aside; inspect it with `vltava set-aside list`");
    Ok(())
}
