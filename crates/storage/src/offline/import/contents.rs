//! Examines a directory of Kafka without changing it. That reads only the ends of most segments.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use vltava_host::fs::{self, FileExt as _};
use vltava_protocol::batch::{BatchError, BatchHeader, HEADER_SIZE};
use vltava_replication::EpochCache;
use vltava_types::{DirectoryId, Offset, TopicId};

use super::{FUTURE_SUFFIX, KafkaDirectory, list};
use crate::error::{AtPath, none_if_corrupt};
use crate::file::names::{
    DELETED_SUFFIX, LOG_SUFFIX, OFFSET_INDEX_SUFFIX, SWAP_SUFFIX, TIME_INDEX_SUFFIX, numbered_file, strip_unique_suffix,
};
use crate::log_dir::{
    CLEAN_SHUTDOWN_FILE, CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
};
use crate::segment::Segment;
use crate::segment::scan::Scan;
use crate::state::epoch_checkpoint::EpochCheckpoint;
use crate::state::partition_metadata;
use crate::{METADATA_TOPIC_DIRECTORY, MetaProperties, OffsetCheckpoint, PartitionName, StorageError, Survey};

/// Why a directory cannot be imported. Each message names its remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(
        "{} belongs to Apache Kafka with ZooKeeper, which Vltava does not import; nothing was changed. Start Kafka \
         again, and copy its records and offsets to a new cluster with `vltava mirror`; docs/start/migration.md has \
         the recipe. If the cluster is migrating to KRaft, finalize that migration instead, and use the broker's \
         settings for KRaft",
        .0.display()
    )]
    ZooKeeper(PathBuf),
    #[error("{} is missing or unusable ({reason}). Start and stop this node once with Kafka", path.display())]
    Identity { path: PathBuf, reason: String },
    #[error(
        "{} has messages of format 0 or 1, which Vltava cannot read. With Kafka, delete all records of that segment or \
         let them expire, or copy them to a new topic and delete this one. Or use MirrorMaker 2",
        .0.display()
    )]
    OldFormat(PathBuf),
    #[error("{} is left from an interrupted compaction. Start and stop this node once with Kafka", .0.display())]
    Swap(PathBuf),
    #[error("{} is an unfinished move between log directories. Start Kafka, and wait for the move", .0.display())]
    Move(PathBuf),
    #[error("{} has records, but no topic id. Start and stop this node once with Kafka", .0.display())]
    NoTopicId(PathBuf),
    #[error("{} is a symbolic link or a mount point. Move the partition into the log directory itself", .0.display())]
    Elsewhere(PathBuf),
}

/// What Kafka has left in one directory. The paths hold until the directory changes its stage.
#[derive(Debug)]
#[non_exhaustive]
pub struct Contents {
    /// Before Kafka 3.7 a directory has no id, which [`DirectoryId::ZERO`] stands for.
    pub identity: MetaProperties,
    pub is_clean: bool,
    pub metadata_log: Option<PathBuf>,
    pub logs: Vec<KafkaLog>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KafkaLog {
    pub partition: PartitionName,
    pub topic_id: TopicId,
    pub directory: PathBuf,
    pub epochs: EpochCache,
    /// By base offset, each segment's file and its size. Never empty.
    pub segments: BTreeMap<Offset, (PathBuf, u64)>,
    pub(super) log_start_offset: Offset,
    /// Where the log starts by Kafka's checkpoints. That is below `log_start_offset` if the first segments are gone.
    pub(super) recorded_start_offset: Offset,
    pub(super) is_clean: bool,
    /// The base offsets of the indexes without a segment.
    orphans: BTreeSet<Offset>,
    pub(super) recovery_point: Offset,
    pub(super) high_watermark: Offset,
    pub(super) cleaned_below: Option<Offset>,
}

/// Offsets that a log lacks, although they were not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    pub offsets: Range<Offset>,
    pub kind: GapKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapKind {
    LostSegment,
    /// Kafka may have crashed between a deletion and its checkpoints.
    LateStart,
    /// The replica may have copied a compacted log, or its cleaner may have been interrupted.
    BetweenSegments,
    /// Below the cleaner's checkpoint. Only another replica can show that it is a lost segment.
    Cleaned,
}

impl KafkaDirectory {
    pub fn examine(&self) -> Result<Contents, ImportError> {
        let entries = self.original_entries()?;
        let path_of = |name: &str| entries.get(name).cloned().unwrap_or_else(|| self.originals().join(name));
        let identity = read_identity(path_of(MetaProperties::FILE_NAME))?;
        // Kafka creates a checkpoint file empty.
        let checkpoint = |name| match path_of(name) {
            path if fs::metadata(&path).is_ok_and(|metadata| metadata.len() == 0) => {
                Ok(OffsetCheckpoint::new(path, BTreeMap::new()))
            }
            path => OffsetCheckpoint::open(path),
        };
        let starts = checkpoint(LOG_START_CHECKPOINT)?;
        let recovery_points = checkpoint(RECOVERY_POINT_CHECKPOINT)?;
        let high_watermarks = checkpoint(HIGH_WATERMARK_CHECKPOINT)?;
        let cleaned = checkpoint(CLEANER_CHECKPOINT)?;
        let is_clean = entries.contains_key(CLEAN_SHUTDOWN_FILE);
        let mut logs = vec![];
        let mount_point = fs::mount_point(&self.path);
        for (name, directory) in &entries {
            if strip_unique_suffix(name, FUTURE_SUFFIX).is_some() {
                return Err(ImportError::Move(directory.clone()));
            }
            let partition = name.parse::<PartitionName>().ok();
            let Some(partition) = partition else { continue };
            if fs::read_link(directory).is_ok() || fs::mount_point(directory) != mount_point {
                return Err(ImportError::Elsewhere(directory.clone()));
            }
            if name == METADATA_TOPIC_DIRECTORY {
                continue;
            }
            let LogFiles { segments, deleted, indexed } = LogFiles::of(directory)?;
            // Kafka writes the id before the first record.
            let topic_id = partition_metadata::read(directory)?;
            if topic_id.is_none() && segments.values().any(|(_, bytes)| *bytes > 0) {
                return Err(ImportError::NoTopicId(directory.clone()));
            }
            let Some((&first, topic_id)) = segments.keys().next().zip(topic_id) else { continue };
            // Kafka omits one that is the first segment's base offset.
            let log_start_offset = starts.get(&partition).unwrap_or_default().max(first);
            // Kafka moves the first epoch's start along with the log start. Either file may lag after a crash.
            let epochs = EpochCheckpoint::new(directory).read()?.unwrap_or_default();
            let recorded = starts.get(&partition).max(epochs.entries().first().map(|epoch| epoch.start_offset));
            let is_orphan = |it: &Offset| !segments.contains_key(it) && !deleted.contains(it);
            logs.push(KafkaLog {
                log_start_offset,
                recorded_start_offset: recorded.filter(|it| *it < first).unwrap_or(log_start_offset),
                is_clean,
                orphans: indexed.into_iter().filter(is_orphan).collect(),
                recovery_point: recovery_points.get(&partition).unwrap_or_default(),
                high_watermark: high_watermarks.get(&partition).unwrap_or_default(),
                cleaned_below: cleaned.get(&partition),
                partition,
                topic_id,
                epochs,
                directory: directory.clone(),
                segments,
            });
        }
        // Every later stage has passed this check.
        if self.stage.is_none() {
            let has_migrated = Survey::of(&self.path)?.has_zookeeper_identity;
            logs.iter().try_for_each(|log| log.check_format_below(log.old_formats_end(has_migrated)))?;
        }
        let metadata_log = entries.get(METADATA_TOPIC_DIRECTORY).cloned();
        Ok(Contents { identity, is_clean, metadata_log, logs })
    }
}

impl KafkaLog {
    /// A tiered log may start before its first local segment.
    pub fn gaps(&self, is_tiered: bool) -> Result<Vec<Gap>, StorageError> {
        let has_orphan = |offsets: &Range<Offset>| self.orphans.range(offsets.clone()).next().is_some();
        let mut found = vec![];
        if let Some(offsets) =
            Some(self.recorded_start_offset..self.log_start_offset).filter(|it| !it.is_empty() && !is_tiered)
        {
            let kind = if self.is_clean || has_orphan(&offsets) { GapKind::LostSegment } else { GapKind::LateStart };
            found.push(Gap { offsets, kind });
        }
        for offsets in self.gaps_between_segments()?.into_iter().filter(|gap| self.log_start_offset < gap.end) {
            let kind = if has_orphan(&offsets) {
                GapKind::LostSegment
            } else if self.cleaned_below < Some(offsets.end) {
                GapKind::BetweenSegments
            } else {
                GapKind::Cleaned
            };
            found.push(Gap { offsets: offsets.start.max(self.log_start_offset)..offsets.end, kind });
        }
        Ok(found)
    }

    /// The offset below which a segment may have old messages after its first batch. That happens if a topic's
    /// `message.format.version` was lowered, or differed between its leaders.
    ///
    /// Kafka clears the leader epochs when it appends an old message. Releases before 2.2 did not, and a compacted log
    /// may still have their messages. Only a broker with ZooKeeper has accepted old messages, so any other has at most
    /// copied them, from its log start on.
    fn old_formats_end(&self, has_migrated: bool) -> Offset {
        match self.epochs.entries().first().map(|first| first.start_offset) {
            Some(_) if has_migrated && self.cleaned_below.is_some() => Offset(i64::MAX),
            Some(start) if has_migrated || self.log_start_offset < start => start,
            Some(_) => Offset(0),
            None => Offset(i64::MAX),
        }
    }

    /// Reads the header of every batch below `end`.
    fn check_format_below(&self, end: Offset) -> Result<(), ImportError> {
        for (&base_offset, (path, _)) in self.segments.range(..end) {
            let segment = Segment::for_reading(&self.directory, base_offset)?;
            let mut scan = segment.scan(0, segment.size(), Scan::LONG);
            while let Some(batch) = none_if_corrupt(scan.next())? {
                if end <= batch.header.next_offset() {
                    return Ok(());
                }
            }
            check_format_at(path, scan.position())?;
        }
        Ok(())
    }

    /// The offsets between one segment's last batch and the next segment. A corrupt segment is left to recovery.
    pub(super) fn gaps_between_segments(&self) -> Result<Vec<Range<Offset>>, StorageError> {
        let mut gaps = vec![];
        for (&base_offset, &next) in self.segments.keys().zip(self.segments.keys().skip(1)) {
            let segment = Segment::for_reading(&self.directory, base_offset)?;
            let end_offset = none_if_corrupt(segment.end_below(Offset(i64::MAX)).map(Some))?;
            gaps.extend(end_offset.map(|end_offset| end_offset..next).filter(|gap| !gap.is_empty()));
        }
        Ok(gaps)
    }
}

pub(super) fn read_identity(path: PathBuf) -> Result<MetaProperties, ImportError> {
    let text = fs::read_to_string(&path).map_err(|error| error.to_string());
    text.and_then(|text| parse_identity(&text)).map_err(|reason| ImportError::Identity { path, reason })
}

fn parse_identity(text: &str) -> Result<MetaProperties, String> {
    // Java escapes the padding of a cluster id. A broker that has migrated from ZooKeeper keeps version 0.
    let text = text.replace("\\=", "=").replace("version=0", "version=1").replace("broker.id=", "node.id=");
    // The first line with a key counts.
    MetaProperties::parse(&format!("{text}\ndirectory.id={}", DirectoryId::ZERO))
}

/// The files of one log, by base offset.
#[derive(Default)]
struct LogFiles {
    segments: BTreeMap<Offset, (PathBuf, u64)>,
    /// Kafka renames a segment for deletion before its indexes.
    deleted: BTreeSet<Offset>,
    indexed: BTreeSet<Offset>,
}

impl LogFiles {
    fn of(directory: &Path) -> Result<Self, ImportError> {
        let mut files = Self::default();
        for path in list(directory)? {
            let Some((base_offset, suffix)) = numbered_file(&path) else { continue };
            match suffix {
                _ if suffix.ends_with(SWAP_SUFFIX) => return Err(ImportError::Swap(path)),
                LOG_SUFFIX => _ = files.segments.insert(base_offset, (path.clone(), check_format_at(&path, 0)?)),
                OFFSET_INDEX_SUFFIX | TIME_INDEX_SUFFIX => _ = files.indexed.insert(base_offset),
                _ if suffix.split_once('.') == Some((LOG_SUFFIX, DELETED_SUFFIX)) => {
                    files.deleted.insert(base_offset);
                }
                _ => {}
            }
        }
        Ok(files)
    }
}

/// Fails if the segment has a message of an old format at this position. Returns the segment's size.
fn check_format_at(path: &Path, position: u64) -> Result<u64, ImportError> {
    let file = fs::OpenOptions::new().read(true).open(path).at(path)?;
    let bytes = file.metadata().at(path)?.len();
    let mut header = [0; HEADER_SIZE];
    let header = &mut header[..bytes.saturating_sub(position).min(HEADER_SIZE as u64) as usize];
    file.read_exact_at(header, position).at(path)?;
    // A preallocated segment has zeros.
    let is_old = matches!(BatchHeader::parse(header), Err(BatchError::UnsupportedMagic { magic: 0 | 1 }));
    if is_old && header.iter().any(|byte| *byte != 0) {
        return Err(ImportError::OldFormat(path.to_owned()));
    }
    Ok(bytes)
}
