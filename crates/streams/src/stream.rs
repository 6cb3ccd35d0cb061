//! Streams and their stateless operators.
//!
//! An operator is a closure that all tasks share. It receives a record with the task that holds its state, and calls
//! the operators after it.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use vltava_schema::wire::Part;

use crate::codec::ReaderCheck;
use crate::task::Task;
use crate::topology::{SourceId, Topic, Topology};
use crate::{Codec, GroupedStream, Result};

/// An unbounded sequence of records with keys `K` and values `V`.
///
/// A stream can feed any number of operators, and each gets every record. Types need a [`Codec`] only where they
/// reach a topic or a store.
pub struct Stream<K, V> {
    pub(crate) topology: Topology,
    /// A source of its sub-topology.
    pub(crate) source: SourceId,
    /// Whether equal keys may be in different partitions.
    pub(crate) is_rekeyed: bool,
    pub(crate) outlet: Arc<Outlet<K, V>>,
}

type Operator<K, V> = Box<dyn Fn(&mut Task, K, V, i64) -> Result<()> + Send + Sync>;

/// The operators that receive a stream's records.
pub(crate) struct Outlet<K, V> {
    added: Mutex<Vec<Operator<K, V>>>,
    /// Filled by the first record, so that records take no lock.
    operators: OnceLock<Vec<Operator<K, V>>>,
}

impl<K, V> Clone for Stream<K, V> {
    fn clone(&self) -> Self {
        self.with_outlet(Arc::clone(&self.outlet))
    }
}

impl<K: Clone + 'static, V: Clone + 'static> Stream<K, V> {
    /// Keeps the records for which `keep` is true.
    #[must_use]
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        self.then(move |task, key, value, time, next| match keep(&key, &value) {
            true => next.forward(task, key, value, time),
            false => Ok(()),
        })
    }

    /// Changes keys and values. A later aggregation or join repartitions the stream.
    #[must_use]
    pub fn map<L: Clone + 'static, W: Clone + 'static>(
        &self,
        map: impl Fn(K, V) -> (L, W) + Send + Sync + 'static,
    ) -> Stream<L, W> {
        self.flat_map(move |key, value| [map(key, value)])
    }

    /// Changes values only, which needs no repartitioning.
    #[must_use]
    pub fn map_values<W: Clone + 'static>(&self, map: impl Fn(V) -> W + Send + Sync + 'static) -> Stream<K, W> {
        self.then(move |task, key, value, time, next| next.forward(task, key, map(value), time))
    }

    /// Turns each record into any number of records. A later aggregation or join repartitions the stream.
    #[must_use]
    pub fn flat_map<L: Clone + 'static, W: Clone + 'static, I: IntoIterator<Item = (L, W)>>(
        &self,
        map: impl Fn(K, V) -> I + Send + Sync + 'static,
    ) -> Stream<L, W> {
        let stream = self.then(move |task, key, value, time, next| {
            map(key, value).into_iter().try_for_each(|(key, value)| next.forward(task, key, value, time))
        });
        Stream { is_rekeyed: true, ..stream }
    }

    /// Turns each value into any number of values with the same key. Return an `Option` to filter and map at once.
    #[must_use]
    pub fn flat_map_values<W: Clone + 'static, I: IntoIterator<Item = W>>(
        &self,
        map: impl Fn(V) -> I + Send + Sync + 'static,
    ) -> Stream<K, W> {
        self.then(move |task, key: K, value, time, next| {
            map(value).into_iter().try_for_each(|value| next.forward(task, key.clone(), value, time))
        })
    }

    /// Gives each record a new key. A later aggregation or join repartitions the stream.
    #[must_use]
    pub fn key_by<L: Clone + 'static>(&self, key: impl Fn(&K, &V) -> L + Send + Sync + 'static) -> Stream<L, V> {
        self.map(move |old, value| (key(&old, &value), value))
    }

    /// Splits the stream into the records for which `test` is true and the others.
    #[must_use]
    pub fn branch(&self, test: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> (Self, Self) {
        let others = Outlet::new();
        let rest = self.with_outlet(Arc::clone(&others));
        let matching = self.then(move |task, key, value, time, matching| {
            if test(&key, &value) { matching } else { &*others }.forward(task, key, value, time)
        });
        (matching, rest)
    }

    /// The records of both streams.
    #[must_use]
    pub fn merge(&self, other: &Self) -> Self {
        self.link(other);
        let merged = self.then(|task, key, value, time, next| next.forward(task, key, value, time));
        let next = Arc::clone(&merged.outlet);
        other.attach(move |task, key, value, time| next.forward(task, key, value, time));
        Self { is_rekeyed: self.is_rekeyed || other.is_rekeyed, ..merged }
    }

    /// Calls `action` for each record and passes the record on. After a failure it can see a record again, even with
    /// exactly-once processing.
    #[must_use]
    pub fn inspect(&self, action: impl Fn(&K, &V) + Send + Sync + 'static) -> Self {
        self.filter(move |key, value| {
            action(key, value);
            true
        })
    }

    /// As [`Stream::inspect`], at the end of a stream.
    pub fn for_each(&self, action: impl Fn(K, V) + Send + Sync + 'static) {
        self.attach(move |_, key, value, _| {
            action(key, value);
            Ok(())
        });
    }

    /// Groups the records by a new key, through a repartition topic.
    #[must_use]
    pub fn group_by<L: Codec>(&self, key: impl Fn(&K, &V) -> L + Send + Sync + 'static) -> GroupedStream<L, V> {
        self.key_by(key).group_by_key()
    }

    pub(crate) fn attach(&self, operator: impl Fn(&mut Task, K, V, i64) -> Result<()> + Send + Sync + 'static) {
        self.topology.edit(|_| self.outlet.added.lock().push(Box::new(operator)));
    }

    /// Attaches an operator that forwards to a new stream.
    pub(crate) fn then<L: Clone + 'static, W: Clone + 'static>(
        &self,
        operator: impl Fn(&mut Task, K, V, i64, &Outlet<L, W>) -> Result<()> + Send + Sync + 'static,
    ) -> Stream<L, W> {
        let next = Outlet::new();
        let stream = self.with_outlet(Arc::clone(&next));
        self.attach(move |task, key, value, time| operator(task, key, value, time, &next));
        stream
    }
}

impl<K: Codec, V: Clone + 'static> Stream<K, V> {
    /// Groups the records by their key. Repartitions them only if the key was changed or can be null.
    #[must_use]
    pub fn group_by_key(&self) -> GroupedStream<K, V> {
        GroupedStream { stream: self.clone() }
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Writes the records to a topic, partitioned by key, with their event times as timestamps.
    pub fn to(&self, topic: &str) {
        let keys = ReaderCheck::new(topic, Part::Key);
        let values = ReaderCheck::new(topic, Part::Value);
        let topic = self.topology.edit(|graph| graph.add_sink(self.source, Topic::External(topic.to_owned())));
        self.attach(move |task, key, value, time| {
            keys.run(&key)?;
            values.run(&value)?;
            task.emit(topic, false, (&key, &value, time))
        });
    }

    /// Sends the records through the topic `<application.id>-<name>-repartition`. That brings equal keys together, and
    /// gives the stream the partition count of whatever it is joined with.
    #[must_use]
    pub fn repartition(&self, name: &str) -> Self {
        let topic = self.topology.edit(|graph| graph.add_sink(self.source, Topic::Repartition(name.to_owned())));
        self.attach(move |task, key, value, time| task.emit(topic, true, (&key, &value, time)));
        self.topology.add_source(Topic::Repartition(name.to_owned()), Some(self.source), None)
    }

    /// The stream with equal keys in one partition. Producers spread null keys over all partitions.
    pub(crate) fn partitioned(&self, name: &str) -> Self {
        let is_scattered = self.is_rekeyed || (K::null().is_some() && !self.is_repartitioned());
        if is_scattered { self.repartition(name) } else { self.clone() }
    }

    fn is_repartitioned(&self) -> bool {
        self.topology.edit(|graph| {
            let is_merged = graph.links.iter().any(|(one, other)| [*one, *other].contains(&self.source));
            graph.sources[self.source].upstream.is_some() && !is_merged
        })
    }
}

impl<K, V> Stream<K, V> {
    /// Another stream of the same sub-topology and partitioning.
    pub(crate) fn with_outlet<L, W>(&self, outlet: Arc<Outlet<L, W>>) -> Stream<L, W> {
        Stream { topology: self.topology.share(), source: self.source, is_rekeyed: self.is_rekeyed, outlet }
    }

    /// Puts both streams into one sub-topology.
    pub(crate) fn link<L, W>(&self, other: &Stream<L, W>) {
        self.topology.assert_same(&other.topology);
        self.topology.edit(|graph| graph.links.push((self.source, other.source)));
    }
}

impl<K: Clone, V: Clone> Outlet<K, V> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { added: Mutex::default(), operators: OnceLock::new() })
    }

    pub(crate) fn forward(&self, task: &mut Task, key: K, value: V, time: i64) -> Result<()> {
        let Some((last, others)) = self.operators().split_last() else { return Ok(()) };
        for operator in others {
            operator(task, key.clone(), value.clone(), time)?;
        }
        last(task, key, value, time)
    }

    pub(crate) fn is_used(&self) -> bool {
        !self.operators().is_empty()
    }

    fn operators(&self) -> &[Operator<K, V>] {
        self.operators.get_or_init(|| std::mem::take(&mut *self.added.lock()))
    }
}
