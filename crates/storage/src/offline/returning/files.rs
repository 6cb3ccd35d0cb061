//! The files that a return writes for Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch;
use vltava_replication::EpochCache;
use vltava_types::{LeaderEpoch, Offset, TopicId};

use crate::error::AtPath;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, SNAPSHOT_SUFFIX, TIME_INDEX_SUFFIX, name_of};
use crate::log_dir::{CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT};
use crate::segment::transaction_index::TRANSACTION_INDEX_SUFFIX;
use crate::state::{epoch_checkpoint, partition_metadata};
use crate::{METADATA_TOPIC_DIRECTORY, MetaProperties, OffsetCheckpoint, PartitionName, StorageError};

use super::producers::earlier_snapshot;
use super::{ReturningLog, exists};

/// Those of one directory.
#[derive(Debug)]
pub struct KafkaFiles {
    /// By relative path.
    contents: BTreeMap<String, Bytes>,
    new_directories: BTreeSet<String>,
    /// The relative paths of files that Kafka must not find. They need not exist.
    pub(super) hidden: BTreeSet<String>,
}

impl KafkaFiles {
    #[must_use]
    pub fn new(identity: &MetaProperties) -> Self {
        // Kafka's own file begins with a comment, by which `Survey` recognizes it.
        let text = format!("#\n{}", identity.print());
        let contents = [(MetaProperties::FILE_NAME.to_owned(), text.into())].into();
        Self { contents, new_directories: [].into(), hidden: [].into() }
    }

    /// Gives Kafka copies of the directory's checkpoints. A failed start empties them, and an undo needs the originals.
    pub fn copy_checkpoints(&mut self, directory: &Path) -> Result<(), StorageError> {
        for name in [LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, CLEANER_CHECKPOINT] {
            let path = directory.join(name);
            if exists(&path)? {
                self.contents.insert(name.to_owned(), fs::read(&path).at(&path)?.into());
            }
        }
        Ok(())
    }

    /// A file for the operator. `None` only moves that of an earlier return away.
    pub fn set_file(&mut self, name: &str, text: Option<String>) {
        match text {
            Some(text) => _ = self.contents.insert(name.to_owned(), text.into()),
            None => _ = self.hidden.insert(name.to_owned()),
        }
    }

    /// A metadata log that has only this snapshot.
    pub fn add_snapshot(&mut self, end_offset: i64, epoch: i32, snapshot: Bytes) {
        self.new_directories.insert(METADATA_TOPIC_DIRECTORY.to_owned());
        self.contents.insert(format!("{METADATA_TOPIC_DIRECTORY}/{end_offset:020}-{epoch:010}.checkpoint"), snapshot);
    }

    /// A log whose batches begin at offset 0.
    pub fn add_log(&mut self, partition: &PartitionName, topic_id: TopicId, epoch: LeaderEpoch, batches: Bytes) {
        self.new_directories.insert(partition.to_string());
        let identity = format!("{partition}/{}", partition_metadata::FILE_NAME);
        self.contents.insert(identity, partition_metadata::print(topic_id).into());
        self.add_segment(partition, EpochCache::default(), epoch, Offset(0), batches);
    }

    /// A segment whose batches begin at the log's end.
    pub fn append(&mut self, log: &ReturningLog, epoch: LeaderEpoch, batches: Bytes) {
        self.add_segment(&log.partition, log.epochs.clone(), epoch, log.end_offset, batches);
    }

    /// Makes these logs of the directory start with their appended batches. Their old segments move away, because a
    /// failed start of Kafka can empty the checkpoint of log start offsets. Their producer snapshots stay: without any,
    /// Kafka would not look for open transactions.
    ///
    /// The batches count as committed, because Kafka's coordinator fails reads at a high watermark before the first one.
    pub fn skip_records(&mut self, directory: &Path, logs: &[(&ReturningLog, &Bytes)]) -> Result<(), StorageError> {
        if logs.is_empty() {
            return Ok(());
        }
        let mut ends = vec![];
        for (log, batches) in logs {
            for segment in &log.segments {
                for suffix in [LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, TRANSACTION_INDEX_SUFFIX] {
                    self.hidden.insert(format!("{}/{}", log.partition, name_of(&segment.with_extension(suffix))));
                }
            }
            let last = batch::batches(batches).map_while(Result::ok).last().expect("an append has a batch").header;
            // An import would take an earlier epoch for the sign of a lost segment.
            self.add_epochs(&log.partition, EpochCache::default(), last.partition_leader_epoch, log.end_offset);
            ends.push((log.partition.clone(), last.next_offset()));
        }
        let text = OffsetCheckpoint::open(directory.join(HIGH_WATERMARK_CHECKPOINT))?.print_with(ends);
        self.contents.insert(HIGH_WATERMARK_CHECKPOINT.to_owned(), text.into());
        Ok(())
    }

    /// Lets Kafka recognize the retries of the log's last batches. The log must get no new segment.
    pub fn keep_last_batches(&mut self, log: &ReturningLog) -> Result<(), StorageError> {
        let Some(snapshot) = earlier_snapshot(log)? else { return Ok(()) };
        self.hidden.extend(snapshot.later.iter().map(|path| format!("{}/{}", log.partition, name_of(path))));
        if let Some(contents) = snapshot.contents {
            let path = format!("{}/{:020}.{SNAPSHOT_SUFFIX}", log.partition, snapshot.offset.value());
            self.contents.insert(path, contents.into());
        }
        Ok(())
    }

    fn add_segment(
        &mut self,
        partition: &PartitionName,
        epochs: EpochCache,
        epoch: LeaderEpoch,
        base_offset: Offset,
        batches: Bytes,
    ) {
        self.add_epochs(partition, epochs, epoch, base_offset);
        // An index may have any number of entries.
        let files = [(LOG_SUFFIX, batches), (OFFSET_INDEX_SUFFIX, Bytes::new()), (TIME_INDEX_SUFFIX, Bytes::new())];
        for (suffix, contents) in files {
            self.contents.insert(format!("{partition}/{:020}.{suffix}", base_offset.value()), contents);
        }
    }

    fn add_epochs(&mut self, partition: &PartitionName, mut epochs: EpochCache, last: LeaderEpoch, start: Offset) {
        epochs.assign(last, start);
        let checkpoint = format!("{partition}/{}", epoch_checkpoint::FILE_NAME);
        self.contents.insert(checkpoint, epoch_checkpoint::print(epochs.entries()).into());
    }

    /// The new directories, and the files outside them.
    pub(super) fn roots(&self) -> Vec<String> {
        let is_inside =
            |path: &str| path.split_once('/').is_some_and(|(first, _)| self.new_directories.contains(first));
        self.new_directories.iter().chain(self.contents.keys().filter(|path| !is_inside(path))).cloned().collect()
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), StorageError> {
        for path in self.new_directories.iter().map(|name| directory.join(name)) {
            fs::create_dir(&path).at_or_full(&path)?;
        }
        let paths = Vec::from_iter(self.contents.keys().map(|name| directory.join(name)));
        for (path, contents) in paths.iter().zip(self.contents.values()) {
            fs::write(path, contents).at_or_full(path)?;
        }
        let sync = |path| fs::OpenOptions::new().read(true).open(path).and_then(|file| file.sync_all()).at(path);
        fs::sync_concurrently(paths.iter().map(AsRef::as_ref), sync, || {})?;
        super::sync_parents(&paths)
    }
}
