//! Runs a topology in the calling thread, without a broker or files.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use vltava_client::ConsumerRecord;
use vltava_protocol::batch::TimestampType;
use vltava_types::{LeaderEpoch, Offset, TimestampMs};

use crate::codec::decode_field;
use crate::config::Processing;
use crate::plan::Plan;
use crate::table::Reader;
use crate::task::{Output, Task};
use crate::{Codec, Error, Headers, KeyValueStore, Result, Settings, Table, Topology, Window, WindowedTable};

/// Tests a topology with the operators and stores of a real instance. Every topic has one partition, and each call
/// returns when its record has passed through the whole topology.
///
/// ```
/// use vltava_streams::{TestDriver, Topology};
///
/// let topology = Topology::new();
/// let visits = topology.stream::<String, ()>("visits").group_by_key().count("visits");
/// visits.to("totals");
///
/// let mut driver = TestDriver::new(topology)?;
/// driver.send("visits", "ann".to_owned(), (), 1_000)?;
/// driver.send("visits", "ann".to_owned(), (), 2_000)?;
/// assert_eq!(driver.read::<String, u64>("totals")?, [("ann".into(), 1), ("ann".into(), 2)]);
/// assert_eq!(driver.get(&visits, "ann".into())?, Some(2));
/// # Ok::<(), vltava_streams::Error>(())
/// ```
pub struct TestDriver {
    topology: Topology,
    plan: Plan,
    /// By sub-topology.
    tasks: Vec<Task>,
    pending: VecDeque<ConsumerRecord>,
    unread: BTreeMap<String, Vec<ConsumerRecord>>,
    end_offsets: BTreeMap<String, i64>,
    wall_clock: i64,
}

impl TestDriver {
    pub fn new(topology: Topology) -> Result<Self> {
        Self::with_settings(topology, Settings::default())
    }

    /// With an application's settings, such as its dead-letter topic. Those of state files and clients have no effect,
    /// except `max.request.size`.
    pub fn with_settings(topology: Topology, mut settings: Settings) -> Result<Self> {
        settings.set_default("application.id", "test");
        let plan = Plan::new(topology.finish(), &Processing::from_settings(&mut settings)?)?;
        Ok(Self {
            tasks: (0..plan.subtopologies.len()).map(|subtopology| Task::new(&plan, subtopology, 0, 1)).collect(),
            topology,
            plan,
            pending: VecDeque::new(),
            unread: BTreeMap::new(),
            end_offsets: BTreeMap::new(),
            wall_clock: 0,
        })
    }

    /// Processes one record of an input topic, with a timestamp in milliseconds.
    pub fn send<K: Codec, V: Codec>(&mut self, topic: &str, key: K, value: V, timestamp: i64) -> Result<()> {
        self.send_with_headers(topic, key, value, timestamp, Headers::default())
    }

    /// As [`TestDriver::send`], with headers.
    pub fn send_with_headers<K: Codec, V: Codec>(
        &mut self,
        topic: &str,
        key: K,
        value: V,
        timestamp: i64,
        headers: Headers,
    ) -> Result<()> {
        let source = self.plan.source_of(topic).ok_or_else(|| Error::Topics(format!("{topic} is not an input")))?;
        let topic = self.plan.sources[source].topic;
        let key = encode(&key)?;
        let value = encode(&value)?;
        self.append(Output { topic, partition: None, time: Some(timestamp), key, value, headers: headers.0 });
        self.settle()
    }

    /// The keys and values that were written to a topic since it was last read.
    pub fn read<K: Codec, V: Codec>(&mut self, topic: &str) -> Result<Vec<(K, V)>> {
        let decode = |record: ConsumerRecord| {
            let pair =
                decode_field(record.key.as_deref()).and_then(|k| Ok((k, decode_field(record.value.as_deref())?)));
            pair.map_err(|cause| Error::Decode {
                topic: topic.to_owned(),
                partition: 0,
                offset: record.offset.0,
                cause,
            })
        };
        self.read_records(topic)?.into_iter().map(decode).collect()
    }

    /// As [`TestDriver::read`], with timestamps and headers.
    pub fn read_records(&mut self, topic: &str) -> Result<Vec<ConsumerRecord>> {
        if !self.plan.topics.iter().any(|known| known == topic) {
            return Err(Error::Topics(format!("the topology does not use {topic}")));
        }
        Ok(self.unread.remove(topic).unwrap_or_default())
    }

    /// Lets time pass without input, for idle timeouts and wall-clock timers.
    pub fn advance_wall_clock(&mut self, duration: Duration) -> Result<()> {
        for step in [0, crate::windows::millis(duration)] {
            self.wall_clock += step;
            for task in &mut self.tasks {
                task.on_wall_clock(&self.plan, self.wall_clock);
                task.on_idle(&self.plan, self.wall_clock);
            }
            self.settle()?;
        }
        Ok(())
    }

    /// See [`Application::get`](crate::Application::get).
    pub fn get<K: Codec, V: Clone + 'static>(&self, table: &Table<K, V>, key: K) -> Result<Option<V>> {
        self.topology.assert_same(&table.changes.topology);
        table.reader().find(&self.tasks, (table.store, 1), &key)
    }

    /// See [`Application::get_stored`](crate::Application::get_stored).
    pub fn get_stored<K: Codec, V: Codec>(&self, store: &KeyValueStore<K, V>, key: K) -> Result<Option<V>> {
        Reader::plain().find(&self.tasks, (store.id().index_in(&self.topology), 1), &key)
    }

    /// See [`Application::entries`](crate::Application::entries).
    pub fn entries<K: Codec, V: Clone + 'static>(
        &self,
        table: &Table<K, V>,
        after: Option<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>> {
        self.topology.assert_same(&table.changes.topology);
        table.reader().entries(&self.tasks, table.store, after.as_ref(), limit)
    }

    /// See [`Application::windows`](crate::Application::windows).
    pub fn windows<K: Codec, V: Codec>(&self, table: &WindowedTable<K, V>, key: K) -> Result<Vec<(Window, V)>> {
        self.topology.assert_same(&table.changes.topology);
        table.query(key)(&self.tasks, 1)
    }

    /// The records that came after a window of theirs had closed.
    #[must_use]
    pub fn late_records(&self) -> u64 {
        self.tasks.iter().map(|task| task.late.count).sum()
    }

    /// The records that the error handler skipped.
    #[must_use]
    pub fn skipped_records(&self) -> u64 {
        self.tasks.iter().map(|task| task.skipped.count).sum()
    }

    fn settle(&mut self) -> Result<()> {
        loop {
            for index in 0..self.tasks.len() {
                let task = &mut self.tasks[index];
                while let Some(store) = task.due_store() {
                    task.expire(&self.plan, store)?;
                }
                std::mem::take(&mut task.output).into_iter().for_each(|output| self.append(output));
            }
            let Some(record) = self.pending.pop_front() else { return Ok(()) };
            let source = self.plan.source_of(&record.topic).expect("only input records are pending");
            self.tasks[self.plan.subtopology_of(source)].process(&self.plan, source, &record)?;
        }
    }

    fn append(&mut self, Output { topic, time, key, value, headers, .. }: Output) {
        let topic = &self.plan.topics[topic];
        let end = self.end_offsets.entry(topic.clone()).or_default();
        let record = ConsumerRecord {
            topic: topic.as_str().into(),
            partition: 0,
            offset: Offset(std::mem::replace(end, *end + 1)),
            leader_epoch: LeaderEpoch(0),
            timestamp: TimestampMs(time.unwrap_or(self.wall_clock)),
            timestamp_type: TimestampType::CreateTime,
            key,
            value,
            headers,
        };
        if self.plan.source_of(topic).is_some() {
            self.pending.push_back(record.clone());
        }
        self.unread.entry(topic.clone()).or_default().push(record);
    }
}

fn encode<T: Codec>(field: &T) -> Result<Option<Bytes>> {
    let mut bytes = Vec::new();
    field.encode(&mut bytes).map_err(Error::Encode)?;
    Ok((!field.is_null()).then(|| bytes.into()))
}
