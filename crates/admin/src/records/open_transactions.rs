//! Notices that open transactions keep records from a `read_committed` consumer that reads without an end.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Consumer, TopicPartition};
use vltava_types::Offset;

/// A busy topic always has an open transaction. A shorter wait at one offset is no news.
pub const MIN_WAIT: Duration = Duration::from_secs(3);

/// The last stable offset at which the consumer waits in each partition, and since when.
#[derive(Default)]
pub struct Waits(BTreeMap<TopicPartition, (Offset, Instant)>);

impl Waits {
    /// The partitions in which the consumer has waited for [`MIN_WAIT`]. Call it after each poll.
    pub fn observe(&mut self, consumer: &Consumer) -> Vec<TopicPartition> {
        let waiting = consumer.assignment().filter_map(|partition| {
            let position = consumer.position(partition)?;
            let is_waiting = consumer.current_lag(partition)? == 0 && position < consumer.high_watermark(partition)?;
            is_waiting.then(|| (partition.clone(), position))
        });
        self.update(waiting, Instant::now())
    }

    fn update(&mut self, waiting: impl Iterator<Item = (TopicPartition, Offset)>, now: Instant) -> Vec<TopicPartition> {
        let earlier = std::mem::take(&mut self.0);
        for (partition, position) in waiting {
            let since = match earlier.get(&partition) {
                Some((offset, since)) if *offset == position => *since,
                _ => now,
            };
            self.0.insert(partition, (position, since));
        }
        let long = self.0.iter().filter(|(_, (_, since))| *since + MIN_WAIT <= now);
        long.map(|(partition, _)| partition.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_at_one_offset_counts() {
        let mut waits = Waits::default();
        let start = Instant::now();
        let partition = |index| TopicPartition::new("t", index);
        let at = |offsets: [i64; 2]| (0..).map(partition).zip(offsets.map(Offset));
        assert_eq!(waits.update(at([5, 5]), start), []);
        assert_eq!(waits.update(at([5, 6]), start + MIN_WAIT), [partition(0)]);
        assert_eq!(waits.update(at([7, 7]), start + MIN_WAIT * 2), []);
    }
}
