//! The producer's queue for one partition: it batches records, assigns sequence numbers, and retries batches.
//!
//! Owns no socket or clock. `T` is the caller's handle for a record, returned with the record's outcome.
//!
//! Invariants:
//! - Batches are kept in sequence order. A batch is sent only after all earlier ones were sent.
//! - An idempotent batch keeps its sequence number unless a broker rejects it because its predecessor is missing. If
//!   any attempt may have been written, or may still reach a broker after its predecessor and be accepted, the number
//!   never changes: the batch could be written twice.
//! - At most one batch is in flight until the first acknowledgement. A broker without state for the producer accepts
//!   any first sequence number (KIP-360), so it could accept the second batch after rejecting the first.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use vltava_protocol::batch::{self, BatchBuilder, stamp};
use vltava_types::{Backoff, ErrorCode, ProducerEpoch, ProducerIdAndEpoch, Sequence, TimestampMs};

use super::step::{BatchFacts, Outcome, Step, Written, next_step};
use super::{ProduceError, Rules};
use crate::MAX_UNCOMPRESSED_BYTES;

/// Milliseconds on the producer's monotonic clock.
pub type Millis = u64;

/// Identifies one attempt to send a batch, so that a late response is not mistaken for that of another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt(pub u64);

/// A batch to send now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToSend {
    pub attempt: Attempt,
    pub bytes: Bytes,
}

/// Records whose outcome is known.
#[derive(Debug, PartialEq, Eq)]
pub struct Completed<T> {
    pub waiting: Vec<T>,
    pub result: Result<Written, ProduceError>,
}

/// The borrowed fields of a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordFields<'a> {
    pub timestamp: TimestampMs,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [batch::RecordHeader],
}

impl RecordFields<'_> {
    /// An upper bound on the record's size in a batch.
    #[must_use]
    pub fn size_bound(&self) -> usize {
        let headers: usize =
            self.headers.iter().map(|h| 10 + h.key.len() + h.value.as_ref().map_or(0, Bytes::len)).sum();
        BatchBuilder::record_size_bound(self.key, self.value, &[]) + headers
    }
}

#[derive(Debug)]
pub struct PartitionQueue<T> {
    /// Each partition has its own epoch, as on the brokers.
    identity: Option<ProducerIdAndEpoch>,
    is_transactional: bool,
    /// The next epoch may belong to another producer, so the queue must not take it.
    has_fixed_epoch: bool,
    next_sequence: i32,
    /// Whether a batch was acknowledged under the current producer id and epoch.
    is_known: bool,
    /// Batches with a sequence number. Each was sent at least once, or is about to be.
    sequenced: VecDeque<SequencedBatch<T>>,
    /// Full batches without a sequence number.
    full: VecDeque<PendingBatch<T>>,
    /// The batch that accepts new records.
    open: Option<PendingBatch<T>>,
    /// Set by [`Step::BumpEpoch`]. The epoch is bumped once no batch is in flight.
    must_bump_epoch: bool,
    retry_at: Millis,
    next_attempt: u64,
}

#[derive(Debug)]
struct PendingBatch<T> {
    builder: BatchBuilder,
    waiting: Vec<T>,
    created: Millis,
    /// A flush waits for this batch, so it ignores `linger.ms`.
    is_urgent: bool,
}

#[derive(Debug)]
struct SequencedBatch<T> {
    bytes: Bytes,
    base_sequence: i32,
    waiting: Vec<T>,
    created: Millis,
    attempts: u32,
    in_flight: Option<InFlight>,
    /// An attempt got no response, or an error that does not rule out a write. This is never cleared, because a request
    /// can be delayed in the network for any length of time.
    may_be_written: bool,
    last_refusal: Option<ErrorCode>,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    attempt: Attempt,
    broker: i32,
}

impl<T> Default for PartitionQueue<T> {
    fn default() -> Self {
        Self {
            identity: None,
            is_transactional: false,
            has_fixed_epoch: false,
            next_sequence: 0,
            is_known: false,
            sequenced: VecDeque::new(),
            full: VecDeque::new(),
            open: None,
            must_bump_epoch: false,
            retry_at: 0,
            next_attempt: 0,
        }
    }
}

impl<T> PartitionQueue<T> {
    pub fn new(is_transactional: bool, has_fixed_epoch: bool) -> Self {
        Self { is_transactional, has_fixed_epoch, ..Self::default() }
    }

    /// The next batch takes the producer's new epoch and sequence 0. Attempts keep counting, since responses to discarded
    /// batches may still arrive.
    pub fn restart_sequence(&mut self) {
        assert!(self.is_empty(), "a transaction ends only after its batches");
        *self = Self { next_attempt: self.next_attempt, ..Self::new(self.is_transactional, self.has_fixed_epoch) };
    }

    /// Adds a record to the open batch, or to a new one. Returns whether the sender must be woken.
    pub fn append(&mut self, rules: &Rules, record: &RecordFields<'_>, waiting: T, now: Millis) -> bool {
        let size = record.size_bound();
        let fits = |open: &PendingBatch<T>| open.builder.uncompressed_size() + size <= rules.batch_size;
        let mut must_wake = false;
        if let Some(open) = self.open.take_if(|open| !fits(open)) {
            self.full.push_back(open);
            must_wake = true;
        }
        let open = self.open.get_or_insert_with(|| {
            must_wake = true;
            let builder = empty_batch(rules, self.is_transactional);
            PendingBatch { builder, waiting: Vec::new(), created: now, is_urgent: false }
        });
        open.builder.append_record(record.timestamp, record.key, record.value, record.headers);
        open.waiting.push(waiting);
        must_wake
    }

    /// Returns the next batch to send to `broker`, the partition's leader. Call it until it returns `None`. The
    /// partition adopts the producer's `identity` if it has none yet. With `ignore_linger`, batches ignore `linger.ms`.
    pub fn send(
        &mut self,
        rules: &Rules,
        broker: i32,
        identity: Option<ProducerIdAndEpoch>,
        ignore_linger: bool,
        now: Millis,
    ) -> Option<ToSend> {
        if self.must_bump_epoch && !self.bump_epoch(identity) {
            return None;
        }
        if now < self.retry_at || self.sequenced.iter().any(|b| b.in_flight.is_some_and(|sent| sent.broker != broker)) {
            return None;
        }
        if rules.is_idempotent && !self.is_known && self.sequenced.iter().any(|batch| batch.in_flight.is_some()) {
            return None;
        }
        let index = match self.sequenced.iter().position(|batch| batch.in_flight.is_none()) {
            Some(index) => index,
            None if self.sequenced.len() < rules.batches_in_flight => {
                if rules.is_idempotent && self.identity.is_none() {
                    self.identity = Some(identity?);
                    self.next_sequence = 0;
                }
                self.sequence_next(rules, ignore_linger, now)?;
                self.sequenced.len() - 1
            }
            None => return None,
        };
        let attempt = Attempt(self.next_attempt);
        self.next_attempt += 1;
        let batch = &mut self.sequenced[index];
        batch.attempts += 1;
        batch.in_flight = Some(InFlight { attempt, broker });
        Some(ToSend { attempt, bytes: batch.bytes.clone() })
    }

    /// Applies the outcome of an attempt. Ignores an attempt that has expired or was abandoned.
    pub fn on_outcome(
        &mut self,
        rules: &Rules,
        attempt: Attempt,
        outcome: Outcome,
        now: Millis,
    ) -> Option<Completed<T>> {
        let index = self.sequenced.iter().position(|b| b.in_flight.is_some_and(|sent| sent.attempt == attempt))?;
        let batch = &mut self.sequenced[index];
        batch.in_flight = None;
        batch.may_be_written |= outcome.may_be_written();
        let facts = BatchFacts {
            may_be_written: batch.may_be_written,
            is_idempotent: rules.is_idempotent,
            is_first: index == 0,
            has_one_record: batch.waiting.len() == 1,
            has_retries_left: batch.attempts <= rules.retries,
        };
        if let Outcome::Refused(code) = outcome {
            batch.last_refusal = Some(code);
        }
        let result = match next_step(outcome, facts) {
            Step::Done(written) => {
                self.is_known = true;
                Ok(written)
            }
            Step::Retry => {
                let [first, max] = [rules.retry_backoff_ms, rules.retry_backoff_max_ms].map(Duration::from_millis);
                let backoff = Backoff::new(first, max).after(batch.attempts.max(1));
                self.retry_at = self.retry_at.max(now + backoff.as_millis() as u64);
                return None;
            }
            Step::BumpEpoch if !self.has_fixed_epoch => {
                self.must_bump_epoch = true;
                return None;
            }
            Step::Split => {
                self.split(rules, index);
                return None;
            }
            Step::Unknown => Err(ProduceError::NoAnswer),
            Step::Fail | Step::BumpEpoch => Err(match outcome {
                Outcome::Refused(code) => ProduceError::Refused(code),
                Outcome::Written(_) | Outcome::NoResponse => ProduceError::NoAnswer,
            }),
        };
        let batch = self.sequenced.remove(index).expect("found above");
        // Without a new epoch, only this closes the gap that a refused batch leaves. A transaction is aborted instead.
        let is_last = advance(batch.base_sequence, batch.waiting.len()) == self.next_sequence;
        if self.has_fixed_epoch && !self.is_transactional && result.is_err() && !batch.may_be_written && is_last {
            self.next_sequence = batch.base_sequence;
        }
        Some(Completed { waiting: batch.waiting, result })
    }

    /// Fails the batches that are older than `delivery.timeout.ms`. An expired batch that was sent may have been
    /// written. Its successors keep their sequence numbers, and the broker reports a gap if there is one.
    pub fn expire(&mut self, rules: &Rules, now: Millis) -> Vec<Completed<T>> {
        let is_late = |created: Millis| created + rules.delivery_timeout_ms <= now;
        let mut expired = Vec::new();
        while self.sequenced.front().is_some_and(|batch| is_late(batch.created)) {
            let batch = self.sequenced.pop_front().expect("seen above");
            let last_refusal = batch.last_refusal;
            expired.push((batch.waiting, last_refusal));
        }
        while self.full.front().is_some_and(|batch| is_late(batch.created)) {
            expired.push((self.full.pop_front().expect("seen above").waiting, None));
        }
        expired.extend(self.open.take_if(|open| is_late(open.created)).map(|open| (open.waiting, None)));
        let error = |last_refusal| ProduceError::TimedOut { after_ms: rules.delivery_timeout_ms, last_refusal };
        expired.into_iter().map(|(waiting, refusal)| Completed { waiting, result: Err(error(refusal)) }).collect()
    }

    /// Handles a leader change. Idempotent batches in flight to the former leader are resent immediately, because the
    /// new leader detects duplicates. Other batches wait for their responses.
    pub fn on_new_leader(&mut self, rules: &Rules, leader: i32) {
        self.retry_at = 0;
        if rules.is_idempotent {
            for batch in &mut self.sequenced {
                batch.may_be_written |= batch.in_flight.take_if(|sent| sent.broker != leader).is_some();
            }
        }
    }

    /// Fails all batches immediately.
    pub fn abort(&mut self, error: &ProduceError) -> Vec<Completed<T>> {
        let sequenced = self.sequenced.drain(..).map(|batch| batch.waiting);
        let rest = self.full.drain(..).chain(self.open.take()).map(|batch| batch.waiting);
        sequenced.chain(rest).map(|waiting| Completed { waiting, result: Err(error.clone()) }).collect()
    }

    /// Makes the open batch ready to send, regardless of `linger.ms`.
    pub fn make_urgent(&mut self) {
        if let Some(open) = &mut self.open {
            open.is_urgent = true;
        }
    }

    /// The next time after `now` at which a backoff, linger time or delivery timeout ends.
    #[must_use]
    pub fn next_event(&self, rules: &Rules, now: Millis) -> Option<Millis> {
        let expiry = |created: Millis| created + rules.delivery_timeout_ms;
        let open = self.open.as_ref();
        let events = [
            self.sequenced.iter().any(|batch| batch.in_flight.is_none()).then_some(self.retry_at),
            open.map(|open| open.created + rules.linger_ms),
            self.sequenced.front().map(|batch| expiry(batch.created)),
            self.full.front().map(|batch| expiry(batch.created)),
            open.map(|open| expiry(open.created)),
        ];
        events.into_iter().flatten().filter(|at| now < *at).min()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sequenced.is_empty() && self.full.is_empty() && self.open.is_none()
    }

    /// Whether the queue needs a new producer id: it has none, or its epoch is exhausted and `producer` has the same
    /// id.
    #[must_use]
    pub fn needs_identity(&self, producer: Option<ProducerIdAndEpoch>) -> bool {
        match (self.identity, producer) {
            (None, None) => !self.is_empty(),
            (None, Some(_)) => false,
            (Some(own), producer) => {
                let is_exhausted = self.must_bump_epoch && own.epoch.0 == i16::MAX;
                is_exhausted && producer.is_none_or(|producer| producer.id == own.id)
            }
        }
    }

    fn sequence_next(&mut self, rules: &Rules, ignore_linger: bool, now: Millis) -> Option<()> {
        let is_ready = |open: &mut PendingBatch<T>| {
            ignore_linger
                || open.is_urgent
                || open.created + rules.linger_ms <= now
                || open.builder.uncompressed_size() >= rules.batch_size
        };
        let next = match self.full.pop_front() {
            Some(full) => full,
            None => self.open.take_if(is_ready)?,
        };
        let base_sequence = self.next_sequence;
        self.next_sequence = advance(base_sequence, next.waiting.len());
        let builder = match self.identity {
            Some(identity) => next.builder.producer(identity.id, identity.epoch, Sequence(base_sequence)),
            None => next.builder,
        };
        self.sequenced.push_back(SequencedBatch {
            bytes: builder.build(),
            base_sequence,
            waiting: next.waiting,
            created: next.created,
            attempts: 0,
            in_flight: None,
            may_be_written: false,
            last_refusal: None,
        });
        Some(())
    }

    /// Bumps the epoch and reassigns all sequence numbers from 0. If the epoch is exhausted, switches to the `fresh`
    /// producer id. Returns false while a batch is in flight or no new producer id is available.
    fn bump_epoch(&mut self, fresh: Option<ProducerIdAndEpoch>) -> bool {
        if self.sequenced.iter().any(|batch| batch.in_flight.is_some()) {
            return false;
        }
        let next = match self.identity {
            Some(ProducerIdAndEpoch { id, epoch }) if epoch.0 < i16::MAX => {
                Some(ProducerIdAndEpoch { id, epoch: ProducerEpoch(epoch.0 + 1) })
            }
            exhausted => fresh.filter(|fresh| exhausted.is_none_or(|exhausted| exhausted.id != fresh.id)),
        };
        let Some(identity) = next else { return false };
        self.identity = next;
        self.must_bump_epoch = false;
        self.is_known = false;
        self.next_sequence = 0;
        for batch in &mut self.sequenced {
            batch.base_sequence = self.next_sequence;
            self.next_sequence = advance(self.next_sequence, batch.waiting.len());
            let mut bytes = BytesMut::from(&batch.bytes[..]);
            stamp::set_producer(&mut bytes, identity.id, identity.epoch, Sequence(batch.base_sequence));
            batch.bytes = bytes.freeze();
        }
        true
    }

    /// Splits a batch in two. The records keep their sequence numbers.
    fn split(&mut self, rules: &Rules, index: usize) {
        let batch = &mut self.sequenced[index];
        let records = batch::records(&batch.bytes, MAX_UNCOMPRESSED_BYTES)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .expect("a batch that this producer built can be decoded");
        let middle = records.len() / 2;
        let (first, second) = records.split_at(middle);
        let mut tokens = std::mem::take(&mut batch.waiting);
        let second_tokens = tokens.split_off(middle);
        let created = batch.created;
        let base_sequence = batch.base_sequence;
        let attempts = batch.attempts;
        let may_be_written = batch.may_be_written;
        let half = |records: &[batch::Record], waiting: Vec<T>, base_sequence: i32| {
            let mut builder = empty_batch(rules, self.is_transactional);
            if let Some(identity) = self.identity {
                builder = builder.producer(identity.id, identity.epoch, Sequence(base_sequence));
            }
            for record in records {
                builder.append_record(
                    record.timestamp,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &record.headers,
                );
            }
            let bytes = builder.build();
            SequencedBatch {
                bytes,
                base_sequence,
                waiting,
                created,
                attempts,
                in_flight: None,
                may_be_written,
                last_refusal: None,
            }
        };
        let second = half(second, second_tokens, advance(base_sequence, middle));
        self.sequenced[index] = half(first, tokens, base_sequence);
        self.sequenced.insert(index + 1, second);
    }
}

fn empty_batch(rules: &Rules, is_transactional: bool) -> BatchBuilder {
    let builder = BatchBuilder::new().compression(rules.compression).compression_level(rules.compression_level);
    if is_transactional { builder.transactional() } else { builder }
}

/// The sequence number after `count` more records. It wraps from `i32::MAX` to 0.
fn advance(sequence: i32, count: usize) -> i32 {
    let sum = i64::from(sequence) + count as i64;
    (sum % (i64::from(i32::MAX) + 1)) as i32
}

#[cfg(test)]
mod tests;
