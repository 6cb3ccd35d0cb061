//! Stream-table joins and windowed stream-stream joins.
//!
//! Each side of a windowed join keeps its records under [`key_prefix`], event time and a sequence number. An empty
//! entry under [`time_prefix`] and that whole key expires each of them.

use std::sync::Arc;

use crate::codec::{decode_stored, encode_stored, split_time};
use crate::state::{key_prefix, time_prefix};
use crate::stream::Outlet;
use crate::task::Task;
use crate::topology::{Expiry, StoreId, Topic};
use crate::{Codec, JoinWindows, Result, Stream, Table};

impl<K: Codec, V: Codec> Stream<K, V> {
    /// Combines each record with the table's current value for its key. Drops the record if there is none.
    #[must_use]
    pub fn join_table<T: Clone + 'static, R: Clone + 'static>(
        &self,
        table: &Table<K, T>,
        join: impl Fn(V, T) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.left_join_table(table, move |value, found| found.map(|found| join(value, found))).flat_map_values(|r| r)
    }

    /// Combines each record with the table's current value for its key, or with `None`.
    #[must_use]
    pub fn left_join_table<T: Clone + 'static, R: Clone + 'static>(
        &self,
        table: &Table<K, T>,
        join: impl Fn(V, Option<T>) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        self.topology.assert_same(&table.changes.topology);
        let store = table.store;
        let reader = table.reader();
        let (name, repartition) = self.topology.edit(|graph| {
            let name = graph.stores[store].name.clone();
            let mut candidates = (1..=graph.topics.len() + 1).map(|number| format!("{name}-join-{number}"));
            let unused = candidates.find(|name| !graph.topics.contains(&Topic::Repartition(name.clone())));
            (name, unused.expect("there are more candidates than topics"))
        });
        let input = self.partitioned(&repartition);
        input.link(&table.changes);
        let table_name = name.clone();
        table.changes.attach(move |task, key, _, _| task.check_partitioner(&key, &table_name));
        input.then(move |task, key, value, time, next| {
            task.check_partitioner(&key, &name)?;
            let mut buffer = task.buffer();
            let found = reader.get(task.store(store), &key, &mut buffer)?;
            task.recycle(buffer);
            next.forward(task, key, join(value, found), time)
        })
    }

    /// Combines each pair of records with the same key whose event times are within `windows` of each other. The
    /// stores are `<name>-left` and `<name>-right`.
    #[must_use]
    pub fn join<W: Codec, R: Clone + 'static>(
        &self,
        name: &str,
        other: &Stream<K, W>,
        windows: JoinWindows,
        join: impl Fn(&V, &W) -> R + Send + Sync + 'static,
    ) -> Stream<K, R> {
        let left_name = format!("{name}-left");
        let right_name = format!("{name}-right");
        let left = self.partitioned(&left_name);
        let right = other.partitioned(&right_name);
        left.link(&right);
        let JoinWindows { before, after, grace } = windows;
        let retention = (before + after + grace).max(1);
        let add_store = |name| {
            let horizon = Box::new(move |time| time + (before.min(after) + grace - 1).max(0));
            let expiry =
                Expiry { horizon: Some(horizon), ..Expiry::new(move |task, _, id| expire(task, id, retention)) };
            self.topology.edit(|graph| graph.add_store(name, left.source, Some(expiry)))
        };
        let own = add_store(&left_name);
        let other = add_store(&right_name);
        let left_side = Side { name: left_name, own, other, before, after, retention };
        let right_side = Side { name: right_name, own: other, other: own, before: after, after: before, retention };
        let join = Arc::new(join);
        let mirrored = Arc::clone(&join);
        let joined = left.then(move |task, key, value, time, next| {
            left_side.process(task, (key, &value, time), |found| join(&value, found), next)
        });
        let next = Arc::clone(&joined.outlet);
        right.attach(move |task, key, value, time| {
            right_side.process(task, (key, &value, time), |found| mirrored(found, &value), &next)
        });
        joined
    }
}

struct Side {
    name: String,
    own: StoreId,
    other: StoreId,
    before: i64,
    after: i64,
    retention: i64,
}

impl Side {
    fn process<K: Codec, V: Codec, W: Codec, R: Clone>(
        &self,
        task: &mut Task,
        (key, value, time): (K, &V, i64),
        join: impl Fn(&W) -> R,
        next: &Outlet<K, R>,
    ) -> Result<()> {
        task.check_partitioner(&key, &self.name)?;
        let mut start = task.buffer();
        let mut end = task.buffer();
        key_prefix(&key, &mut start)?;
        self.remember(task, &start, value, time)?;

        let other = task.store(self.other);
        let prefix = start.len();
        end.extend_from_slice(&start);
        let oldest = (time - self.before).max(other.stream_time() - self.retention + 1).max(0);
        start.extend_from_slice(&oldest.to_be_bytes());
        end.extend_from_slice(&(time + self.after + 1).to_be_bytes());
        let mut results = Vec::new();
        other.scan(&start, &end, |stored_key, stored| {
            results.push((join(&decode_stored(stored)?), time.max(split_time(&stored_key[prefix..])?.0)));
            Ok(true)
        })?;
        task.recycle(start);
        task.recycle(end);
        results.into_iter().try_for_each(|(result, time)| next.forward(task, key.clone(), result, time))
    }

    /// Keeps a record for the other side, unless it has expired already.
    fn remember<V: Codec>(&self, task: &mut Task, prefix: &[u8], value: &V, time: i64) -> Result<()> {
        if time + self.retention <= task.observe(self.own, time)? {
            task.count_late(self.own, time);
            return Ok(());
        }
        let mut index = task.buffer();
        let mut stored = task.buffer();
        encode_stored(value, &mut stored)?;
        let store = task.store(self.own);
        index.extend_from_slice(&time_prefix(time));
        let key_start = index.len();
        for part in [prefix, &time.to_be_bytes(), &store.next_sequence().to_be_bytes()] {
            index.extend_from_slice(part);
        }
        store.insert(&index, &[]);
        store.insert(&index[key_start..], &stored);
        store.schedule(time + self.retention);
        task.recycle(index);
        task.recycle(stored);
        Ok(())
    }
}

fn expire(task: &mut Task, id: StoreId, retention: i64) -> Result<()> {
    let store = task.store(id);
    for (_, key, _) in store.take_expired(retention)? {
        store.put(&key, None);
    }
    Ok(())
}
