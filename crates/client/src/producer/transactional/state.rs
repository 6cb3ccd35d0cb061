//! The states of a transactional producer, and which calls each state allows.

use vltava_types::ErrorCode;

use crate::{ClientError, ProduceError};

/// A failed call. The variant says what to do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction cannot commit. Abort it, and repeat its work.
    #[error("the transaction must be aborted: {0}")]
    Abortable(TransactionFailure),
    /// The outcome of `init`, `commit` or `abort` is unknown after `max.block.ms`. Repeat the same call.
    #[error("the transaction coordinator did not complete the request in time: {0}")]
    TimedOut(TransactionFailure),
    /// The producer is unusable. If `commit` returns this, an earlier attempt may have committed.
    #[error("the producer is fenced: a newer producer has its transactional id, or its transaction timed out")]
    Fenced,
    /// The producer is unusable. If `commit` returns this, an earlier attempt may have committed.
    #[error("the transactional producer cannot continue: {0}")]
    Fatal(TransactionFailure),
    /// The call was refused and changed nothing.
    #[error("{0}")]
    Misuse(&'static str),
}

/// The cause of a [`TransactionError`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionFailure {
    #[error("a record was not written: {0}")]
    Record(#[from] ProduceError),
    #[error("the coordinator answered {0}")]
    Refused(ErrorCode),
    /// TRANSACTIONAL_ID_AUTHORIZATION_FAILED, which a cluster at `transaction.version=0` also returns.
    #[error("the transactional id is not authorized, or the cluster needs `vltava features upgrade`")]
    NotAllowed,
    /// The TLS handshake or the SASL login was refused.
    #[error("{0}")]
    Authentication(String),
    #[error("{0}")]
    NoResponse(String),
    #[error("a call was cancelled before it completed")]
    Cancelled,
}

impl From<ClientError> for TransactionFailure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(ErrorCode::TransactionalIdAuthorizationFailed) => Self::NotAllowed,
            ClientError::Refused(code) => Self::Refused(code),
            ClientError::Authentication(cause) => Self::Authentication(cause),
            error => Self::NoResponse(error.to_string()),
        }
    }
}

impl TransactionError {
    /// Classifies a failed InitProducerId or EndTxn.
    pub(super) fn of_coordinator(error: ClientError) -> Self {
        match error {
            ClientError::Refused(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => Self::Fenced,
            error if error.is_retriable() => Self::TimedOut(error.into()),
            error => Self::Fatal(error.into()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    Open,
    MustAbort(TransactionFailure),
    /// EndTxn may have reached the coordinator, so the decision cannot change.
    Committing,
    Aborting,
    /// A V1 abort is complete, and the producer needs a new epoch.
    RaisingEpoch,
    Unusable(TransactionError),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Write,
    Commit,
    Abort,
}

impl State {
    pub(super) fn allow(&self, call: Call) -> Result<(), TransactionError> {
        match (self, call) {
            (Self::Ready | Self::Open, _)
            | (Self::Committing, Call::Commit)
            | (Self::MustAbort(_) | Self::Aborting | Self::RaisingEpoch, Call::Abort) => Ok(()),
            (Self::MustAbort(failure), _) => Err(TransactionError::Abortable(failure.clone())),
            (Self::Committing, _) => Err(TransactionError::Misuse("a commit is incomplete: call commit again")),
            (Self::Aborting | Self::RaisingEpoch, _) => {
                Err(TransactionError::Misuse("an abort is incomplete: call abort again"))
            }
            (Self::Unusable(error), _) => Err(error.clone()),
        }
    }

    /// Records a failure that only an abort resolves.
    pub(super) fn require_abort(&mut self, failure: impl Into<TransactionFailure>) -> TransactionError {
        let failure = failure.into();
        *self = Self::MustAbort(failure.clone());
        TransactionError::Abortable(failure)
    }

    /// Records that a commit or abort failed at the coordinator.
    pub(super) fn on_end_failed(&mut self, error: ClientError) -> TransactionError {
        // Under V2 a transaction that timed out refuses its commit, and an abort then returns the new epoch.
        if *self == Self::Committing
            && matches!(error, ClientError::Refused(ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable))
        {
            return self.require_abort(error);
        }
        let error = TransactionError::of_coordinator(error);
        if !matches!(error, TransactionError::TimedOut(_)) {
            *self = Self::Unusable(error.clone());
        }
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_end_allows_only_calls_that_keep_the_decision() {
        let cases = [
            (State::Committing, ErrorCode::NotCoordinator, [false, true, false]),
            (State::Committing, ErrorCode::ConcurrentTransactions, [false, true, false]),
            (State::Committing, ErrorCode::InvalidTxnState, [false, false, true]),
            (State::Committing, ErrorCode::ProducerFenced, [false; 3]),
            (State::Aborting, ErrorCode::RequestTimedOut, [false, false, true]),
            (State::Aborting, ErrorCode::InvalidTxnState, [false; 3]),
            (State::RaisingEpoch, ErrorCode::CoordinatorLoadInProgress, [false, false, true]),
            (State::RaisingEpoch, ErrorCode::InvalidProducerIdMapping, [false; 3]),
        ];
        for (mut state, code, allowed) in cases {
            state.on_end_failed(ClientError::Refused(code));
            assert_eq!(
                [Call::Write, Call::Commit, Call::Abort].map(|call| state.allow(call).is_ok()),
                allowed,
                "{code}"
            );
        }
    }
}
