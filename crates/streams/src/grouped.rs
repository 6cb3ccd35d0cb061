//! Aggregations by key.

use crate::codec::{decode_timed, encode_timed};
use crate::table::table_key;
use crate::{Codec, CodecError, Error, Result, Stream, Table, WindowedStream};

/// A stream that is grouped by key, to be aggregated.
///
/// Each aggregation takes a `name` for its store and its internal topics. Keep the name to keep the state.
pub struct GroupedStream<K, V> {
    pub(crate) stream: Stream<K, V>,
}

impl<K: Codec, V: Clone + 'static> GroupedStream<K, V> {
    /// The number of records of each key.
    #[must_use]
    pub fn count(&self, name: &str) -> Table<K, u64> {
        fold(&self.stream.map_values(drop), name, count)
    }

    /// Aggregates by [`TimeWindows`](crate::TimeWindows) or [`SessionWindows`](crate::SessionWindows) as well.
    #[must_use]
    pub fn windowed_by<W>(&self, windows: W) -> WindowedStream<K, V, W> {
        WindowedStream { stream: self.stream.clone(), windows }
    }
}

impl<K: Codec, V: Codec> GroupedStream<K, V> {
    /// Combines the values of each key: `reduce` receives the result so far and the next value.
    #[must_use]
    pub fn reduce(&self, name: &str, reduce: impl Fn(V, V) -> V + Send + Sync + 'static) -> Table<K, V> {
        fold(&self.stream, name, reducing(reduce))
    }

    /// Folds the values of each key into an aggregate, which starts as `initial()`.
    #[must_use]
    pub fn aggregate<A: Codec>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
    ) -> Table<K, A> {
        fold(&self.stream, name, aggregating(initial, add))
    }

    /// As [`GroupedStream::aggregate`], but an error fails the input record and leaves the aggregate unchanged.
    #[must_use]
    pub fn try_aggregate<A: Codec, E: Into<CodecError>>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> Result<A, E> + Send + Sync + 'static,
    ) -> Table<K, A> {
        fold(&self.stream, name, try_aggregating(initial, add))
    }
}

/// Adds a value to an aggregate, which is `None` for a key's first value.
pub(crate) trait Step<V, A>: Fn(Option<A>, V) -> Result<A> + Send + Sync + 'static {}
impl<V, A, F: Fn(Option<A>, V) -> Result<A> + Send + Sync + 'static> Step<V, A> for F {}

pub(crate) fn count(count: Option<u64>, (): ()) -> Result<u64> {
    Ok(count.unwrap_or(0) + 1)
}

pub(crate) fn reducing<V>(reduce: impl Fn(V, V) -> V + Send + Sync + 'static) -> impl Step<V, V> {
    move |result, value| match result {
        Some(result) => Ok(reduce(result, value)),
        None => Ok(value),
    }
}

pub(crate) fn aggregating<V, A>(
    initial: impl Fn() -> A + Send + Sync + 'static,
    add: impl Fn(A, V) -> A + Send + Sync + 'static,
) -> impl Step<V, A> {
    move |aggregate: Option<A>, value| Ok(add(aggregate.unwrap_or_else(&initial), value))
}

pub(crate) fn try_aggregating<V, A, E: Into<CodecError>>(
    initial: impl Fn() -> A + Send + Sync + 'static,
    add: impl Fn(A, V) -> Result<A, E> + Send + Sync + 'static,
) -> impl Step<V, A> {
    move |aggregate: Option<A>, value| add(aggregate.unwrap_or_else(&initial), value).map_err(Error::operator)
}

/// Applies `step` to a stored aggregate and encodes the result, whose time is that of its newest record.
pub(crate) fn apply<V, A: Codec>(
    step: &impl Step<V, A>,
    stored: Option<&[u8]>,
    (value, time): (V, i64),
    out: &mut Vec<u8>,
) -> Result<(A, i64)> {
    let (old_time, old) = stored.map(decode_timed).transpose()?.unzip();
    let aggregate = step(old, value)?;
    let time = time.max(old_time.unwrap_or(time));
    encode_timed(time, &aggregate, out)?;
    Ok((aggregate, time))
}

fn fold<K: Codec, V: Codec, A: Codec>(stream: &Stream<K, V>, name: &str, step: impl Step<V, A>) -> Table<K, A> {
    let input = stream.partitioned(name);
    let store = input.topology.edit(|graph| graph.add_store(name, input.source, None));
    let changes = input.then(move |task, key, value, time, next| {
        let mut stored_key = task.buffer();
        let mut buffer = task.buffer();
        table_key(&key, &mut stored_key)?;
        let (aggregate, time) =
            task.store(store).update(&stored_key, &mut buffer, |old, out| apply(&step, old, (value, time), out))?;
        task.recycle(stored_key);
        task.recycle(buffer);
        next.forward(task, key, Some(aggregate), time)
    });
    Table::new(changes, store)
}
