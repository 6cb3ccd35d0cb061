//! Session windows. A session's key is the [`key_prefix`] and its end; its value is its start and its aggregate. An
//! empty entry under the [`time_prefix`] of the end and that whole key closes it.

use std::sync::Arc;

use super::{SessionWindows, Window, Windowed, WindowedTable, result_origin};
use crate::codec::{decode_stored, encode_timed, split_time};
use crate::grouped::Step;
use crate::plan::Plan;
use crate::state::{Store, key_prefix, time_prefix};
use crate::stream::Outlet;
use crate::task::Task;
use crate::topology::Expiry;
use crate::{Codec, Error, Result, Stream};

/// The bytes of a session's key before the record key, and after it.
const HEAD: usize = 5;
const TAIL: usize = 8;

pub(super) fn fold<K: Codec, V: Codec, A: Codec>(
    stream: &Stream<K, V>,
    name: &str,
    windows: SessionWindows,
    step: impl Step<V, A>,
    merge: impl Fn(A, A) -> A + Send + Sync + 'static,
) -> WindowedTable<K, A> {
    let SessionWindows { gap, grace, idle_timeout } = windows;
    // A record exactly `gap` after the end still extends the session.
    let retention = gap + grace + 1;
    // The results are partitioned by the plain key, not by the windowed one.
    let input = Stream { is_rekeyed: true, ..stream.partitioned(name) };
    let closed = Outlet::new();
    let results = input.with_outlet(Arc::clone(&closed));
    let close = move |task: &mut Task, plan: &Plan, store| {
        for (end, stored_key, _) in task.store(store).take_expired(retention)? {
            let Some(stored) = task.store(store).get(&stored_key)? else { continue };
            task.store(store).put(&stored_key, None);
            let key = stored_key.get(HEAD..stored_key.len().saturating_sub(TAIL));
            let key = key.ok_or_else(|| Error::StoredState("an entry is not a session".into()))?;
            let (start, aggregate) = split_time(&stored)?;
            let window = Window { start, end };
            let forward = |task: &mut Task| {
                closed.forward(task, Windowed { key: decode_stored(key)?, window }, decode_stored(aggregate)?, end)
            };
            task.attempt(plan, forward, || result_origin(plan, store, window, key, &stored))?;
        }
        Ok(())
    };
    let expiry = Expiry { idle_timeout, horizon: Some(Box::new(move |time| time + grace)), ..Expiry::new(close) };
    let store = input.topology.edit(|graph| graph.add_store(name, input.source, Some(expiry)));
    let changes = input.then(move |task, key: K, value, time, next| {
        let first_open = task.observe(store, time)? - retention + 1;
        let mut prefix = Vec::new();
        key_prefix(&key, &mut prefix)?;
        let neighbours: Vec<(Window, A)> =
            sessions(task.store(store), &prefix, (time - gap).max(first_open), time + gap)?;
        let window = neighbours.iter().fold(Window { start: time, end: time }, |merged, (window, _)| Window {
            start: merged.start.min(window.start),
            end: merged.end.max(window.end),
        });
        if window.end < first_open {
            task.count_late(store, time);
            return Ok(());
        }
        let mut merged = None;
        for (old, aggregate) in neighbours {
            write(task.store(store), &prefix, old.end, None);
            merged = Some(match merged {
                Some(earlier) => merge(earlier, aggregate),
                None => aggregate,
            });
            if old != window && next.is_used() {
                next.forward(task, Windowed { key: key.clone(), window: old }, None, old.end)?;
            }
        }
        let aggregate = step(merged, value)?;
        let mut stored = task.buffer();
        encode_timed(window.start, &aggregate, &mut stored)?;
        write(task.store(store), &prefix, window.end, Some(&stored));
        task.store(store).schedule(window.end + retention);
        task.recycle(stored);
        next.forward(task, Windowed { key, window }, Some(aggregate), window.end)
    });
    let open_windows = Arc::new(|store: &Store, key: &K| {
        let mut prefix = Vec::new();
        key_prefix(key, &mut prefix)?;
        sessions(store, &prefix, 0, i64::MAX)
    });
    WindowedTable { changes, results, store, open_windows }
}

/// A key's sessions that end at or after `earliest_end` and start at or before `latest_start`, in order.
fn sessions<A: Codec>(store: &Store, prefix: &[u8], earliest_end: i64, latest_start: i64) -> Result<Vec<(Window, A)>> {
    let [from, to] = [earliest_end.max(0), i64::MAX].map(|end| [prefix, &end.to_be_bytes()].concat());
    let mut sessions = Vec::new();
    store.scan(&from, &to, |stored_key, stored| {
        let (end, _) = split_time(&stored_key[prefix.len()..])?;
        let (start, aggregate) = split_time(stored)?;
        if start <= latest_start {
            sessions.push((Window { start, end }, decode_stored(aggregate)?));
        }
        Ok(start <= latest_start)
    })?;
    Ok(sessions)
}

/// Adds or deletes a session with the entry that closes it.
fn write(store: &mut Store, prefix: &[u8], end: i64, value: Option<&[u8]>) {
    let time = time_prefix(end);
    let index = [&time, prefix, &end.to_be_bytes()].concat();
    let key = &index[time.len()..];
    match value {
        Some(value) => {
            store.insert(&index, &[]);
            store.insert(key, value);
        }
        None => [&index, key].into_iter().for_each(|key| store.put(key, None)),
    }
}
