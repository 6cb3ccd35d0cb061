//! Creates logs, one at a time or many with one shared sync.
//!
//! A crash before that sync may leave any part of a new log, which has no records yet. The next start removes a
//! directory without a valid `partition.metadata`, and completes any other.

use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::TopicId;

use super::{LogDir, free_name};
use crate::error::AtPath;
use crate::state::partition_metadata;
use crate::{Log, LogConfig, LogOptions, PartitionName, StorageError};

/// A new log that is not durable yet.
#[derive(Debug)]
#[must_use = "the log can be used only after `LogDir::sync_created`"]
pub struct UnsyncedLog(Log);

type Create = fn(&Path, TopicId, Arc<LogConfig>, LogOptions) -> Result<Log, StorageError>;

impl LogDir {
    /// Creates an empty log. Durable on return.
    pub fn create(
        &self,
        partition: &PartitionName,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        self.create_with(Log::create, partition, topic_id, config)
    }

    /// Creates one of many logs. It gets its indexes and its epoch checkpoint when it first needs them.
    pub fn create_unsynced(
        &self,
        partition: &PartitionName,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<UnsyncedLog, StorageError> {
        self.create_with(Log::create_unsynced, partition, topic_id, config).map(UnsyncedLog)
    }

    /// Makes new logs of this directory durable, and returns them in the same order.
    ///
    /// After [`StorageError::TooManyFiles`], the logs can be created again. Any other error means that the log directory
    /// has failed.
    pub fn sync_created(&self, logs: Vec<UnsyncedLog>) -> Result<Vec<Log>, StorageError> {
        let logs: Vec<Log> = logs.into_iter().map(|UnsyncedLog(log)| log).collect();
        let outcome = self.sync_files_of(&logs);
        if let Err(StorageError::TooManyFiles { .. }) = outcome {
            // This needs no descriptor. The next attempt or the next start removes the rest.
            for path in logs.iter().map(|log| log.directory.join(partition_metadata::FILE_NAME)) {
                fs::remove_file(&path).at(&path)?;
            }
        }
        outcome.map(|()| logs)
    }

    fn sync_files_of(&self, logs: &[Log]) -> Result<(), StorageError> {
        for log in logs {
            fs::start_sync(&log.directory.join(partition_metadata::FILE_NAME), || {});
        }
        let batch = fs::SyncBatch::new(&self.directory).at(&self.path)?;
        fs::sync_concurrently(logs.iter(), |log| batch.add_tree(&log.directory).at(&log.directory), || {})?;
        batch.finish().at(&self.path)
    }

    fn create_with(
        &self,
        create: Create,
        partition: &PartitionName,
        topic_id: TopicId,
        config: Arc<LogConfig>,
    ) -> Result<Log, StorageError> {
        let directory = self.path.join(partition.to_string());
        // Fail first if the log exists, so that it keeps its checkpoints. Then remove those of an earlier topic with
        // this name, which must not apply to the new log.
        free_name(&directory)?;
        self.forget(partition)?;
        self.release_from_journal(&directory)?;
        let options = LogOptions { recovery_points: Some(self.recovery_points_of(partition)), ..LogOptions::default() };
        let mut log = create(&directory, topic_id, config, options)?;
        log.attach_journal(&self.journal, partition);
        Ok(log)
    }
}
