//! Tracks transactions while a pass reads the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vltava_protocol::batch::{BatchHeader, ControlKind};
use vltava_types::{Offset, ProducerId};

use crate::AbortedTransaction;

/// Identifies aborted data, and markers whose transaction has no data left (Kafka's `CleanedTransactionMetadata`). The
/// pass must feed it every batch in log order, whether or not the batch is retained.
#[derive(Clone, Debug, Default)]
pub struct CleanedTransactions {
    /// Aborted transactions that the pass has not reached, ordered by first offset.
    aborted: VecDeque<AbortedTransaction>,
    /// Aborted transactions whose marker has not been read yet, and whether any of their batches is still in the log.
    ongoing_aborted: BTreeMap<ProducerId, (AbortedTransaction, HasData)>,
    /// Aborted transactions whose marker has been read, and that still have batches.
    aborted_with_data: Vec<AbortedTransaction>,
    /// Producers with a transactional batch that was not aborted, and whose marker has not been read yet.
    ongoing_committed: BTreeSet<ProducerId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HasData(bool);

impl CleanedTransactions {
    /// Starts tracking at `start_offset`. `aborted` must include every aborted transaction that ends there or later.
    #[must_use]
    pub fn new(aborted: &[AbortedTransaction], start_offset: Offset) -> Self {
        let mut aborted: Vec<_> =
            aborted.iter().filter(|transaction| transaction.last_offset >= start_offset).copied().collect();
        aborted.sort_unstable();
        Self { aborted: aborted.into(), ..Self::default() }
    }

    /// Processes a data batch. Returns whether it belongs to an aborted transaction.
    pub fn on_data(&mut self, batch: &BatchHeader) -> bool {
        self.begin_aborted_up_to(batch.last_offset());
        if !batch.is_transactional() {
            return false;
        }
        match self.ongoing_aborted.get_mut(&batch.producer_id) {
            Some((_, has_data)) => {
                *has_data = HasData(true);
                true
            }
            None => {
                self.ongoing_committed.insert(batch.producer_id);
                false
            }
        }
    }

    /// Processes a marker. Returns whether its transaction has no data left, which makes the marker discardable.
    pub fn on_marker(&mut self, batch: &BatchHeader, kind: ControlKind) -> bool {
        self.begin_aborted_up_to(batch.last_offset());
        match kind {
            ControlKind::Abort => match self.ongoing_aborted.remove(&batch.producer_id) {
                Some((transaction, HasData(true))) => {
                    self.aborted_with_data.push(transaction);
                    false
                }
                Some((_, HasData(false))) | None => true,
            },
            ControlKind::Commit => !self.ongoing_committed.remove(&batch.producer_id),
            // Not a transaction marker, so it is never discarded.
            ControlKind::Other(_) => false,
        }
    }

    /// The transaction index entries for the markers read since the last call. An entry must not outlive its marker: a
    /// consumer would discard the producer's later transactions.
    pub fn take_aborted_with_data(&mut self) -> Vec<AbortedTransaction> {
        std::mem::take(&mut self.aborted_with_data)
    }

    fn begin_aborted_up_to(&mut self, offset: Offset) {
        while let Some(transaction) = self.aborted.front()
            && transaction.first_offset <= offset
        {
            self.ongoing_aborted.entry(transaction.producer_id).or_insert((*transaction, HasData(false)));
            self.aborted.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use expect_test::{Expect, expect};
    use vltava_protocol::batch::{BatchBuilder, BatchHeader, ControlKind};
    use vltava_replication::ProducerStates;
    use vltava_types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

    use super::CleanedTransactions;
    use crate::log::replay_producer;

    fn header(word: &str, offset: i64) -> (BatchHeader, Option<ControlKind>, Bytes) {
        let (kind, id) = word.split_at(1);
        let builder = BatchBuilder::new().base_offset(Offset(offset)).producer(
            ProducerId(id.parse().expect("a producer")),
            ProducerEpoch(0),
            Sequence(0),
        );
        let mut builder = if kind == "p" { builder } else { builder.transactional() };
        let control = match kind {
            "c" => Some(ControlKind::Commit),
            "a" => Some(ControlKind::Abort),
            _ => None,
        };
        builder = match control {
            Some(_) => builder.control(),
            None => builder,
        };
        match control {
            Some(kind) => builder.append_control(TimestampMs(0), kind, &[0; 6]),
            None => builder.append(TimestampMs(0), Some(b"k"), None, &[]),
        }
        let batch: Bytes = builder.build();
        (BatchHeader::parse(&batch).expect("a header"), control, batch)
    }

    /// Notation: `t1` is transactional data of producer 1, `p1` plain data, `c1` and `a1` its markers, and `-` a
    /// removed batch. The aborted transactions come from `whole`. The pass reads `cleaned`, which has the same offsets.
    fn check(whole: &str, cleaned: &str, expected: Expect) {
        let words = |text: &str| {
            let words: Vec<_> = text.split_whitespace().map(str::to_owned).enumerate().collect();
            words.into_iter().filter(|(_, word)| word != "-")
        };
        let mut producers = ProducerStates::default();
        let mut aborted = Vec::new();
        for (offset, word) in words(whole) {
            let (header, _, batch) = header(&word, offset as i64);
            aborted.extend(replay_producer(&mut producers, &header, &batch));
        }
        let start_offset = words(cleaned).next().map_or(0, |(offset, _)| offset as i64);
        let mut transactions = CleanedTransactions::new(&aborted, Offset(start_offset));
        let results: Vec<_> = words(cleaned)
            .map(|(offset, word)| match header(&word, offset as i64) {
                (header, Some(kind), _) if transactions.on_marker(&header, kind) => format!("{word}:empty"),
                (header, None, _) if transactions.on_data(&header) => format!("{word}:aborted"),
                _ => word,
            })
            .collect();
        expected.assert_eq(&results.join(" "));
    }

    #[test]
    fn aborted_data_is_distinguished_from_committed_data() {
        let log = "t1 p2 t3 a1 t1 c3 c1 t3 a3";
        check(log, log, expect!["t1:aborted p2 t3 a1 t1 c3 c1 t3:aborted a3"]);
    }

    #[test]
    fn marker_without_data_is_discardable() {
        check("t1 a1 t1 c1", "- a1 - c1", expect!["a1:empty c1:empty"]);
        // Each marker applies only to the transaction before it.
        check("t1 a1 t1 a1", "- a1 t1 a1", expect!["a1:empty t1:aborted a1"]);
        check("t1 c1 t1 c1", "t1 c1 - c1", expect!["t1 c1 c1:empty"]);
    }

    #[test]
    fn earlier_abort_does_not_affect_the_next_transaction() {
        check("t1 a1 t1 c1", "- - t1 c1", expect!["t1 c1"]);
        check("t1 t1 a1 t1 c1", "- t1 a1 t1 c1", expect!["t1:aborted a1 t1 c1"]);
    }

    #[test]
    fn abort_marker_past_the_cleaned_section_applies() {
        check("t1 t2 p3 a1", "t1 t2 p3", expect!["t1:aborted t2 p3"]);
    }
}
