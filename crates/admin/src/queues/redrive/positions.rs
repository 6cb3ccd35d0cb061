//! How far a queue's dead letters have been sent back.
//!
//! The positions are records of a compacted topic beside the dead-letter topic. A consumer group's offsets would expire
//! after a week, and the next run would send everything again.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;
use vltava_client::{Admin, ConsumerRecord, ProducerRecord, RecordHeader};
use vltava_types::{TimestampMs, TopicId};

use super::clients::Clients;
use super::origins::Origins;
use super::reader::{Reader, log_ranges};
use crate::Notices;
use crate::inventory::REDRIVE_SUFFIX;
use crate::queues::settings::{create_topic, topic_exists};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The header of a position with `OFFSET:TIMESTAMP` of the last dead letter before it.
const LAST_LETTER: &str = "last-letter";

/// The header of a position with its [`Origins`].
const ORIGINS: &str = "origins";

/// Ends the key of the offsets before a position that are still unsent. See [`super::unsent`]. Earlier releases ignore such
/// a key, and overwrite the position.
const UNSENT: &str = ":unsent";

pub struct Positions {
    topic: String,
    /// A key has the dead-letter topic's id, the queue and the partition. A recreated topic is thus read from its start.
    topic_id: String,
    queue: String,
    own: BTreeMap<i32, Position>,
    others: BTreeMap<i32, OtherPosition>,
    /// By topic id and partition.
    gaps: BTreeMap<(String, i32), String>,
}

struct Position {
    offset: i64,
    /// The [`ORIGINS`] header.
    origins: String,
}

/// A partition's last position under another topic id.
struct OtherPosition {
    topic_id: String,
    offset: i64,
    last: LastLetter,
}

/// Tells a copy of the dead-letter topic from a recreated one.
struct LastLetter {
    offset: i64,
    timestamps: RangeInclusive<TimestampMs>,
}

impl Positions {
    pub fn new(queue: &str, dead_letter_topic: &str, topic_id: TopicId) -> Self {
        let topic = format!("{dead_letter_topic}{REDRIVE_SUFFIX}");
        let (own, others, gaps) = Default::default();
        Self { topic, topic_id: topic_id.to_string(), queue: queue.to_owned(), own, others, gaps }
    }

    /// Reads up to the high watermark, and so waits for the outcome of open transactions.
    pub async fn load(&mut self, clients: &Clients, admin: &mut Admin, is_dry_run: bool) -> anyhow::Result<()> {
        admin.restart_time_limit();
        if is_dry_run && !topic_exists(admin, &self.topic).await? {
            return Ok(());
        }
        create_topic(admin, &self.topic, &[("cleanup.policy", "compact")]).await?;
        let mut ranges = loop {
            match log_ranges(admin, &self.topic).await {
                // The leader may not know the new topic yet.
                Err(_) if admin.time_left() > clients.limit / 2 => sleep(RETRY_PAUSE).await,
                outcome => break outcome?.1,
            }
        };
        let mut reader =
            Reader::new(clients, &self.topic, 0, ranges.remove(&0).context("a topic has no partition 0")?)?;
        while let Some((records, _)) = reader.next().await? {
            for record in records {
                let gaps_key = record.key.as_deref().and_then(|key| key.strip_suffix(UNSENT.as_bytes()));
                if let Some((topic_id, partition)) = gaps_key.and_then(|key| self.parse(key)) {
                    let gaps = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
                    self.gaps.insert((topic_id.to_owned(), partition), gaps.into_owned());
                }
                let Some((topic_id, partition)) = record.key.as_deref().and_then(|key| self.parse(key)) else {
                    continue;
                };
                let offset = record.value.as_deref().map_or(Some(0), number).filter(|offset| *offset >= 0);
                let malformed = || format!("offset {} of {} is not a position", record.offset, self.topic);
                if topic_id == self.topic_id {
                    let origins = header(&record, ORIGINS).unwrap_or_default().to_owned();
                    self.own.insert(partition, Position { offset: offset.with_context(malformed)?, origins });
                } else {
                    let offset = offset.unwrap_or(0);
                    let last = LastLetter::of(&record, offset);
                    self.others.insert(partition, OtherPosition { topic_id: topic_id.to_owned(), offset, last });
                }
            }
        }
        Ok(())
    }

    /// The first offset of a partition of the dead-letter topic that no earlier run has handled.
    ///
    /// A mirror or a restore gives the topic a new id and keeps its offsets. A position under another id therefore counts
    /// if the topic has the same dead letter before it. If a forced promotion has lost that one, the older ones count.
    pub async fn get(
        &self,
        clients: &Clients,
        (topic, partition): (&str, i32),
        log: &Range<i64>,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<i64> {
        if let Some(own) = self.own.get(&partition) {
            return Ok(own.offset);
        }
        let Some(OtherPosition { offset, last, .. }) = self.others.get(&partition) else { return Ok(0) };
        if *offset <= log.end && log.contains(&last.offset) {
            let read = Reader::new(clients, topic, partition, last.offset..last.offset + 1)?.next().await?;
            if read.is_some_and(|(found, _)| found.first().is_some_and(|it| last.timestamps.contains(&it.timestamp))) {
                return Ok(*offset);
            }
        }
        let mut reader = Reader::new(clients, topic, partition, log.start..log.end.min(last.offset))?;
        let mut position = 0;
        while let Some((records, _)) = reader.next().await? {
            let count = records.iter().take_while(|it| it.timestamp <= *last.timestamps.start()).count();
            position = records[..count].last().map_or(position, |it| it.offset.0 + 1);
            if count < records.len() {
                break;
            }
        }
        if position > 0 {
            notices.notice(format!(
                "warning: {topic}-{partition} is an incomplete copy; its dead letters below offset {position} count as sent, \
                 because a redrive of the original sent a later one. If their records are missing here too, delete the topic {} \
                 to send all again",
                self.topic
            ))?;
        }
        Ok(position)
    }

    pub fn record(
        &self,
        partition: i32,
        offset: i64,
        last: Option<&ConsumerRecord>,
        origins: &Origins,
    ) -> ProducerRecord {
        let last = last.map(|last| (LAST_LETTER, format!("{}:{}", last.offset.0, last.timestamp.0)));
        let headers = last.into_iter().chain(Some((ORIGINS, origins.encode())).filter(|(_, value)| !value.is_empty()));
        let headers = headers.map(|(key, value)| RecordHeader { key: key.into(), value: Some(value.into()) }).collect();
        ProducerRecord { headers, ..self.plain_record(partition, "", offset.to_string()) }
    }

    /// `position` is that of [`Self::get`].
    pub fn origins(&self, partition: i32, position: i64) -> Origins {
        Origins::new(position, self.own.get(&partition).map_or("", |own| &own.origins))
    }

    /// The unsent offsets of the stored position that [`Self::get`] goes by.
    pub fn gaps(&self, partition: i32) -> &str {
        let other = self.others.get(&partition).filter(|_| !self.own.contains_key(&partition));
        let topic_id = other.map_or(&self.topic_id, |other| &other.topic_id);
        self.gaps.get(&(topic_id.clone(), partition)).map_or("", String::as_str)
    }

    pub fn gaps_record(&self, partition: i32, gaps: String) -> ProducerRecord {
        self.plain_record(partition, UNSENT, gaps)
    }

    fn plain_record(&self, partition: i32, key_suffix: &str, value: String) -> ProducerRecord {
        let key = Some(format!("{}:{}:{partition}{key_suffix}", self.topic_id, self.queue).into());
        let topic = self.topic.clone();
        let value = Some(value.into());
        ProducerRecord { topic, partition: Some(0), timestamp: None, key, value, headers: vec![] }
    }

    /// The topic id and the partition in a key of this queue.
    fn parse<'a>(&self, key: &'a [u8]) -> Option<(&'a str, i32)> {
        let (topic_id, rest) = std::str::from_utf8(key).ok()?.split_once(':')?;
        Some((topic_id, rest.strip_prefix(&self.queue)?.strip_prefix(':')?.parse().ok()?))
    }
}

impl LastLetter {
    /// Without the header, only the clocks of the command and the brokers show that a dead letter is newer.
    fn of(position: &ConsumerRecord, offset: i64) -> Self {
        let named = || {
            let (offset, timestamp) = header(position, LAST_LETTER)?.split_once(':')?;
            let timestamp = TimestampMs(timestamp.parse().ok()?);
            Some(Self { offset: offset.parse().ok()?, timestamps: timestamp..=timestamp })
        };
        named().unwrap_or(Self { offset: offset - 1, timestamps: TimestampMs(0)..=position.timestamp })
    }
}

fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a str> {
    std::str::from_utf8(record.headers.iter().find(|header| header.key == name)?.value.as_deref()?).ok()
}

fn number<N: std::str::FromStr>(bytes: &[u8]) -> Option<N> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}
