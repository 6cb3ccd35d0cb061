//! The operations that a partition performs on its log under its lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_storage::{Appended, Log, LogConfig, StorageError};
use vltava_types::{BrokerEpoch, LeaderEpoch, Offset, TimestampMs, TopicId};

use super::{FaultKind, Outcome, Run};
use crate::storage::model::{Allowed, Model};

impl Run {
    pub(super) fn create(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: create", test_log.name));
        let is_compacted = self.config.is_compacted;
        test_log.model = Model { epoch: test_log.model.epoch, is_compacted, ..Model::default() };
        test_log.in_progress = Some(Allowed { may_be_missing: true, ..Allowed::after(&test_log.model) });
        test_log.topics += 1;
        let topic_id = TopicId::from_random([test_log.topics; 16]);
        let log_dir = &self.log_dirs[test_log.dir_index];
        let config = Arc::clone(&self.config);
        test_log.log = if self.is_journaled && self.random.below(2) == 0 {
            log_dir.sync_created(vec![log_dir.create_unsynced(&test_log.name, topic_id, config)?])?.pop()
        } else {
            Some(log_dir.create(&test_log.name, topic_id, config)?)
        };
        Ok(())
    }

    pub(super) fn append(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let log = test_log.log.as_mut().expect("a log");
        if random.below(4) == 0 {
            test_log.model.epoch += 1;
            test_log.model.epoch_lag = 0;
            log.begin_leader_epoch(LeaderEpoch(test_log.model.epoch));
        }
        let count = 1 + random.below(4);
        let bytes = test_log.model.append(random, test_log.model.end, count);
        self.transcript.lines.push(format!("{}: append up to {}", test_log.name, test_log.model.end));
        let appended = log.append_as_leader(&bytes);
        roll_back_if_full(appended, log, &mut test_log.model)
    }

    pub(super) fn append_after_gap(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let base = test_log.model.end + 1 + random.below(20) as i64;
        let bytes = test_log.model.append(random, base, 1);
        self.transcript.lines.push(format!("{}: append {base}..{} after a gap", test_log.name, test_log.model.end));
        let log = test_log.log.as_mut().expect("a log");
        let appended = log.append_as_follower(&bytes);
        roll_back_if_full(appended, log, &mut test_log.model)
    }

    pub(super) fn flush(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: flush", test_log.name));
        let log = test_log.log.as_mut().expect("a log");
        log.flush()?;
        test_log.model.durable_end = log.recovery_point().value();
        assert_eq!(test_log.model.durable_end, test_log.model.end);
        Ok(())
    }

    /// Flushes as the flusher does. Records appended between the start and the end of a flush are not covered by it.
    pub(super) fn flush_while_appending(&mut self, index: usize) -> Outcome {
        let Some(flush) = self.logs[index].log.as_ref().expect("a log").begin_flush() else { return Ok(()) };
        let up_to = flush.up_to().value();
        let before = self.random.below(2) == 0;
        self.note(format!("{}: flush up to {up_to}, and meanwhile", self.logs[index].name));
        if before {
            flush.run()?;
        }
        match self.random.below(4) {
            0 => self.truncate(index)?,
            1 => self.delete_old_segments(index)?,
            _ => self.append(index)?,
        }
        if !before {
            match flush.run() {
                // Its files may be gone by now.
                Err(error)
                    if error.is_io() && !self.disk.is_without_power() && self.fault_kind == FaultKind::Crashes =>
                {
                    return Err(error);
                }
                other => other?,
            }
        }
        let test_log = &mut self.logs[index];
        let durable = test_log.log.as_mut().expect("a log").end_flush(&flush).value();
        // The recovery point may be beyond the flushed range, but only that range is acknowledged.
        test_log.model.durable_end = test_log.model.durable_end.max(durable.min(up_to));
        Ok(())
    }

    pub(super) fn truncate(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let lowest = test_log.model.batches.first().map_or(test_log.model.start, |batch| batch.base());
        let offset = match random.below(12) {
            0 => lowest,
            _ => test_log.model.draw_offset(random),
        };
        self.transcript.lines.push(format!("{}: truncate to {offset}", test_log.name));
        let before = test_log.model.clone();
        let log = test_log.log.as_mut().expect("a log");
        let first_base = log.segments()[0].base_offset.value();
        let is_below_all = offset < first_base;
        if is_below_all {
            test_log.model.reset(offset);
        } else {
            test_log.model.truncate(offset, first_base);
        }
        // The model does not know what compaction left below the log start, nor where those batches end.
        let is_unknown = before.batches.iter().any(|batch| batch.may_be_cleaned);
        test_log.in_progress = Some(Allowed {
            min_end: if is_unknown { first_base } else { before.durable_end.min(test_log.model.end) },
            starts: (
                if is_unknown { 0 } else { before.durable_start.min(test_log.model.start) },
                if is_below_all { before.end } else { before.start },
            ),
            may_be_empty: offset < before.start,
            may_have_lost: true,
            ..Allowed::after(&before)
        });
        let end = log.truncate_to(Offset(offset))?.value();
        if is_unknown && end < test_log.model.end {
            test_log.model.truncate(end, first_base);
        }
        assert_eq!(end, test_log.model.end);
        test_log.model.follow(random);
        Ok(())
    }

    pub(super) fn reset(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let offset = test_log.model.draw_offset(random) + random.below(30) as i64;
        self.transcript.lines.push(format!("{}: reset to {offset}", test_log.name));
        let before = test_log.model.clone();
        test_log.model.reset(offset);
        test_log.in_progress = Some(Allowed {
            min_end: 0,
            // A crash may come after any number of the old segments were deleted.
            starts: (before.durable_start.min(offset), before.end),
            may_be_empty: true,
            may_have_lost: true,
            ..Allowed::after(&before)
        });
        test_log.log.as_mut().expect("a log").truncate_fully_and_start_at(Offset(offset))
    }

    /// Advances the log start as DeleteRecords or a leader does: never beyond the committed records.
    pub(super) fn advance_start(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let offset = test_log.model.draw_offset(random).min(test_log.model.durable_end);
        self.transcript.lines.push(format!("{}: advance the start to {offset}", test_log.name));
        test_log.log.as_mut().expect("a log").advance_log_start_offset(Offset(offset))?;
        test_log.model.start = test_log.model.start.max(offset);
        Ok(())
    }

    pub(super) fn delete_old_segments(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: delete old segments", test_log.name));
        let log = test_log.log.as_mut().expect("a log");
        // A crash may come after only some of the segments were deleted.
        let after = Model { start: test_log.model.durable_end.max(test_log.model.start), ..test_log.model.clone() };
        test_log.in_progress = Some(Allowed::after(&after));
        let high_watermark = Offset(test_log.model.durable_end);
        let now = 1000 + 10 * test_log.model.end;
        let deleted = log.delete_old_segments(TimestampMs(now), high_watermark)?;
        let before = test_log.model.start;
        let start = deleted.log_start_offset.value();
        let config = &self.config;
        let is_time_based_only = !config.delete_by_retention || config.retention_bytes < 0;
        let keeps_all = !config.delete_by_retention || config.retention_ms < 0;
        for record in test_log.model.between(before, start).flat_map(|batch| &batch.records) {
            let is_old = !keeps_all && record.timestamp.value() < now - config.retention_ms;
            assert!(is_old || record.offset.value() < before || !is_time_based_only, "{record:?} was deleted early");
        }
        test_log.model.start = start;
        self.transcript.lines.push(format!("  up to {}", test_log.model.start));
        if self.random.below(2) == 0 {
            log.remove_deleted_files(TimestampMs(0))?;
        }
        Ok(())
    }

    /// Forces a roll by lowering `segment.bytes` for one append.
    pub(super) fn roll(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let log = test_log.log.as_mut().expect("a log");
        log.set_config(Arc::new(LogConfig { segment_bytes: 1, ..LogConfig::clone(&self.config) }));
        let appended = self.append(index);
        self.logs[index].log.as_mut().expect("a log").set_config(Arc::clone(&self.config));
        appended
    }

    /// Writes all checkpoints, as a broker does periodically.
    pub(super) fn checkpoint(&mut self) -> Outcome {
        self.note("checkpoint");
        (0..self.log_dirs.len()).try_for_each(|directory| self.checkpoint_directory(directory))
    }

    fn checkpoint_directory(&mut self, directory: usize) -> Outcome {
        let mut recovery_points = BTreeMap::new();
        let mut starts = BTreeMap::new();
        let mut high_watermarks = BTreeMap::new();
        for test_log in self.logs.iter_mut().filter(|test_log| test_log.dir_index == directory) {
            let Some(log) = &test_log.log else { continue };
            // There is no entry if the recovery point is already checkpointed.
            recovery_points.extend(log.recovery_checkpoint().map(|point| (test_log.name.clone(), point)));
            starts.insert(test_log.name.clone(), log.checkpoint_at(log.log_start_offset()));
            high_watermarks.insert(test_log.name.clone(), log.checkpoint_at(Offset(test_log.model.durable_end)));
            test_log.model.checkpointed_high_watermark =
                test_log.model.checkpointed_high_watermark.max(test_log.model.durable_end);
        }
        let log_dir = &self.log_dirs[directory];
        log_dir.checkpoint_recovery_points(recovery_points)?;
        log_dir.checkpoint_log_start_offsets(starts)?;
        for test_log in
            self.logs.iter_mut().filter(|test_log| test_log.dir_index == directory && test_log.log.is_some())
        {
            test_log.model.durable_start = test_log.model.start;
        }
        log_dir.checkpoint_high_watermarks(high_watermarks)
    }

    /// A clean shutdown and a start.
    pub(super) fn restart(&mut self) -> Outcome {
        self.note("close");
        if self.transcript.seed.is_multiple_of(3) {
            for (directory, log_dir) in self.log_dirs.iter().enumerate() {
                let here = self.logs.iter_mut().filter(|test_log| test_log.dir_index == directory);
                let outcomes = log_dir.close_logs(here.filter_map(|test_log| test_log.log.as_mut()), &|| {})?;
                outcomes.into_iter().collect::<Outcome>()?;
            }
        }
        for test_log in &mut self.logs {
            if let Some(log) = &mut test_log.log {
                log.close()?;
                test_log.model.durable_end = test_log.model.end;
                assert_eq!(log.recovery_point().value(), test_log.model.end);
            }
        }
        self.checkpoint()?;
        for log_dir in &self.log_dirs {
            log_dir.write_clean_shutdown_marker(BrokerEpoch(7))?;
        }
        let power_fails = self.random.below(2) == 0;
        if power_fails && self.fault_kind != FaultKind::LyingDisk {
            self.note("the power fails after that");
            self.disk.lose_power();
        }
        self.reopen(self.fault_kind != FaultKind::LyingDisk);
        Ok(())
    }

    /// Deletes the log, and creates one for another topic of the same name.
    pub(super) fn recreate(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: delete", test_log.name));
        test_log.in_progress = Some(Allowed {
            may_be_missing: true,
            starts: (0, test_log.model.start),
            ..Allowed::after(&test_log.model)
        });
        let log = test_log.log.take().expect("a log");
        let log_dir = &self.log_dirs[test_log.dir_index];
        log_dir.delete(log, TimestampMs(0))?;
        if let Some(future) = test_log.future.take() {
            self.log_dirs[1 - test_log.dir_index].remove_future(future)?;
        }
        test_log.model = Model { epoch: test_log.model.epoch, ..Model::default() };
        test_log.topics = 0;
        test_log.in_progress = None;
        test_log.corrupt_batch = None;
        if self.random.below(2) == 0 {
            // Skip the removal: the old log's files stay open in their renamed directory.
            return self.create(index);
        }
        log_dir.remove_deleted(TimestampMs(0), 0)?;
        self.create(index)
    }
}

/// Updates the model after an append to a full disk, which may have kept a prefix of its batches.
fn roll_back_if_full(appended: Result<Appended, StorageError>, log: &Log, model: &mut Model) -> Outcome {
    if appended.as_ref().is_err_and(StorageError::is_full) {
        let end = log.log_end_offset().value();
        model.batches.retain(|batch| batch.end() <= end);
        model.end = end;
        model.update_sequences();
    }
    appended.map(drop)
}
