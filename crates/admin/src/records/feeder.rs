//! Decodes polled records for a [`Scan`], in steps of a bounded size.

use tokio::time::{Instant, timeout_at};
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;
use vltava_schema_client::{Client, Error};

use super::decoding::{DecodeError, Decoder};
use super::scan::{Decodings, Scan};

/// JSON can be many times larger than its record, so one step stops after this much.
const MAX_STEP_BYTES: usize = 2 * 1024 * 1024;

pub struct Feeder {
    decoder: Decoder,
    /// The first reason, other than a key's unknown id, for which a search could not look into a record or may have misread it.
    pub warning: Option<String>,
}

impl Feeder {
    #[must_use]
    pub fn new(registry: Option<Client>) -> Self {
        let mut decoder = Decoder::new(registry);
        decoder.limits_values = true;
        Self { decoder, warning: None }
    }

    /// Returns false if the deadline left some records out.
    pub async fn feed(&mut self, scan: &mut dyn Scan, mut records: &[ConsumerRecord], deadline: Instant) -> bool {
        while !records.is_empty() {
            let Ok((count, decodings)) = timeout_at(deadline, self.step(records)).await else { return false };
            scan.take(&records[..count], &decodings);
            records = &records[count..];
            if deadline <= Instant::now() {
                break;
            }
            tokio::task::yield_now().await;
        }
        records.is_empty()
    }

    /// Decodes the first records, and returns how many.
    async fn step(&mut self, records: &[ConsumerRecord]) -> (usize, Decodings) {
        let mut decodings = Decodings::default();
        let mut bytes = 0;
        for (index, record) in records.iter().enumerate() {
            if bytes > MAX_STEP_BYTES {
                return (index, decodings);
            }
            for part in [Part::Key, Part::Value] {
                let Some(outcome) = self.decoder.decode(record, part, false).await.transpose() else { continue };
                match &outcome {
                    Ok(decoded) => bytes += decoded.json.len(),
                    Err(DecodeError::Schema(Error::UnknownId(_)) | DecodeError::Skipped(_)) if part == Part::Key => {}
                    Err(cause) => {
                        self.warning
                            .get_or_insert_with(|| format!("some records are shown and searched as bytes: {cause}"));
                    }
                }
                if let Some(ambiguity) = self.decoder.ambiguity.take() {
                    self.warning.get_or_insert_with(|| ambiguity.to_string());
                }
                decodings.insert(record, part, outcome);
            }
        }
        (records.len(), decodings)
    }
}
