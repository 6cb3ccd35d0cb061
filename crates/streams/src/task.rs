//! A task: the state and the pending output of one partition of one sub-topology. It owns no socket and no clock.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use vltava_client::ConsumerRecord;
use vltava_client::producer::partitioner::partition_of_key;
use vltava_protocol::batch::RecordHeader;
use vltava_schema::wire::Part;

use crate::failure::{Origin, Tally};
use crate::limits::Limits;
use crate::plan::Plan;
use crate::state::Store;
use crate::topology::{SourceId, StoreId, TopicIndex};
use crate::{Codec, Error, Headers, Result};

const ARENA_BYTES: usize = 16 * 1024;

pub(crate) struct Task {
    pub(crate) subtopology: usize,
    pub(crate) partition: i32,
    /// The number of tasks of the sub-topology.
    pub(crate) partitions: i32,
    /// By [`StoreId`]; `None` for the stores of other sub-topologies.
    stores: Vec<Option<Store>>,
    /// The ids of its own stores.
    pub(crate) owned: Vec<StoreId>,
    /// The stores with entries that expire, upstream ones first.
    expiring: Vec<StoreId>,
    pub(crate) output: Vec<Output>,
    pub(crate) late: Tally,
    /// The store, the event time and the stream time of the last late record.
    pub(crate) last_late: (StoreId, i64, i64),
    pub(crate) dead_letters: Tally,
    pub(crate) skipped: Tally,
    /// The wall-clock time, which the owner sets.
    pub(crate) now: i64,
    /// See [`Plan::strictest_topic`].
    pub(crate) strictest_topic: Option<(String, Limits)>,
    checks_partitioner: bool,
    /// The headers, topic and offset of the record that is being processed.
    pub(crate) headers: Headers,
    topic: Arc<str>,
    offset: i64,
    /// The store whose windows or timers are being processed instead.
    pub(crate) firing: Option<StoreId>,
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
            subtopology,
            partition,
            partitions,
            stores: (0..plan.stores.len()).map(|id| owned.contains(&id).then(Store::new)).collect(),
            owned: owned.clone(),
            expiring: owned.iter().copied().filter(|id| plan.stores[*id].expiry.is_some()).collect(),
            output: Vec::new(),
            late: Tally::default(),
            last_late: (0, 0, 0),
            dead_letters: Tally::default(),
            skipped: Tally::default(),
            now: 0,
            strictest_topic: plan.strictest_topic(subtopology),
            checks_partitioner: plan.checks_partitioner,
            headers: Headers::default(),
            topic: Arc::default(),
            offset: 0,
            firing: None,
            buffers: Vec::new(),
            arena: BytesMut::new(),
        }
    }

    /// Runs a record through the topology. After an error that the record has caused, the task is unchanged.
    pub(crate) fn process(&mut self, plan: &Plan, source: SourceId, record: &ConsumerRecord) -> Result<()> {
        self.headers.0.clone_from(&record.headers);
        if !Arc::ptr_eq(&self.topic, &record.topic) {
            self.topic = Arc::clone(&record.topic);
        }
        (self.offset, self.firing) = (record.offset.0, None);
        self.attempt(plan, |task| (plan.sources[source].process)(task, record), || Origin::record(record))
    }

    /// The store that must run [`Task::expire`] before the next record.
    pub(crate) fn due_store(&self) -> Option<StoreId> {
        self.expiring.iter().copied().find(|id| self.find_store(*id).is_some_and(Store::is_expiry_due))
    }

    /// Closes a bounded number of windows. A commit may follow, even if more are due.
    pub(crate) fn expire(&mut self, plan: &Plan, store: StoreId) -> Result<()> {
        self.headers.0.clear();
        self.firing = Some(store);
        self.store(store).set_savepoint();
        (plan.stores[store].expiry.as_ref().expect("only such stores are due").run)(self, plan, store)
    }

    /// The task has processed all its input at this wall-clock time.
    pub(crate) fn on_idle(&mut self, plan: &Plan, now: i64) {
        for (store, spec) in self.stores.iter_mut().zip(&plan.stores) {
            if let (Some(store), Some(timeout)) = (store, spec.expiry.as_ref().and_then(|expiry| expiry.idle_timeout)) {
                store.on_idle(now, timeout);
            }
        }
    }

    /// Makes the wall-clock timers up to `now` due.
    pub(crate) fn on_wall_clock(&mut self, plan: &Plan, now: i64) {
        self.now = now;
        for (store, spec) in self.stores.iter_mut().zip(&plan.stores) {
            if let Some(store) = store.as_mut().filter(|_| spec.expiry.as_ref().is_some_and(|e| e.follows_wall_clock)) {
                store.on_wall_clock(now);
            }
        }
    }

    /// Notes an event time in a windowed store, and returns its stream time.
    pub(crate) fn observe(&mut self, store: StoreId, time: i64) -> Result<i64> {
        self.check_not_ahead(time)?;
        Ok(self.store(store).observe(time))
    }

    /// Fails for a time so far ahead that results with it could not be written. It would close all windows.
    pub(crate) fn check_not_ahead(&self, time: i64) -> Result<()> {
        let Some((topic, limits)) = self.strictest_topic.as_ref().filter(|_| self.now < time) else { return Ok(()) };
        limits.check_time(time, self.now).map_err(|reason| Error::Unwritable { topic: topic.clone(), reason })
    }

    /// The highest time that passes [`Task::check_not_ahead`].
    pub(crate) fn max_event_time(&self) -> i64 {
        self.strictest_topic.as_ref().map_or(i64::MAX, |(_, limits)| self.now.saturating_add(limits.max_ahead_ms))
    }

    pub(crate) fn set_savepoint(&mut self) {
        for id in &self.owned {
            if let Some(store) = &mut self.stores[*id] {
                store.set_savepoint();
            }
        }
    }

    /// A store drops a record, or leaves it out of a closed window.
    pub(crate) fn count_late(&mut self, store: StoreId, time: i64) {
        self.late.count += 1;
        self.last_late = (store, time, self.store(store).stream_time());
    }

    pub(crate) fn position(&self) -> Option<(&str, i64)> {
        self.firing.is_none().then_some((&self.topic, self.offset))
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
        let key = self.encode(key)?;
        let value = self.encode(value)?;
        let partition = (is_repartition && key.is_none()).then_some(0);
        let mut headers = self.headers.0.clone();
        // A header that names the input's schema would take priority over the id in the output.
        for (names_schema, part) in [(K::NAMES_SCHEMA, Part::Key), (V::NAMES_SCHEMA, Part::Value)] {
            if names_schema {
                headers.retain(|header| header.key != part.header());
            }
        }
        self.output.push(Output { topic, partition, time: Some(time), key, value, headers });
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
