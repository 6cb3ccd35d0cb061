//! Tumbling and hopping windows. An entry's key is the [`time_prefix`] of the window's end and the record key, so
//! windows close in key order, straight from the store.

use std::sync::Arc;

use super::{TimeWindows, Window, Windowed, WindowedTable, result_origin};
use crate::codec::{decode_stored, decode_timed, encode_stored, split_time};
use crate::grouped::{Step, apply};
use crate::plan::Plan;
use crate::state::{BY_KEY, Store, time_prefix};
use crate::stream::Outlet;
use crate::task::Task;
use crate::topology::Expiry;
use crate::{Codec, Result, Stream};

pub(super) fn fold<K: Codec, V: Codec, A: Codec>(
    stream: &Stream<K, V>,
    name: &str,
    windows: TimeWindows,
    step: impl Step<V, A>,
) -> WindowedTable<K, A> {
    let TimeWindows { size, advance, grace, idle_timeout } = windows;
    // The results are partitioned by the plain key, not by the windowed one.
    let input = Stream { is_rekeyed: true, ..stream.partitioned(name) };
    let closed = Outlet::new();
    let results = input.with_outlet(Arc::clone(&closed));
    let close = move |task: &mut Task, plan: &Plan, store| {
        for (end, key, stored) in task.store(store).take_expired(grace)? {
            if closed.is_used() {
                let window = Window { start: end - size, end };
                let forward = |task: &mut Task| {
                    let (time, aggregate) = decode_timed(&stored)?;
                    closed.forward(task, Windowed { key: decode_stored(&key)?, window }, aggregate, time)
                };
                task.attempt(plan, forward, || result_origin(plan, store, window, &key, &stored))?;
            }
        }
        Ok(())
    };
    let first_start = move |time: i64| (time - size + advance).max(0) / advance * advance;
    let horizon = Box::new(move |time| first_start(time) + size + grace - 1);
    let store = input.topology.edit(|graph| {
        if !(1..=size).contains(&advance) {
            graph.problems.push(format!("the windows of {name} must advance by at least 1 ms and at most their size"));
        }
        graph.add_store(name, input.source, Some(Expiry { idle_timeout, horizon: Some(horizon), ..Expiry::new(close) }))
    });
    let changes = input.then(move |task, key: K, value: V, time, next| {
        let stream_time = task.observe(store, time)?;
        let mut stored_key = task.buffer();
        let mut buffer = task.buffer();
        stored_key.extend_from_slice(&time_prefix(0));
        encode_stored(&key, &mut stored_key)?;
        let mut is_late = false;
        let mut start = first_start(time);
        while start <= time {
            let window = Window { start, end: start + size };
            start += advance;
            if window.end + grace <= stream_time {
                is_late = true;
                continue;
            }
            let prefix = time_prefix(window.end);
            stored_key[..prefix.len()].copy_from_slice(&prefix);
            let store = task.store(store);
            store.schedule(window.end + grace);
            let (aggregate, time) =
                store.update(&stored_key, &mut buffer, |old, out| apply(&step, old, (value.clone(), time), out))?;
            if next.is_used() {
                next.forward(task, Windowed { key: key.clone(), window }, Some(aggregate), time)?;
            }
        }
        if is_late {
            task.count_late(store, time);
        }
        task.recycle(stored_key);
        task.recycle(buffer);
        Ok(())
    });
    WindowedTable { changes, results, store, open_windows: Arc::new(move |store, key| open_windows(store, key, size)) }
}

/// Steps from one window end to the next, and looks the key up in each.
fn open_windows<K: Codec, A: Codec>(store: &Store, key: &K, size: i64) -> Result<Vec<(Window, A)>> {
    let mut windows = Vec::new();
    let mut from = 0;
    loop {
        let mut next_end = None;
        store.scan(&time_prefix(from), &[BY_KEY], |stored_key, _| {
            next_end = Some(split_time(&stored_key[1..])?.0);
            Ok(false)
        })?;
        let Some(end) = next_end else { return Ok(windows) };
        let mut stored_key = time_prefix(end).to_vec();
        encode_stored(key, &mut stored_key)?;
        if let Some(stored) = store.get(&stored_key)? {
            windows.push((Window { start: end - size, end }, decode_timed(&stored)?.1));
        }
        from = end + 1;
    }
}
