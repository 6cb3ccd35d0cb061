//! Parses dead letters (KIP-1191), and recognizes those that a failover has written twice.

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use vltava_client::admin::Partition;
use vltava_client::{ConsumerRecord, Offset, RecordHeader};
use vltava_protocol::share::dead_letter as header;

/// A duplicate is recognized within this many offsets of the first copy. That is ten times the most dead letters that a
/// share partition can have pending.
pub const DUPLICATE_WINDOW: i64 = 100_000;

/// A request cannot name a longer one.
const MAX_TOPIC_BYTES: usize = i16::MAX as usize;

pub struct Letter<'a> {
    pub record: &'a ConsumerRecord,
    /// `None` if the headers are malformed.
    pub source: Option<(Partition, Offset)>,
    /// The id of the source topic. Apache Kafka does not write it.
    pub topic_id: Option<&'a str>,
    /// The headers of the source record, which may itself be a dead letter.
    pub own_headers: &'a [RecordHeader],
    /// Whether it is known to have the whole record. Apache Kafka does not say.
    pub is_copy: bool,
}

impl<'a> Letter<'a> {
    /// `None` unless the record is a dead letter of this group.
    pub fn of_group(record: &'a ConsumerRecord, group: &str) -> Option<Self> {
        let first = record.headers.iter().rposition(|it| it.key == header::TOPIC).unwrap_or(0);
        let (own_headers, context) = record.headers.split_at(first);
        let text = |name: &str| std::str::from_utf8(context.iter().rfind(|it| it.key == name)?.value.as_ref()?).ok();
        let source = || {
            let topic = text(header::TOPIC).filter(|name| name.len() <= MAX_TOPIC_BYTES)?;
            let partition = (topic.to_owned(), text(header::PARTITION)?.parse().ok()?);
            Some((partition, Offset(text(header::OFFSET)?.parse().ok()?)))
        };
        let topic_id = text(header::TOPIC_ID);
        let is_copy = text(header::COPIED) == Some("true");
        (text(header::GROUP)? == group).then(|| Self { record, source: source(), topic_id, own_headers, is_copy })
    }

    /// Whether it has at least the record's key and value.
    pub const fn has_copy(&self) -> bool {
        self.is_copy || self.record.key.is_some() || self.record.value.is_some()
    }

    pub const fn is_kafkas(&self) -> bool {
        self.topic_id.is_none() && !self.is_copy
    }

    /// Whether nothing can show that the record at its source offset is that of a recreated topic.
    pub const fn is_unverifiable(&self) -> bool {
        self.source.is_some() && self.is_kafkas() && !self.has_copy()
    }

    /// Its partition and offset, as `--skip` takes them.
    pub fn name(&self) -> String {
        format!("{}:{}", self.record.partition, self.record.offset)
    }
}

/// The recent dead letters of one partition, each as its source offset and a hash.
#[derive(Default)]
pub struct Duplicates {
    known: HashSet<(i64, u64)>,
    by_offset: VecDeque<(i64, (i64, u64))>,
}

impl Duplicates {
    /// Notes a dead letter, and returns whether it repeats an earlier one. The content counts too, because a recreated
    /// topic has other records at the same offsets.
    pub fn check(&mut self, letter: &Letter<'_>, is_of_earlier_topic: bool) -> bool {
        let (Some((partition, source_offset)), record) = (&letter.source, letter.record) else { return false };
        while let Some((_, old)) =
            self.by_offset.pop_front_if(|(offset, _)| *offset < record.offset.0 - DUPLICATE_WINDOW)
        {
            self.known.remove(&old);
        }
        let mut hasher = DefaultHasher::new();
        (partition, letter.topic_id, is_of_earlier_topic, &record.key, &record.value).hash(&mut hasher);
        letter.own_headers.iter().for_each(|own| (&own.key, &own.value).hash(&mut hasher));
        let identity = (source_offset.0, hasher.finish());
        let is_new = self.known.insert(identity);
        self.by_offset.extend(is_new.then_some((record.offset.0, identity)));
        !is_new
    }
}
