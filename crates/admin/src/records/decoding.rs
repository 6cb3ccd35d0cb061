//! Turns keys and values into JSON, so that they can be shown and searched like any JSON: those with a schema id, and
//! those of `__consumer_offsets`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vltava_client::ConsumerRecord;
use vltava_coordinator::records::RecordError;
use vltava_schema::Format;
use vltava_schema::wire::{self, Part, SchemaId};
use vltava_schema_client::{Ambiguity, Client, Error};

use super::group_log;
pub use super::group_log::TOPIC as GROUP_TOPIC;

/// After the registry has failed, it is not asked for this long. Each attempt would wait for the timeout.
pub const PAUSE: Duration = Duration::from_secs(15);

/// Other binary data looks framed whenever it begins with a zero, so only this many distinct ids may fail.
const MAX_FAILED_IDS: usize = 100;

/// The decoder of one read.
pub struct Decoder {
    /// Without it, nothing with a schema id is decoded.
    pub registry: Option<Client>,
    /// Whether the lookups of values are limited, as those of keys always are.
    pub(super) limits_values: bool,
    /// Of keys and of values, in any topic.
    failed_ids: [BTreeSet<SchemaId>; 2],
    /// The ids that have had a schema. Each topic needs its own lookup of them, which the limit does not prevent.
    found_ids: BTreeSet<SchemaId>,
    /// The end of the pause, and its cause.
    outage: Option<(Instant, String)>,
    /// Of the last record that fitted two messages. The caller takes it, and warns.
    pub ambiguity: Option<Ambiguity>,
}

pub struct Decoded {
    /// `None` for a record of `__consumer_offsets`.
    pub schema: Option<(SchemaId, Format)>,
    pub json: String,
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error(transparent)]
    Schema(#[from] Error),
    #[error(transparent)]
    Group(#[from] RecordError),
    /// The registry was not asked, because of earlier failures.
    #[error("{0}")]
    Skipped(String),
}

impl Decoder {
    /// Binary keys are common, so their lookups are limited.
    #[must_use]
    pub const fn new(registry: Option<Client>) -> Self {
        Self {
            registry,
            limits_values: false,
            failed_ids: [BTreeSet::new(), BTreeSet::new()],
            found_ids: BTreeSet::new(),
            outage: None,
            ambiguity: None,
        }
    }

    /// `None` for plain bytes. A part that `is_needed` is never skipped.
    pub async fn decode(
        &mut self,
        record: &ConsumerRecord,
        part: Part,
        is_needed: bool,
    ) -> Result<Option<Decoded>, DecodeError> {
        if &*record.topic == group_log::TOPIC {
            let entry = group_log::decode(record)?;
            let json = entry.and_then(|entry| if part == Part::Key { Some(entry.named_key()) } else { entry.value });
            return Ok(json.map(|json| Decoded { schema: None, json }));
        }
        let (Some(registry), Some(data), Some(id)) = (&self.registry, bytes(record, part), schema_id(record, part))
        else {
            return Ok(None);
        };
        let registry = registry.for_subject(&part.subject(&record.topic));
        let failed_ids = &mut self.failed_ids[usize::from(part == Part::Value)];
        let is_limited = part == Part::Key || self.limits_values;
        let is_at_limit = failed_ids.len() >= MAX_FAILED_IDS;
        let is_new = registry.cached(id).is_none();
        if is_new && !is_needed {
            if let Some((_, cause)) = self.outage.as_ref().filter(|(end, _)| Instant::now() < *end) {
                return Err(DecodeError::Skipped(cause.clone()));
            }
            if is_at_limit && !self.found_ids.contains(&id) {
                return Err(DecodeError::Skipped(format!(
                    "not looked up, because {MAX_FAILED_IDS} other ids have failed"
                )));
            }
        }
        let decoded = registry.decode(data, id_header(record, part)).await;
        match &decoded {
            Err(error) if error.is_retriable() => self.outage = Some((Instant::now() + PAUSE, error.to_string())),
            Ok(_) | Err(Error::Data { .. }) => {
                self.found_ids.insert(id);
            }
            Err(_) if is_new && is_limited && !is_at_limit => {
                failed_ids.insert(id);
            }
            _ => {}
        }
        let Some(decoded) = decoded? else { return Ok(None) };
        self.ambiguity = decoded.ambiguity.or(self.ambiguity.take());
        Ok(Some(Decoded { schema: Some((id, decoded.format)), json: decoded.json.to_string() }))
    }
}

impl DecodeError {
    /// Any other error would also hit valid records.
    #[must_use]
    pub const fn is_caused_by_record(&self) -> bool {
        match self {
            Self::Schema(error) => error.is_caused_by_record(),
            Self::Group(_) => true,
            Self::Skipped(_) => false,
        }
    }
}

/// The schema that a key or value names.
#[must_use]
pub fn schema_id(record: &ConsumerRecord, part: Part) -> Option<SchemaId> {
    let id = wire::schema_id(bytes(record, part)?, id_header(record, part))?;
    // A small number in eight bytes starts like the id 0, and a group's record like any id.
    (!matches!(id, SchemaId::Id(..=0)) && &*record.topic != group_log::TOPIC).then_some(id)
}

/// The record with JSON in place of what was decoded.
#[must_use]
pub fn with_json<'a>(
    record: &'a ConsumerRecord,
    key: Option<&Decoded>,
    value: Option<&Decoded>,
) -> Cow<'a, ConsumerRecord> {
    let mut record = Cow::Borrowed(record);
    if let Some(key) = key {
        record.to_mut().key = Some(Bytes::from(key.json.clone()));
    }
    if let Some(value) = value {
        record.to_mut().value = Some(Bytes::from(value.json.clone()));
    }
    record
}

pub(super) fn bytes(record: &ConsumerRecord, part: Part) -> Option<&[u8]> {
    if part == Part::Key { record.key.as_deref() } else { record.value.as_deref() }
}

fn id_header(record: &ConsumerRecord, part: Part) -> Option<&[u8]> {
    record.headers.iter().rfind(|header| header.key == part.header())?.value.as_deref()
}
