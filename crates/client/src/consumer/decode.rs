//! Decodes the record batches of a Fetch response.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use vltava_protocol::batch::{self, ControlKind, RecordError, RecordHeader, TimestampType};
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use super::IsolationLevel;
use crate::MAX_UNCOMPRESSED_BYTES;

/// Decoding pauses after the batch that reaches this number.
const RECORDS_PER_STEP: usize = 500;

/// A record that a consumer has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub timestamp: TimestampMs,
    pub timestamp_type: TimestampType,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
}

/// A transaction that was aborted, by its producer and its first offset in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Aborted {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
}

/// Bounds what a step decompresses, unless one batch is larger.
const BYTES_PER_STEP: usize = 1 << 20;

pub(crate) fn payload_size(key: Option<&Bytes>, value: Option<&Bytes>) -> usize {
    key.map_or(0, Bytes::len) + value.map_or(0, Bytes::len)
}

/// The result of one decoding step.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    pub(crate) records: Vec<ConsumerRecord>,
    /// The offset after the last complete batch.
    pub(crate) next_offset: Option<Offset>,
    /// The leader epoch and base offset of each batch whose epoch differs from the one before.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
}

/// Decodes the fetched records at or after `from`. It works a few batches at a time, because decoded records take
/// several times the memory of their bytes. It skips control records, and under `ReadCommitted` the records of aborted
/// transactions. It also skips a partial last batch, which the next fetch returns in full.
pub(crate) struct Decoder {
    topic: Arc<str>,
    partition: i32,
    /// The batches that are not decoded yet.
    bytes: Bytes,
    from: Offset,
    isolation_level: IsolationLevel,
    /// The aborted transactions that the decoder has not reached yet, in descending order of first offset.
    aborted: Vec<Aborted>,
    aborting: BTreeSet<i64>,
}

impl Decoder {
    pub(crate) fn new(
        topic: &Arc<str>,
        partition: i32,
        bytes: Bytes,
        from: Offset,
        isolation_level: IsolationLevel,
        mut aborted: Vec<Aborted>,
    ) -> Self {
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { topic: Arc::clone(topic), partition, bytes, from, isolation_level, aborted, aborting: BTreeSet::new() }
    }

    /// Decodes the next complete batches. The result has no records only at the end. An error ends the decoding.
    pub(crate) fn decode(&mut self) -> Result<Decoded, RecordError> {
        let bytes = std::mem::take(&mut self.bytes);
        let mut decoded = Decoded::default();
        let mut position = 0;
        let mut payload_bytes = 0;
        for view in batch::batches(&bytes) {
            let Ok(view) = view else { break };
            if decoded.records.len() >= RECORDS_PER_STEP || payload_bytes >= BYTES_PER_STEP {
                self.bytes = bytes.slice(position..);
                break;
            }
            let size = view.bytes.len();
            view.verify_crc()?;
            let header = view.header;
            let batch = bytes.slice(position..position + size);
            position += size;
            decoded.next_offset = decoded.next_offset.max(Some(header.next_offset()));
            if decoded.epochs.last().is_none_or(|(epoch, _)| *epoch != header.partition_leader_epoch) {
                decoded.epochs.push((header.partition_leader_epoch, header.base_offset));
            }
            while let Some(next) = self.aborted.pop_if(|next| next.first_offset <= header.last_offset().0) {
                self.aborting.insert(next.producer_id);
            }
            if header.is_control() {
                let mut records = batch::records(&batch, MAX_UNCOMPRESSED_BYTES)?;
                let kind = records.next().transpose()?.and_then(|record| ControlKind::from_key(&record.key?));
                if kind == Some(ControlKind::Abort) {
                    self.aborting.remove(&header.producer_id.0);
                }
                continue;
            }
            if self.isolation_level == IsolationLevel::ReadCommitted
                && header.is_transactional()
                && self.aborting.contains(&header.producer_id.0)
            {
                continue;
            }
            for record in batch::records(&batch, MAX_UNCOMPRESSED_BYTES)? {
                let record = record?;
                if record.offset >= self.from {
                    payload_bytes += payload_size(record.key.as_ref(), record.value.as_ref());
                    decoded.records.push(ConsumerRecord {
                        topic: Arc::clone(&self.topic),
                        partition: self.partition,
                        offset: record.offset,
                        leader_epoch: header.partition_leader_epoch,
                        timestamp: record.timestamp,
                        timestamp_type: header.timestamp_type(),
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    });
                }
            }
        }
        Ok(decoded)
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::batch::BatchBuilder;
    use vltava_types::{ProducerEpoch, ProducerId, Sequence};

    use super::*;

    /// A transactional batch of `count` records, or a transaction marker.
    fn batch(base_offset: i64, producer: i64, count: usize, marker: Option<ControlKind>) -> Bytes {
        let mut builder = BatchBuilder::new()
            .base_offset(Offset(base_offset))
            .producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
            .transactional();
        if let Some(kind) = marker {
            builder = builder.control();
            builder.append_control(TimestampMs(1), kind, b"");
        } else {
            (0..count).for_each(|_| builder.append(TimestampMs(1), None, Some(b"v"), &[]));
        }
        builder.build()
    }

    fn offsets(bytes: &[Bytes], from: i64, isolation_level: IsolationLevel, aborted: &[(i64, i64)]) -> Vec<i64> {
        let aborted = aborted
            .iter()
            .map(|(producer_id, first_offset)| Aborted { producer_id: *producer_id, first_offset: *first_offset });
        let bytes = Bytes::from(bytes.concat());
        let mut decoder = Decoder::new(&"t".into(), 0, bytes, Offset(from), isolation_level, aborted.collect());
        let steps = std::iter::repeat_with(|| decoder.decode().expect("readable").records);
        steps.take_while(|records| !records.is_empty()).flatten().map(|record| record.offset.0).collect()
    }

    #[test]
    fn an_aborted_transaction_stays_hidden_across_decoding_steps() {
        let log = [batch(0, 1, 1, None), batch(1, 2, 600, None), batch(601, 1, 1, None), batch(602, 2, 600, None)];
        let expected: Vec<i64> = (1..601).chain(602..1202).collect();
        assert_eq!(offsets(&log, 0, IsolationLevel::ReadCommitted, &[(1, 0)]), expected);
    }

    #[test]
    fn earlier_records_markers_and_partial_batches_are_skipped() {
        let cut_off = batch(6, 1, 1, None).slice(..40);
        let log = [batch(0, 1, 3, None), batch(3, 1, 0, Some(ControlKind::Commit)), batch(4, 1, 2, None), cut_off];
        assert_eq!(offsets(&log, 1, IsolationLevel::ReadUncommitted, &[]), [1, 2, 4, 5]);
    }

    #[test]
    fn an_aborted_transaction_is_skipped_but_the_next_one_of_its_producer_is_not() {
        let log = [
            batch(0, 1, 2, None),
            batch(2, 2, 1, None),
            batch(3, 1, 0, Some(ControlKind::Abort)),
            batch(4, 2, 0, Some(ControlKind::Commit)),
            batch(5, 1, 1, None),
            batch(6, 1, 0, Some(ControlKind::Commit)),
        ];
        assert_eq!(offsets(&log, 0, IsolationLevel::ReadCommitted, &[(1, 0)]), [2, 5]);
        assert_eq!(offsets(&log, 0, IsolationLevel::ReadUncommitted, &[(1, 0)]), [0, 1, 2, 5]);
    }
}
