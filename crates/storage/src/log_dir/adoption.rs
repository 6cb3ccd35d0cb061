//! Gives a log the topic id that it has lost.
//!
//! An operator's command only leaves a request, because only the broker knows whether the partition has other replicas,
//! whose records could differ.

use std::path::Path;
use std::sync::Arc;

use vltava_host::fs;
use vltava_types::{LeaderEpoch, TopicId};

use super::{Entry, LoadedLog, LogDir};
use crate::error::{AtPath, none_if_corrupt};
use crate::{LogConfig, PartitionName, StorageError, checked_file, partition_metadata, segment_list};

/// In a partition's directory: the topic id that an operator asks for.
const REQUEST_FILE: &str = "vltava-adopt";

/// Asks the next start to serve the log in this partition's directory under `topic_id`.
pub fn request_adoption(directory: &Path, topic_id: TopicId) -> Result<(), StorageError> {
    if !matches!(Entry::at(directory)?, Entry::Log(_) | Entry::Unfinished(_)) {
        let reason = "not a log in a directory named <topic>-<partition>".to_owned();
        return Err(StorageError::Foreign { path: directory.to_owned(), reason });
    }
    checked_file::write(&directory.join(REQUEST_FILE), &topic_id.to_string())
}

impl LogDir {
    /// The id in the log's `partition.metadata`. Zero if that file is missing or malformed.
    pub fn topic_id_of(&self, partition: &PartitionName) -> Result<TopicId, StorageError> {
        Ok(none_if_corrupt(partition_metadata::read(&self.path.join(partition.to_string())))?.unwrap_or_default())
    }

    /// Whether a topic other than `topic_id` has left files in the log's directory.
    pub fn has_other_topic(&self, partition: &PartitionName, topic_id: TopicId) -> Result<bool, StorageError> {
        Ok(!segment_list::of_other_topics(&self.path.join(partition.to_string()), topic_id)?.is_empty())
    }

    /// See [`request_adoption`].
    #[must_use]
    pub fn is_adoption_requested(&self, partition: &PartitionName, topic_id: TopicId) -> bool {
        checked_file::read(&self.path.join(partition.to_string()).join(REQUEST_FILE)) == Some(topic_id.to_string())
    }

    /// Recovers a log that is not open, and gives it `topic_id`. Refuses a log with a later epoch than the partition's
    /// `leader_epoch`, which the partition cannot have written. Durable on return.
    pub fn adopt(
        self: &Arc<Self>,
        partition: &PartitionName,
        topic_id: TopicId,
        leader_epoch: LeaderEpoch,
        config: Arc<LogConfig>,
    ) -> Result<LoadedLog, StorageError> {
        let path = self.path.join(partition.to_string());
        let mut labels = segment_list::of_other_topics(&path, topic_id)?;
        if !labels.is_empty() {
            segment_list::keep_all_segments(&path)?;
        }
        // These files name other topics, and may keep the log from opening.
        labels.insert(0, path.join(partition_metadata::FILE_NAME));
        let removed: Vec<_> = labels.iter().filter_map(|file| Some((file, fs::read(file).ok()?))).collect();
        for file in &labels {
            fs::remove_if_present(file).at(file)?;
        }
        let mut loaded = self.load_one(partition, &path, false, config)?;
        loaded.log.flush()?;
        if let Some(latest) = loaded.log.epochs().latest().filter(|latest| latest.epoch > leader_epoch) {
            for (file, contents) in removed.iter().rev() {
                fs::write_atomically(file, contents).at_or_full(file)?;
            }
            let reason = format!("the log has leader epoch {}, but the partition only {leader_epoch}", latest.epoch);
            return Err(StorageError::Foreign { path, reason });
        }
        partition_metadata::write(&path, topic_id)?;
        loaded.log.topic_id = topic_id;
        loaded.log.write_segment_list()?;
        fs::remove_if_present(&path.join(REQUEST_FILE)).at(&path)?;
        Ok(loaded)
    }
}
