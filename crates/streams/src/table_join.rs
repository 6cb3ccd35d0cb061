//! Table-table joins. A change of either table looks the key up in the other, and updates a store of the results.

use std::sync::Arc;

use crate::stream::Outlet;
use crate::table::write_entry;
use crate::task::Task;
use crate::topology::StoreId;
use crate::{Codec, Result, Table};

impl<K: Codec, V: Clone + 'static> Table<K, V> {
    /// A table of the keys that both tables have, in the store `name`.
    #[must_use]
    pub fn join<W: Clone + 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, W>,
        join: impl Fn(V, W) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.combine(name, other, move |left, right| Some(join(left?, right?)))
    }

    /// A table of the keys of this table, in the store `name`.
    #[must_use]
    pub fn left_join<W: Clone + 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, W>,
        join: impl Fn(V, Option<W>) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.combine(name, other, move |left, right| Some(join(left?, right)))
    }

    /// A table of the keys that either table has, in the store `name`. `join` receives at least one value.
    #[must_use]
    pub fn outer_join<W: Clone + 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, W>,
        join: impl Fn(Option<V>, Option<W>) -> R + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.combine(name, other, move |left, right| (left.is_some() || right.is_some()).then(|| join(left, right)))
    }

    fn combine<W: Clone + 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, W>,
        combine: impl Fn(Option<V>, Option<W>) -> Option<R> + Send + Sync + 'static,
    ) -> Table<K, R> {
        self.changes.link(&other.changes);
        let store = self.changes.topology.edit(|graph| graph.add_store(name, self.changes.source, None));
        let results = Outlet::new();
        let combine = Arc::new(combine);
        let mirrored = Arc::clone(&combine);
        self.feed(name, other, (store, Arc::clone(&results)), move |left, right| combine(left, right));
        other.feed(name, self, (store, Arc::clone(&results)), move |right, left| mirrored(left, right));
        Table::new(self.changes.with_outlet(results), store)
    }

    /// Updates the results for each change of this table. A result has the later time of its two entries.
    fn feed<W: Clone + 'static, R: Codec>(
        &self,
        name: &str,
        other: &Table<K, W>,
        (store, results): (StoreId, Arc<Outlet<K, Option<R>>>),
        combine: impl Fn(Option<V>, Option<W>) -> Option<R> + Send + Sync + 'static,
    ) {
        let name = name.to_owned();
        let other_store = other.store;
        let reader = other.reader();
        self.changes.attach(move |task: &mut Task, key, value, time| -> Result<()> {
            task.check_partitioner(&key, &name)?;
            let mut stored_key = task.buffer();
            let (other_time, found) = reader.get_timed(task.store(other_store), &key, &mut stored_key)?.unzip();
            let result = combine(value, found);
            let is_change = result.is_some() || task.store(store).get(&stored_key)?.is_some();
            task.recycle(stored_key);
            if !is_change {
                return Ok(());
            }
            let time = time.max(other_time.unwrap_or(time));
            write_entry(task, store, &key, result.as_ref(), time)?;
            results.forward(task, key, result, time)
        });
    }
}
