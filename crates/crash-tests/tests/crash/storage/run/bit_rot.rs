//! Bit rot in flushed segments.

use vltava_crash_tests::is_detectable;
use vltava_host::fs;
use vltava_protocol::batch::{HEADER_SIZE, batches};
use vltava_storage::{
    CleanerOptions, CleaningError, CleaningStep, Copied, OffsetMapLimits, StorageError, cleanable_range,
};
use vltava_types::{Offset, TimestampMs};

use super::{DAY_MS, Outcome, Run};
use crate::storage::check::check_corrupt_reads;

impl Run {
    /// Flips a bit, which one of several paths must detect before the batch is served. Then recreates the log, as the
    /// broker resets a corrupt replica.
    pub(super) fn inject_bit_rot(&mut self, index: usize) -> Outcome {
        if self.is_journaled {
            // A replay would repair the bit.
            self.checkpoint_journal(self.logs[index].dir_index)?;
        }
        let Some((path, length)) = self.corrupt_random_batch(index)? else { return Ok(()) };
        match self.random.below(5) {
            0 => {
                self.note("the power fails");
                self.disk.lose_power();
                self.reopen(false);
                return Ok(());
            }
            1 => {
                self.note("the process is killed");
                self.reopen(false);
                return Ok(());
            }
            2 => return self.restart(),
            3 => self.check_scrub(index)?,
            _ => {
                fs::drop_from_cache(&fs::File::open(&path).expect("the file exists"), 0, length)
                    .expect("the disk works");
                self.check_corrupt_batch_is_rejected(index)?;
            }
        }
        self.recreate(index)
    }

    /// Flips a bit of a readable, flushed batch, and returns its file and the file's length. Skips the leader epoch,
    /// which the CRC does not cover and only a scrub checks.
    fn corrupt_random_batch(&mut self, index: usize) -> Result<Option<(std::path::PathBuf, u64)>, StorageError> {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let log = test_log.log.as_ref().expect("a log");
        let candidates: Vec<_> = test_log.model.between(test_log.model.start, test_log.model.durable_end).collect();
        if candidates.is_empty() {
            return Ok(None);
        }
        let batch = candidates[random.below(candidates.len() as u64) as usize];
        let segments = log.segments();
        let segment = segments.iter().rfind(|segment| segment.base_offset.value() <= batch.base()).expect("a segment");
        let path = log.directory().join(format!("{:020}.log", segment.base_offset.value()));
        let bytes = fs::read(&path).map_err(|source| StorageError::Io { path: path.clone(), source })?;
        let found = batches(&bytes).flatten().find(|found| found.header.base_offset.value() == batch.base());
        let position = found.expect("the batch is there").position as u64;
        // Favor the header. It is small, but readers need it to find the next batch.
        let length = [HEADER_SIZE, batch.bytes.len()][random.below(2) as usize] as u64;
        let at = random.below(length - 4);
        let at = position + if at < 12 { at } else { at + 4 };
        let bit = random.below(8) as u8;
        if !is_detectable(&path, &bytes, at, bit)
            || !self.disk.flip_bit_on_disk(&path, at, bit).expect("the file is there")
        {
            return Ok(None);
        }
        test_log.corrupt_batch = Some((batch.base(), batch.end()));
        // Readers and scrubs that are already open could correctly report the corruption, so drop them.
        test_log.readers.clear();
        test_log.scrubs.clear();
        self.transcript.lines.push(format!("{}: flip a bit in {}..{}", test_log.name, batch.base(), batch.end()));
        Ok(Some((path, bytes.len() as u64)))
    }

    /// The scrub must find the corruption if the segment is closed.
    fn check_scrub(&mut self, index: usize) -> Outcome {
        let test_log = &self.logs[index];
        let log = test_log.log.as_ref().expect("a log");
        let corrupt_batch = test_log.corrupt_batch.expect("a corrupt batch");
        self.transcript.lines.push("  scrub".to_owned());
        crate::storage::check::check_scrub(log, test_log.model.durable_end, corrupt_batch)
    }

    /// Reads, copies to another directory and compaction must not accept the corrupt batch.
    fn check_corrupt_batch_is_rejected(&mut self, index: usize) -> Outcome {
        self.transcript.lines.push("  read, copy and compact".to_owned());
        let test_log = &mut self.logs[index];
        let log = test_log.log.as_ref().expect("a log");
        let corrupt_batch = test_log.corrupt_batch.expect("a corrupt batch");
        check_corrupt_reads(log, &test_log.model, corrupt_batch, true)?;
        let target = &self.log_dirs[1 - test_log.dir_index];
        let mut future = target.create_future(&test_log.name, log)?;
        let outcome = loop {
            match future.copy(&log.reader(), log.truncation_count(), 500) {
                Ok(Copied { is_everything: false, .. }) => {}
                outcome => break outcome,
            }
        };
        match outcome {
            Err(StorageError::Corrupt { .. }) => target.remove_future(future)?,
            Err(error) => return Err(error),
            Ok(_) => panic!("a corrupt batch was copied"),
        }
        if !self.config.is_compacted {
            return Ok(());
        }
        let committed = Offset(test_log.model.durable_end);
        let now = TimestampMs(self.now + DAY_MS);
        let cleaned_up_to = self.log_dirs[test_log.dir_index].cleaned_up_to(&test_log.name);
        let range = match log.cleaning_facts(committed, cleaned_up_to) {
            Ok(facts) => cleanable_range(&facts, cleaned_up_to, now),
            Err(StorageError::Corrupt { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        let map = OffsetMapLimits { bytes: 101 * 24, load_factor: 1.0 };
        let mut pass = log.begin_cleaning(range, committed, CleanerOptions { map, io_buffer_bytes: 4000 }, now);
        let log = test_log.log.as_mut().expect("a log");
        loop {
            match pass.step() {
                Ok(CleaningStep::Worked { .. }) => {}
                Ok(CleaningStep::Replace(cleaned)) => _ = log.replace_segments(&cleaned, now)?,
                Ok(CleaningStep::Done(_)) => break,
                Err(CleaningError::Storage(StorageError::Corrupt { .. })) => return pass.abandon(),
                Err(CleaningError::Storage(error)) => return Err(error),
                Err(error) => panic!("{error}"),
            }
        }
        // The batch was outside the cleaned range, so it must still be reported as corrupt.
        let at = Offset(corrupt_batch.0).max(log.log_start_offset());
        let read = log.reader().read(at, crate::storage::check::everything());
        assert!(matches!(read, Err(StorageError::Corrupt { .. })), "compaction hid the corruption: {read:?}");
        Ok(())
    }
}
