//! Writes the records of each poll.
//!
//! Invariant: between polls, the consumer's positions pass only records that have been written and flushed, or that the
//! user has excluded. The consumer commits those positions, also at a rebalance and when it closes.

use std::collections::BTreeMap;
use std::io::Write as _;

use vltava_client::{Consumer, ConsumerRecord, TopicPartition};

use super::Consume;
use super::output::Output;
use super::range::{Range, Verdict};
use super::schemas::Decoder;
use crate::commands::Outcome;
use crate::console::Console;
use crate::unwritten::give_back;

/// Decoded records can be far larger than the fetch that held them.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

pub struct Printer<'a> {
    pub decoder: Decoder<'a>,
    output: Output,
    /// Of `--max`.
    remaining: u64,
}

/// Consecutive records of a poll, which are written together.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// With the records that are excluded.
    records: usize,
}

impl<'a> Printer<'a> {
    pub fn new(arguments: &'a Consume, console: &Console<'_>) -> Self {
        let remaining = arguments.max.unwrap_or(u64::MAX);
        Self { decoder: Decoder::new(arguments), output: arguments.output(console), remaining }
    }

    pub const fn wants_more(&self) -> bool {
        self.remaining > 0
    }

    /// After a failed write, the whole chunk counts as unwritten, because a part of it may be in a buffer.
    pub async fn print(
        &mut self,
        consumer: &mut Consumer,
        mut unwritten: &[ConsumerRecord],
        ranges: &mut BTreeMap<TopicPartition, Range>,
        console: &mut Console<'_>,
    ) -> Outcome {
        let mut outcome = Ok(());
        while outcome.is_ok() && self.wants_more() && !unwritten.is_empty() {
            let mut chunk = Chunk::default();
            outcome = self.fill(&mut chunk, unwritten, ranges, console).await;
            match console.out.write_all(&chunk.bytes).and_then(|()| console.out.flush()) {
                Ok(()) => unwritten = &unwritten[chunk.records..],
                Err(error) => outcome = Err(error.into()),
            }
        }
        give_back(consumer, unwritten);
        outcome
    }

    /// The chunk ends before a record that cannot be decoded.
    async fn fill(
        &mut self,
        chunk: &mut Chunk,
        records: &[ConsumerRecord],
        ranges: &mut BTreeMap<TopicPartition, Range>,
        console: &mut Console<'_>,
    ) -> Outcome {
        for record in records {
            if !self.wants_more() || chunk.bytes.len() >= MAX_BUFFERED_BYTES {
                break;
            }
            let range = ranges.get_mut(&TopicPartition::new(&*record.topic, record.partition));
            if range.is_none_or(|range| range.on_record(record.offset, record.timestamp) == Verdict::Within)
                && let Some(contents) = self.decoder.select(record, console).await?
            {
                self.remaining -= 1;
                self.output.write(record, &contents, &mut chunk.bytes);
            }
            chunk.records += 1;
        }
        Ok(())
    }
}
