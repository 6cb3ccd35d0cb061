//! Windows on event time. Times are milliseconds since the Unix epoch.

mod session;
mod time;

use std::sync::Arc;
use std::time::Duration;

use crate::codec::unwrap_stored;
use crate::failure::Origin;
use crate::grouped::{aggregating, count, reducing, try_aggregating};
use crate::plan::Plan;
use crate::state::Store;
use crate::task::{Task, find_local};
use crate::topology::StoreId;
use crate::{Codec, CodecError, Result, Stream};

/// Longer than any real window, and short enough that sums of times cannot overflow.
const MAX_MILLIS: i64 = i64::MAX / 16;

/// Windows of a fixed size, aligned to the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeWindows {
    size: i64,
    advance: i64,
    grace: i64,
    idle_timeout: Option<i64>,
}

/// For each key, periods of activity that gaps separate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWindows {
    gap: i64,
    grace: i64,
    idle_timeout: Option<i64>,
}

/// How far apart in event time the two records of a [`Stream::join`] may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinWindows {
    pub(crate) before: i64,
    pub(crate) after: i64,
    pub(crate) grace: i64,
}

/// Windows that still need their grace period. There is no default, because it decides which records are late.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct NeedsGrace<W>(W, fn(W, i64) -> W);

/// A period of event time. A time window excludes its `end`. A session's `end` is the time of its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Window {
    pub start: i64,
    pub end: i64,
}

/// The key of a windowed result. Its encoding is the key, the end and the start, as in Kafka's
/// `SessionWindowedSerializer`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Windowed<K> {
    pub key: K,
    pub window: Window,
}

/// A stream that is grouped by key and by the windows `W`, to be aggregated.
pub struct WindowedStream<K, V, W> {
    pub(crate) stream: Stream<K, V>,
    pub(crate) windows: W,
}

/// An aggregate for each key and open window. Query it with [`Application::windows`](crate::Application::windows).
pub struct WindowedTable<K, V> {
    pub(crate) changes: Stream<Windowed<K>, Option<V>>,
    results: Stream<Windowed<K>, V>,
    pub(crate) store: StoreId,
    open_windows: OpenWindows<K, V>,
}

type OpenWindows<K, V> = Arc<dyn Fn(&Store, &K) -> Result<Vec<(Window, V)>> + Send + Sync>;

impl TimeWindows {
    /// Windows that follow each other without gaps or overlap.
    pub fn tumbling(size: Duration) -> NeedsGrace<Self> {
        Self::hopping(size, size)
    }

    /// A window starts at each multiple of `advance`, so a record belongs to `size / advance` windows.
    pub fn hopping(size: Duration, advance: Duration) -> NeedsGrace<Self> {
        let windows = Self { size: millis(size), advance: millis(advance), grace: 0, idle_timeout: None };
        NeedsGrace(windows, |windows, grace| Self { grace, ..windows })
    }

    /// After this long without records, stream time advances with the wall clock, so that quiet input closes windows.
    #[must_use]
    pub fn idle_timeout(self, timeout: Duration) -> Self {
        Self { idle_timeout: Some(millis(timeout)), ..self }
    }
}

impl SessionWindows {
    /// Records at most `gap` apart belong to one session.
    pub fn with_gap(gap: Duration) -> NeedsGrace<Self> {
        NeedsGrace(Self { gap: millis(gap), grace: 0, idle_timeout: None }, |windows, grace| Self { grace, ..windows })
    }

    /// See [`TimeWindows::idle_timeout`].
    #[must_use]
    pub fn idle_timeout(self, timeout: Duration) -> Self {
        Self { idle_timeout: Some(millis(timeout)), ..self }
    }
}

impl JoinWindows {
    /// At most `difference` apart, in either order.
    pub fn within(difference: Duration) -> NeedsGrace<Self> {
        Self::between(difference, difference)
    }

    /// The other stream's record is at most `before` earlier and at most `after` later than this stream's.
    pub fn between(before: Duration, after: Duration) -> NeedsGrace<Self> {
        let windows = Self { before: millis(before), after: millis(after), grace: 0 };
        NeedsGrace(windows, |windows, grace| Self { grace, ..windows })
    }
}

impl<W> NeedsGrace<W> {
    /// A window accepts out-of-order records until stream time has passed its end by `grace`.
    #[must_use]
    pub fn grace(self, grace: Duration) -> W {
        self.1(self.0, millis(grace))
    }

    /// A window closes as soon as stream time passes its end.
    #[must_use]
    pub fn no_grace(self) -> W {
        self.0
    }
}

impl<K: Codec, V: Clone + 'static> WindowedStream<K, V, TimeWindows> {
    /// The number of records of each key in each window.
    #[must_use]
    pub fn count(&self, name: &str) -> WindowedTable<K, u64> {
        time::fold(&self.stream.map_values(drop), name, self.windows, count)
    }
}

impl<K: Codec, V: Codec> WindowedStream<K, V, TimeWindows> {
    /// As [`GroupedStream::reduce`](crate::GroupedStream::reduce), in each window.
    #[must_use]
    pub fn reduce(&self, name: &str, reduce: impl Fn(V, V) -> V + Send + Sync + 'static) -> WindowedTable<K, V> {
        time::fold(&self.stream, name, self.windows, reducing(reduce))
    }

    /// As [`GroupedStream::aggregate`](crate::GroupedStream::aggregate), in each window.
    #[must_use]
    pub fn aggregate<A: Codec>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, A> {
        time::fold(&self.stream, name, self.windows, aggregating(initial, add))
    }

    /// As [`GroupedStream::try_aggregate`](crate::GroupedStream::try_aggregate), in each window.
    #[must_use]
    pub fn try_aggregate<A: Codec, E: Into<CodecError>>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> Result<A, E> + Send + Sync + 'static,
    ) -> WindowedTable<K, A> {
        time::fold(&self.stream, name, self.windows, try_aggregating(initial, add))
    }
}

impl<K: Codec, V: Clone + 'static> WindowedStream<K, V, SessionWindows> {
    /// The number of records in each session.
    #[must_use]
    pub fn count(&self, name: &str) -> WindowedTable<K, u64> {
        session::fold(&self.stream.map_values(drop), name, self.windows, count, |one, other| one + other)
    }
}

impl<K: Codec, V: Codec> WindowedStream<K, V, SessionWindows> {
    /// As [`GroupedStream::reduce`](crate::GroupedStream::reduce), in each session. It also merges sessions.
    #[must_use]
    pub fn reduce(&self, name: &str, reduce: impl Fn(V, V) -> V + Send + Sync + 'static) -> WindowedTable<K, V> {
        let reduce = Arc::new(reduce);
        let merge = Arc::clone(&reduce);
        session::fold(&self.stream, name, self.windows, reducing(move |a, b| reduce(a, b)), move |a, b| merge(a, b))
    }

    /// As [`GroupedStream::aggregate`](crate::GroupedStream::aggregate), in each session. When a record connects two
    /// sessions, `merge` receives the aggregates of the earlier and the later one.
    #[must_use]
    pub fn aggregate<A: Codec>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, A> {
        session::fold(&self.stream, name, self.windows, aggregating(initial, add), merge)
    }

    /// As `aggregate`, but an error fails the input record and leaves the sessions unchanged.
    #[must_use]
    pub fn try_aggregate<A: Codec, E: Into<CodecError>>(
        &self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(A, V) -> Result<A, E> + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
    ) -> WindowedTable<K, A> {
        session::fold(&self.stream, name, self.windows, try_aggregating(initial, add), merge)
    }
}

impl<K: Codec, V: Codec> WindowedTable<K, V> {
    /// One record for each key and window, when the window closes.
    #[must_use]
    pub fn final_results(&self) -> Stream<Windowed<K>, V> {
        self.results.clone()
    }

    /// Every change: the new aggregate, or `None` for a session that became part of a longer one.
    #[must_use]
    pub fn changes(&self) -> Stream<Windowed<K>, Option<V>> {
        self.changes.clone()
    }

    /// A query for the open windows of `key`, given the tasks and the store's partition count.
    pub(crate) fn query(&self, key: K) -> impl FnOnce(&[Task], i32) -> Result<Vec<(Window, V)>> + Send + use<K, V> {
        let store = self.store;
        let open_windows = Arc::clone(&self.open_windows);
        move |tasks, partitions| {
            let find = |store: &Store| Ok(Some(open_windows(store, &key)?).filter(|windows| !windows.is_empty()));
            Ok(find_local(tasks, (store, partitions), &key, find)?.unwrap_or_default())
        }
    }
}

impl<K: Codec> Codec for Windowed<K> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.key.encode(out)?;
        self.window.end.encode(out)?;
        self.window.start.encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let (key, times) = bytes.split_last_chunk::<16>().ok_or("a windowed key takes at least 16 bytes")?;
        let window = Window { start: i64::decode(&times[8..])?, end: i64::decode(&times[..8])? };
        let null = if key.is_empty() { K::null() } else { None };
        Ok(Self { key: null.map_or_else(|| K::decode(key), Ok)?, window })
    }
}

/// The final result of a window as a record, from its stored key and its stored time and aggregate.
fn result_origin(plan: &Plan, store: StoreId, window: Window, key: &[u8], stored: &[u8]) -> Origin {
    let key = [unwrap_stored(key).unwrap_or_default(), &window.end.to_be_bytes(), &window.start.to_be_bytes()].concat();
    Origin::entry(plan, store, Some(key), stored.get(size_of::<i64>()..).and_then(unwrap_stored))
}

pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(MAX_MILLIS).min(MAX_MILLIS)
}
