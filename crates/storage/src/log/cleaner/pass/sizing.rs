//! How much free space a pass needs, and how it makes do with less.
//!
//! A pass assumes at first that a group loses no record. If the disk has no space for that, the pass reads the group once
//! more to measure its cleaned segment. If that does not fit either, it cleans the group's segments one by one.

use super::output::Changes;
use super::reading::Cursor;
use super::{CleaningError, CleaningPass, Phase};
use crate::StorageError;
use crate::log::cleaner::transactions::CleanedTransactions;

impl CleaningPass {
    /// The most bytes that are still to be written for the current group, before its sources can be deleted.
    #[must_use]
    pub fn free_space_needed(&self) -> u64 {
        let (Phase::Clean { cursor, .. }, Some(group)) = (&self.phase, self.first_group()) else { return 0 };
        if let Some(measured_bytes) = self.measured_bytes {
            return measured_bytes.saturating_sub(self.output_bytes());
        }
        let sources = &self.log.segments[cursor.segment..group.end];
        sources.iter().map(|segment| segment.size()).sum::<u64>().saturating_sub(cursor.position)
    }

    /// The size of the unfinished cleaned segment.
    #[must_use]
    pub fn output_bytes(&self) -> u64 {
        if let Phase::Clean { output: Some(output), .. } = &self.phase { output.segment.size() } else { 0 }
    }

    /// Starts the current group again, in a way that may need less free space. Returns false, and changes nothing, if
    /// [`CleaningPass::free_space_needed`] is already the least. Blocks on the disk.
    pub fn reduce_space_needed(&mut self) -> Result<bool, StorageError> {
        let (Phase::Clean { .. }, Some(group)) = (&self.phase, self.first_group()) else { return Ok(false) };
        if self.measured_bytes.is_some() && group.len() == 1 {
            return Ok(false);
        }
        let transactions = self.group_transactions.clone();
        self.phase = if self.measured_bytes.is_some() {
            let groups = self.groups.as_mut().expect("everything is mapped");
            groups.pop_front();
            for index in group.rev().filter(|index| self.log.segments[*index].size() > 0) {
                groups.push_front(index..index + 1);
            }
            self.clean_first_group(transactions)
        } else {
            let changes = Changes::new(self.log.segments[group.start].base_offset);
            Phase::Measure { cursor: Cursor { segment: group.start, position: 0 }, transactions, changes, bytes: 0 }
        };
        self.remove_output().map(|()| true)
    }

    pub(super) fn measure_step(
        &mut self,
        mut cursor: Cursor,
        mut transactions: CleanedTransactions,
        mut changes: Changes,
        mut bytes: u64,
    ) -> Result<(), CleaningError> {
        let group = self.first_group().expect("a group is being measured");
        if let Some(chunk) = self.read_chunk(&mut cursor, group.end)? {
            bytes += self.clean_chunk(&chunk, &group, &mut transactions, &mut changes)?.bytes.len() as u64;
            self.phase = Phase::Measure { cursor, transactions, changes, bytes };
        } else if group.len() == 1 && !changes.is_changed {
            // The segment stays, with its transaction index, so it needs no space.
            self.take_first_group();
            transactions.take_aborted_with_data();
            self.stats.bytes_before += bytes;
            self.stats.bytes_after += bytes;
            self.phase = self.clean_first_group(transactions);
        } else {
            self.phase = self.clean_first_group(self.group_transactions.clone());
            self.measured_bytes = Some(bytes);
        }
        Ok(())
    }
}
