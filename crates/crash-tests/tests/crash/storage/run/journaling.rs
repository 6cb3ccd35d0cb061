//! The flusher's operations on a directory's journal.

use vltava_storage::{Commit, Flush, Journal, StorageError};

use super::{Outcome, Run};

type CommitFn = fn(&Journal, &mut [Flush]) -> Result<Commit, StorageError>;

impl Run {
    /// Runs a journal operation, or any other operation on a journaled log.
    pub(super) fn step_with_journal(&mut self, index: usize) -> Outcome {
        for log_dir in &self.log_dirs {
            log_dir.journal().allow_large_files(true);
            log_dir.journal().enable(0);
        }
        let Some(log) = &mut self.logs[index].log else { return self.create(index) };
        // Occasionally switch the topic to `page-cache` mode.
        log.set_journaled(self.random.below(16) > 0);
        match self.random.below(100) {
            0..30 => {
                self.append(index)?;
                self.commit(self.logs[index].dir_index)
            }
            30..36 => self.commit_late(index),
            36..40 => self.checkpoint_journal_file(self.logs[index].dir_index),
            45..53 => self.commit_beside(index),
            40..45 => {
                self.note("write buffered appends");
                self.log_dirs[self.logs[index].dir_index].journal().write_segments()
            }
            _ => self.step(index),
        }
    }

    /// Syncs the journaled segments, which empties the journal.
    pub(super) fn checkpoint_journal(&mut self, directory: usize) -> Outcome {
        self.checkpoint_journal_file(directory)?;
        self.checkpoint_journal_file(directory)
    }

    fn checkpoint_journal_file(&mut self, directory: usize) -> Outcome {
        self.maintain_journal(directory)?;
        self.note("checkpoint a journal file");
        self.log_dirs[directory].journal().request_checkpoint();
        self.maintain_journal(directory)
    }

    fn maintain_journal(&mut self, directory: usize) -> Outcome {
        self.note("maintain the journal");
        self.runtime.block_on(self.log_dirs[directory].journal().maintain())
    }

    /// Flushes all logs of a directory as one group.
    fn commit(&mut self, directory: usize) -> Outcome {
        let mut indexes = vec![];
        let mut flushes = vec![];
        for index in 0..self.logs.len() {
            let log = self.logs[index].log.as_ref().filter(|_| self.logs[index].dir_index == directory);
            match log.and_then(|log| log.begin_flush()) {
                Some(flush) if flush.is_journaled() => {
                    indexes.push(index);
                    flushes.push(flush);
                }
                Some(_) => self.flush(index)?,
                None => {}
            }
        }
        if flushes.is_empty() { Ok(()) } else { self.finish_commit(directory, &indexes, flushes, Journal::commit) }
    }

    /// Changes the log between the start of a flush and its commit.
    fn commit_late(&mut self, index: usize) -> Outcome {
        self.append(index)?;
        let flush = self.logs[index].log.as_ref().expect("a log").begin_flush();
        let Some(flush) = flush.filter(Flush::is_journaled) else { return Ok(()) };
        self.note(format!("{}: begin a commit up to {}", self.logs[index].name, flush.up_to()));
        match self.random.below(5) {
            0 => self.truncate(index)?,
            1 => self.delete_old_segments(index)?,
            2 => self.roll(index).and_then(|()| self.flush(index))?,
            3 => self.recreate(index)?,
            _ => self.append(index)?,
        }
        self.logs[index].in_progress = None;
        self.finish_commit(self.logs[index].dir_index, &[index], vec![flush], Journal::commit)
    }

    /// Two commits of one log are in flight. Either ends first, and the other may never reach the disk.
    fn commit_beside(&mut self, index: usize) -> Outcome {
        let mut commits: Vec<(Flush, CommitFn)> = vec![];
        for commit in [Journal::commit as CommitFn, Journal::commit_beside] {
            self.append(index)?;
            let flush = self.logs[index].log.as_ref().expect("a log").begin_flush();
            commits.extend(flush.filter(Flush::is_journaled).map(|flush| (flush, commit)));
        }
        self.logs[index].in_progress = None;
        if self.random.below(2) == 0 {
            commits.reverse();
        }
        commits.truncate(if self.random.below(4) == 0 { 1 } else { 2 });
        let directory = self.logs[index].dir_index;
        commits.into_iter().try_for_each(|(flush, commit)| self.finish_commit(directory, &[index], vec![flush], commit))
    }

    fn finish_commit(
        &mut self,
        directory: usize,
        indexes: &[usize],
        mut flushes: Vec<Flush>,
        commit: CommitFn,
    ) -> Outcome {
        self.note(format!("commit {indexes:?}"));
        let commit = commit(self.log_dirs[directory].journal(), &mut flushes)?;
        self.note(format!("  {commit:?}"));
        match commit {
            Commit::Durable => {
                for (index, flush) in indexes.iter().zip(&flushes) {
                    let test_log = &mut self.logs[*index];
                    let durable = test_log.log.as_mut().expect("a log").end_flush(flush).min(flush.up_to());
                    test_log.model.durable_end = test_log.model.durable_end.max(durable.value());
                }
                Ok(())
            }
            Commit::NoSpace => self.maintain_journal(directory),
            Commit::Stale => Ok(()),
        }
    }
}
