//! Keeps a consumer from committing the records of a poll that have not reached the output.

use std::collections::BTreeMap;

use vltava_client::{Consumer, ConsumerRecord, Start, TopicPartition};

/// Moves each partition back to its first record in `records`. A consumer commits its positions when it polls or closes.
pub fn give_back(consumer: &mut Consumer, records: &[ConsumerRecord]) {
    let mut first_offsets = BTreeMap::new();
    for record in records {
        first_offsets.entry((&*record.topic, record.partition)).or_insert(record.offset);
    }
    for ((topic, index), offset) in first_offsets {
        consumer.seek(TopicPartition::new(topic, index), Start::Offset(offset));
    }
}
