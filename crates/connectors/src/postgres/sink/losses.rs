//! What a record can lose although the sink accepts it. Each kind is reported as a gap.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use vltava_connect_api::Record;
use vltava_connect_api::change_event::{Envelope, Operation};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    MissedUpdate,
    /// A placeholder after a change of the key, whose old row may not be the one that the sink has found.
    UncertainValue,
    SkippedTruncation,
    UnorderedTruncation,
}

#[derive(Default)]
pub(crate) struct Losses {
    /// Since the last report: how many records, and the position of the first.
    counts: BTreeMap<Loss, (usize, String)>,
    topics: HashMap<Arc<str>, Topic>,
}

struct Topic {
    first_partition: Option<i32>,
    has_other_partitions: bool,
    /// The position of a truncation that is not reported.
    truncation: Option<String>,
}

impl Losses {
    pub(crate) fn add(&mut self, loss: Loss, record: &Record) {
        self.counts.entry(loss).or_insert_with(|| (0, position(record))).0 += 1;
    }

    /// Notes a written record. A truncation is in one partition, so it has no order with the rows of the others.
    pub(crate) fn check_truncation(&mut self, record: &Record) {
        let new = Topic { first_partition: record.partition, has_other_partitions: false, truncation: None };
        let topic = self.topics.entry(Arc::clone(&record.topic)).or_insert(new);
        topic.has_other_partitions |= topic.first_partition != record.partition;
        if Envelope::of(&record.value).is_some_and(|envelope| envelope.operation == Operation::Truncate) {
            topic.truncation = Some(position(record));
        }
        if let Some(position) = topic.truncation.take_if(|_| topic.has_other_partitions) {
            self.counts.entry(Loss::UnorderedTruncation).or_insert((0, position)).0 += 1;
        }
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = String> + use<> {
        std::mem::take(&mut self.counts).into_iter().map(|(loss, (count, first))| loss.describe(count, &first))
    }
}

impl Loss {
    fn describe(self, count: usize, first: &str) -> String {
        const REMEDY: &str = "with REPLICA IDENTITY FULL, the source's table sends all values";
        match self {
            Self::MissedUpdate => format!(
                "insert.mode=update found no row for {count} records, the first at {first}; upsert would add them"
            ),
            Self::UncertainValue => format!(
                "{count} records, the first at {first}, change a key and leave out an unchanged value, which may now \
                 be wrong because the sink cannot tell what the old row held at that change; {REMEDY}"
            ),
            Self::SkippedTruncation => format!(
                "{count} truncations, the first at {first}, were skipped; set truncate.enabled=true to apply them"
            ),
            Self::UnorderedTruncation => format!(
                "{count} truncations, the first at {first}, have no order with the rows in the topic's other \
                 partitions, so the table may have too few rows or too many; give the topic one partition"
            ),
        }
    }
}

fn position(record: &Record) -> String {
    let partition = record.partition.unwrap_or(-1);
    let offset = record.offset.map_or(-1, |offset| offset.0);
    format!("topic {}, partition {partition}, offset {offset}", record.topic)
}
