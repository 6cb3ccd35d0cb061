//! The expected contents of a log, and the states that are allowed after a crash.

use bytes::Bytes;
use vltava_host::random::Generator;
use vltava_protocol::batch::{BatchBuilder, BatchHeader, Record, records};
use vltava_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

/// A batch as it is stored.
#[derive(Clone, Debug)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
    pub records: Vec<Record>,
    /// The batch was below the log start during a compaction, so the test could not observe what happened to it.
    pub may_be_cleaned: bool,
}

impl Batch {
    pub fn of(bytes: Bytes) -> Self {
        let header = BatchHeader::parse(&bytes).expect("a batch");
        let records = records(&bytes, 1 << 20).expect("a valid batch");
        let records = records.map(|record| record.expect("a valid record")).collect();
        Self { header, bytes, records, may_be_cleaned: false }
    }

    pub fn base(&self) -> i64 {
        self.header.base_offset.value()
    }

    /// Exclusive.
    pub fn end(&self) -> i64 {
        self.header.next_offset().value()
    }
}

/// The expected state of one log.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// All batches that were appended and not truncated, oldest first. Those below the log start may have been deleted,
    /// and may reappear after a crash.
    pub batches: Vec<Batch>,
    pub start: i64,
    pub end: i64,
    /// The log has reported everything below this offset as durable.
    pub durable_end: i64,
    /// The log start offset in the checkpoint on disk.
    pub durable_start: i64,
    /// The largest high watermark that may be in the checkpoint.
    pub checkpointed_high_watermark: i64,
    /// The highest leader epoch so far.
    pub epoch: i32,
    /// How far the epoch of new batches is behind `epoch`. After a truncation, the new leader may send older epochs.
    pub epoch_lag: i32,
    /// Whether records have keys and some are tombstones.
    pub is_compacted: bool,
    /// Whether a compacted segment has replaced others.
    pub was_compacted: bool,
    /// Indexed by producer id minus one.
    pub next_sequences: [i32; PRODUCERS],
}

const PRODUCERS: usize = 3;

impl Model {
    /// Generates `count` batches from offset `base`, adds them to the model, and returns their bytes.
    pub fn append(&mut self, random: &mut Generator, base: i64, count: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut base = base;
        for _ in 0..count {
            let batch = self.draw_batch(random, base);
            base = batch.end();
            bytes.extend_from_slice(&batch.bytes);
            self.end = batch.end();
            self.batches.push(batch);
        }
        bytes
    }

    fn draw_batch(&mut self, random: &mut Generator, base: i64) -> Batch {
        let epoch = LeaderEpoch(self.epoch - self.epoch_lag);
        let mut builder = BatchBuilder::new().base_offset(Offset(base)).leader_epoch(epoch);
        let records = 1 + random.below(6) as i32;
        let producer = random.below(2 * PRODUCERS as u64) as usize;
        if let Some(next) = self.next_sequences.get_mut(producer) {
            let id = ProducerId(producer as i64 + 1);
            builder = builder.producer(id, ProducerEpoch(0), Sequence(*next));
            *next += records;
        }
        for offset in base..base + i64::from(records) {
            // Timestamps mostly increase, as with real clocks.
            let timestamp = 1000 + offset * 10 + random.below(60) as i64;
            let value = vec![b'a' + (offset % 26) as u8; random.below(200) as usize];
            if self.is_compacted {
                let key = [b'a' + random.below(5) as u8];
                let is_tombstone = random.below(5) == 0;
                builder.append(TimestampMs(timestamp), Some(&key), (!is_tombstone).then_some(&value), &[]);
            } else {
                builder.append(TimestampMs(timestamp), None, Some(&value), &[]);
            }
        }
        Batch::of(builder.build())
    }

    /// `first_base` is the base offset of the log's first segment.
    pub fn truncate(&mut self, offset: i64, first_base: i64) {
        if offset >= self.end {
            return;
        }
        self.batches.retain(|batch| batch.end() <= offset);
        let end = self.batches.last().map_or(first_base, |batch| batch.end().max(first_base));
        self.end = end;
        self.start = self.start.min(end);
        self.durable_end = self.durable_end.min(end);
        self.durable_start = self.durable_start.min(end);
        self.checkpointed_high_watermark = self.checkpointed_high_watermark.min(end);
        self.update_sequences();
    }

    /// Simulates following a new leader, which may replace the truncated records with those of an earlier epoch.
    pub fn follow(&mut self, random: &mut Generator) {
        let last = self.batches.last().map_or(0, |batch| batch.header.partition_leader_epoch.value());
        self.epoch_lag = random.below((self.epoch - last + 1) as u64) as i32;
    }

    pub fn reset(&mut self, offset: i64) {
        self.batches.clear();
        (self.start, self.end, self.durable_end, self.durable_start) = (offset, offset, offset, offset);
        self.checkpointed_high_watermark = self.checkpointed_high_watermark.min(offset);
        self.update_sequences();
    }

    /// The batches that a read from `start` to `end` returns.
    pub fn between(&self, start: i64, end: i64) -> impl Iterator<Item = &Batch> + Clone {
        self.batches.iter().filter(move |batch| batch.end() > start && batch.end() <= end)
    }

    /// A random offset between the log start and the log end, inclusive.
    pub fn draw_offset(&self, random: &mut Generator) -> i64 {
        match random.below(4) {
            0 => self.end,
            // The base offset of a batch, if there is one.
            1 => {
                let batches: Vec<i64> = self.between(self.start, self.end).map(Batch::base).collect();
                let drawn = batches.get(random.below(batches.len().max(1) as u64) as usize);
                drawn.copied().unwrap_or(self.end).max(self.start)
            }
            _ => self.start + random.below((self.end - self.start + 1) as u64) as i64,
        }
    }

    /// Sets each producer's next sequence number from its last remaining batch.
    pub fn update_sequences(&mut self) {
        self.next_sequences = [0; PRODUCERS];
        for batch in &self.batches {
            let producer = usize::try_from(batch.header.producer_id.value() - 1).ok();
            if let Some(next) = producer.and_then(|producer| self.next_sequences.get_mut(producer)) {
                *next = batch.header.last_sequence().value() + 1;
            }
        }
    }
}

/// The states that a log may be in after a crash, including one in the middle of an operation.
#[derive(Clone, Debug)]
pub struct Allowed {
    /// From its start offset on, the log holds a prefix of this model's batches.
    pub model: Model,
    /// The lowest allowed log end offset.
    pub min_end: i64,
    /// The lowest and highest allowed log start offset.
    pub starts: (i64, i64),
    /// The log may be empty, at any offset.
    pub may_be_empty: bool,
    /// The log may not exist.
    pub may_be_missing: bool,
    /// This compaction may or may not have replaced segments.
    pub cleaned_by: Option<Cleaning>,
    /// Recovery may report lost records, because they were removed on purpose.
    pub may_have_lost: bool,
}

impl Allowed {
    /// The states that are allowed when no operation is in progress.
    pub fn after(model: &Model) -> Self {
        Self {
            min_end: model.durable_end,
            starts: (model.durable_start, model.start),
            may_be_empty: false,
            may_be_missing: false,
            cleaned_by: None,
            may_have_lost: model.checkpointed_high_watermark > model.durable_end,
            model: model.clone(),
        }
    }
}

/// The parameters of a compaction that determine what it may remove.
#[derive(Clone, Copy, Debug)]
pub struct Cleaning {
    /// The exclusive end of the cleaned range.
    pub end: i64,
    /// Tombstones whose delete horizon has passed at this time may be removed.
    pub now: i64,
}
