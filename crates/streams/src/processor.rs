//! The processor API: an application's own operator, with key-value stores and timers.
//!
//! A store has the entries of a table. The timers of a processor are a store too, with an empty entry under the
//! [`time_prefix`] and the key of each, so they are logged, restored and rolled back like all other state.

use std::marker::PhantomData;
use std::sync::Arc;

use crate::codec::{decode_stored, encode_stored, unwrap_stored};
use crate::failure::Origin;
use crate::plan::Plan;
use crate::state::time_prefix;
use crate::stream::Outlet;
use crate::table::{Reader, write_entry};
use crate::task::Task;
use crate::topology::{Expiry, MAX_EVENT_TIME, StoreId};
use crate::{Codec, CodecError, Error, Headers, Result, Stream, Topology};

/// An operator for records with keys `K` and values `V`. See [`Stream::process`].
///
/// All tasks share one processor, so its state belongs in stores. An error fails the input record or the timer, and
/// undoes everything that the call did through its [`Context`].
pub trait Processor<K, V>: Send + Sync + 'static {
    /// The key type of the records that it forwards.
    type Key: Clone + 'static;
    /// Their value type.
    type Value: Clone + 'static;

    /// The clock of its timers. Changing it needs a reset of the application.
    const CLOCK: Clock = Clock::EventTime;

    fn process(&self, context: &mut Context<'_, K, Self::Key, Self::Value>, key: K, value: V)
    -> Result<(), CodecError>;

    /// Called once for each timer of [`Context::set_timer`], in the order of their times.
    fn on_timer(&self, _context: &mut Context<'_, K, Self::Key, Self::Value>, _key: K) -> Result<(), CodecError> {
        Err("the processor has set a timer and does not implement on_timer".into())
    }
}

/// What makes a timer fire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Clock {
    /// The processor has processed a record with at least the timer's time in this partition.
    EventTime,
    /// The system clock has reached the timer's time. It is checked about every 100 ms.
    WallClock,
}

/// The name of a store of [`Processor`]s, from [`Topology::store`]. Each task has its own entries.
pub struct KeyValueStore<K, V> {
    id: StoreRef,
    types: PhantomData<fn() -> (K, V)>,
}

/// A [`KeyValueStore`] without its types, for the list that [`Stream::process`] takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreRef {
    topology: usize,
    index: StoreId,
}

/// A processor's access to its task. `K` is the key type of its input and its timers; it forwards `L` and `W`.
pub struct Context<'a, K, L, W> {
    task: &'a mut Task,
    stores: &'a [StoreRef],
    timers: StoreId,
    time: i64,
    forwarded: Vec<(L, W, Headers)>,
    key: PhantomData<fn(K)>,
}

impl Topology {
    /// Declares a store for [`Stream::process`]. It is logged to `<application.id>-<name>-changelog`.
    #[must_use]
    pub fn store<K: Codec, V: Codec>(&self, name: &str) -> KeyValueStore<K, V> {
        let index = self.edit(|graph| graph.add_unconnected_store(name));
        KeyValueStore { id: StoreRef { topology: self.id(), index }, types: PhantomData }
    }
}

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Runs a processor that may use `stores`, after a repartition if the key was changed or can be null. Its timers
    /// are in the store `name`. Processors that share a store need co-partitioned inputs.
    #[must_use]
    pub fn process<P: Processor<K, V>>(
        &self,
        name: &str,
        stores: &[StoreRef],
        processor: P,
    ) -> Stream<P::Key, P::Value> {
        let input = self.partitioned(name);
        for store in stores {
            let index = store.index_in(&self.topology);
            self.topology.edit(|graph| graph.connect_store(index, input.source));
        }
        let node = Arc::new(Node { processor, stores: stores.to_vec(), next: Outlet::new() });
        let output = Stream { is_rekeyed: true, ..input.with_outlet(Arc::clone(&node.next)) };
        let on_timer = Arc::clone(&node);
        let mut expiry = Expiry::new(move |task, plan, timers| on_timer.fire_next_timer(task, plan, timers));
        expiry.follows_wall_clock = P::CLOCK == Clock::WallClock;
        let timers = self.topology.edit(|graph| graph.add_store(name, input.source, Some(expiry)));
        input.attach(move |task, key, value, time| {
            // A record from the far future would fire all timers. The processor decides what else to do with it.
            if P::CLOCK == Clock::EventTime && task.check_not_ahead(time).is_ok() {
                task.store(timers).observe(time);
            }
            node.call(task, timers, time, |context| node.processor.process(context, key, value))
        });
        output
    }
}

impl<K, V> KeyValueStore<K, V> {
    #[must_use]
    pub const fn id(&self) -> StoreRef {
        self.id
    }
}

impl<K, V> Clone for KeyValueStore<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for KeyValueStore<K, V> {}

impl StoreRef {
    pub(crate) fn index_in(self, topology: &Topology) -> StoreId {
        assert!(self.topology == topology.id(), "the store belongs to another topology");
        self.index
    }
}

impl<K: Codec, L, W> Context<'_, K, L, W> {
    /// The record's event time, or the time of the timer. Forwarded records get this time.
    #[must_use]
    pub const fn time(&self) -> i64 {
        self.time
    }

    /// The system clock in milliseconds since the Unix epoch, as of the last poll. In a test driver it starts at 0.
    #[must_use]
    pub const fn wall_clock(&self) -> i64 {
        self.task.now
    }

    #[must_use]
    pub const fn partition(&self) -> i32 {
        self.task.partition
    }

    /// The topic and offset of the input record. `None` if a timer or a closed window caused the call.
    #[must_use]
    pub fn position(&self) -> Option<(&str, i64)> {
        self.task.position()
    }

    /// The record's headers. Each forwarded record gets them as they are at that moment.
    pub const fn headers(&mut self) -> &mut Headers {
        &mut self.task.headers
    }

    /// Passes a record to the next operators when the current call returns.
    pub fn forward(&mut self, key: L, value: W) {
        self.forwarded.push((key, value, self.task.headers.clone()));
    }

    pub fn get<S: Codec, T: Codec>(&mut self, store: &KeyValueStore<S, T>, key: &S) -> Result<Option<T>> {
        let store = self.connected(store.id)?;
        let mut buffer = self.task.buffer();
        let value = Reader::plain().get(self.task.store(store), key, &mut buffer);
        self.task.recycle(buffer);
        value
    }

    pub fn put<S: Codec, T: Codec>(&mut self, store: &KeyValueStore<S, T>, key: &S, value: &T) -> Result<()> {
        let store = self.connected(store.id)?;
        write_entry(self.task, store, key, Some(value), self.time)
    }

    pub fn delete<S: Codec, T: Codec>(&mut self, store: &KeyValueStore<S, T>, key: &S) -> Result<()> {
        let store = self.connected(store.id)?;
        write_entry::<S, T>(self.task, store, key, None, self.time)
    }

    /// At most `limit` of this task's entries after the key `after`, in the order of their encoded keys.
    pub fn entries<S: Codec, T: Codec>(
        &mut self,
        store: &KeyValueStore<S, T>,
        after: Option<&S>,
        limit: usize,
    ) -> Result<Vec<(S, T)>> {
        Reader::plain().entries(std::slice::from_ref(self.task), self.connected(store.id)?, after, limit)
    }

    /// Calls [`Processor::on_timer`] for `key` at a time in milliseconds since the Unix epoch. A key has at most one
    /// timer for each time. A time that has passed fires next, but a timer can only set later ones.
    pub fn set_timer(&mut self, key: &K, time: i64) -> Result<()> {
        let earliest = if self.task.firing == Some(self.timers) { self.time + 1 } else { 0 };
        if !(earliest..=MAX_EVENT_TIME).contains(&time) {
            return Err(Error::operator(format!("the timer's time {time} is not in {earliest}..={MAX_EVENT_TIME}")));
        }
        self.task.store(self.timers).put_expiring(&timer_key(key, time)?, time)
    }

    /// Does nothing if there is no such timer.
    pub fn cancel_timer(&mut self, key: &K, time: i64) -> Result<()> {
        self.task.store(self.timers).put(&timer_key(key, time)?, None);
        Ok(())
    }

    fn connected(&self, store: StoreRef) -> Result<StoreId> {
        let unlisted = || Error::Topology("a processor uses a store that is not in its list".to_owned());
        self.stores.contains(&store).then_some(store.index).ok_or_else(unlisted)
    }
}

/// A processor in its place in the topology.
struct Node<P, L, W> {
    processor: P,
    stores: Vec<StoreRef>,
    next: Arc<Outlet<L, W>>,
}

impl<P, L: Clone, W: Clone> Node<P, L, W> {
    fn call<K>(
        &self,
        task: &mut Task,
        timers: StoreId,
        time: i64,
        call: impl FnOnce(&mut Context<'_, K, L, W>) -> Result<(), CodecError>,
    ) -> Result<()> {
        let original = task.headers.clone();
        let mut context = Context { task, stores: &self.stores, timers, time, forwarded: Vec::new(), key: PhantomData };
        // An error of the context keeps its kind: a failure of the state file must stop the instance.
        call(&mut context).map_err(|error| error.downcast().map_or_else(Error::Operator, |error| *error))?;
        for (key, value, headers) in context.forwarded {
            task.headers = headers;
            self.next.forward(task, key, value, time)?;
        }
        task.headers = original;
        Ok(())
    }

    /// One at a time, because a timer may cancel the next.
    fn fire_next_timer<K: Codec, V>(&self, task: &mut Task, plan: &Plan, timers: StoreId) -> Result<()>
    where
        P: Processor<K, V, Key = L, Value = W>,
    {
        let Some((time, stored_key, _)) = task.store(timers).take_next_expired()? else { return Ok(()) };
        let fire = |task: &mut Task| {
            let key = decode_stored(&stored_key)?;
            self.call(task, timers, time, |context| self.processor.on_timer(context, key))
        };
        task.attempt(plan, fire, || Origin::entry(plan, timers, unwrap_stored(&stored_key).map(<[u8]>::to_vec), None))
    }
}

fn timer_key<K: Codec>(key: &K, time: i64) -> Result<Vec<u8>> {
    let mut stored_key = time_prefix(time).to_vec();
    encode_stored(key, &mut stored_key)?;
    Ok(stored_key)
}
