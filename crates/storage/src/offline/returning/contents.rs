//! Examines a directory before its return, without changing it. That reads only the end of each log.

use std::path::{Path, PathBuf};

use vltava_host::fs;
use vltava_replication::EpochCache;
use vltava_types::{BrokerEpoch, Offset, TopicId};

use super::{ReturningDirectory, list};
use crate::error::{AtPath, none_if_corrupt};
use crate::file::names::{LOG_SUFFIX, SWAP_SUFFIX, name_of, numbered_file};
use crate::journal::was_left_open;
use crate::log::truncation::has_corruption_marker;
use crate::log_dir::{
    CLEAN_SHUTDOWN_FILE, Entry, FAILED_FILE, INCOMPLETE_MARKS_FILE, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    parse_clean_shutdown_marker,
};
use crate::offline::import::STRAYS;
use crate::segment::Segment;
use crate::state::epoch_checkpoint::EpochCheckpoint;
use crate::state::partition_metadata;
use crate::{OffsetCheckpoint, PartitionName, StorageError};

/// Why Kafka cannot take a directory. Each message names its remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReturnError {
    #[error(
        "{} keeps Kafka's files from an import. Run `vltava import-kafka --finalize` on every node",
        .0.display()
    )]
    Import(PathBuf),
    #[error("{} is an unfinished move between log directories. Start the cluster, and wait for the move", .0.display())]
    Move(PathBuf),
    #[error("Kafka does not start while {} is in its log directory. Move it elsewhere, or remove it", .0.display())]
    Foreign(PathBuf),
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Contents {
    /// The broker epoch of a clean shutdown.
    pub clean_epoch: Option<BrokerEpoch>,
    pub logs: Vec<ReturningLog>,
    pub set_aside_items: usize,
    pub refusals: Vec<ReturnError>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReturningLog {
    pub partition: PartitionName,
    pub topic_id: TopicId,
    /// By the checkpoint. It ignores tiered storage, and may lag behind `first_segment`.
    pub start_offset: Offset,
    pub first_segment: Offset,
    pub end_offset: Offset,
    pub epochs: EpochCache,
    /// It is corrupt, or may lack records that it has acknowledged.
    pub is_doubtful: bool,
    /// In order.
    pub segments: Vec<PathBuf>,
}

/// What a directory's checkpoints say about its logs. `None` stands for a lost or malformed file.
struct Checkpoints {
    starts: Option<OffsetCheckpoint>,
    incomplete_marks: Option<OffsetCheckpoint>,
    /// Only after a clean shutdown, when they are the logs' ends.
    recovery_points: Option<OffsetCheckpoint>,
}

impl ReturningDirectory {
    pub fn examine(&self) -> Result<Contents, StorageError> {
        assert_eq!(self.stage, None, "an earlier return was undone");
        let mut contents = Contents { clean_epoch: self.clean_epoch()?, ..Contents::default() };
        let checkpoint = |name| none_if_corrupt(OffsetCheckpoint::open(self.path.join(name)).map(Some));
        let has_marks = fs::metadata(self.path.join(INCOMPLETE_MARKS_FILE)).is_ok();
        let checkpoints = Checkpoints {
            starts: checkpoint(LOG_START_CHECKPOINT)?,
            incomplete_marks: checkpoint(INCOMPLETE_MARKS_FILE)?.filter(|_| has_marks),
            recovery_points: checkpoint(RECOVERY_POINT_CHECKPOINT)?.filter(|_| contents.clean_epoch.is_some()),
        };
        for path in list(&self.path)? {
            match Entry::at(&path)? {
                Entry::KafkaOriginals if name_of(&path) != STRAYS => {
                    contents.refusals.push(ReturnError::Import(self.path.clone()));
                }
                Entry::Stray => contents.set_aside_items += 1,
                _ if !self.is_log_dir => {}
                Entry::Log(partition) => contents.logs.extend(examine_log(&path, partition, &checkpoints)?),
                Entry::Future(_) => contents.refusals.push(ReturnError::Move(path)),
                Entry::Foreign if !name_of(&path).starts_with("vltava-") => {
                    contents.refusals.push(ReturnError::Foreign(path));
                }
                _ => {}
            }
        }
        Ok(contents)
    }

    fn clean_epoch(&self) -> Result<Option<BrokerEpoch>, StorageError> {
        if was_left_open(&self.path)? || fs::metadata(self.path.join(FAILED_FILE)).is_ok() {
            return Ok(None);
        }
        match fs::read(self.path.join(CLEAN_SHUTDOWN_FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            marker => Ok(parse_clean_shutdown_marker(&marker.at(&self.path)?)),
        }
    }
}

/// `None` without a topic id. Kafka sets such a log aside.
fn examine_log(
    directory: &Path,
    partition: PartitionName,
    checkpoints: &Checkpoints,
) -> Result<Option<ReturningLog>, StorageError> {
    let Some(topic_id) = none_if_corrupt(partition_metadata::read(directory))? else { return Ok(None) };
    let files = list(directory)?;
    let is_swapping = files.iter().any(|path| name_of(path).ends_with(SWAP_SUFFIX));
    let is_segment = |path: &PathBuf| numbered_file(path).is_some_and(|(_, suffix)| suffix == LOG_SUFFIX);
    let segments = Vec::from_iter(files.into_iter().filter(is_segment));
    let base_offset = |path: Option<&PathBuf>| Some(numbered_file(path?)?.0);
    let first_segment = base_offset(segments.first()).unwrap_or_default();
    let end_offset = match base_offset(segments.last()) {
        Some(last) => none_if_corrupt(Segment::for_reading(directory, last)?.end_below(Offset(i64::MAX)).map(Some))?,
        None => None,
    };
    let entry = |checkpoint: &Option<OffsetCheckpoint>| checkpoint.as_ref()?.get(&partition);
    let start_offset = entry(&checkpoints.starts).unwrap_or(first_segment);
    let epochs = EpochCheckpoint::new(directory).read()?;
    // A log gets that checkpoint with its first record.
    let lacks_epochs = epochs.is_none() && end_offset != Some(first_segment);
    let is_damaged = end_offset.is_none() || lacks_epochs || checkpoints.starts.is_none() || is_swapping;
    let is_marked = checkpoints.incomplete_marks.is_none() || entry(&checkpoints.incomplete_marks).is_some();
    let is_shortened = end_offset < entry(&checkpoints.recovery_points);
    Ok(Some(ReturningLog {
        is_doubtful: is_damaged || is_marked || is_shortened || has_corruption_marker(directory, start_offset)?,
        partition,
        topic_id,
        start_offset,
        first_segment,
        end_offset: end_offset.unwrap_or(first_segment),
        epochs: epochs.unwrap_or_default(),
        segments,
    }))
}
