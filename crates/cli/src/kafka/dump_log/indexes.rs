//! Prints the files of fixed-size entries beside a segment. Unlike a broker, this shows entries that are inconsistent.

use std::io::Write as _;
use std::path::Path;

use bytes::Buf as _;
use vltava_host::fs;

use super::segment::{Segment, optional};
use super::{Dump, base_offset, unreadable};
use crate::error::Failure;

const OFFSET_ENTRY_BYTES: usize = 8;
const TIME_ENTRY_BYTES: usize = 12;
const ABORTED_ENTRY_BYTES: usize = 34;
const PRODUCER_ENTRY_BYTES: usize = 46;

/// A snapshot begins with its version, its CRC and its number of entries.
const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_CRC_END: usize = 6;
const SNAPSHOT_HEADER_BYTES: usize = 10;

pub fn print_offsets(path: &Path, dump: &mut Dump<'_>) -> Result<(), Failure> {
    let base = base_offset(path)?;
    let bytes = read(path)?;
    let segment = Segment::open(&path.with_extension("log"))?;
    let entries = offset_entries(&bytes, base);
    let Some((last_offset, _)) = entries.last() else { return Ok(writeln!(dump.out, "{} is empty.", path.display())?) };
    if dump.checks_sanity_only {
        return print_sanity(path, bytes.len() % OFFSET_ENTRY_BYTES, *last_offset >= base, dump);
    }
    for (offset, position) in entries {
        let found = segment.header_at(position)?.map_or(-1, |header| header.last_offset().0);
        if found != offset {
            dump.report("Mismatches in :", path, format_args!("Index offset: {offset}, log offset: {found}"))?;
        }
        if !dump.verifies_only {
            writeln!(dump.out, "offset: {offset} position: {position}")?;
        }
    }
    Ok(())
}

pub fn print_times(path: &Path, dump: &mut Dump<'_>) -> Result<(), Failure> {
    let base = base_offset(path)?;
    let bytes = read(path)?;
    let segment = Segment::open(&path.with_extension("log"))?;
    let positions = offset_entries(&read(&path.with_extension("index"))?, base);
    let all =
        entries::<TIME_ENTRY_BYTES>(&bytes).map(|mut it| (it.get_i64(), base.saturating_add(it.get_i32().into())));
    let times = without_padding(all, |(_, offset)| *offset == base);
    if dump.checks_sanity_only {
        let is_ordered =
            times.first().zip(times.last()).is_none_or(|(first, last)| first.0 <= last.0 && last.1 >= base);
        return print_sanity(path, bytes.len() % TIME_ENTRY_BYTES, is_ordered, dump);
    }
    let mut previous = -1;
    for (timestamp, offset) in times {
        let earlier = &positions[..positions.partition_point(|(indexed, _)| *indexed <= offset)];
        let mut position = earlier.last().map_or(0, |(_, position)| *position);
        let batch = loop {
            match segment.header_at(position)? {
                Some(header) if header.last_offset().0 < offset => position += header.size() as u64,
                found => break found,
            }
        };
        let (found, largest) = batch.map_or((-1, -1), |header| (header.last_offset().0, header.max_timestamp.0));
        if found != offset {
            let problem = format_args!("Indexed offset: {offset}, found log offset: {found}");
            dump.report("The following indexed offsets are not found in :", path, problem)?;
        } else if largest != timestamp {
            let problem = format_args!("Index timestamp: {timestamp}, log timestamp: {largest}");
            dump.report("Found timestamp mismatch in :", path, problem)?;
        } else if previous >= timestamp {
            let problem = format_args!("Index timestamp: {timestamp}, Previously indexed timestamp: {previous}");
            dump.report("Found out of order timestamp in :", path, problem)?;
        }
        if !dump.verifies_only {
            writeln!(dump.out, "timestamp: {timestamp} offset: {offset}")?;
        }
        previous = timestamp;
    }
    Ok(())
}

pub fn print_aborted_transactions(path: &Path, dump: &mut Dump<'_>) -> Result<(), Failure> {
    for mut entry in entries::<ABORTED_ENTRY_BYTES>(&read(path)?) {
        let version = entry.get_i16();
        let producer = entry.get_i64();
        let first = entry.get_i64();
        let last = entry.get_i64();
        let stable = entry.get_i64();
        writeln!(
            dump.out,
            "version: {version} producerId: {producer} firstOffset: {first} lastOffset: {last} lastStableOffset: {stable}"
        )?;
    }
    Ok(())
}

pub fn print_producers(path: &Path, dump: &mut Dump<'_>) -> Result<(), Failure> {
    let bytes = read(path)?;
    let intact = bytes.split_at_checked(SNAPSHOT_HEADER_BYTES).filter(|&(mut header, _)| {
        header.get_i16() == SNAPSHOT_VERSION && header.get_u32() == crc32c::crc32c(&bytes[SNAPSHOT_CRC_END..])
    });
    let Some((_, body)) = intact else {
        return Ok(dump.complain(format_args!("Snapshot is torn or corrupt: {}", path.display()))?);
    };
    for mut entry in entries::<PRODUCER_ENTRY_BYTES>(body) {
        let producer = entry.get_i64();
        let epoch = entry.get_i16();
        let last_sequence = entry.get_i32();
        let last_offset = entry.get_i64();
        let delta = entry.get_i32();
        let timestamp = entry.get_i64();
        let coordinator_epoch = entry.get_i32();
        let open = optional(Some(entry.get_i64()).filter(|first| *first >= 0));
        write!(
            dump.out,
            "producerId: {producer} producerEpoch: {epoch} coordinatorEpoch: {coordinator_epoch} \
             currentTxnFirstOffset: {open} lastTimestamp: {timestamp}"
        )?;
        if last_offset >= 0 {
            // Sequences wrap from the largest `i32` to 0.
            let first_sequence = last_sequence.wrapping_sub(delta) & i32::MAX;
            write!(
                dump.out,
                " firstSequence: {first_sequence} lastSequence: {last_sequence} lastOffset: {last_offset} \
                 offsetDelta: {delta} timestamp: {timestamp}"
            )?;
        }
        writeln!(dump.out)?;
    }
    Ok(())
}

fn print_sanity(path: &Path, extra_bytes: usize, is_ordered: bool, dump: &mut Dump<'_>) -> Result<(), Failure> {
    match (extra_bytes, is_ordered) {
        (0, true) => Ok(writeln!(dump.out, "{} passed sanity check.", path.display())?),
        (0, false) => Err(unreadable(path, "the index is corrupt: its last entry lies before its beginning")),
        _ => Err(unreadable(path, "the index is corrupt: it ends with a partial entry")),
    }
}

/// Offsets with their positions.
fn offset_entries(bytes: &[u8], base: i64) -> Vec<(i64, u64)> {
    let all = entries::<OFFSET_ENTRY_BYTES>(bytes);
    let all = all.map(|mut entry| (base.saturating_add(entry.get_i32().into()), u64::from(entry.get_u32())));
    without_padding(all, |(offset, _)| *offset == base)
}

/// Kafka fills the indexes of an active segment with zeros. Only the first entry can have the base offset.
fn without_padding<T>(mut entries: impl Iterator<Item = T>, is_at_base: impl Fn(&T) -> bool) -> Vec<T> {
    entries.next().into_iter().chain(entries.take_while(|entry| !is_at_base(entry))).collect()
}

fn entries<const N: usize>(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.as_chunks::<N>().0.iter().map(|entry| &entry[..])
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| unreadable(path, error))
}
