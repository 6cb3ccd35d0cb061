//! Moves between log directories (AlterReplicaLogDirs).

use vltava_types::{Offset, TimestampMs};

use super::{Outcome, Run};
use crate::storage::model::Allowed;

impl Run {
    /// Starts, continues, cancels or completes a move.
    pub(super) fn advance_move(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let random = &mut self.random;
        let target = &self.log_dirs[1 - test_log.dir_index];
        let log = test_log.log.as_mut().expect("a log");
        let Some(mut future) = test_log.future.take() else {
            self.transcript.lines.push(format!("{}: start a move", test_log.name));
            test_log.future = Some(target.create_future(&test_log.name, log)?);
            return Ok(());
        };
        let max_bytes = [1, 500, 5000][random.below(3) as usize];
        match random.below(8) {
            0 => {
                self.transcript.lines.push(format!("{}: cancel the move", test_log.name));
                return target.remove_future(future);
            }
            1..4 => {
                self.transcript.lines.push(format!("{}: continue the move", test_log.name));
                for _ in 0..1 + random.below(4) {
                    future.copy(&log.reader(), log.truncation_count(), max_bytes)?;
                }
                test_log.future = Some(future);
                return Ok(());
            }
            _ => {}
        }
        self.transcript.lines.push(format!("{}: complete the move", test_log.name));
        while !future.copy(&log.reader(), log.truncation_count(), max_bytes)?.is_everything {}
        // This applies to whichever of the two logs is found after a crash.
        test_log.in_progress = Some(Allowed::after(&test_log.model));
        let source = &self.log_dirs[test_log.dir_index];
        let committed = Offset(test_log.model.durable_end);
        let moved = target.take_over(future, &test_log.name, log, source.directory_id(), committed)?;
        let old = std::mem::replace(log, moved);
        test_log.dir_index = 1 - test_log.dir_index;
        let model = &mut test_log.model;
        (model.durable_end, model.durable_start) = (model.end, model.start);
        model.checkpointed_high_watermark = committed.value();
        test_log.in_progress = Some(Allowed::after(model));
        source.delete(old, TimestampMs(0))?;
        target.forget_replaced(&test_log.name)
    }
}
