//! The filters of ListTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;

use vltava_pattern::Re2Pattern;
use vltava_protocol::messages::ListTransactionsRequest;
use vltava_types::{ErrorCode, TimestampMs};

use super::record::{TransactionMetadata, TransactionState};

const MAX_PATTERN_BYTES: usize = 32 * 1024;
const MAX_COMPILED_PATTERN_BYTES: usize = 1024 * 1024;

/// Selects transactional ids. An empty criterion matches all.
#[derive(Clone, Debug)]
pub struct TransactionFilter {
    states: BTreeSet<String>,
    producer_ids: BTreeSet<i64>,
    /// Negative for none.
    longer_than_ms: i64,
    pattern: Option<Re2Pattern>,
}

impl TransactionFilter {
    /// Fails with INVALID_REGULAR_EXPRESSION.
    pub fn new(request: &ListTransactionsRequest) -> Result<Self, ErrorCode> {
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        Ok(Self {
            states: request.state_filters.iter().map(|state| state.as_str().to_owned()).collect(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            longer_than_ms: request.duration_filter,
            pattern: pattern.map(|pattern| compile(pattern).ok_or(ErrorCode::InvalidRegularExpression)).transpose()?,
        })
    }

    /// The requested states that Kafka does not have. It has two that are never stored.
    pub fn unknown_states(&self) -> impl Iterator<Item = &str> {
        let is_stored = |name: &str| TransactionState::ALL.iter().any(|state| state.name() == name);
        let names = self.states.iter().map(String::as_str);
        names.filter(move |name| !is_stored(name) && !matches!(*name, "Dead" | "PrepareEpochFence"))
    }

    pub(super) fn matches(&self, transactional_id: &str, metadata: &TransactionMetadata, now: TimestampMs) -> bool {
        (self.states.is_empty() || self.states.contains(metadata.state.name()))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&metadata.producer.id.value()))
            && (self.longer_than_ms < 0 || now.value().saturating_sub(metadata.start.value()) > self.longer_than_ms)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(transactional_id))
    }
}

/// A pattern must match the whole id.
fn compile(pattern: &str) -> Option<Re2Pattern> {
    (pattern.len() <= MAX_PATTERN_BYTES).then(|| Re2Pattern::new(pattern, MAX_COMPILED_PATTERN_BYTES).ok())?
}
