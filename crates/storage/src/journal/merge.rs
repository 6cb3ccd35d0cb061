//! Streams the live entries of a journal's files in the order of their segments, in bounded memory.
//!
//! The commits of the two files interleave. An entry therefore waits while a file has an unread one that precedes it in
//! its log, and that file is read next. Each file is in the order of time, so about one window waits at most.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::format::Entry;
use super::reader::{LiveEntries, Summary};
use super::size::BASE_BYTES;
use crate::StorageError;

/// Only files of different histories make this much wait. Their entries are then passed on out of order, and a replay
/// sets aside those that do not fit.
const MAX_WAITING_BYTES: usize = 2 * BASE_BYTES as usize;

/// The next entries of one log, with its name.
pub(super) type Part = (String, Vec<Entry>);

/// Passes on all live entries, a part of one log at a time. Each log's are ordered by segment and position.
pub(super) fn for_each_part(
    files: &[Summary],
    mut on_part: impl FnMut(&str, &[Entry]) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    for_each_window(files, |parts| parts.iter().try_for_each(|(log, entries)| on_part(log, entries)))
}

/// Like [`for_each_part`], but passes on the parts of about one window together. They are of different logs.
pub(super) fn for_each_window(
    files: &[Summary],
    mut on_parts: impl FnMut(Vec<Part>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let files = files.iter().filter(|file| !file.logs.is_empty()).map(LiveEntries::open);
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    let mut waiting: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
    // By the file that they wait for.
    let mut waiting_bytes = vec![0; files.len()];
    while let Some(next) = (0..files.len()).filter(|it| !files[*it].is_at_end()).max_by_key(|it| waiting_bytes[*it]) {
        files[next].read_window(|log, entry| waiting.entry(log.to_owned()).or_default().push(entry))?;
        let may_wait = waiting_bytes.iter().sum::<usize>() <= MAX_WAITING_BYTES;
        waiting_bytes.fill(0);
        let mut parts = Vec::new();
        for (log, mut entries) in std::mem::take(&mut waiting) {
            entries.sort_by_key(Entry::location);
            let unread = files.iter().enumerate().filter_map(|(index, file)| Some((file.lowest_unread(&log)?, index)));
            let mut later = Vec::new();
            if let Some((lowest, file)) = unread.min().filter(|_| may_wait) {
                later = entries.split_off(entries.partition_point(|entry| entry.location() <= lowest));
                waiting_bytes[file] += later.iter().map(|entry| entry.bytes.len()).sum::<usize>();
            }
            if !entries.is_empty() {
                parts.push((log.clone(), entries));
            }
            waiting.extend((!later.is_empty()).then_some((log, later)));
        }
        on_parts(parts)?;
    }
    assert!(waiting.is_empty(), "an entry waits only for an unread one");
    Ok(())
}

/// The log and the batches of each live append in a file, and whether a part of it was unreadable.
pub(crate) fn read_appends(path: &Path) -> Result<(Vec<(String, Bytes)>, bool), StorageError> {
    let file = [Summary::salvage(path)?];
    let mut appends = Vec::new();
    for_each_part(&file, |log, entries| {
        appends.extend(entries.iter().map(|entry| (log.to_owned(), entry.bytes.clone())));
        Ok(())
    })?;
    Ok((appends, file[0].is_corrupt))
}

#[cfg(all(test, not(vltava_sim)))]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use vltava_host::fs;
    use vltava_types::{Offset, TopicId};

    use super::*;
    use crate::journal::format::{self, SET_ASIDE_SALT as SALT};
    use crate::journal::reader::WINDOW_BYTES;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn each_log_gets_its_live_entries_in_order_and_in_small_parts(
            first in 0..2_usize,
            early_percent in 0..50,
            commits in prop::collection::vec((0..3_usize, 1..400_usize, 0..100), 0..600),
        ) {
            let mut files = [SALT; 2].map(format::empty_file);
            let mut expected: [Vec<Entry>; 3] = Default::default();
            for (number, &(log, length, draw)) in commits.iter().enumerate() {
                if draw == 99 {
                    files.iter_mut().for_each(|file| format::put_cancel(file, SALT, &log.to_string()));
                    expected[log].clear();
                }
                let entry = Entry {
                    topic_id: TopicId::default(),
                    segment_base_offset: Offset(0),
                    position: expected[log].last().map_or(0, Entry::end),
                    offsets: Offset(0)..Offset(1),
                    bytes: vec![number as u8; length].into(),
                    is_unrecorded: false,
                };
                let file = (first + usize::from(number > 400 || draw < early_percent)) % 2;
                format::put_copy(&mut files[file], SALT, &log.to_string(), &entry);
                expected[log].push(entry);
            }
            let root = tempfile::tempdir().unwrap();
            let summaries = [0, 1].map(|index| {
                let path = root.path().join(index.to_string());
                fs::write(&path, &files[index]).unwrap();
                Summary::read(&path, None).unwrap()
            });
            let mut found: [Vec<Entry>; 3] = Default::default();
            for_each_part(&summaries, |log, part| {
                assert!(part.iter().map(|entry| entry.bytes.len() as u64).sum::<u64>() <= 3 * WINDOW_BYTES);
                found[log.parse::<usize>().unwrap()].extend_from_slice(part);
                Ok(())
            })?;
            prop_assert_eq!(found, expected);
        }
    }
}
