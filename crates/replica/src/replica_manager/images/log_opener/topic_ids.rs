//! Handles the logs whose topic id matches no assigned replica.
//!
//! Such a log may have the name of a replica that has no other log. Unless its id belongs to an earlier topic, the
//! replica's log then counts as lost (see `absent`). The directory stays in place until an empty log may replace it.

use std::sync::Arc;

use tracing::{error, warn};
use vltava_metadata::ClusterImage;
use vltava_replication::LogOffsets;
use vltava_replication::integrity::{LogView, ReplicaIntegrity};
use vltava_storage::{LoadFailure, LoadedLog, LogDir, SetAsideReason, StorageError};
use vltava_types::TopicPartition;

use super::{LogOpener, Replica};
use crate::partition::reason_to_keep;
use crate::replica_manager::hosted_partitions::NotOpened;
use crate::replica_manager::images::absent::Absent;
use crate::replica_manager::images::log_remover::UnwantedLog;
use crate::replica_manager::images::roles::discard_policy;
use crate::replica_manager::startup::unclaimed::{Disposal, disposal};

impl LogOpener {
    /// Passes the logs that the first image did not claim to the remover.
    pub fn discard_unclaimed(&self, image: &ClusterImage) {
        let unclaimed = self.found.lock().as_mut().map(std::mem::take).unwrap_or_default();
        for found in unclaimed.into_values() {
            match self.disposal_of(&found, image) {
                Some(disposal) => self.discard(found, disposal),
                None => {
                    warn!(
                        path = %found.log.directory().display(),
                        "ignoring a copy of another partition's directory"
                    )
                }
            }
        }
    }

    /// Returns the replica's log, given those of its name that have its topic id and those that do not.
    pub(super) fn resolve_topic_ids(
        &self,
        replica: &Replica,
        own: Option<LoadedLog>,
        others: Vec<LoadedLog>,
    ) -> Option<LoadedLog> {
        let name = &replica.name;
        for other in others {
            if own.is_some() || self.is_of_earlier_topic(replica, &other) || self.unreadable_in(replica).is_some() {
                let disposal = self.disposal_of(&other, &self.broker.committed_image());
                self.discard(other, disposal.unwrap_or(Disposal::SetAside(SetAsideReason::UnknownTopicId)));
                self.remover.remove_queued(name);
            } else {
                let directory = other.log.directory().to_owned();
                let reason = format!("partition.metadata does not have the topic's id {}", replica.id.topic_id);
                let error = StorageError::Foreign { path: directory.clone(), reason };
                error!(
                    name: "until-repaired",
                    partition = %name,
                    %error,
                    "log cannot be opened"
                );
                let failure = LoadFailure { partition: name.clone(), directory, error };
                self.absent.lock().insert(name.clone(), Absent::Unreadable(failure));
            }
        }
        own.or_else(|| self.adopt(replica))
    }

    /// Sets aside the directory of a log that could not be opened, so that a new log can take its name.
    pub(super) fn set_unreadable_log_aside(&self, replica: &Replica) -> Result<(), NotOpened> {
        let name = &replica.name;
        let topic_id = replica.id.topic_id;
        if let Some(log_dir) = self.unreadable_in(replica) {
            let reason = match log_dir.topic_id_of(name) {
                Ok(found) if found == topic_id => SetAsideReason::Unreadable,
                Ok(found) if found.is_zero() && self.recorder.was_hosted(topic_id) => SetAsideReason::MissingTopicId,
                _ => SetAsideReason::UnknownTopicId,
            };
            if let Err(error) = log_dir.set_aside_directory(&log_dir.path().join(name.to_string()), reason) {
                error!(
                    name: "until-repaired",
                    partition = %name,
                    %error,
                    "cannot set a log aside"
                );
                return Err(if error.is_full() { replica.not_created() } else { NotOpened::Unusable });
            }
        }
        self.absent.lock().remove(name);
        Ok(())
    }

    fn is_of_earlier_topic(&self, replica: &Replica, other: &LoadedLog) -> bool {
        let is_unused = other.log.log_end_offset().value() == 0 && other.verdict().outdated.is_none();
        !self.recorder.was_hosted(replica.id.topic_id) && (is_unused || self.recorder.was_hosted(other.log.topic_id()))
    }

    /// Gives the only complete log its topic id, if it has none and the broker hosted the topic, or if an operator asks.
    /// Any other log is fetched again, because a foreign one may have other records at the same offsets and epochs.
    fn adopt(&self, replica: &Replica) -> Option<LoadedLog> {
        let name = &replica.name;
        let topic_id = replica.id.topic_id;
        let log_dir =
            self.unreadable_in(replica).filter(|_| replica.may_have_existed && replica.is_leader_candidate)?;
        let is_mixed = log_dir.has_other_topic(name, topic_id).ok()?;
        let found = log_dir.topic_id_of(name).ok().filter(|found| *found != topic_id || is_mixed)?;
        let is_own = (found.is_zero() && !is_mixed && self.recorder.was_hosted(topic_id))
            || log_dir.is_adoption_requested(name, topic_id);
        let command = format!("vltava set-aside adopt {}", log_dir.path().join(name.to_string()).display());
        let copy = format!("`{command} --topic NAME` copies its records to another topic");
        let (problem, condition) = if is_mixed {
            ("has files of another topic", "Once it holds only this partition's segments")
        } else {
            ("lacks the topic's id", "If it is this partition's log")
        };
        match replica.sole_in {
            Some(epoch) if is_own => match log_dir.adopt(name, topic_id, epoch, Arc::clone(&replica.config.log)) {
                Ok(adopted) => {
                    warn!(
                        partition = %name,
                        %topic_id,
                        "restored the topic id of the only complete log"
                    );
                    self.absent.lock().remove(name);
                    return Some(adopted);
                }
                Err(error) => {
                    error!(
                        name: "until-repaired",
                        partition = %name,
                        %error,
                        "cannot adopt the log; {copy}"
                    );
                    self.log_dirs.disk_of(log_dir)?.on_error(&error);
                }
            },
            Some(_) => error!(
                name: "until-repaired",
                partition = %name,
                "the only complete log {problem}. {condition}, run `{command} \
                 --topic-id={topic_id}` and restart the broker. Otherwise {copy}"
            ),
            None => warn!(
                partition = %name,
                "the log {problem}, and is fetched again once another replica leads. If none can, {copy}"
            ),
        }
        None
    }

    /// The directory with a log of the replica's name that could not be opened.
    fn unreadable_in(&self, replica: &Replica) -> Option<&Arc<LogDir>> {
        let absent = self.absent.lock();
        let Absent::Unreadable(failure) = absent.get(&replica.name)? else { return None };
        Some(&self.log_dirs.disk_at(failure.directory.parent()?)?.log_dir)
    }

    fn disposal_of(&self, found: &LoadedLog, image: &ClusterImage) -> Option<Disposal> {
        let LoadedLog { partition, log, log_dir, high_watermark, .. } = found;
        let last_epoch = log.epochs().latest().map(|latest| latest.epoch);
        let id = TopicPartition { topic_id: log.topic_id(), partition: partition.partition };
        let hosted = self.recorder.at_start(log_dir)?;
        let is_other = log_dir.may_be_of_other_history(partition);
        let disposal = disposal(partition, id.topic_id, last_epoch, hosted, is_other, image)?;
        let log_start_offset = log.log_start_offset();
        let log_end_offset = log.log_end_offset();
        let offsets = LogOffsets {
            log_start_offset,
            high_watermark: *high_watermark,
            durable_offset: log.recovery_point(),
            log_end_offset,
        };
        let durability = self.broker.partition_config(image, id.topic_id).replication.durability;
        let view = LogView::new(offsets, log.epochs(), discard_policy(image, id, self.broker.id()), durability);
        let integrity = ReplicaIntegrity::new(log_dir.last_run(partition), offsets, log.epochs());
        let removed = integrity.check_removal_at_start(&view, image.topic(id.topic_id).is_some());
        Some(disposal.unless_kept(reason_to_keep(removed)))
    }

    fn discard(&self, LoadedLog { partition, log, log_dir, .. }: LoadedLog, disposal: Disposal) {
        let disposal = if log.size_bytes() == 0 { Disposal::Delete } else { disposal };
        if let Some(disk) = self.log_dirs.disk_of(&log_dir).cloned() {
            self.remover.enqueue(UnwantedLog { partition, log, disk, disposal });
        }
    }
}
