//! Compaction.

use vltava_storage::{CleanerOptions, CleaningError, CleaningStep, OffsetMapLimits, cleanable_range};
use vltava_types::{Offset, TimestampMs};

use super::{DAY_MS, Outcome, Run};
use crate::storage::check::apply_compaction;
use crate::storage::model::{Allowed, Cleaning};

impl Run {
    /// Starts or continues a compaction, and may leave it unfinished.
    pub(super) fn compact(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let log = test_log.log.as_mut().expect("a log");
        let (mut pass, cleaning) = match test_log.pass.take() {
            Some(in_progress) => in_progress,
            None => {
                self.now += random.below(DAY_MS as u64) as i64;
                let now = TimestampMs(self.now);
                let committed = Offset(test_log.model.durable_end);
                let cleaned_up_to = self.log_dirs[test_log.dir_index].cleaned_up_to(&test_log.name);
                let facts = log.cleaning_facts(committed, cleaned_up_to)?;
                let range = cleanable_range(&facts, cleaned_up_to, now);
                if range.dirty_bytes == 0 {
                    return Ok(());
                }
                let slots = [4, 100][random.below(2) as usize];
                let map = OffsetMapLimits { bytes: (slots + 1) * 24, load_factor: 1.0 };
                let io_buffer_bytes = [1, 4000][random.below(2) as usize];
                let options = CleanerOptions { map, io_buffer_bytes };
                let pass = log.begin_cleaning(range, committed, options, now);
                (pass, Cleaning { end: range.end_offset.value(), now: self.now })
            }
        };
        self.transcript.lines.push(format!("{}: compact below {}", test_log.name, cleaning.end));
        for _ in 0..random.below(30) {
            match pass.step() {
                Ok(CleaningStep::Worked { .. }) => {}
                Ok(CleaningStep::Replace(cleaned)) => {
                    self.transcript.lines.push("  a segment is replaced".to_owned());
                    test_log.in_progress =
                        Some(Allowed { cleaned_by: Some(cleaning), ..Allowed::after(&test_log.model) });
                    if !log.replace_segments(&cleaned, TimestampMs(cleaning.now))? {
                        test_log.in_progress = None;
                        return pass.abandon();
                    }
                    apply_compaction(log, &mut test_log.model, cleaning);
                    test_log.in_progress = None;
                }
                Ok(CleaningStep::Done(cleaned)) => {
                    self.transcript.lines.push("  compacted".to_owned());
                    return self.log_dirs[test_log.dir_index].checkpoint_cleaned(&test_log.name, &cleaned);
                }
                Err(CleaningError::Truncated | CleaningError::Deleted) => return pass.abandon(),
                Err(CleaningError::Storage(error)) => return Err(error),
                // A batch may have more keys than the map's four slots.
                Err(CleaningError::MapTooSmall { .. }) => return pass.abandon(),
                Err(error) => panic!("{error}"),
            }
        }
        test_log.pass = Some((pass, cleaning));
        Ok(())
    }
}
