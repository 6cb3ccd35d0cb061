//! Finds where the last N records of a partition begin.
//!
//! Subtracting N from the end offset gives too few, because compacted records, aborted records and transaction markers
//! have offsets too. The search reads backwards in windows that double in size, until it has seen N records.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use vltava_client::{Consumer, Start, TopicPartition};
use vltava_types::Offset;

use super::has_moved;
use super::progress::ProgressTimer;

/// A poll returns early only with records, so a search that expects none polls briefly.
pub const SEARCH_POLL_TIMEOUT: Duration = Duration::from_millis(2);

pub type Offsets = BTreeMap<TopicPartition, Offset>;

/// For each partition, the offset from which `count` records remain before its end, or its log start offset.
pub async fn search(
    consumer: &mut Consumer,
    log_starts: &Offsets,
    ends: &Offsets,
    count: u32,
    timer: &mut ProgressTimer<'_>,
) -> anyhow::Result<Offsets> {
    let search = |(partition, end): (&TopicPartition, &Offset)| {
        (partition.clone(), Search::new(log_starts[partition].0..end.0, count))
    };
    let mut searches: BTreeMap<TopicPartition, Search> = ends.iter().map(search).collect();
    consumer.assign(searches.iter().map(|(partition, search)| (partition.clone(), search.window_start())));
    let mut starts = Offsets::new();
    loop {
        searches.retain(|partition, search| {
            if consumer.position(partition).is_none_or(|position| position.0 < search.window.end) {
                return true;
            }
            let Some(start) = search.on_window_end() else {
                consumer.seek(partition.clone(), search.window_start());
                return true;
            };
            consumer.pause(partition);
            starts.insert(partition.clone(), Offset(start));
            false
        });
        if searches.is_empty() {
            return Ok(starts);
        }
        let positions = consumer.positions();
        for record in consumer.poll(SEARCH_POLL_TIMEOUT).await? {
            if let Some(search) = searches.get_mut(&TopicPartition::new(&*record.topic, record.partition)) {
                search.on_record(record.offset.0);
            }
        }
        if has_moved(consumer, &positions) {
            timer.restart();
        }
        timer.fail_if_late().await?;
    }
}

struct Search {
    log_start_offset: i64,
    /// The offsets that are being read.
    window: Range<i64>,
    /// The number of records that the later windows did not have.
    missing: usize,
    /// The last `missing` offsets that the window has delivered.
    found: VecDeque<i64>,
}

impl Search {
    fn new(log: Range<i64>, count: u32) -> Self {
        let window = (log.end - i64::from(count)).max(log.start)..log.end;
        Self { log_start_offset: log.start, window, missing: count as usize, found: VecDeque::new() }
    }

    const fn window_start(&self) -> Start {
        Start::Offset(Offset(self.window.start))
    }

    fn on_record(&mut self, offset: i64) {
        if self.window.contains(&offset) {
            if self.found.len() == self.missing {
                self.found.pop_front();
            }
            self.found.push_back(offset);
        }
    }

    /// Returns the result, or moves the window back.
    fn on_window_end(&mut self) -> Option<i64> {
        self.missing -= self.found.len();
        let Range { start, end } = self.window;
        if self.missing == 0 || start == self.log_start_offset {
            return Some(self.found.front().copied().unwrap_or(start));
        }
        self.found.clear();
        self.window = (start - (end - start).saturating_mul(2)).max(self.log_start_offset)..start;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Search;

    /// The start that the search finds, and the number of windows that it reads.
    fn search(records: &[i64], log: std::ops::Range<i64>, count: u32) -> (i64, u32) {
        let mut search = Search::new(log, count);
        let mut windows = 0;
        loop {
            windows += 1;
            let from = search.window.start;
            records.iter().filter(|offset| from <= **offset).for_each(|offset| search.on_record(*offset));
            if let Some(start) = search.on_window_end() {
                return (start, windows);
            }
        }
    }

    #[test]
    fn every_small_log_gives_its_last_records() {
        for gaps in 0..1 << 9 {
            let records: Vec<i64> = (3..12).filter(|offset| gaps >> (offset - 3) & 1 == 0).collect();
            for (end, count) in (0..=12).flat_map(|end| (0..11).map(move |count| (end, count))) {
                let before_end: Vec<i64> = records.iter().copied().filter(|offset| *offset < end).collect();
                let (start, _) = search(&records, 3..end, count);
                let shown: Vec<i64> = before_end.iter().copied().filter(|offset| start <= *offset).collect();
                assert_eq!(shown, before_end[before_end.len().saturating_sub(count as usize)..]);
            }
        }
    }

    #[test]
    fn a_long_gap_takes_few_windows() {
        assert_eq!(search(&[5, 7], 0..1_000_000_000, 1), (7, 30));
    }
}
