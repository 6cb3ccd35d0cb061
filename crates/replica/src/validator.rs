//! Validates produced batches without letting decompression block the request threads.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::coop::consume_budget;
use vltava_host::{data_threads, task};
use vltava_protocol::batch::{
    BatchHeader, IdCollector, InvalidBatch, ValidatedBatch, ValidationRules, validate_observed,
    validate_observed_if_cheap,
};

/// Expensive batches get as many threads as there are data threads, and at least this many. That also bounds their
/// memory. Each connection queues at most one more batch.
const MIN_CONCURRENT_BATCHES: usize = 4;

/// The units of Tokio's cooperative budget that a task may use before it must yield.
const UNITS_PER_TURN: usize = 128;

/// One turn covers 2 MiB of uncompressed batches, or 512 KiB of a codec's input and output.
const PLAIN_BYTES_PER_UNIT: usize = 16 << 10;
const CODEC_BYTES_PER_UNIT: usize = 4 << 10;

/// Validates cheap batches in place and expensive ones on blocking threads.
pub(crate) struct Validator {
    permits: Arc<Semaphore>,
}

impl Default for Validator {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(data_threads::count().max(MIN_CONCURRENT_BATCHES))) }
    }
}

impl Validator {
    pub(crate) async fn validate(
        &self,
        batch: &Bytes,
        rules: ValidationRules,
        mut ids: Option<&mut IdCollector>,
    ) -> Result<ValidatedBatch, InvalidBatch> {
        let header = BatchHeader::parse(batch).map_err(InvalidBatch::Corrupt)?;
        let outcome = validate_observed_if_cheap(batch, &rules, ids.as_deref_mut());
        // A connection can send thousands of batches that are each cheap, so their work counts against its turn.
        let units = match &outcome {
            _ if !rules.needs_codec(&header) => batch.len() / PLAIN_BYTES_PER_UNIT,
            Ok(None) => 0,
            Ok(Some((_, bytes))) if !rules.recompresses(&header) => {
                (batch.len() + bytes).div_ceil(CODEC_BYTES_PER_UNIT)
            }
            // The work of a compression or of a rejected batch is unknown.
            Ok(Some(_)) | Err(_) => UNITS_PER_TURN,
        };
        for _ in 0..units.min(UNITS_PER_TURN) {
            consume_budget().await;
        }
        if let Some((validated, _)) = outcome? {
            return Ok(validated);
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed");
        let batch = batch.clone();
        let mut moved = ids.as_deref_mut().map(|ids| Box::new(std::mem::take(ids)));
        let (outcome, moved) = task::blocking(move || {
            // The work continues if the connection closes, so it holds the permit.
            let _permit = permit;
            (validate_observed(&batch, &rules, moved.as_deref_mut()), moved)
        })
        .await;
        if let (Some(ids), Some(moved)) = (ids, moved) {
            *ids = *moved;
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use vltava_protocol::batch::{BatchBuilder, CompressionPolicy, Origin, TimestampType};
    use vltava_protocol::compression::Compression;
    use vltava_types::TimestampMs;

    use super::*;

    /// How many batches of `length` zeros a new task validates before it yields, up to 1,000.
    async fn batches_per_turn(codec: Compression, length: usize, is_valid: bool) -> usize {
        let mut builder = BatchBuilder::new().compression(codec);
        builder.append(TimestampMs(1), None, Some(&vec![0; length]), &[]);
        let batch = builder.build();
        let validator = Validator::default();
        let rules = ValidationRules {
            origin: Origin::Client,
            now: TimestampMs(1),
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: 0,
            timestamp_after_max_ms: 0,
            // The record has no key.
            is_compacted: !is_valid,
            max_message_bytes: 1 << 20,
            max_decompressed_record_bytes: usize::MAX,
            compression: CompressionPolicy::Producer,
        };
        let count = async move {
            (0..1000).map_while(|_| validator.validate(&batch, rules.clone(), None).now_or_never()).count()
        };
        task::spawn(count).await.unwrap()
    }

    #[tokio::test]
    async fn turn_ends_after_a_bounded_amount_of_work() {
        assert_eq!(batches_per_turn(Compression::Lz4, 100, true).await, UNITS_PER_TURN);
        assert_eq!(batches_per_turn(Compression::Lz4, 100, false).await, 1);
        assert_eq!(batches_per_turn(Compression::Zstd, 900_000, true).await, 1);
        assert_eq!(batches_per_turn(Compression::None, 900_000, true).await, 2);
    }
}
