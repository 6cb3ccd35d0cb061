//! The files that a return writes for Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch;
use vltava_replication::EpochCache;
use vltava_types::{LeaderEpoch, Offset, TopicId};

use crate::error::AtPath;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX};
use crate::log_dir::{HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT};
use crate::state::{epoch_checkpoint, partition_metadata};
use crate::{METADATA_TOPIC_DIRECTORY, MetaProperties, OffsetCheckpoint, PartitionName, StorageError};

use super::ReturningLog;

/// Those of one directory.
#[derive(Debug)]
pub struct KafkaFiles {
    /// By relative path.
    contents: BTreeMap<String, Bytes>,
    new_directories: BTreeSet<String>,
}

impl KafkaFiles {
    #[must_use]
    pub fn new(identity: &MetaProperties) -> Self {
        // Kafka's own file begins with a comment, by which `Survey` recognizes it.
        let text = format!("#\n{}", identity.print());
        Self { contents: [(MetaProperties::FILE_NAME.to_owned(), text.into())].into(), new_directories: [].into() }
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

    /// Makes these logs of the directory start with their appended batches. The batches count as committed, because
    /// Kafka's coordinator fails reads at a high watermark before the first one.
    pub fn skip_records(&mut self, directory: &Path, logs: &[(&ReturningLog, &Bytes)]) -> Result<(), StorageError> {
        if logs.is_empty() {
            return Ok(());
        }
        let (mut starts, mut ends) = (vec![], vec![]);
        for (log, batches) in logs {
            let last = batch::batches(batches).map_while(Result::ok).last();
            starts.push((log.partition.clone(), log.end_offset));
            ends.push((log.partition.clone(), last.map_or(log.end_offset, |last| last.header.next_offset())));
        }
        for (name, offsets) in [(LOG_START_CHECKPOINT, starts), (HIGH_WATERMARK_CHECKPOINT, ends)] {
            let text = OffsetCheckpoint::open(directory.join(name))?.print_with(offsets);
            self.contents.insert(name.to_owned(), text.into());
        }
        Ok(())
    }

    fn add_segment(
        &mut self,
        partition: &PartitionName,
        mut epochs: EpochCache,
        epoch: LeaderEpoch,
        base_offset: Offset,
        batches: Bytes,
    ) {
        epochs.assign(epoch, base_offset);
        let checkpoint = format!("{partition}/{}", epoch_checkpoint::FILE_NAME);
        self.contents.insert(checkpoint, epoch_checkpoint::print(epochs.entries()).into());
        // An index may have any number of entries.
        let files = [(LOG_SUFFIX, batches), (OFFSET_INDEX_SUFFIX, Bytes::new()), (TIME_INDEX_SUFFIX, Bytes::new())];
        for (suffix, contents) in files {
            self.contents.insert(format!("{partition}/{:020}.{suffix}", base_offset.value()), contents);
        }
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
