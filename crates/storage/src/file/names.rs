//! The names of a log's files, and of the directories that are deleted or set aside.

use std::path::{Path, PathBuf};

use vltava_host::random;
use vltava_types::{Offset, TopicId, Uuid};

use crate::PartitionName;

/// The directory of the metadata quorum's log. It sits beside the partition directories, but is not loaded with them.
pub const METADATA_TOPIC_DIRECTORY: &str = "__cluster_metadata-0";

pub(crate) const LOG_SUFFIX: &str = "log";
pub(crate) const OFFSET_INDEX_SUFFIX: &str = "index";
pub(crate) const TIME_INDEX_SUFFIX: &str = "timeindex";
pub(crate) const SNAPSHOT_SUFFIX: &str = "snapshot";
pub(crate) const DELETED_SUFFIX: &str = "deleted";
/// Added to the names of a segment that compaction writes.
pub(crate) const CLEANED_SUFFIX: &str = "cleaned";
/// Added to the names of a cleaned segment while it replaces its sources.
pub(crate) const SWAP_SUFFIX: &str = "swap";

pub(crate) const DELETE_SUFFIX: &str = "-delete";
pub(crate) const STRAY_SUFFIX: &str = "-stray";

pub(crate) const SEGMENT_LIST_PREFIX: &str = "vltava-segments-";

/// The topic whose segment list has this file name.
pub(crate) fn segment_list_owner(name: &str) -> Option<TopicId> {
    name.strip_prefix(SEGMENT_LIST_PREFIX)?.parse().ok().map(TopicId)
}

/// `<directory>/<20 digits of the base offset>.<suffix>`.
pub(crate) fn file_path(directory: &Path, base_offset: Offset, suffix: &str) -> PathBuf {
    directory.join(format!("{:020}.{suffix}", base_offset.value()))
}

/// Whether the broker creates files of this name in a partition's directory, temporary ones included.
#[must_use]
pub fn is_log_file(name: &str) -> bool {
    const TEMPORARY: [&str; 4] = [".tmp", ".deleted", ".cleaned", ".swap"];
    const PER_SEGMENT: [&str; 5] = ["log", "index", "timeindex", "txnindex", "snapshot"];
    const PER_LOG: [&str; 7] = [
        "vltava-adopt",
        "partition.metadata",
        "leader-epoch-checkpoint",
        "vltava-begins-anew",
        "vltava-replaces",
        "vltava-stays",
        "vltava-txnindex-checksums",
    ];
    let name = TEMPORARY.iter().fold(name, |name, suffix| name.strip_suffix(suffix).unwrap_or(name));
    let is_offset = |stem: &str| stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit());
    PER_LOG.contains(&name)
        || segment_list_owner(name).is_some()
        || name.split_once('.').is_some_and(|(stem, kind)| is_offset(stem) && PER_SEGMENT.contains(&kind))
}

/// The name of one of the broker's files in a partition's directory, split at its first dot.
pub(crate) fn split_log_file(path: &Path) -> Option<(&str, &str)> {
    path.file_name()?.to_str().filter(|name| is_log_file(name))?.split_once('.')
}

/// The offset and the suffix of a log's file that is named after an offset.
pub(crate) fn numbered_file(path: &Path) -> Option<(Offset, &str)> {
    let (stem, suffix) = split_log_file(path)?;
    Some((Offset(stem.parse().ok()?), suffix))
}

/// `<topic>-<partition>.<32 hexadecimal digits><suffix>`, as in Kafka. A long topic name is shortened to fit.
pub(crate) fn unique_name(name: &str, suffix: &str) -> String {
    name_with_id(name, u128::from_be_bytes(Uuid::from_random(random::bytes()).0), suffix)
}

/// [`unique_name`] with a given id.
pub(crate) fn name_with_id(name: &str, id: u128, suffix: &str) -> String {
    let name = name.parse().map_or_else(|_| name.to_owned(), |name: PartitionName| name.shortened().to_string());
    format!("{name}.{id:032x}{suffix}")
}

pub(crate) fn name_of(directory: &Path) -> &str {
    directory.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The partition in a name made by [`unique_name`].
pub(crate) fn parse_unique_name(name: &str, suffix: &str) -> Option<PartitionName> {
    strip_unique_suffix(name, suffix)?.parse().ok()
}

/// The name that was passed to [`unique_name`].
pub(crate) fn strip_unique_suffix<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    let (original, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then_some(original)
}
