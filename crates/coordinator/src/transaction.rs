//! The transaction coordinator of one partition of `__transaction_state`.
//!
//! `transitions` decides each request. This file orders the effects: a response waits until the state that it reflects is
//! replicated, and so do the markers of a transaction. A request that arrives while markers are outstanding is held
//! until they are written, which spares the client the back-off after CONCURRENT_TRANSACTIONS.

mod aborts;
mod events;
mod filter;
pub mod record;
#[cfg(test)]
mod tests;
mod transitions;

use std::collections::BTreeMap;
use std::ops::Bound;

use vltava_protocol::make;
use vltava_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use vltava_types::event::Event;
use vltava_types::{EndTxnMarker, ErrorCode, LeaderEpoch, ProducerId, TimestampMs, mutation};

use crate::records::{MAX_STRING_LENGTH, RecordError};
use crate::timers::Timers;
use crate::{Coordinator, Decision, LogRecord, Now, Outcome, Reply, Token, client_error_of_failed_append};
use aborts::{Abort, AbortCause};
pub use events::{PreparedTransaction, TransactionEvent, TransactionRequest, TransactionResponse};
pub use filter::TransactionFilter;
pub use record::{Partitions, TransactionMetadata, TransactionState};
use transitions::Transition;

/// How long, and how many, requests of one transactional id are held. Beyond that they get CONCURRENT_TRANSACTIONS.
const MAX_HOLD_MS: u64 = 1_000;
const MAX_HELD_REQUESTS: usize = 256;

/// A transaction is aborted a quarter of its timeout late, but at most this late, which is the mean delay of Kafka's periodic
/// check. librdkafka abandons its records at the same timeout, and is fenced for good unless its own abort comes first.
const MAX_GRACE_MS: i64 = 5_000;

/// When a timed-out transaction is aborted again if the log refused the record.
const ABORT_RETRY_MS: u64 = 500;

/// How many transactional ids one round of the expiration check examines.
const IDS_PER_ROUND: usize = 1_000;

/// The broker's settings for transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i32,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    /// With zero, only a load and [`Coordinator::begin_expiry`] start a check.
    pub expiration_interval_ms: i32,
}

/// The coordinator of the transactional ids in one partition of `__transaction_state`.
pub struct TransactionCoordinator {
    config: TransactionConfig,
    coordinator_epoch: LeaderEpoch,
    /// The replicated state. An idle transactional id has no other state.
    transactions: BTreeMap<String, TransactionMetadata>,
    timers: Timers<Timer>,
    held: BTreeMap<String, Vec<(Token, TransactionRequest)>>,
    /// The markers that are being written. Invariant: their transactions are prepared, and that is replicated.
    markers: BTreeMap<String, EndTxnMarker>,
    next_serial: u64,
    /// The prepared transactions that the shell has not taken yet, and its pending request for them.
    untaken: Vec<PreparedTransaction>,
    taker: Option<Token>,
    /// The last id that the current expiration check has examined.
    last_examined: Option<String>,
    deletion_time: Option<TimestampMs>,
    /// The replicated aborts that the shell has not reported yet.
    aborts: Vec<Abort>,
}

/// The action to take once a decision is replicated.
#[derive(Debug)]
pub struct TransactionCompletion {
    replies: Vec<Reply<TransactionResponse>>,
    /// The transactional id, if the decision prepared a commit or an abort.
    prepared: Option<String>,
    /// Set if the producer has not asked for that abort.
    abort: Option<Box<Abort>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    TransactionTimeout(String),
    Hold(String),
    IdExpiration,
}

impl Coordinator for TransactionCoordinator {
    type Event = TransactionEvent;
    type Response = TransactionResponse;
    type Completion = TransactionCompletion;

    fn replay(&mut self, record: &LogRecord) -> Result<(), RecordError> {
        let Some((id, metadata)) = record::decode(record)? else { return Ok(()) };
        self.markers.remove(&id);
        match metadata {
            Some(metadata) => self.transactions.insert(id, metadata),
            None => self.transactions.remove(&id),
        };
        Ok(())
    }

    fn loaded(&mut self, now: Now) -> Decision<Self> {
        let mut prepared = Vec::new();
        for (id, metadata) in &self.transactions {
            if metadata.state == TransactionState::Ongoing {
                self.timers.schedule(Timer::TransactionTimeout(id.clone()), timeout_deadline_ms(metadata, now));
            } else if metadata.state.is_prepared() && !mutation::is_off("txn-resume") {
                prepared.push(id.clone());
            }
        }
        prepared.into_iter().for_each(|id| self.queue_markers(id));
        self.expire_ids(now)
    }

    fn handle(&mut self, event: TransactionEvent, now: Now) -> Decision<Self> {
        match event {
            TransactionEvent::Request { token, transactional_id, request } => {
                match self.config.validate(&transactional_id, &request) {
                    Ok(()) => self.advance(transactional_id, None, vec![(token, request)], now),
                    Err(error) => reply(token, Err(error)),
                }
            }
            TransactionEvent::List { token, filter } => reply(token, Ok(self.list(&filter, now))),
            TransactionEvent::TakePrepared { token } => {
                self.taker = Some(token);
                Decision { replies: self.hand_over().into_iter().collect(), ..Decision::nothing() }
            }
            TransactionEvent::MarkersWritten { token, transactional_id, marker, new_id } => {
                self.on_markers_written(token, transactional_id, marker, new_id, now)
            }
        }
    }

    fn complete(&mut self, completion: Self::Completion, result: Result<(), ErrorCode>, _: Now) -> Decision<Self> {
        let TransactionCompletion { mut replies, prepared, abort } = completion;
        // If the append failed, the id is not prepared, or is still prepared for its previous transaction.
        let prepared = prepared.filter(|id| {
            self.transactions.get(id).is_some_and(|metadata| metadata.state.is_prepared())
                && !self.markers.contains_key(id)
        });
        if let Err(error) = result {
            replies.iter_mut().for_each(|reply| reply.outcome = Err(client_error_of_failed_append(error)));
            // A record that is in the log may yet be replicated, and then its markers are due.
            let completion =
                prepared.clone().map(|id| TransactionCompletion { replies: vec![], prepared: Some(id), abort });
            return Decision { replies, completion, key: prepared, ..Decision::nothing() };
        }
        if let Some(id) = prepared {
            self.aborts.extend(abort.map(|abort| *abort));
            self.queue_markers(id);
            replies.extend(self.hand_over());
        }
        Decision { replies, ..Decision::nothing() }
    }

    fn next_deadline_ms(&self) -> Option<u64> {
        self.timers.next_deadline_ms()
    }

    fn begin_expiry(&mut self, now: Now) {
        self.timers.schedule(Timer::IdExpiration, now.monotonic_ms);
    }

    fn is_expiring(&self) -> bool {
        self.last_examined.is_some()
    }

    fn set_deletion_time(&mut self, time: TimestampMs) {
        self.deletion_time = Some(time);
    }

    fn expire(&mut self, now: Now) -> Option<Decision<Self>> {
        Some(match self.timers.pop_expired(now.monotonic_ms)? {
            Timer::TransactionTimeout(id) => self.abort_timed_out(id, now),
            Timer::Hold(id) => {
                let replies = refuse(self.held.remove(&id).unwrap_or_default(), ErrorCode::ConcurrentTransactions);
                Decision { replies, ..Decision::nothing() }
            }
            Timer::IdExpiration => self.expire_ids(now),
        })
    }

    fn take_events(&mut self) -> Vec<Event> {
        self.aborts.drain(..).map(Event::from).collect()
    }

    fn unload(&mut self) -> Vec<Reply<TransactionResponse>> {
        let mut replies = refuse(std::mem::take(&mut self.held).into_values().flatten(), ErrorCode::NotCoordinator);
        replies.extend(self.taker.take().map(|token| Reply { token, outcome: Err(ErrorCode::NotCoordinator) }));
        replies
    }
}

impl TransactionCoordinator {
    /// An empty coordinator for a partition that is led under `coordinator_epoch`.
    #[must_use]
    pub fn new(config: TransactionConfig, coordinator_epoch: LeaderEpoch) -> Self {
        Self {
            config,
            coordinator_epoch,
            transactions: BTreeMap::new(),
            timers: Timers::default(),
            held: BTreeMap::new(),
            markers: BTreeMap::new(),
            next_serial: 0,
            untaken: Vec::new(),
            taker: None,
            last_examined: None,
            deletion_time: None,
            aborts: Vec::new(),
        }
    }

    /// Moves an id to the state `written`, if any, and then decides `requests` in order. All records go into one decision,
    /// so that completing one transaction and beginning the next share a round of replication.
    fn advance(
        &mut self,
        id: String,
        mut written: Option<TransactionMetadata>,
        requests: Vec<(Token, TransactionRequest)>,
        now: Now,
    ) -> Decision<Self> {
        let mut records: Vec<_> = written.iter().map(|metadata| record::encode(&id, Some(metadata))).collect();
        let mut replies = Vec::new();
        let mut abort = None;
        for (token, request) in requests {
            let current = written.as_ref().or_else(|| self.transactions.get(&id));
            let was_ongoing = current.is_some_and(|current| current.state == TransactionState::Ongoing);
            let Transition { next, response } = match transitions::decide(current, &request, now.wall_clock) {
                Ok(transition) => transition,
                Err(error) => {
                    replies.push(Reply { token, outcome: Err(error) });
                    continue;
                }
            };
            if let Some(next) = next {
                let is_new_producer = matches!(request, TransactionRequest::Init { expected: None, .. });
                if let Some(open) = current.filter(|_| was_ongoing && is_new_producer) {
                    let transactional_id = id.clone();
                    let transaction = open.clone();
                    abort = Some(Box::new(Abort { transactional_id, transaction, cause: AbortCause::NewProducer }));
                }
                if next.state == TransactionState::Ongoing && !was_ongoing {
                    self.timers.schedule(Timer::TransactionTimeout(id.clone()), timeout_deadline_ms(&next, now));
                }
                records.push(record::encode(&id, Some(&next)));
                written = Some(next);
            }
            match response {
                Some(response) => replies.push(Reply { token, outcome: Ok(response) }),
                None => replies.extend(self.hold(&id, token, request, now)),
            }
        }
        let prepared = written.is_some_and(|written| written.state.is_prepared()).then(|| id.clone());
        let completion = Some(TransactionCompletion { replies, prepared, abort });
        Decision { records, completion, key: Some(id), ..Decision::nothing() }
    }

    /// Returns the refusal if too many requests are held.
    fn hold(
        &mut self,
        id: &str,
        token: Token,
        request: TransactionRequest,
        now: Now,
    ) -> Option<Reply<TransactionResponse>> {
        let held = self.held.entry(id.to_owned()).or_default();
        match held.len() {
            0 => self.timers.schedule(Timer::Hold(id.to_owned()), now.monotonic_ms + MAX_HOLD_MS),
            MAX_HELD_REQUESTS => return Some(Reply { token, outcome: Err(ErrorCode::ConcurrentTransactions) }),
            _ => {}
        }
        held.push((token, request));
        None
    }

    fn queue_markers(&mut self, id: String) {
        let metadata = &self.transactions[&id];
        let marker = EndTxnMarker {
            producer: metadata.producer,
            is_commit: metadata.state == TransactionState::PrepareCommit,
            bumps_epoch: metadata.is_v2,
            coordinator_epoch: self.coordinator_epoch.value(),
            serial: Some(self.next_serial),
        };
        self.next_serial += 1;
        self.untaken.push(PreparedTransaction {
            transactional_id: id.clone(),
            marker,
            partitions: metadata.partitions.clone(),
            needs_producer_id: metadata.has_epoch_overflowed(),
        });
        self.timers.cancel(&Timer::TransactionTimeout(id.clone()));
        self.markers.insert(id, marker);
    }

    fn hand_over(&mut self) -> Option<Reply<TransactionResponse>> {
        let token = self.taker.take_if(|_| !self.untaken.is_empty())?;
        Some(Reply { token, outcome: Ok(TransactionResponse::Prepared(std::mem::take(&mut self.untaken))) })
    }

    fn on_markers_written(
        &mut self,
        token: Token,
        id: String,
        marker: EndTxnMarker,
        new_id: Option<ProducerId>,
        now: Now,
    ) -> Decision<Self> {
        if self.markers.get(&id) != Some(&marker) {
            return reply(token, Ok(TransactionResponse::Done));
        }
        let completed = self.transactions[&id].completed(new_id, now.wall_clock);
        self.timers.cancel(&Timer::Hold(id.clone()));
        let held = self.held.remove(&id).unwrap_or_default();
        let mut decision = self.advance(id, Some(completed), held, now);
        let completion = decision.completion.as_mut().expect("advancing waits for replication");
        completion.replies.push(Reply { token, outcome: Ok(TransactionResponse::Done) });
        decision
    }

    fn abort_timed_out(&mut self, id: String, now: Now) -> Decision<Self> {
        let ongoing = self.transactions.get(&id).filter(|metadata| metadata.state == TransactionState::Ongoing);
        let Some(ongoing) = ongoing.filter(|_| !mutation::is_off("txn-timeout")) else { return Decision::nothing() };
        let fenced = ongoing.fenced(now.wall_clock);
        let abort = Abort { transactional_id: id.clone(), transaction: ongoing.clone(), cause: AbortCause::Timeout };
        self.timers.schedule(Timer::TransactionTimeout(id.clone()), now.monotonic_ms + ABORT_RETRY_MS);
        let mut decision = self.advance(id, Some(fenced), vec![], now);
        decision.completion.as_mut().expect("advancing waits for replication").abort = Some(Box::new(abort));
        decision
    }

    /// One round. The next is due at once unless this one reaches the last id.
    fn expire_ids(&mut self, now: Now) -> Decision<Self> {
        let start = self.last_examined.take().map_or(Bound::Unbounded, Bound::Excluded);
        let round = self.transactions.range((start, Bound::Unbounded)).take(IDS_PER_ROUND);
        self.last_examined = round.clone().nth(IDS_PER_ROUND - 1).map(|(id, _)| id.clone());
        if self.last_examined.is_some() {
            self.timers.schedule(Timer::IdExpiration, now.monotonic_ms);
        } else if let pause_ms @ 1.. = self.config.expiration_interval_ms {
            self.timers.schedule(Timer::IdExpiration, now.monotonic_ms + u64::from(pause_ms.unsigned_abs()));
        }
        let deletion_time = self.deletion_time.unwrap_or(now.wall_clock);
        let expired = round.filter(|(_, metadata)| {
            let idle_ms = deletion_time.value().saturating_sub(metadata.last_update.value());
            let is_open = metadata.state == TransactionState::Ongoing || metadata.state.is_prepared();
            !is_open && idle_ms >= i64::from(self.config.id_expiration_ms)
        });
        Decision { records: expired.map(|(id, _)| record::encode(id, None)).collect(), ..Decision::nothing() }
    }

    fn list(&self, filter: &TransactionFilter, now: Now) -> TransactionResponse {
        let matching = self.transactions.iter().filter(|(id, metadata)| filter.matches(id, metadata, now.wall_clock));
        let listed = matching.map(|(id, metadata)| {
            make!(ListedTransaction {
                transactional_id: id.as_str().into(),
                producer_id: metadata.producer.id.value(),
                transaction_state: metadata.state.name().into(),
            })
        });
        TransactionResponse::Listed(listed.collect())
    }
}

impl TransactionConfig {
    /// Refuses a request that is invalid in every state.
    pub fn validate(&self, transactional_id: &str, request: &TransactionRequest) -> Result<(), ErrorCode> {
        match request {
            _ if !(1..=MAX_STRING_LENGTH).contains(&transactional_id.len()) => Err(ErrorCode::InvalidRequest),
            TransactionRequest::Init { timeout_ms, .. } if !(1..=self.max_timeout_ms).contains(timeout_ms) => {
                Err(ErrorCode::InvalidTransactionTimeout)
            }
            _ => Ok(()),
        }
    }
}

/// The start may be from another broker's clock. Even if that is ahead, no more than the whole timeout remains.
fn timeout_deadline_ms(metadata: &TransactionMetadata, now: Now) -> u64 {
    let elapsed_ms = now.wall_clock.value().saturating_sub(metadata.start.value()).max(0);
    let timeout_ms = i64::from(metadata.timeout_ms);
    let limit_ms = timeout_ms + (timeout_ms / 4).min(MAX_GRACE_MS);
    now.monotonic_ms + u64::try_from(limit_ms.saturating_sub(elapsed_ms)).unwrap_or(0)
}

fn reply(token: Token, outcome: Outcome<TransactionResponse>) -> Decision<TransactionCoordinator> {
    Decision { replies: vec![Reply { token, outcome }], ..Decision::nothing() }
}

fn refuse(
    requests: impl IntoIterator<Item = (Token, TransactionRequest)>,
    error: ErrorCode,
) -> Vec<Reply<TransactionResponse>> {
    requests.into_iter().map(|(token, _)| Reply { token, outcome: Err(error) }).collect()
}
