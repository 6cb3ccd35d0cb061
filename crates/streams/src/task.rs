//! A task: the state and the pending output of one partition of one sub-topology. It owns no socket and no clock.

use bytes::{Bytes, BytesMut};
use vltava_client::ConsumerRecord;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_protocol::batch::RecordHeader;

use crate::plan::Plan;
use crate::state::Store;
use crate::topology::{SourceId, StoreId, TopicIndex};
use crate::{Codec, Error, Result};

const ARENA_BYTES: usize = 16 * 1024;

pub(crate) struct Task {
    pub(crate) partition: i32,
    /// The number of tasks of the sub-topology.
    pub(crate) partitions: i32,
    /// By [`StoreId`]; `None` for the stores of other sub-topologies.
    stores: Vec<Option<Store>>,
    /// The stores with entries that expire, upstream ones first.
    expiring: Vec<StoreId>,
    pub(crate) output: Vec<Output>,
    pub(crate) late_records: u64,
    pub(crate) dead_letters: u64,
    checks_partitioner: bool,
    /// Those of the record that is being processed.
    headers: Vec<RecordHeader>,
    buffers: Vec<Vec<u8>>,
    /// Output keys and values are slices of this, which saves an allocation for each.
    arena: BytesMut,
}

/// A record to be produced.
pub(crate) struct Output {
    pub(crate) topic: TopicIndex,
    pub(crate) partition: Option<i32>,
    /// Now, if not given.
    pub(crate) time: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<RecordHeader>,
}

impl Task {
    pub(crate) fn new(plan: &Plan, subtopology: usize, partition: i32, partitions: i32) -> Self {
        let owned = &plan.subtopologies[subtopology].stores;
        Self {
            partition,
            partitions,
            stores: (0..plan.stores.len()).map(|id| owned.contains(&id).then(Store::new)).collect(),
            expiring: owned.iter().copied().filter(|id| plan.stores[*id].expiry.is_some()).collect(),
            output: Vec::new(),
            late_records: 0,
            dead_letters: 0,
            checks_partitioner: plan.checks_partitioner,
            headers: Vec::new(),
            buffers: Vec::new(),
            arena: BytesMut::new(),
        }
    }

    /// Runs a record through the topology. After [`Error::Decode`] the task is unchanged.
    pub(crate) fn process(&mut self, plan: &Plan, source: SourceId, record: &ConsumerRecord) -> Result<()> {
        self.headers.clone_from(&record.headers);
        match ((plan.sources[source].process)(self, record), plan.dead_letter_topic) {
            (Err(Error::Decode { cause, .. }), Some(topic)) => {
                let context = [
                    ("message", cause.to_string()),
                    ("topic", record.topic.to_string()),
                    ("partition", record.partition.to_string()),
                    ("offset", record.offset.0.to_string()),
                ];
                let mut headers = record.headers.clone();
                headers.extend(context.map(|(name, value)| RecordHeader {
                    key: format!("__streams.errors.{name}").into(),
                    value: Some(value.into()),
                }));
                let (key, value) = (record.key.clone(), record.value.clone());
                self.output.push(Output { topic, partition: None, time: None, key, value, headers });
                self.dead_letters += 1;
                Ok(())
            }
            (outcome, _) => outcome,
        }
    }

    /// The store that must run [`Task::expire`] before the next record.
    pub(crate) fn due_store(&self) -> Option<StoreId> {
        self.expiring.iter().copied().find(|id| self.find_store(*id).is_some_and(Store::is_expiry_due))
    }

    /// Closes a bounded number of windows. A commit may follow, even if more are due.
    pub(crate) fn expire(&mut self, plan: &Plan, store: StoreId) -> Result<()> {
        self.headers.clear();
        (plan.stores[store].expiry.as_ref().expect("only such stores are due").run)(self, store)
    }

    /// The task has processed all its input at this wall-clock time.
    pub(crate) fn on_idle(&mut self, plan: &Plan, now: i64) {
        for (store, spec) in self.stores.iter_mut().zip(&plan.stores) {
            if let (Some(store), Some(timeout)) = (store, spec.expiry.as_ref().and_then(|expiry| expiry.idle_timeout)) {
                store.on_idle(now, timeout);
            }
        }
    }

    pub(crate) fn store(&mut self, id: StoreId) -> &mut Store {
        self.stores[id].as_mut().expect("an operator runs in the sub-topology of its store")
    }

    pub(crate) fn find_store(&self, id: StoreId) -> Option<&Store> {
        self.stores[id].as_ref()
    }

    pub(crate) fn stores(&self) -> impl Iterator<Item = &Store> {
        self.stores.iter().flatten()
    }

    /// Each store with the task's partition.
    pub(crate) fn stores_mut(&mut self) -> impl Iterator<Item = (i32, &mut Store)> {
        self.stores.iter_mut().flatten().map(|store| (self.partition, store))
    }

    /// An empty buffer, to be given back with [`Task::recycle`].
    pub(crate) fn buffer(&mut self) -> Vec<u8> {
        self.buffers.pop().unwrap_or_default()
    }

    pub(crate) fn recycle(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.buffers.push(buffer);
    }

    /// Queues a record. In a repartition topic, null keys go to partition 0 so that they meet too.
    pub(crate) fn emit<K: Codec, V: Codec>(
        &mut self,
        topic: TopicIndex,
        is_repartition: bool,
        (key, value, time): (&K, &V, i64),
    ) -> Result<()> {
        let (key, value) = (self.encode(key)?, self.encode(value)?);
        let partition = (is_repartition && key.is_none()).then_some(0);
        self.output.push(Output { topic, partition, time: Some(time), key, value, headers: self.headers.clone() });
        Ok(())
    }

    /// Fails if a join's key is not where the other input would have it. Equal partition counts do not ensure that,
    /// because clients differ in their partitioners.
    pub(crate) fn check_partitioner<K: Codec>(&mut self, key: &K, store: &str) -> Result<()> {
        if !self.checks_partitioner || self.partitions == 1 {
            return Ok(());
        }
        let mut buffer = self.buffer();
        let expected = partition_of(key, self.partitions, &mut buffer)?;
        self.recycle(buffer);
        if expected == self.partition {
            return Ok(());
        }
        Err(Error::Partitioner { store: store.to_owned(), partition: self.partition, expected })
    }

    fn encode<T: Codec>(&mut self, field: &T) -> Result<Option<Bytes>> {
        if field.is_null() {
            return Ok(None);
        }
        let mut buffer = self.buffer();
        field.encode(&mut buffer).map_err(Error::Encode)?;
        if self.arena.capacity() < buffer.len() {
            self.arena = BytesMut::with_capacity(buffer.len().max(ARENA_BYTES));
        }
        self.arena.extend_from_slice(&buffer);
        self.recycle(buffer);
        Ok(Some(self.arena.split().freeze()))
    }
}

/// Queries the task that has `key`: `find` returns nothing for the others.
pub(crate) fn find_local<K: Codec, R>(
    tasks: &[Task],
    (store, partitions): (StoreId, i32),
    key: &K,
    mut find: impl FnMut(&Store) -> Result<Option<R>>,
) -> Result<Option<R>> {
    let partition = partition_of(key, partitions, &mut Vec::new())?;
    let mut is_local = false;
    // The key may be in any partition if its producer has another partitioner.
    for task in tasks {
        let Some(store) = task.find_store(store) else { continue };
        is_local |= task.partition == partition;
        if let Some(found) = find(store)? {
            return Ok(Some(found));
        }
    }
    if is_local { Ok(None) } else { Err(Error::NotLocal { partition }) }
}

fn partition_of<K: Codec>(key: &K, partitions: i32, buffer: &mut Vec<u8>) -> Result<i32> {
    if key.is_null() {
        return Ok(0);
    }
    key.encode(buffer).map_err(Error::Encode)?;
    Ok(partition_of_key(buffer, partitions))
}
