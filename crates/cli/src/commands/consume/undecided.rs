//! Keeps aborted records from the output of a queue that delivers them.
//!
//! A transactional record stays locked until a `read_committed` consumer has returned it or has passed its offset.

use std::collections::BTreeMap;

use tokio::time::Instant;
use vltava_admin::records::open_transactions::Waits;
use vltava_client::{Acknowledgement, Consumer, ConsumerRecord, ShareConsumer, ShareRecord, Start, TopicPartition};
use vltava_types::Offset;

use super::{Consume, POLL_TIMEOUT};
use crate::console::Console;
use crate::failures::some_of;

const RENEWALS_PER_LOCK: u32 = 3;

pub struct Undecided {
    reader: Consumer,
    /// No partition's map is empty.
    records: BTreeMap<TopicPartition, BTreeMap<Offset, ShareRecord>>,
    renewed_at: Instant,
    waits: Waits,
    was_waiting: bool,
}

impl Undecided {
    pub fn new(arguments: &Consume) -> anyhow::Result<Self> {
        let mut settings = arguments.consumer_settings()?;
        // A fetch that waits at the end of a partition delays the one for the next records.
        settings.set("fetch.max.wait.ms", "50");
        Ok(Self {
            reader: Consumer::from_settings(&mut settings)?,
            records: BTreeMap::new(),
            renewed_at: Instant::now(),
            waits: Waits::default(),
            was_waiting: false,
        })
    }

    pub fn count(&self) -> usize {
        self.records.values().map(BTreeMap::len).sum()
    }

    /// Takes the records of a poll, and returns those that are known to be committed by now. Accepts the aborted ones.
    pub async fn exchange(
        &mut self,
        mut records: Vec<ShareRecord>,
        member: &mut ShareConsumer,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Vec<ShareRecord>> {
        let transactional = Vec::from_iter(records.extract_if(.., |record| record.is_transactional));
        if !transactional.is_empty() {
            self.hold(transactional);
        }
        if self.records.is_empty() {
            return Ok(records);
        }
        for committed in self.reader.poll(POLL_TIMEOUT).await? {
            let held = self.records.get_mut(&partition_of(&committed));
            records.extend(held.and_then(|held| held.remove(&committed.offset)));
        }
        self.accept_passed(member);
        self.renew(member);
        self.note_waits(console)?;
        Ok(records)
    }

    fn hold(&mut self, records: Vec<ShareRecord>) {
        if self.records.is_empty() {
            self.renewed_at = Instant::now();
        }
        for record in records {
            self.records.entry(partition_of(&record)).or_default().insert(record.offset, record);
        }
        let first = |held: &BTreeMap<Offset, _>| Start::Offset(*held.keys().next().expect("no map is empty"));
        self.reader.assign(self.records.iter().map(|(partition, held)| (partition.clone(), first(held))));
    }

    fn accept_passed(&mut self, member: &mut ShareConsumer) {
        self.records.retain(|partition, held| {
            if let Some(position) = self.reader.position(partition) {
                for (_, aborted) in held.extract_if(..position, |_, _| true) {
                    member.acknowledge(&aborted, Acknowledgement::Accept);
                }
            }
            if held.is_empty() {
                self.reader.pause(partition);
            }
            !held.is_empty()
        });
    }

    fn renew(&mut self, member: &mut ShareConsumer) {
        if member.lock_duration().is_some_and(|lock| self.renewed_at.elapsed() >= lock / RENEWALS_PER_LOCK) {
            self.renewed_at = Instant::now();
            for record in self.records.values().flat_map(BTreeMap::values) {
                member.acknowledge(record, Acknowledgement::Renew);
            }
        }
    }

    fn note_waits(&mut self, console: &mut Console<'_>) -> anyhow::Result<()> {
        let mut waiting = self.waits.observe(&self.reader);
        waiting.retain(|partition| self.records.contains_key(partition));
        if !self.was_waiting && !waiting.is_empty() {
            console.complain(format_args!(
                "note: an open transaction hides the newest records of {}; see `vltava transactions list --open`",
                some_of(&waiting)
            ))?;
        }
        self.was_waiting = !waiting.is_empty();
        Ok(())
    }
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(&*record.topic, record.partition)
}
