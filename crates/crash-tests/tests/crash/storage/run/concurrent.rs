//! Reads, flushes, snapshots and scrubs that run without the log's lock, and so overlap with later operations.

use vltava_protocol::batch::batches;
use vltava_storage::{LogReader, ReadLimits, StorageError};
use vltava_types::Offset;

use super::{Outcome, Run};

impl Run {
    /// Takes a producer snapshot one step further.
    pub(super) fn advance_snapshot(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        let Some(log) = &mut test_log.log else { return Ok(()) };
        self.transcript.lines.push(format!("{}: advance a snapshot", test_log.name));
        let pending = match test_log.snapshot.take() {
            Some(pending) => log.advance_snapshot(pending)?,
            None if log.snapshot_backlog() > 0 => {
                log.capture_producers();
                None
            }
            None => log.begin_snapshot(log.log_end_offset()),
        };
        test_log.snapshot =
            pending.map_or(Ok(None), |pending| pending.run(self.log_dirs[test_log.dir_index].pacer()))?;
        Ok(())
    }

    /// Starts a read, a flush and a scrub, and leaves them open during the following operations.
    pub(super) fn start_concurrent_work(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: start a read and a flush", test_log.name));
        let log = test_log.log.as_ref().expect("a log");
        test_log.flush = log.begin_flush();
        if test_log.readers.len() < 3 {
            let bytes = test_log.model.between(test_log.model.start, test_log.model.end).flat_map(|b| b.bytes.to_vec());
            test_log.readers.push((log.reader(), bytes.collect()));
            test_log.scrubs.extend(log.scrub_closed_segments(Offset(test_log.model.durable_end)).next());
        }
        Ok(())
    }

    /// Finishes them. In the meantime the log may have been deleted, truncated, moved, compacted or recreated.
    pub(super) fn finish_concurrent_work(&mut self, index: usize) -> Outcome {
        let test_log = &mut self.logs[index];
        self.transcript.lines.push(format!("{}: finish the open reads and flush", test_log.name));
        for (reader, expected) in std::mem::take(&mut test_log.readers) {
            match try_read_all(&reader) {
                Ok(read) => assert!(read == expected, "a reader's snapshot has changed"),
                Err(StorageError::Truncated) => {}
                Err(error) => return Err(error),
            }
        }
        for mut scrub in std::mem::take(&mut test_log.scrubs) {
            while !scrub.is_done() {
                match scrub.advance(1 + self.random.below(300)) {
                    Ok(_) => {}
                    Err(error) if self.disk.is_without_power() => return Err(error),
                    Err(error) => {
                        let is_ours = test_log.log.as_ref().expect("a log").holds(&scrub);
                        assert!(!is_ours, "an intact segment was reported as corrupt: {error}");
                        break;
                    }
                }
            }
        }
        test_log.flush.take().map_or(Ok(()), |flush| flush.run())?;
        test_log.log.as_ref().expect("a log").close_unused_files();
        Ok(())
    }
}

/// Reads all bytes of a reader's snapshot. The read verifies every CRC.
fn try_read_all(reader: &LogReader) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    let mut offset = reader.log_start_offset();
    loop {
        let limits = ReadLimits { max_bytes: 2000, end_offset: Offset(i64::MAX), at_least_one_batch: true };
        let read = reader.read(offset, limits)?;
        let Some(last) = batches(&read).last() else { return Ok(bytes) };
        offset = last.expect("reads return whole batches").header.next_offset();
        bytes.extend_from_slice(&read);
    }
}
