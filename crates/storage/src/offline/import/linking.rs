//! Builds a log directory from Kafka's originals: links the segments and their indexes, and copies the small files.
//!
//! The result needs no special case in recovery. Kafka's cleaner leaves gaps between segments, where Vltava's keeps an
//! empty batch, and where recovery would see lost records. So each gap gets a segment with such a batch. The caller
//! has reported those that may be lost records ([`KafkaLog::gaps`]).
//!
//! The cleaner's checkpoint is left out. It is too high for a log that the operator has replaced with a less compacted copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use vltava_host::{fs, random};
use vltava_protocol::batch;
use vltava_replication::EpochCache;
use vltava_types::{BrokerEpoch, DirectoryId, LeaderEpoch, Offset};

use super::{ImportError, KafkaDirectory, KafkaLog, is_directory, list};
use crate::error::AtPath;
use crate::file::import_stage::Stage;
use crate::file::names::{
    LOG_SUFFIX, OFFSET_INDEX_SUFFIX, SNAPSHOT_SUFFIX, TIME_INDEX_SUFFIX, file_path, name_of, numbered_file,
};
use crate::log::cleaner::empty_batch_at;
use crate::log_dir::{
    CLEAN_SHUTDOWN_FILE, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
    mark_metadata_replaced, parse_clean_shutdown_marker, print_clean_shutdown_marker, write_last_broker_epoch,
};
use crate::segment::transaction_index::{TRANSACTION_INDEX_SUFFIX, TransactionIndexFiles};
use crate::state::{epoch_checkpoint, partition_metadata};
use crate::{MetaProperties, OffsetCheckpoint, PartitionName, StorageError};

/// What Kafka's metadata says about a node's logs.
pub struct LinkPlan<'a> {
    /// Of the broker's last run.
    pub broker_epoch: BrokerEpoch,
    pub is_left_out: &'a dyn Fn(&str) -> bool,
    pub is_tiered: &'a dyn Fn(&str) -> bool,
}

impl KafkaDirectory {
    /// Follows [`KafkaDirectory::move_originals`]. It starts over after an interruption.
    pub fn link(&self, plan: &LinkPlan<'_>) -> Result<(), ImportError> {
        self.link_and_append(plan, &BTreeMap::new())
    }

    /// Like [`KafkaDirectory::link`], and continues some logs with batches of a new leader epoch. The batches must begin at
    /// the end offset of a log that [has an intact end](KafkaLog::has_intact_end).
    pub fn link_and_append(
        &self,
        plan: &LinkPlan<'_>,
        appends: &BTreeMap<PartitionName, Bytes>,
    ) -> Result<(), ImportError> {
        if self.stage != Some(Stage::Linking) {
            return Ok(());
        }
        for path in self.own_entries()? {
            if is_directory(&path) { fs::remove_dir_all(&path) } else { fs::remove_file(&path) }.at(&path)?;
        }
        let mut contents = self.examine()?;
        contents.logs.retain(|log| !(plan.is_left_out)(&log.partition.topic));
        for log in &mut contents.logs {
            let target = self.path.join(name_of(&log.directory));
            link_log(log, &target, contents.is_clean)?;
            if let Some(batches) = appends.get(&log.partition) {
                append(log, &target, batches)?;
            }
        }
        if self.is_log_dir {
            let write = |name: &str, offset: &dyn Fn(&KafkaLog) -> Offset| {
                let offsets = contents.logs.iter().map(|log| (log.partition.clone(), offset(log)));
                OffsetCheckpoint::open(self.path.join(name))?.write(offsets)
            };
            // A log that starts later than this checkpoint says does not pass its start on to the other replicas.
            write(LOG_START_CHECKPOINT, &|log| {
                if (plan.is_tiered)(&log.partition.topic) { log.log_start_offset } else { log.recorded_start_offset }
            })?;
            write(RECOVERY_POINT_CHECKPOINT, &|log| log.recovery_point)?;
            write(HIGH_WATERMARK_CHECKPOINT, &|log| log.high_watermark)?;
            write_last_broker_epoch(&self.path, plan.broker_epoch)?;
            mark_metadata_replaced(&self.path)?;
        }
        if contents.is_clean {
            let [original, marker] = [&self.originals(), &self.path].map(|path| path.join(CLEAN_SHUTDOWN_FILE));
            // Before Kafka 3.7, the file is empty.
            let epoch = parse_clean_shutdown_marker(&fs::read(&original).at(&original)?).unwrap_or(plan.broker_epoch);
            fs::write(&marker, print_clean_shutdown_marker(epoch)).at_or_full(&marker)?;
        }
        if contents.identity.directory_id == DirectoryId::ZERO {
            contents.identity.directory_id = DirectoryId::from_random(random::bytes());
        }
        let identity = self.path.join(MetaProperties::FILE_NAME);
        fs::write(&identity, contents.identity.print()).at_or_full(&identity)?;
        let directory = fs::Directory::open(&self.path).at(&self.path)?;
        let batch = fs::SyncBatch::new(&directory).at(&self.path)?;
        fs::sync_concurrently(self.own_entries()?.iter(), |path| batch.add_tree(path).at(path), || {})?;
        Ok(batch.finish().at(&self.path)?)
    }
}

fn link_log(log: &KafkaLog, target: &Path, is_clean: bool) -> Result<(), StorageError> {
    fs::create_dir(target).at_or_full(target)?;
    let mut transaction_indexes = BTreeSet::new();
    for path in list(&log.directory)? {
        // After a crash, recovery derives again what Kafka may not have flushed.
        let is_copied = match numbered_file(&path) {
            Some((offset, SNAPSHOT_SUFFIX)) => is_clean || offset <= log.recovery_point,
            Some((offset, TRANSACTION_INDEX_SUFFIX)) => {
                (is_clean || offset < log.recovery_point) && transaction_indexes.insert(offset)
            }
            _ => [partition_metadata::FILE_NAME, epoch_checkpoint::FILE_NAME].contains(&name_of(&path)),
        };
        if is_copied {
            copy(&path, target)?;
        }
    }
    TransactionIndexFiles::adopt(target, &transaction_indexes)?;
    let mut segments = log.segments.iter().peekable();
    while let Some((&base_offset, (path, bytes))) = segments.next() {
        let is_last = segments.peek().is_none();
        if *bytes == 0 {
            // Any other is a gap.
            if is_last {
                copy(path, target)?;
            }
            continue;
        }
        // The indexes of a segment that was open are padded with zeros.
        let suffixes = [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX];
        for suffix in &suffixes[..if is_last && !is_clean { 1 } else { suffixes.len() }] {
            let source = file_path(&log.directory, base_offset, suffix);
            if fs::metadata(&source).is_ok_and(|metadata| metadata.len() > 0) {
                fs::hard_link(&source, file_path(target, base_offset, suffix)).at_or_full(&source)?;
            }
        }
    }
    log.gaps_between_segments()?.into_iter().try_for_each(|gap| fill_gap(target, &log.epochs, gap))
}

/// Writes a segment of its own, so that Kafka's files stay unchanged.
fn append(log: &mut KafkaLog, target: &Path, batches: &Bytes) -> Result<(), StorageError> {
    let headers = Vec::from_iter(batch::batches(batches).map_while(Result::ok).map(|view| view.header));
    let Some((first, last)) = headers.first().zip(headers.last()) else { return Ok(()) };
    if first.base_offset != log.end_offset()? || !log.has_intact_end()? {
        return Err(StorageError::corrupt(&log.directory, 0, "the log has changed since the import began".to_owned()));
    }
    // A segment with this name is an empty copy, and not a link.
    let path = file_path(target, first.base_offset, LOG_SUFFIX);
    fs::write(&path, batches).at_or_full(&path)?;
    log.epochs.assign(first.partition_leader_epoch, first.base_offset);
    let path = target.join(epoch_checkpoint::FILE_NAME);
    fs::write(&path, epoch_checkpoint::print(log.epochs.entries())).at_or_full(&path)?;
    // After a clean shutdown, the recovery point is the log's end.
    if log.is_clean {
        log.recovery_point = last.next_offset();
    }
    Ok(())
}

/// Writes segments without records that cover these offsets. One covers as many as its indexes can count.
fn fill_gap(directory: &Path, epochs: &EpochCache, mut gap: Range<Offset>) -> Result<(), StorageError> {
    while gap.start < gap.end {
        let last_offset = gap.end.min(gap.start.plus(i32::MAX.into())).plus(-1);
        let epoch = epochs.epoch_of(last_offset).or(epochs.entries().first().map(|first| first.epoch));
        let path = file_path(directory, gap.start, LOG_SUFFIX);
        fs::write(&path, empty_batch_at(last_offset, epoch.unwrap_or(LeaderEpoch::NONE))).at_or_full(&path)?;
        gap.start = last_offset.plus(1);
    }
    Ok(())
}

fn copy(source: &Path, directory: &Path) -> Result<(), StorageError> {
    let target = directory.join(name_of(source));
    fs::write(&target, fs::read(source).at(source)?).at_or_full(&target)
}
