//! Validates produced batches without letting decompression block the request threads.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;
use vltava_host::task;
use vltava_protocol::batch::{BatchHeader, InvalidBatch, ValidatedBatch, ValidationRules, validate, validate_if_cheap};

/// Bounds the threads and the memory that expensive batches take. Each connection queues at most one more batch.
const MAX_CONCURRENT_BATCHES: usize = 4;

/// Validates cheap batches in place and expensive ones on blocking threads.
pub(crate) struct Validator {
    permits: Arc<Semaphore>,
}

impl Default for Validator {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_CONCURRENT_BATCHES)) }
    }
}

impl Validator {
    pub(crate) async fn validate(&self, batch: &Bytes, rules: ValidationRules) -> Result<ValidatedBatch, InvalidBatch> {
        if BatchHeader::parse(batch).is_ok_and(|header| rules.needs_codec(&header)) {
            // One request can carry thousands of batches that are each cheap.
            tokio::task::yield_now().await;
        }
        if let Some(validated) = validate_if_cheap(batch, &rules)? {
            return Ok(validated);
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed");
        let batch = batch.clone();
        task::blocking(move || {
            // The work continues if the connection closes, so it holds the permit.
            let _permit = permit;
            validate(&batch, &rules)
        })
        .await
    }
}
