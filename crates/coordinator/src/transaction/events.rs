//! The events and responses of the transaction coordinator.

use std::sync::Arc;

use vltava_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use vltava_types::{EndTxnMarker, ProducerId, ProducerIdAndEpoch};

use super::{Partitions, TransactionFilter, TransactionMetadata};
use crate::Token;

/// An input of the coordinator.
#[derive(Debug)]
#[non_exhaustive]
pub enum TransactionEvent {
    Request {
        token: Token,
        transactional_id: String,
        request: TransactionRequest,
    },
    /// Answered with [`TransactionResponse::Listed`].
    List {
        token: Token,
        filter: Arc<TransactionFilter>,
    },
    /// Answered with [`TransactionResponse::Prepared`] as soon as there are markers to write. One caller at a time.
    TakePrepared {
        token: Token,
    },
    /// Every partition has committed the marker. To be repeated until it is answered with [`TransactionResponse::Done`].
    MarkersWritten {
        token: Token,
        transactional_id: String,
        marker: EndTxnMarker,
        new_id: Option<ProducerId>,
    },
}

/// A request about one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionRequest {
    /// InitProducerId. Answered with `Producer`, or with `NeedsProducerId` if it needs `unused_id` and has none.
    Init { timeout_ms: i32, expected: Option<ProducerIdAndEpoch>, unused_id: Option<ProducerId> },
    /// Adds existing partitions, and begins a transaction if none is open. Answered with `Done`.
    Add { producer: ProducerIdAndEpoch, partitions: Partitions, is_v2: bool },
    /// Asks whether partitions are in the open transaction. Answered with `Missing`.
    Verify { producer: ProducerIdAndEpoch, partitions: Partitions },
    /// EndTxn. Answered with `Producer`.
    End { producer: ProducerIdAndEpoch, is_commit: bool, is_v2: bool },
    /// Answered with `Described`.
    Describe,
}

/// A response of the coordinator.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum TransactionResponse {
    Done,
    /// The identity for the producer's next transaction.
    Producer(ProducerIdAndEpoch),
    NeedsProducerId,
    /// The partitions that are not in the transaction.
    Missing(Partitions),
    Described(TransactionMetadata),
    Listed(Vec<ListedTransaction>),
    Prepared(Vec<PreparedTransaction>),
}

/// A transaction whose outcome is replicated, and whose markers the shell has to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedTransaction {
    pub transactional_id: String,
    pub marker: EndTxnMarker,
    pub partitions: Partitions,
    /// The epoch has overflowed: [`TransactionEvent::MarkersWritten`] has to bring an unused producer id.
    pub needs_producer_id: bool,
}
