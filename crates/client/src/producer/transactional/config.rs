//! The settings that make a producer transactional.

use std::time::Duration;

use crate::{SettingError, Settings};

const DEFAULT_TIMEOUT_MS: u64 = 60_000;

/// The transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The producer adds each partition to the transaction, and keeps its epoch.
    V1,
    /// Leaders add partitions, and each commit or abort raises the epoch (KIP-890).
    V2,
}

/// Complements a [`ProducerConfig`](crate::ProducerConfig).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionConfig {
    /// Identifies the producer across restarts. Only the newest producer with this id can write.
    pub transactional_id: String,
    /// The coordinator aborts a transaction that is open for longer.
    pub timeout: Duration,
    /// V2 is used only if the cluster has also finalized `transaction.version=2`.
    pub max_version: TransactionVersion,
}

impl TransactionConfig {
    /// Kafka's defaults.
    #[must_use]
    pub fn new(transactional_id: impl Into<String>) -> Self {
        Self {
            transactional_id: transactional_id.into(),
            timeout: Duration::from_millis(DEFAULT_TIMEOUT_MS),
            max_version: TransactionVersion::V2,
        }
    }

    /// Takes `transactional.id` and `transaction.timeout.ms`. Returns `None` if there is no id.
    pub fn from_settings(settings: &mut Settings) -> Result<Option<Self>, SettingError> {
        let Some(id) = settings.take("transactional.id") else { return Ok(None) };
        if id.is_empty() {
            let name = "transactional.id".to_owned();
            let problem = "String must be non-empty".to_owned();
            return Err(SettingError::Invalid { name, value: id, problem });
        }
        let timeout = Duration::from_millis(settings.number("transaction.timeout.ms", DEFAULT_TIMEOUT_MS, 1)?);
        Ok(Some(Self { timeout, ..Self::new(id) }))
    }
}
