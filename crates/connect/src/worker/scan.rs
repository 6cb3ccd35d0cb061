//! Reads a range of each partition of a topic, beside a sink's own consumer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerRecord, Start, TopicPartition};
use vltava_types::Offset;

use super::clients::Clients;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// An open transaction delays a read, by default for up to a minute.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);

/// By partition.
pub(super) type Ranges = BTreeMap<i32, Range<i64>>;

pub(super) struct Scan {
    consumer: Consumer,
    topic: String,
    /// Those that are not read to their end yet.
    ranges: Ranges,
}

impl Scan {
    pub(super) fn new(clients: &Clients, topic: &str, mut ranges: Ranges) -> Self {
        ranges.retain(|_, range| !range.is_empty());
        let mut consumer = clients.reader(clients.consumer.isolation_level);
        let starts =
            ranges.iter().map(|(at, range)| (TopicPartition::new(topic, *at), Start::Offset(Offset(range.start))));
        consumer.assign(Vec::from_iter(starts));
        Self { consumer, topic: topic.to_owned(), ranges }
    }

    /// `None` after the last record.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Vec<ConsumerRecord>>> {
        let topic = &self.topic;
        let deadline = Instant::now() + STALL_TIMEOUT;
        while !self.ranges.is_empty() {
            let mut records = self.consumer.poll(POLL_TIMEOUT).await?;
            ensure!(self.consumer.take_position_resets().is_empty(), "topic {topic} lost records while it was read");
            records.retain(|record| self.ranges.get(&record.partition).is_some_and(|it| it.contains(&record.offset.0)));
            self.ranges.retain(|index, range| {
                let partition = TopicPartition::new(topic, *index);
                let is_unread = self.consumer.position(&partition).is_none_or(|position| position.0 < range.end);
                if !is_unread {
                    self.consumer.pause(&partition);
                }
                is_unread
            });
            if !records.is_empty() {
                return Ok(Some(records));
            }
            ensure!(Instant::now() < deadline, "cannot read topic {topic}; a transaction may be open");
        }
        Ok(None)
    }
}
