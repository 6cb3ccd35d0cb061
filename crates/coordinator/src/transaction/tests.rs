//! A coordinator on a log in memory, driven by scripts.

mod aborts;
mod properties;
mod records;
mod rounds;
mod stories;

use vltava_types::{PartitionIndex, ProducerIdAndEpoch, TimestampMs};

use super::*;

const ID: &str = "tx";
const TIMEOUT_MS: i32 = 5_000;
const CONFIG: TransactionConfig =
    TransactionConfig { max_timeout_ms: 10_000, id_expiration_ms: 60_000, expiration_interval_ms: 1_000 };
const SHELL: Token = Token(0);
const CLIENT: Token = Token(1);

/// Plays the shell for one transactional id.
struct World {
    coordinator: TransactionCoordinator,
    log: Vec<LogRecord>,
    high_watermark: usize,
    /// Followers acknowledge nothing.
    is_stalled: bool,
    /// The log refuses appends.
    is_refusing: bool,
    waiting: Vec<TransactionCompletion>,
    /// The last transaction that this coordinator handed over.
    prepared: Option<PreparedTransaction>,
    next_producer_id: i64,
    now_ms: u32,
    /// Replies to the client, and hand-overs.
    output: Vec<Outcome<TransactionResponse>>,
}

fn partitions(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    [("t".to_owned(), indexes.into_iter().map(PartitionIndex).collect())].into()
}

fn empty(producer: ProducerIdAndEpoch) -> TransactionMetadata {
    TransactionMetadata {
        producer,
        previous_producer_id: None,
        timeout_ms: TIMEOUT_MS,
        state: TransactionState::Empty,
        partitions: Partitions::new(),
        last_update: TimestampMs(0),
        start: TimestampMs::NONE,
        is_v2: false,
        is_reinitialized: false,
    }
}

impl World {
    /// Producer 1 holds the id, at this epoch.
    fn new(epoch: i16) -> Self {
        let mut world = Self {
            coordinator: TransactionCoordinator::new(CONFIG, LeaderEpoch(0)),
            log: vec![record::encode(ID, Some(&empty(ProducerIdAndEpoch::new(1, epoch))))],
            high_watermark: 1,
            is_stalled: false,
            is_refusing: false,
            waiting: vec![],
            prepared: None,
            next_producer_id: 2,
            now_ms: 0,
            output: vec![],
        };
        world.fail_over();
        world
    }

    /// Runs one command. A producer is written `id/epoch`.
    fn run(&mut self, command: &str) -> Vec<Outcome<TransactionResponse>> {
        let words: Vec<_> = command.split_whitespace().collect();
        match words[0] {
            "stall" => self.is_stalled = true,
            "refuse" => self.is_refusing = true,
            "heal" => {
                (self.is_stalled, self.is_refusing, self.high_watermark) = (false, false, self.log.len());
                self.complete_waiting(Ok(()));
            }
            "replication-timeout" => self.complete_waiting(Err(ErrorCode::RequestTimedOut)),
            "failover" => self.fail_over(),
            "written" => self.report_markers(),
            "wait" => {
                self.now_ms += words[1].parse::<u32>().expect("milliseconds");
                while let Some(decision) = self.coordinator.expire(self.now()) {
                    self.execute(decision);
                }
            }
            _ => {
                let request = self.parse_request(&words);
                self.handle(TransactionEvent::Request { token: CLIENT, transactional_id: ID.to_owned(), request });
            }
        }
        std::mem::take(&mut self.output)
    }

    fn parse_request(&mut self, words: &[&str]) -> TransactionRequest {
        let expected = words.get(1).and_then(|word| word.split_once('/'));
        let expected = expected
            .map(|(id, epoch)| ProducerIdAndEpoch::new(id.parse().expect("an id"), epoch.parse().expect("an epoch")));
        let producer = expected.unwrap_or(ProducerIdAndEpoch::NONE);
        let partitions = partitions(words.iter().filter_map(|word| word.parse().ok()));
        let is_v2 = words.contains(&"v2");
        match words[0] {
            "init" => {
                let unused_id = words.contains(&"with-id").then(|| self.allocate());
                TransactionRequest::Init { timeout_ms: TIMEOUT_MS, expected, unused_id }
            }
            "add" => TransactionRequest::Add { producer, partitions, is_v2 },
            "verify" => TransactionRequest::Verify { producer, partitions },
            "commit" | "abort" => TransactionRequest::End { producer, is_commit: words[0] == "commit", is_v2 },
            "describe" => TransactionRequest::Describe,
            other => panic!("unknown command {other}"),
        }
    }

    fn allocate(&mut self) -> ProducerId {
        self.next_producer_id += 1;
        ProducerId(self.next_producer_id - 1)
    }

    fn report_markers(&mut self) {
        let Some(PreparedTransaction { transactional_id, marker, needs_producer_id, .. }) = self.prepared.clone()
        else {
            return;
        };
        let new_id = needs_producer_id.then(|| self.allocate());
        self.handle(TransactionEvent::MarkersWritten { token: SHELL, transactional_id, marker, new_id });
    }

    /// Loses what is not replicated.
    fn fail_over(&mut self) {
        self.log.truncate(self.high_watermark);
        self.waiting.clear();
        self.prepared = None;
        let epoch = LeaderEpoch(self.coordinator.coordinator_epoch.value() + 1);
        self.coordinator = TransactionCoordinator::new(CONFIG, epoch);
        self.log.iter().for_each(|record| self.coordinator.replay(record).expect("a valid record"));
        let decision = self.coordinator.loaded(self.now());
        self.execute(decision);
        self.handle(TransactionEvent::TakePrepared { token: SHELL });
    }

    fn handle(&mut self, event: TransactionEvent) {
        let decision = self.coordinator.handle(event, self.now());
        self.execute(decision);
    }

    fn execute(&mut self, decision: Decision<TransactionCoordinator>) {
        for Reply { token, outcome } in decision.replies {
            if let Ok(TransactionResponse::Prepared(prepared)) = &outcome {
                self.prepared = prepared.last().cloned();
                self.output.push(outcome);
                self.handle(TransactionEvent::TakePrepared { token: SHELL });
            } else if token == CLIENT {
                self.output.push(outcome);
            }
        }
        if self.is_refusing && !decision.records.is_empty() {
            return self.complete(decision.completion, Err(ErrorCode::NotEnoughReplicas));
        }
        decision.records.iter().for_each(|record| self.coordinator.replay(record).expect("a valid record"));
        self.log.extend(decision.records);
        if self.is_stalled && self.high_watermark < self.log.len() {
            self.waiting.extend(decision.completion);
        } else {
            self.high_watermark = self.log.len();
            self.complete(decision.completion, Ok(()));
        }
    }

    fn complete_waiting(&mut self, result: Outcome<()>) {
        let waiting = std::mem::take(&mut self.waiting);
        self.complete(waiting, result);
    }

    fn complete(&mut self, completions: impl IntoIterator<Item = TransactionCompletion>, result: Outcome<()>) {
        for completion in completions {
            let decision = self.coordinator.complete(completion, result, self.now());
            self.execute(decision);
        }
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.now_ms.into(), wall_clock: TimestampMs(self.now_ms.into()) }
    }
}
