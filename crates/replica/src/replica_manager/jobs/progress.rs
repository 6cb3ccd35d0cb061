//! What the periodic jobs remember of each partition across restarts, in `vltava-job-progress`.
//!
//! Each line has a topic id, a partition, and the time and offset of its [`Scrubbed`] and its [`IdleMark`], or dashes.
//! The first usable log directory holds the file for all. An outdated or lost file only repeats or delays work.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_types::{Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};

use crate::partition::IdleMark;
use crate::replica_manager::disks::log_dirs::{LogDirs, report_to_disk};

pub(crate) struct JobProgress {
    log_dirs: Arc<LogDirs>,
    entries: Mutex<BTreeMap<TopicPartition, Entry>>,
    /// The entries in the file. It is locked while the file is written.
    saved: Mutex<BTreeMap<TopicPartition, Entry>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub scrubbed: Option<Scrubbed>,
    pub idle_mark: Option<IdleMark>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scrubbed {
    /// When the last round ended.
    pub time: TimestampMs,
    /// Where the next round begins or continues.
    pub next_offset: Offset,
}

impl JobProgress {
    pub fn load(log_dirs: &Arc<LogDirs>) -> Arc<Self> {
        let text = log_dirs.healthy_disks().find_map(|disk| disk.log_dir.job_progress()).unwrap_or_default();
        let entries = BTreeMap::from_iter(text.lines().filter_map(parse));
        Arc::new(Self { log_dirs: Arc::clone(log_dirs), saved: Mutex::new(entries.clone()), entries: entries.into() })
    }

    pub fn get(&self, id: TopicPartition) -> Entry {
        self.entries.lock().get(&id).copied().unwrap_or_default()
    }

    pub fn update(&self, id: TopicPartition, change: impl FnOnce(&mut Entry)) {
        change(self.entries.lock().entry(id).or_default());
    }

    pub fn retain(&self, is_hosted: impl Fn(TopicPartition) -> bool) {
        self.entries.lock().retain(|id, _| is_hosted(*id));
    }

    /// Writes the file if it is outdated. Blocks on the disk.
    pub fn save(&self) {
        let mut saved = self.saved.lock();
        let entries = self.entries.lock().clone();
        let Some(disk) = self.log_dirs.healthy_disks().next().filter(|_| *saved != entries) else { return };
        let written = disk.log_dir.save_job_progress(&String::from_iter(entries.iter().map(line)));
        report_to_disk(disk, &written);
        if written.is_ok() {
            *saved = entries;
        }
    }
}

fn line((id, entry): (&TopicPartition, &Entry)) -> String {
    let pairs =
        [entry.scrubbed.map(|it| (it.time, it.next_offset)), entry.idle_mark.map(|it| (it.time, it.end_offset))];
    let [scrubbed, idle] = pairs.map(|it| it.map_or("- -".to_owned(), |(time, offset)| format!("{} {offset}", time.0)));
    format!("{} {} {scrubbed} {idle}\n", id.topic_id, id.partition)
}

fn parse(line: &str) -> Option<(TopicPartition, Entry)> {
    let words = Vec::from_iter(line.split(' '));
    let topic_id = TopicId(words.first()?.parse().ok()?);
    let partition = PartitionIndex(words.get(1)?.parse().ok()?);
    let number = |index: usize| words.get(index)?.parse().ok();
    let pair = |index| Some((TimestampMs(number(index)?), Offset(number(index + 1)?)));
    let entry = Entry {
        scrubbed: pair(2).map(|(time, next_offset)| Scrubbed { time, next_offset }),
        idle_mark: pair(4).map(|(time, end_offset)| IdleMark { time, end_offset, truncations: 0 }),
    };
    Some((TopicPartition { topic_id, partition }, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_read_as_it_was_written() {
        let id = TopicPartition { topic_id: TopicId::from_random([7; 16]), partition: PartitionIndex(3) };
        let scrubbed = Some(Scrubbed { time: TimestampMs(-5), next_offset: Offset(6) });
        let idle_mark = Some(IdleMark { time: TimestampMs(8), end_offset: Offset(9), truncations: 0 });
        for entry in [Entry { scrubbed, idle_mark }, Entry { scrubbed: None, idle_mark }, Entry::default()] {
            assert_eq!(parse(line((&id, &entry)).trim_end()), Some((id, entry)));
        }
    }
}
