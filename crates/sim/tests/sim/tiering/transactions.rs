//! Interleaved transactions that span several segments, and `read_committed` consumers.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::time::{sleep, timeout};
use vltava_client::admin::LATEST;
use vltava_client::{
    ConsumeError, Consumer, ProducerConfig, ProducerRecord, Start, TopicPartition, TransactionConfig, TransactionError,
    TransactionalProducer,
};
use vltava_host::random;
use vltava_types::{ErrorCode, Offset};

use crate::tiering::clients::{list_offset, settings};
use crate::tiering::{SECOND, World, below, up_to};

pub const TOPIC: &str = "transactions";

#[derive(Default)]
pub struct Transactions {
    /// The values of each transaction whose commit was requested.
    requested: RefCell<Vec<BTreeSet<Bytes>>>,
    committed: RefCell<BTreeSet<Bytes>>,
}

impl Transactions {
    /// A new producer ends the transaction that a failed one left open.
    pub async fn write(&self, world: &World, id: &str) {
        while self.try_write(world, id).await.is_err() {
            sleep(SECOND / 5).await;
        }
    }

    async fn try_write(&self, world: &World, id: &str) -> Result<(), TransactionError> {
        let config = ProducerConfig::from_settings(&mut settings()).unwrap();
        let mut producer = TransactionalProducer::init(config, TransactionConfig::new(id)).await?;
        while !world.is_over.get() {
            let values = BTreeSet::from_iter((0..=below(6)).map(|_| Bytes::from(format!("{:.<100}", random::u64()))));
            for value in values.iter().cloned().map(Some) {
                producer.send(ProducerRecord { topic: TOPIC.to_owned(), value, ..ProducerRecord::default() }).await?;
                producer.flush().await?;
                sleep(up_to(if below(20) == 0 { 4 * SECOND } else { SECOND / 4 })).await;
            }
            if below(2) == 0 {
                producer.abort().await?;
                world.count("aborts", 1);
            } else {
                self.requested.borrow_mut().push(values.clone());
                producer.commit().await?;
                self.committed.borrow_mut().extend(values);
                world.count("commits", 1);
            }
        }
        Ok(())
    }

    /// Reads from random offsets.
    pub async fn read(&self, world: &World) {
        while !world.is_over.get() {
            let offset = Offset(below(world.ledger(TOPIC).end_offset().0 as u64 + 1) as i64);
            // During faults a scan may be unable to finish.
            let _ = timeout(4 * SECOND, self.scan(offset)).await;
            sleep(SECOND).await;
        }
    }

    pub async fn audit(&self) {
        let found = self.scan(Offset(0)).await;
        assert!(self.committed.borrow().is_subset(&found), "a committed record is missing");
        for values in self.requested.borrow().iter() {
            assert!(values.is_subset(&found) || values.is_disjoint(&found), "a transaction is shown in part");
        }
    }

    async fn scan(&self, start: Offset) -> BTreeSet<Bytes> {
        let partition = TopicPartition::new(TOPIC.to_owned(), 0);
        let end = list_offset(TOPIC, LATEST).await;
        let mut settings = settings();
        settings.set("isolation.level", "read_committed");
        settings.set("auto.offset.reset", "none");
        settings.set("max.partition.fetch.bytes", (1 + below(1000)).to_string());
        let mut consumer = Consumer::from_settings(&mut settings).unwrap();
        let mut found = BTreeSet::new();
        consumer.assign([(partition.clone(), Start::Offset(start))]);
        while consumer.positions().get(&partition) < Some(&end) {
            let records = match consumer.poll(SECOND / 2).await {
                Err(ConsumeError::Partition { code: ErrorCode::CorruptMessage, .. }) => continue,
                polled => polled.unwrap(),
            };
            for (offset, value) in records.into_iter().map(|record| (record.offset, record.value.unwrap())) {
                let is_requested = self.requested.borrow().iter().any(|values| values.contains(&value));
                assert!(is_requested, "an aborted record is shown at offset {offset}");
                assert!(found.insert(value), "offset {offset} is duplicated");
            }
        }
        found
    }
}
