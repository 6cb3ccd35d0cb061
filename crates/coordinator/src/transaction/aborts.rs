//! The transactions that the coordinator aborts by itself, as `vltava events` shows them.

use vltava_types::event::{Category, Event, EventKind};

use super::TransactionMetadata;

const TIMED_OUT: EventKind = EventKind::warning("transaction-timed-out", Category::Transaction);
const PRODUCER_FENCED: EventKind = EventKind::info("producer-fenced", Category::Transaction);

#[derive(Debug)]
pub(super) struct Abort {
    pub transactional_id: String,
    /// Its state while it was open.
    pub transaction: TransactionMetadata,
    pub cause: AbortCause,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum AbortCause {
    Timeout,
    NewProducer,
}

impl From<Abort> for Event {
    fn from(Abort { transactional_id, transaction, cause }: Abort) -> Self {
        let TransactionMetadata { producer, timeout_ms, partitions, .. } = transaction;
        let (kind, why) = match cause {
            AbortCause::Timeout => {
                (TIMED_OUT, format!("it was open beyond its transaction.timeout.ms of {timeout_ms}"))
            }
            AbortCause::NewProducer => {
                (PRODUCER_FENCED, "a new producer started with that transactional id".to_owned())
            }
        };
        let message =
            format!("aborted the transaction of {transactional_id}, and fenced producer {}: {why}", producer.id);
        let event = Self::new(kind, message)
            .with_transactional_id(&transactional_id)
            .with_detail("producer_id", producer.id)
            .with_detail("producer_epoch", producer.epoch)
            .with_detail("timeout_ms", timeout_ms);
        partitions.into_iter().fold(event, |event, (topic, indexes)| event.with_topic(&topic, indexes))
    }
}
