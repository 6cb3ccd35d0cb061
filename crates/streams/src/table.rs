//! Tables: the latest value of each key. An entry's key is [`BY_KEY`] and the record key; its value is the event time
//! and the record value.

use std::sync::Arc;

use crate::codec::{decode_stored, decode_timed, encode_stored, encode_timed, split_time};
use crate::state::{BY_KEY, Store};
use crate::task::{Task, find_local};
use crate::topology::StoreId;
use crate::{Codec, Result, Stream};

/// The latest value of each key, in a store. Join streams with it, write its changes to a topic, or query it with
/// [`Application::get`](crate::Application::get).
pub struct Table<K, V> {
    pub(crate) changes: Stream<K, Option<V>>,
    pub(crate) store: StoreId,
    view: View<K, V>,
}

/// Turns a stored value into the table's value, through the filters and maps since the store.
type View<K, V> = Arc<dyn Fn(&K, &[u8]) -> Result<Option<V>> + Send + Sync>;

/// Looks keys up without keeping the topology alive.
pub(crate) struct Reader<K, V>(View<K, V>);

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        Self { changes: self.changes.clone(), store: self.store, view: Arc::clone(&self.view) }
    }
}

impl<K: Codec, V: Codec> Stream<K, Option<V>> {
    /// Keeps the latest value of each key in the store `name`. `None` deletes the key.
    #[must_use]
    pub fn to_table(&self, name: &str) -> Table<K, V> {
        let input = self.partitioned(name);
        let store = input.topology.edit(|graph| graph.add_store(name, input.source, None));
        let changes = input.then(move |task, key, value: Option<V>, time, next| {
            write_entry(task, store, &key, value.as_ref(), time)?;
            next.forward(task, key, value, time)
        });
        Table::new(changes, store)
    }
}

impl<K: Codec, V: Codec> Table<K, V> {
    /// Writes every change to a topic, and a null value for a deletion.
    pub fn to(&self, topic: &str) {
        self.changes.to(topic);
    }

    pub(crate) fn new(changes: Stream<K, Option<V>>, store: StoreId) -> Self {
        Self { changes, store, view: Reader::plain().0 }
    }
}

impl<K: Codec, V: Clone + 'static> Table<K, V> {
    /// Every change: the new value, or `None` for a deletion.
    #[must_use]
    pub fn changes(&self) -> Stream<K, Option<V>> {
        self.changes.clone()
    }

    /// Every new value, without the deletions.
    #[must_use]
    pub fn to_stream(&self) -> Stream<K, V> {
        self.changes.flat_map_values(|value| value)
    }

    /// The entries for which `keep` is true. An update that fails the test becomes a deletion. Needs no store.
    #[must_use]
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        self.derive(move |key, value| keep(key, &value).then_some(value))
    }

    /// The table with other values. Needs no store: `map` runs for each change and each lookup.
    #[must_use]
    pub fn map_values<W: Clone + 'static>(&self, map: impl Fn(V) -> W + Send + Sync + 'static) -> Table<K, W> {
        self.derive(move |_, value| Some(map(value)))
    }

    pub(crate) fn reader(&self) -> Reader<K, V> {
        Reader(Arc::clone(&self.view))
    }

    fn derive<W: Clone + 'static>(&self, derive: impl Fn(&K, V) -> Option<W> + Send + Sync + 'static) -> Table<K, W> {
        let derive = Arc::new(derive);
        let on_lookup = Arc::clone(&derive);
        let view = Arc::clone(&self.view);
        let changes = self.changes.then(move |task, key, value: Option<V>, time, next| {
            let value = value.and_then(|value| derive(&key, value));
            next.forward(task, key, value, time)
        });
        let view: View<K, W> = Arc::new(move |key, stored| Ok(view(key, stored)?.and_then(|old| on_lookup(key, old))));
        Table { changes, store: self.store, view }
    }
}

impl<K: Codec, V: Codec> Reader<K, V> {
    /// Reads the values as they are stored.
    pub(crate) fn plain() -> Self {
        Self(Arc::new(|_, stored| Ok(Some(decode_timed(stored)?.1))))
    }
}

impl<K: Codec, V> Reader<K, V> {
    pub(crate) fn get(&self, store: &Store, key: &K, buffer: &mut Vec<u8>) -> Result<Option<V>> {
        Ok(self.get_timed(store, key, buffer)?.map(|(_, value)| value))
    }

    /// The value with its event time. Leaves the entry's key in `buffer`.
    pub(crate) fn get_timed(&self, store: &Store, key: &K, buffer: &mut Vec<u8>) -> Result<Option<(i64, V)>> {
        table_key(key, buffer)?;
        let Some(stored) = store.get(buffer)? else { return Ok(None) };
        Ok(Some(split_time(&stored)?.0).zip(self.0(key, &stored)?))
    }

    pub(crate) fn find(&self, tasks: &[Task], store: (StoreId, i32), key: &K) -> Result<Option<V>> {
        find_local(tasks, store, key, |store| self.get(store, key, &mut Vec::new()))
    }

    /// The first `limit` entries after the key `after`, in the order of their encoded keys.
    pub(crate) fn entries(&self, tasks: &[Task], id: StoreId, after: Option<&K>, limit: usize) -> Result<Vec<(K, V)>> {
        let mut start = Vec::new();
        after.map_or(Ok(()), |key| table_key(key, &mut start))?;
        start.push(if after.is_some() { 0 } else { BY_KEY });
        let mut entries = Vec::new();
        for store in tasks.iter().filter_map(|task| task.find_store(id)) {
            let end = entries.len().saturating_add(limit);
            store.scan(&start, &[BY_KEY + 1], |stored_key, stored| {
                let key = decode_stored(&stored_key[1..])?;
                entries.extend(self.0(&key, stored)?.map(|value| (stored_key.to_vec(), key, value)));
                Ok(entries.len() < end)
            })?;
            entries.sort_by(|one, other| one.0.cmp(&other.0));
            entries.truncate(limit);
        }
        Ok(entries.into_iter().map(|(_, key, value)| (key, value)).collect())
    }
}

/// Sets the value of a key, or deletes the key.
pub(crate) fn write_entry<K: Codec, V: Codec>(
    task: &mut Task,
    store: StoreId,
    key: &K,
    value: Option<&V>,
    time: i64,
) -> Result<()> {
    let mut stored_key = task.buffer();
    let mut stored_value = task.buffer();
    table_key(key, &mut stored_key)?;
    if let Some(value) = value {
        encode_timed(time, value, &mut stored_value)?;
    }
    task.store(store).put(&stored_key, value.is_some().then_some(&stored_value));
    task.recycle(stored_key);
    task.recycle(stored_value);
    Ok(())
}

pub(crate) fn table_key<K: Codec>(key: &K, out: &mut Vec<u8>) -> Result<()> {
    out.push(BY_KEY);
    encode_stored(key, out)
}
