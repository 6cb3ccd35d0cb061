//! Restores the record of a dead letter, from its copy or from its source partition.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use tokio::time::{sleep, timeout};
use vltava_client::admin::Partition;
use vltava_client::{Admin, ClientError, Fetched, Offset, ProducerRecord, RecordHeader};
use vltava_protocol::batch::Record;
use vltava_types::{ErrorCode, TopicId};

use super::letter::Letter;
use super::reader::log_ranges;
use crate::failures::is_denied;
use crate::lookup::find_topic;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Sources {
    topics: BTreeMap<String, Topic>,
    /// The last fetch and its first offset. Dead letters often come in runs.
    cached: Option<(Partition, Offset, Fetched)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Topic {
    Found {
        id: TopicId,
        partitions: usize,
    },
    Missing,
    /// It is hidden from the user.
    Denied,
}

impl Topic {
    async fn find(admin: &mut Admin, name: &str) -> anyhow::Result<Self> {
        Ok(find_topic(admin, name).await?.map_or(Self::Missing, |(id, partitions)| Self::Found { id, partitions }))
    }

    const fn id(self) -> Option<TopicId> {
        match self {
            Self::Found { id, .. } => Some(id),
            Self::Missing | Self::Denied => None,
        }
    }
}

impl Sources {
    /// Says so if the partition does not exist, or is hidden from the user.
    pub async fn refuse_missing(
        &mut self,
        admin: &mut Admin,
        (topic, index): &Partition,
    ) -> anyhow::Result<Option<String>> {
        if !self.topics.contains_key(topic) {
            admin.restart_time_limit();
            let found = match Topic::find(admin, topic).await {
                Err(error) if is_denied(&error) => Topic::Denied,
                found => found?,
            };
            self.topics.insert(topic.clone(), found);
        }
        Ok(match self.topics[topic] {
            Topic::Found { partitions, .. } if usize::try_from(*index).is_ok_and(|index| index < partitions) => None,
            Topic::Found { .. } | Topic::Missing => Some(format!("{}-{index} does not exist", topic.escape_debug())),
            Topic::Denied => Some(format!("the user lacks Read and Write on {}", topic.escape_debug())),
        })
    }

    /// The present id of the topic, unless [`Self::refuse_missing`] refuses the partition.
    pub async fn topic_id(&mut self, admin: &mut Admin, partition: &Partition) -> anyhow::Result<Option<TopicId>> {
        let refusal = self.refuse_missing(admin, partition).await?;
        Ok(self.topics[&partition.0].id().filter(|_| refusal.is_none()))
    }

    /// The inner error says why the record can never be sent. It gets a new timestamp, or retention might delete it at once.
    /// Unless the dead letter is a copy, its partition must have passed [`Self::refuse_missing`].
    pub async fn restore(
        &mut self,
        admin: &mut Admin,
        letter: &Letter<'_>,
        partition: &Partition,
        offset: Offset,
    ) -> anyhow::Result<Result<ProducerRecord, String>> {
        let (topic, index) = partition;
        let is_recreated = |id: &str| self.topics[topic].id().is_some_and(|current| current.0.to_string() != id);
        if !letter.is_copy && letter.topic_id.is_some_and(is_recreated) {
            return Ok(Err(format!("it has no copy, and its record was in an earlier topic named {topic}")));
        }
        let source = if letter.is_copy { None } else { self.read(admin, partition, offset).await? };
        let dead = letter.record;
        // Without a topic id, only the contents can show that the topic was recreated.
        let is_another = |record: &Record| {
            letter.topic_id.is_none() && letter.has_copy() && (&record.key, &record.value) != (&dead.key, &dead.value)
        };
        let (key, value, headers) = match source.filter(|record| !is_another(record)) {
            Some(record) => (&record.key, &record.value, &record.headers[..]),
            None if letter.has_copy() => (&dead.key, &dead.value, letter.own_headers),
            None => return Ok(Err(format!("it has no copy, and {topic}-{index} no longer has offset {offset}"))),
        };
        // A slice would keep its whole fetch in memory.
        let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
        let headers = headers.iter().map(|it| RecordHeader { key: it.key.to_vec().into(), value: copy(&it.value) });
        let key = copy(key);
        let value = copy(value);
        let headers = headers.collect();
        Ok(Ok(ProducerRecord { topic: topic.clone(), partition: Some(*index), timestamp: None, key, value, headers }))
    }

    async fn read(
        &mut self,
        admin: &mut Admin,
        partition: &Partition,
        offset: Offset,
    ) -> anyhow::Result<Option<&Record>> {
        let covers = |(cached, first, fetched): &(Partition, Offset, Fetched)| {
            cached == partition && (*first..fetched.next_offset).contains(&offset)
        };
        if !self.cached.as_ref().is_some_and(covers) {
            self.cached = fetch(admin, partition, offset).await?.map(|fetched| (partition.clone(), offset, fetched));
            // The fetch named the topic, not its id.
            let (topic, _) = partition;
            ensure!(
                Topic::find(admin, topic).await? == self.topics[topic],
                "{topic} has changed; run the command again"
            );
        }
        let records = self.cached.as_ref().map_or(&[][..], |(_, _, fetched)| &fetched.records);
        Ok(records.binary_search_by_key(&offset, |record| record.offset).ok().map(|index| &records[index]))
    }
}

/// `None` if the offset is outside the log.
async fn fetch(admin: &mut Admin, (topic, index): &Partition, offset: Offset) -> anyhow::Result<Option<Fetched>> {
    loop {
        let fetched = timeout(admin.time_left(), admin.client().fetch(topic, *index, offset, Duration::ZERO)).await;
        let error = match fetched.unwrap_or(Err(ClientError::TimedOut)) {
            Ok(fetched) if offset < fetched.next_offset => return Ok(Some(fetched)),
            Ok(_)
                if log_ranges(admin, topic)
                    .await
                    .is_ok_and(|(_, logs)| logs.get(index).is_some_and(|log| log.end <= offset.0)) =>
            {
                return Ok(None);
            }
            // A new leader's high watermark may lag, and a tiered record may not be downloaded yet.
            Ok(_) => ClientError::Refused(ErrorCode::OffsetNotAvailable),
            Err(ClientError::Refused(ErrorCode::OffsetOutOfRange)) => return Ok(None),
            Err(error) => error,
        };
        if !error.is_retriable() || admin.time_left() <= RETRY_PAUSE {
            bail!("cannot read offset {offset} of {topic}-{index}: {error}");
        }
        sleep(RETRY_PAUSE).await;
    }
}
