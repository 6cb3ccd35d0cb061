//! Turns keys and values that carry a schema id into JSON, so that they can be shown and searched like any JSON.

use std::collections::HashMap;

use bytes::Bytes;
use vltava_client::ConsumerRecord;
use vltava_schema::Format;
use vltava_schema::wire::{self, Part, SchemaId};
use vltava_schema_client::Client;

/// JSON can be many times larger than its record, so one step stops after this much.
const MAX_STEP_BYTES: usize = 2 * 1024 * 1024;

/// Other binary data looks framed whenever it begins with a zero. One read gives up on further ids after this many failures,
/// for keys and values separately.
const MAX_FAILED_IDS: usize = 100;

/// The decoder of one read.
#[derive(Default)]
pub struct Decoder {
    client: Option<Client>,
    /// For keys and for values.
    lookups: [Lookups; 2],
    /// Why the registry was given up on. Each further attempt would wait for the timeout.
    outage: Option<String>,
    /// The first reason, other than a key's unknown id, for which a search could not look into a record.
    pub warning: Option<String>,
}

#[derive(Default)]
struct Lookups {
    outcomes: HashMap<SchemaId, Result<(), String>>,
    failures: usize,
}

/// The framed keys and values of some records, by partition and offset.
#[derive(Default)]
pub struct Decodings(HashMap<(i32, i64), [Option<Decoding>; 2]>);

pub struct Decoding {
    pub id: SchemaId,
    pub json: Result<(Format, Bytes), String>,
}

impl Decoder {
    /// Without a client, it decodes nothing.
    pub fn new(client: Option<Client>) -> Self {
        Self { client, ..Self::default() }
    }

    /// Decodes the first records, and returns how many.
    pub async fn step(&mut self, records: &[ConsumerRecord]) -> (usize, Decodings) {
        let (mut decodings, mut bytes) = (Decodings::default(), 0);
        let Some(client) = self.client.clone() else { return (records.len(), decodings) };
        for (index, record) in records.iter().enumerate() {
            if bytes > MAX_STEP_BYTES {
                return (index, decodings);
            }
            for (slot, (part, data)) in [(Part::Key, &record.key), (Part::Value, &record.value)].into_iter().enumerate()
            {
                let Some(data) = data else { continue };
                let header = record.headers.iter().rfind(|header| header.key == part.header());
                let header = header.and_then(|header| header.value.as_deref());
                let Some(id) = wire::schema_id(data, header).filter(|id| !matches!(id, SchemaId::Id(..=0))) else {
                    continue;
                };
                let json = match self.look_up(&client, slot, id).await {
                    Ok(()) => to_json(&client, data, header).await.inspect_err(|cause| self.warn(cause)),
                    Err(cause) => Err(cause),
                };
                if let (Part::Value, Err(cause)) = (part, &json) {
                    self.warn(cause);
                }
                bytes += json.as_ref().map_or(0, |(_, json)| json.len());
                decodings.0.entry((record.partition, record.offset.value())).or_default()[slot] =
                    Some(Decoding { id, json });
            }
        }
        (records.len(), decodings)
    }

    async fn look_up(&mut self, client: &Client, slot: usize, id: SchemaId) -> Result<(), String> {
        if let Some(outcome) = self.lookups[slot].outcomes.get(&id) {
            return outcome.clone();
        }
        if let Some(outage) = &self.outage {
            return Err(outage.clone());
        }
        if self.lookups[slot].failures >= MAX_FAILED_IDS {
            return Err(format!("not looked up, because {MAX_FAILED_IDS} other ids have failed"));
        }
        let outcome = client.schema(id).await.map(drop).map_err(|error| {
            let cause = error.to_string();
            self.lookups[slot].failures += 1;
            self.outage = error.is_retriable().then(|| cause.clone());
            if error.status() != Some(404) {
                self.warn(&cause);
            }
            cause
        });
        self.lookups[slot].outcomes.insert(id, outcome.clone());
        outcome
    }

    fn warn(&mut self, cause: &str) {
        self.warning.get_or_insert_with(|| format!("some records are shown and searched as bytes: {cause}"));
    }
}

impl Decodings {
    /// Those of the key and of the value.
    pub fn of(&self, record: &ConsumerRecord) -> Option<&[Option<Decoding>; 2]> {
        self.0.get(&(record.partition, record.offset.value()))
    }

    /// The record with JSON in place of what was decoded.
    pub fn apply(&self, record: &ConsumerRecord) -> Option<ConsumerRecord> {
        let [key, value] = self.of(record)?.each_ref().map(|part| Some(part.as_ref()?.json.as_ref().ok()?.1.clone()));
        let record = record.clone();
        Some(ConsumerRecord { key: key.or(record.key), value: value.or(record.value), ..record })
    }
}

async fn to_json(client: &Client, data: &[u8], header: Option<&[u8]>) -> Result<(Format, Bytes), String> {
    let decoded = client.decode(data, header).await.map_err(|error| error.to_string())?.ok_or("it has no schema id")?;
    Ok((decoded.format, decoded.json.to_string().into()))
}
