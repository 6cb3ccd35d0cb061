//! The values of the share APIs (KIP-932) and of dead letters (KIP-1191), and Vltava's extensions of
//! ShareFetch and DescribeShareGroupOffsets.

use bytes::{Buf as _, BufMut as _, Bytes};
use vltava_types::TimestampMs;

use crate::messages::{TaggedField, TaggedFields};

/// The session epoch that opens a share session.
pub const OPEN_SESSION_EPOCH: i32 = 0;
/// The session epoch that closes a share session and releases its member's records.
pub const CLOSE_SESSION_EPOCH: i32 = -1;

/// The acquire mode that rounds `MaxRecords` up to the end of a batch.
pub const BATCH_OPTIMIZED: i8 = 0;
/// The acquire mode in which `MaxRecords` is exact.
pub const RECORD_LIMIT: i8 = 1;

/// The headers of a dead letter. Their values are text.
pub mod dead_letter {
    pub const PREFIX: &str = "__dlq.errors.";
    pub const TOPIC: &str = "__dlq.errors.topic";
    pub const PARTITION: &str = "__dlq.errors.partition";
    pub const OFFSET: &str = "__dlq.errors.offset";
    pub const GROUP: &str = "__dlq.errors.group";
    pub const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
    pub const MESSAGE: &str = "__dlq.errors.message";
    /// Vltava's own, if the group copies records: `true`, or `false` if the log no longer had the record.
    pub const COPIED: &str = "__dlq.errors.vltava.copied";
    /// Vltava's own: the id of the record's topic, which tells it from a later topic of the same name.
    pub const TOPIC_ID: &str = "__dlq.errors.vltava.topic.id";
}

/// Far above the tags that Kafka assigns.
const TAG: u32 = 0x564c;

/// What a member did with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    /// Extends the lock (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew].into_iter().find(|kind| *kind as i8 == code)
    }
}

/// The epoch of the request that follows one of `epoch`.
#[must_use]
pub const fn next_session_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// The tagged fields of a ShareFetch whose member gets only committed records, whatever its group's level.
#[must_use]
pub fn only_committed() -> TaggedFields {
    tagged(Bytes::new())
}

#[must_use]
pub fn wants_only_committed(fields: &TaggedFields) -> bool {
    fields.contains_tag(TAG)
}

/// The records of a share partition by state. The first four counts add up to its lag. The next three are totals since
/// its offsets were last reset.
///
/// DescribeShareGroupOffsets returns this in a tagged field of each partition whose leader has responded, if the request
/// has the tagged fields of [`ShareDetails::request`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareDetails {
    /// Available to members.
    pub waiting: i64,
    /// Acquired by members.
    pub in_flight: i64,
    /// Within their redelivery back-off.
    pub delayed: i64,
    /// Rejected or at the delivery limit, and not yet in the dead-letter topic.
    pub pending_dead_letters: i64,
    pub dead_lettered: i64,
    /// Rejected or at the delivery limit in a group without a dead-letter topic.
    pub discarded: i64,
    /// Offsets that retention or DeleteRecords removed before the group had finished them.
    pub deleted: i64,
    /// Of the oldest unfinished record.
    pub oldest_timestamp: Option<TimestampMs>,
    /// Why the pending dead letters cannot be written. If there are none: why delayed records keep new ones from being delivered.
    pub problem: Option<String>,
}

impl ShareDetails {
    #[must_use]
    pub fn request() -> TaggedFields {
        tagged(Bytes::new())
    }

    #[must_use]
    pub fn is_requested(fields: &TaggedFields) -> bool {
        fields.contains_tag(TAG)
    }

    /// The number of unfinished records.
    #[must_use]
    pub const fn lag(&self) -> i64 {
        self.waiting + self.in_flight + self.delayed + self.pending_dead_letters
    }

    /// Eight 64-bit numbers in the order of the fields, then the problem as UTF-8.
    #[must_use]
    pub fn encode(&self) -> TaggedFields {
        let timestamp = self.oldest_timestamp.unwrap_or(TimestampMs::NONE).value();
        let unfinished = [self.waiting, self.in_flight, self.delayed, self.pending_dead_letters];
        let mut bytes = Vec::new();
        for number in unfinished.into_iter().chain([self.dead_lettered, self.discarded, self.deleted, timestamp]) {
            bytes.put_i64(number);
        }
        bytes.put_slice(self.problem.as_deref().unwrap_or_default().as_bytes());
        tagged(bytes.into())
    }

    /// `None` if the field is absent, as in Kafka's responses.
    #[must_use]
    pub fn decode(fields: &TaggedFields) -> Option<Self> {
        let mut bytes: &[u8] = fields.iter().find(|field| field.tag() == TAG)?.data();
        let mut number = || bytes.try_get_i64().ok();
        Some(Self {
            waiting: number()?,
            in_flight: number()?,
            delayed: number()?,
            pending_dead_letters: number()?,
            dead_lettered: number()?,
            discarded: number()?,
            deleted: number()?,
            oldest_timestamp: Some(TimestampMs(number()?)).filter(|timestamp| *timestamp != TimestampMs::NONE),
            problem: (!bytes.is_empty()).then(|| String::from_utf8_lossy(bytes).into_owned()),
        })
    }
}

fn tagged(data: Bytes) -> TaggedFields {
    TaggedFields::from_sorted(vec![TaggedField::new(TAG, data)]).expect("one field is sorted")
}
