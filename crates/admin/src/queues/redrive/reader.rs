//! Reads the committed records in a fixed range of one partition.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_client::{Admin, Consumer, ConsumerConfig, ConsumerRecord, GroupProtocol, Offset, Start, TopicPartition};
use vltava_protocol::messages::WireId as _;
use vltava_types::TopicId;

use super::clients::Clients;
use crate::failures::{Failures, cannot};
use crate::lookup;
use crate::place::Place;
use crate::progress::Offsets;

const POLL_TIMEOUT: Duration = Duration::from_millis(50);

pub struct Reader {
    consumer: Consumer,
    partition: TopicPartition,
    remaining: Range<i64>,
    limit: Duration,
}

impl Reader {
    pub fn new(clients: &Clients, topic: &str, index: i32, offsets: Range<i64>) -> anyhow::Result<Self> {
        let mut settings = clients.settings.clone();
        settings.take("group.id");
        settings.set("isolation.level", "read_committed");
        settings.set("auto.offset.reset", "none");
        settings.set("allow.auto.create.topics", "false");
        let config = ConsumerConfig::from_settings(&mut settings)?;
        let partition = TopicPartition::new(topic, index);
        let mut consumer = Consumer::with_security(config, GroupProtocol::Classic, clients.security.clone())
            .with_rack(settings.get("client.rack").unwrap_or_default());
        consumer.assign([(partition.clone(), Start::Offset(Offset(offsets.start)))]);
        Ok(Self { consumer, partition, remaining: offsets, limit: clients.limit })
    }

    /// The next records and the offset after them. `None` at the end of the range.
    pub async fn next(&mut self) -> anyhow::Result<Option<(Vec<ConsumerRecord>, i64)>> {
        let started = Instant::now();
        while !self.remaining.is_empty() {
            let mut records = self.consumer.poll(POLL_TIMEOUT).await?;
            records.retain(|record| self.remaining.contains(&record.offset.0));
            if let Some(next) = self.consumer.position(&self.partition).filter(|next| self.remaining.start < next.0) {
                self.remaining.start = next.0.min(self.remaining.end);
                return Ok(Some((records, self.remaining.start)));
            }
            ensure!(
                started.elapsed() < self.limit,
                "cannot read {}: its leader does not answer, or a redrive has an open transaction there",
                self.partition
            );
        }
        Ok(None)
    }
}

/// A topic's id, and the offsets from the log start to the high watermark of each partition.
pub async fn log_ranges(admin: &mut Admin, topic: &str) -> anyhow::Result<(TopicId, BTreeMap<i32, Range<i64>>)> {
    let mut failures = Failures::to("look up");
    let topics = lookup::find_topics(admin, &[topic.to_owned()], &mut failures).await?;
    failures.finish()?;
    let id = TopicId::from_wire(topics.first().context("the response omits the topic")?.topic_id);
    let at = |place| Offsets::from_iter(lookup::partitions_of(&topics).into_keys().map(|partition| (partition, place)));
    let what = || cannot(format!("look up the offsets of {topic}"));
    let starts = lookup::all(admin.list_offsets(&at(EARLIEST)).await.map_err(what())?)?;
    let ends = lookup::all(admin.list_offsets(&at(LATEST)).await.map_err(what())?)?;
    Ok((id, starts.into_iter().map(|(partition, start)| (partition.1, start..ends[&partition])).collect()))
}

/// The offset of `place` in each partition, within its range of [`log_ranges`].
pub async fn offsets_at(
    admin: &mut Admin,
    topic: &str,
    ranges: &BTreeMap<i32, Range<i64>>,
    place: Place,
) -> anyhow::Result<BTreeMap<i32, i64>> {
    let everywhere = |value| Offsets::from_iter(ranges.keys().map(|index| ((topic.to_owned(), *index), value)));
    let found = match place {
        Place::Offset(offset) => everywhere(offset),
        Place::LATEST => everywhere(i64::MAX),
        Place::Time(time) => {
            let listed = admin.list_offsets(&everywhere(time)).await;
            lookup::all(listed.map_err(cannot(format!("look up the offsets of {topic}")))?)?
        }
    };
    let within = |((_, index), offset): ((String, i32), i64)| {
        let log: &Range<i64> = &ranges[&index];
        // No record is that recent.
        (index, if offset < 0 { log.end } else { offset.max(log.start).min(log.end) })
    };
    Ok(found.into_iter().map(within).collect())
}
