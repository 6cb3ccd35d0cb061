//! Tests of one partition's queue, including a model of a broker that loses requests and responses.

use std::collections::BTreeMap;

use vltava_protocol::batch::{BatchHeader, records};
use vltava_protocol::compression::Compression;
use vltava_types::{Offset, ProducerId};

use super::*;

const IDENTITY: Option<ProducerIdAndEpoch> = Some(ProducerIdAndEpoch { id: ProducerId(7), epoch: ProducerEpoch(0) });

fn rules() -> Rules {
    Rules {
        is_idempotent: true,
        batch_size: 200,
        linger_ms: 5,
        delivery_timeout_ms: 1_000,
        retries: u32::MAX,
        retry_backoff_ms: 10,
        retry_backoff_max_ms: 40,
        batches_in_flight: 5,
        requests_in_flight: 5,
        max_request_size: 1_000_000,
        compression: Compression::None,
        compression_level: None,
    }
}

/// A queue with its settings and a manual clock.
struct Story {
    rules: Rules,
    queue: PartitionQueue<u32>,
    now: Millis,
}

impl Story {
    fn new() -> Self {
        // Start as if a batch had been acknowledged, but with the next sequence number at 0.
        Self { rules: rules(), queue: PartitionQueue { is_known: true, ..PartitionQueue::default() }, now: 0 }
    }

    fn append(&mut self, value: u32) {
        let bytes = value.to_be_bytes();
        let record = RecordFields { timestamp: TimestampMs(1), key: None, value: Some(&bytes), headers: &[] };
        self.queue.append(&self.rules, &record, value, self.now);
    }

    /// One batch of these records.
    fn batch(&mut self, values: &[u32]) {
        for value in values {
            self.append(*value);
        }
        let open = self.queue.open.take().expect("records were appended");
        self.queue.full.push_back(open);
    }

    fn send(&mut self, broker: i32) -> Option<ToSend> {
        self.queue.send(&self.rules, broker, IDENTITY, false, self.now)
    }

    /// Sends all ready batches. Returns their attempts, and `epoch:base_sequence+record_count` for each.
    fn send_all(&mut self, broker: i32) -> (Vec<Attempt>, String) {
        let mut attempts = Vec::new();
        let mut sent = Vec::new();
        while let Some(to_send) = self.send(broker) {
            let header = BatchHeader::parse(&to_send.bytes).expect("a batch");
            sent.push(format!("{}:{}+{}", header.producer_epoch, header.base_sequence, header.record_count));
            attempts.push(to_send.attempt);
        }
        (attempts, sent.join(" "))
    }

    fn answer(&mut self, attempt: Attempt, outcome: Outcome) -> Option<Completed<u32>> {
        self.queue.on_outcome(&self.rules, attempt, outcome, self.now)
    }

    fn refuse(&mut self, attempt: Attempt, code: ErrorCode) -> Option<Completed<u32>> {
        self.answer(attempt, Outcome::Refused(code))
    }
}

fn written(base_offset: i64) -> Outcome {
    Outcome::Written(Written { base_offset: Some(Offset(base_offset)), log_append_time: TimestampMs::NONE })
}

#[test]
fn records_linger_until_the_timeout_a_full_batch_or_a_flush() {
    let mut story = Story::new();
    story.append(1);
    assert!(story.send(1).is_none());
    assert_eq!(story.queue.next_event(&story.rules, story.now), Some(5));
    story.now = 5;
    assert_eq!(story.send_all(1).1, "0:0+1");
    (0..60).for_each(|value| story.append(value));
    assert_eq!(story.send_all(1).1, "0:1+10 0:11+10 0:21+10 0:31+10", "full batches are sent, up to five in flight");
    let mut story = Story::new();
    story.append(1);
    story.queue.make_urgent();
    assert!(story.send(1).is_some());
}

#[test]
fn a_retried_batch_keeps_its_sequence_number_and_precedes_new_batches() {
    let mut story = Story::new();
    story.batch(&[1, 2]);
    story.batch(&[3]);
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "0:0+2 0:2+1");
    story.refuse(attempts[0], ErrorCode::NotLeaderOrFollower);
    story.refuse(attempts[1], ErrorCode::NotLeaderOrFollower);
    story.batch(&[4]);
    assert!(story.send(1).is_none(), "not before the back-off is over");
    story.now += 10;
    assert_eq!(story.send_all(1).1, "0:0+2 0:2+1 0:3+1");
}

#[test]
fn a_permanent_sequence_gap_bumps_the_epoch() {
    let mut story = Story::new();
    story.batch(&[1]);
    story.batch(&[2]);
    story.batch(&[3]);
    let (attempts, _) = story.send_all(1);
    let failed = story.refuse(attempts[0], ErrorCode::InvalidRecord).expect("the error is not retriable");
    assert_eq!(failed.waiting, [1]);
    story.refuse(attempts[1], ErrorCode::OutOfOrderSequenceNumber);
    story.now += 50;
    assert!(story.send(1).is_none(), "the third batch is still in flight in the old epoch");
    story.refuse(attempts[2], ErrorCode::OutOfOrderSequenceNumber);
    story.now += 50;
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "1:0+1", "one batch at a time until the new epoch is acknowledged");
    story.answer(attempts[0], written(0)).expect("done");
    assert_eq!(story.send_all(1).1, "1:1+1");
}

#[test]
fn a_batch_that_may_arrive_late_gets_no_new_sequence_number() {
    let mut story = Story::new();
    story.batch(&[1]);
    story.batch(&[2]);
    story.batch(&[3]);
    let (attempts, _) = story.send_all(1);
    story.answer(attempts[0], Outcome::NoResponse);
    story.answer(attempts[1], Outcome::NoResponse);
    story.refuse(attempts[2], ErrorCode::NotEnoughReplicas);
    story.now = story.rules.delivery_timeout_ms;
    story.queue.sequenced[1].created = story.now;
    story.queue.sequenced[2].created = story.now;
    assert_eq!(story.queue.expire(&story.rules, story.now).len(), 1);
    let (again, sent) = story.send_all(1);
    assert_eq!(sent, "0:1+1 0:2+1");
    let given_up = story.refuse(again[0], ErrorCode::OutOfOrderSequenceNumber).expect("its outcome stays unknown");
    assert_eq!((given_up.waiting, given_up.result), (vec![2], Err(ProduceError::NoAnswer)));
    assert!(story.refuse(again[1], ErrorCode::OutOfOrderSequenceNumber).is_none());
    assert_eq!(story.send_all(1).1, "1:0+1", "the third was refused each time");
}

#[test]
fn a_broker_that_does_not_know_the_producer_gets_one_batch_at_a_time() {
    let mut story = Story::new();
    story.queue.is_known = false;
    story.batch(&[1]);
    story.batch(&[2]);
    story.batch(&[3]);
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "0:0+1", "the broker would accept any first sequence number, including the second batch's");
    story.refuse(attempts[0], ErrorCode::NotLeaderOrFollower);
    story.now += 50;
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "0:0+1");
    story.answer(attempts[0], written(0)).expect("done");
    assert_eq!(story.send_all(1).1, "0:1+1 0:2+1");
}

#[test]
fn a_batch_that_a_replaced_leader_may_have_written_gets_no_second_number() {
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::NotEnoughReplicasAfterAppend, ErrorCode::RequestTimedOut] {
        let mut story = Story::new();
        story.batch(&[1]);
        let (attempts, _) = story.send_all(1);
        story.refuse(attempts[0], code);
        story.now += 50;
        let (again, _) = story.send_all(2);
        let given_up = story.refuse(again[0], ErrorCode::OutOfOrderSequenceNumber).expect("its outcome stays unknown");
        assert_eq!(given_up.result, Err(ProduceError::NoAnswer), "after {code}");
    }
}

#[test]
fn a_gap_before_a_later_batch_waits_for_the_predecessor() {
    let mut story = Story::new();
    story.batch(&[1]);
    story.batch(&[2]);
    let (attempts, _) = story.send_all(1);
    story.refuse(attempts[0], ErrorCode::NotEnoughReplicas);
    story.refuse(attempts[1], ErrorCode::OutOfOrderSequenceNumber);
    story.now += 50;
    assert_eq!(story.send_all(1).1, "0:0+1 0:1+1");
}

#[test]
fn batches_in_flight_to_a_former_leader_are_resent_to_the_new_one() {
    let mut story = Story::new();
    story.batch(&[1]);
    let (old, _) = story.send_all(1);
    assert!(story.send(2).is_none(), "batches are never in flight to two brokers");
    story.queue.on_new_leader(&story.rules, 2);
    let (new, sent) = story.send_all(2);
    assert_eq!(sent, "0:0+1");
    assert!(story.answer(old[0], written(5)).is_none(), "the old attempt was abandoned");
    assert_eq!(story.answer(new[0], written(6)).expect("done").waiting, [1]);
}

#[test]
fn without_idempotence_a_resend_waits_for_the_former_leader() {
    let mut story = Story::new();
    story.rules.is_idempotent = false;
    story.rules.batches_in_flight = 1;
    story.batch(&[1]);
    story.batch(&[2]);
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "-1:-1+1");
    story.queue.on_new_leader(&story.rules, 2);
    assert!(story.send(2).is_none());
    story.answer(attempts[0], Outcome::NoResponse);
    story.now += 10;
    assert_eq!(story.send_all(2).1, "-1:-1+1", "the same one again");
}

#[test]
fn a_split_batch_keeps_its_sequence_numbers() {
    let mut story = Story::new();
    story.batch(&[1, 2, 3]);
    story.batch(&[4]);
    let (attempts, _) = story.send_all(1);
    assert!(story.refuse(attempts[0], ErrorCode::MessageTooLarge).is_none());
    story.refuse(attempts[1], ErrorCode::OutOfOrderSequenceNumber);
    story.now += 50;
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "0:0+1 0:1+2 0:3+1");
    assert_eq!(story.answer(attempts[1], written(1)).expect("done").waiting, [2, 3]);
}

#[test]
fn an_expired_batch_fails_and_its_successors_continue() {
    let mut story = Story::new();
    story.batch(&[1]);
    story.now = 500;
    story.batch(&[2]);
    let (attempts, _) = story.send_all(1);
    story.now = 1_000;
    let expired = story.queue.expire(&story.rules, story.now);
    assert_eq!(expired.len(), 1);
    assert_eq!(expired[0].waiting, [1]);
    assert!(matches!(expired[0].result, Err(ProduceError::TimedOut { .. })));
    assert!(story.answer(attempts[0], written(0)).is_none());
    assert_eq!(story.answer(attempts[1], written(1)).expect("done").waiting, [2]);
}

#[test]
fn an_exhausted_epoch_needs_a_new_producer_id() {
    let mut story = Story::new();
    story.batch(&[1]);
    story.queue.identity = Some(ProducerIdAndEpoch { id: ProducerId(7), epoch: ProducerEpoch(i16::MAX) });
    let (attempts, _) = story.send_all(1);
    story.refuse(attempts[0], ErrorCode::OutOfOrderSequenceNumber);
    story.now += 50;
    assert!(story.send(1).is_none());
    assert!(story.queue.needs_identity(IDENTITY));
    let other = Some(ProducerIdAndEpoch { id: ProducerId(8), epoch: ProducerEpoch(0) });
    assert!(story.queue.send(&story.rules, 1, other, false, story.now).is_some());
}

#[test]
fn sequence_numbers_wrap_to_0() {
    assert_eq!(advance(i32::MAX - 1, 1), i32::MAX);
    assert_eq!(advance(i32::MAX, 1), 0);
    assert_eq!(advance(i32::MAX - 1, 3), 1);
}

/// A model of a leader's log and producer state.
#[derive(Default)]
struct Broker {
    log: Vec<u32>,
    /// While this is false, the broker accepts any first sequence number (KIP-360).
    knows_the_producer: bool,
    epoch: i16,
    next_sequence: i32,
    /// The base sequence and base offset of the last five batches.
    recent: Vec<(i32, i64)>,
}

impl Broker {
    fn produce(&mut self, bytes: &Bytes) -> Outcome {
        let view = batch::batches(bytes).next().expect("a batch").expect("a complete batch");
        view.verify_crc().expect("the CRC is valid, also after an epoch bump");
        let header = view.header;
        if header.producer_epoch.0 < self.epoch {
            return Outcome::Refused(ErrorCode::InvalidProducerEpoch);
        }
        let is_new_epoch = header.producer_epoch.0 > self.epoch;
        if !is_new_epoch
            && let Some((_, offset)) = self.recent.iter().find(|(first, _)| *first == header.base_sequence.0)
        {
            return written(*offset);
        }
        let expected = match is_new_epoch {
            _ if !self.knows_the_producer => header.base_sequence.0,
            true => 0,
            false => self.next_sequence,
        };
        if header.base_sequence.0 != expected {
            return Outcome::Refused(ErrorCode::OutOfOrderSequenceNumber);
        }
        self.knows_the_producer = true;
        if is_new_epoch {
            self.recent.clear();
            self.epoch = header.producer_epoch.0;
        }
        let offset = self.log.len() as i64;
        for record in records(bytes, 1_000).expect("readable") {
            let value = record.expect("readable").value.expect("a value");
            self.log.push(u32::from_be_bytes(value[..].try_into().expect("four bytes")));
        }
        self.next_sequence = header.base_sequence.0 + header.record_count;
        self.recent.push((header.base_sequence.0, offset));
        if self.recent.len() > 5 {
            self.recent.remove(0);
        }
        written(offset)
    }
}

/// Requests are lost, delayed or rejected, responses are lost, leaders change and records expire. Every acknowledged
/// record must be in the log at its offset, without duplicates and in append order.
#[test]
fn random_faults_never_lose_duplicate_or_reorder_acknowledged_records() {
    let mut expirations = 0;
    let mut epoch_bumps = 0;
    let mut unknown_outcomes = 0;
    for seed in 0..400_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut random = move |bound: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % bound
        };
        let mut story = Story::new();
        story.queue.is_known = false;
        story.rules.delivery_timeout_ms = 300;
        let mut broker = Broker::default();
        let mut acknowledged = BTreeMap::new();
        let mut wire: VecDeque<(Attempt, Outcome)> = VecDeque::new();
        let mut late: VecDeque<Bytes> = VecDeque::new();
        let mut leader = 1;
        let mut appended = 0;
        for _ in 0..600 {
            story.now += random(20);
            if random(2) == 0 && appended < 400 {
                story.append(appended);
                appended += 1;
            }
            let expired = story.queue.expire(&story.rules, story.now);
            expirations += expired.len();
            if random(15) == 0 {
                // A failed leader never sends its outstanding responses.
                leader += 1;
                if random(2) == 0 {
                    story.queue.on_new_leader(&story.rules, leader);
                    wire.clear();
                } else {
                    wire.iter_mut().for_each(|(_, outcome)| *outcome = Outcome::NoResponse);
                }
            }
            if let Some(to_send) = story.send(leader) {
                let outcome = match random(12) {
                    0 => Outcome::NoResponse,
                    10 => {
                        late.push_back(to_send.bytes.clone());
                        Outcome::NoResponse
                    }
                    1 => {
                        broker.produce(&to_send.bytes);
                        Outcome::NoResponse
                    }
                    2 => Outcome::Refused(ErrorCode::NotLeaderOrFollower),
                    11 => {
                        broker.produce(&to_send.bytes);
                        Outcome::Refused(ErrorCode::NotLeaderOrFollower)
                    }
                    3 => {
                        broker.produce(&to_send.bytes);
                        Outcome::Refused(ErrorCode::RequestTimedOut)
                    }
                    _ => broker.produce(&to_send.bytes),
                };
                wire.push_back((to_send.attempt, outcome));
            }
            if random(8) == 0
                && let Some(bytes) = late.pop_front()
            {
                broker.produce(&bytes);
            }
            if random(3) > 0
                && let Some((attempt, outcome)) = wire.pop_front()
                && let Some(completed) = story.answer(attempt, outcome)
            {
                let written = match completed.result {
                    Err(ProduceError::NoAnswer) => {
                        unknown_outcomes += 1;
                        continue;
                    }
                    result => result.expect("the model returns no permanent error"),
                };
                let base = written.base_offset.expect("the model returns an offset");
                for (index, value) in completed.waiting.into_iter().enumerate() {
                    acknowledged.insert(value, base.0 as usize + index);
                }
            }
        }
        epoch_bumps += usize::from(broker.epoch > 0);
        assert!(broker.log.is_sorted_by(|a, b| a < b), "seed {seed}: {:?}", broker.log);
        for (value, offset) in acknowledged {
            assert_eq!(broker.log.get(offset), Some(&value), "seed {seed}");
        }
    }
    let counts = (expirations, epoch_bumps, unknown_outcomes);
    assert!(
        counts.0 > 100 && counts.1 > 20 && counts.2 > 20,
        "{counts:?}: too few expiries, epoch bumps or unknown outcomes"
    );
}

#[test]
fn a_sequence_gap_fails_a_transactional_batch_and_a_late_response_does_not_complete_the_next() {
    let mut story = Story::new();
    (story.queue.is_transactional, story.queue.has_fixed_epoch) = (true, true);
    story.batch(&[1]);
    let first = story.send(1).expect("a batch");
    assert!(BatchHeader::parse(&first.bytes).expect("a batch").is_transactional());
    let gap = Outcome::Refused(ErrorCode::OutOfOrderSequenceNumber);
    let completed = story.queue.on_outcome(&story.rules, first.attempt, gap, 0).expect("not renumbered");
    assert_eq!(completed.result, Err(ProduceError::Refused(ErrorCode::OutOfOrderSequenceNumber)));

    story.queue.restart_sequence();
    story.batch(&[2]);
    assert_eq!(story.send_all(1).1, "0:0+1");
    assert_eq!(story.queue.on_outcome(&story.rules, first.attempt, gap, 0), None);
}

#[test]
fn a_fixed_epoch_reuses_the_sequence_of_a_refused_batch_and_fails_at_any_other_gap() {
    let mut story = Story::new();
    story.queue.has_fixed_epoch = true;
    story.batch(&[1, 2]);
    let (attempts, _) = story.send_all(1);
    story.refuse(attempts[0], ErrorCode::InvalidRecord).expect("the error is not retriable");
    story.batch(&[3]);
    story.batch(&[4]);
    let (attempts, sent) = story.send_all(1);
    assert_eq!(sent, "0:0+1 0:1+1");
    story.refuse(attempts[0], ErrorCode::InvalidRecord).expect("the error is not retriable");
    let failed = story.refuse(attempts[1], ErrorCode::OutOfOrderSequenceNumber).expect("the epoch is not bumped");
    assert_eq!(failed.waiting, [4]);
}
