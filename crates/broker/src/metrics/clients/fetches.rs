//! Where each connection fetches each partition, so that a coordinator can learn why a group's offset stands still.
//!
//! A Fetch locks only its own connection's entry. The registry is locked when a connection first fetches, and for a
//! coordinator's question.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use vltava_peer::readers::{Client, Reader};
use vltava_types::TopicPartition;

use super::Tally;

/// The most pairs of a connection and a partition. Further ones are not followed.
const MAX_TRACKS: usize = 50_000;

/// The most connections of one client that are reported for a partition. The newest come first.
const MAX_READERS: usize = 32;

/// A closed connection is kept this long, and so is a partition that an open one no longer fetches.
const CLOSED_MEMORY_MS: i64 = 60_000;
const IDLE_MEMORY_MS: i64 = 15 * 60_000;

/// Partitions without records are noted at most this often, because some clients name thousands in each request.
const IDLE_INTERVAL_MS: i64 = 2000;

/// All times are those of the wall clock.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    /// A connection is open while its [`Tally`] shares the entry.
    connections: Mutex<Vec<Arc<Connection>>>,
    tracks: AtomicUsize,
}

#[derive(Debug)]
pub(super) struct Connection {
    client: Client,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    tracks: BTreeMap<TopicPartition, Track>,
    idle_noted_ms: i64,
    closed_ms: Option<i64>,
}

/// See [`Reader`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct Track {
    first_offset: i64,
    first_ms: i64,
    run: Range<i64>,
    run_started_ms: i64,
    is_rewind: bool,
    last_ms: i64,
}

impl Fetches {
    /// `fetched` has the offsets that a response delivers. An empty range is the position in an idle partition.
    #[inline(never)]
    pub(crate) fn on_fetch(
        &self,
        tally: &Tally,
        client: impl FnOnce() -> Client,
        fetched: impl Iterator<Item = (TopicPartition, Range<i64>)>,
        now_ms: i64,
    ) {
        let has_room = || self.tracks.load(Ordering::Relaxed) < MAX_TRACKS;
        if tally.fetches().get().is_none() && !has_room() {
            return;
        }
        let connection = tally.fetches().get_or_init(|| {
            let connection = Arc::new(Connection { client: client(), state: Mutex::default() });
            self.connections.lock().push(Arc::clone(&connection));
            connection
        });
        let mut state = connection.state.lock();
        let notes_idle = state.idle_noted_ms.abs_diff(now_ms) >= IDLE_INTERVAL_MS.unsigned_abs();
        if notes_idle {
            state.idle_noted_ms = now_ms;
        }
        for (partition, offsets) in fetched.filter(|(_, offsets)| notes_idle || !offsets.is_empty()) {
            if let Some(track) = state.tracks.get_mut(&partition) {
                track.on_fetch(offsets, now_ms);
            } else if has_room() {
                self.tracks.fetch_add(1, Ordering::Relaxed);
                state.tracks.insert(partition, Track::new(offsets, now_ms));
            }
        }
    }

    /// For each client and partition, the connections that fetch it.
    pub(crate) fn readers(&self, wanted: &[Option<(&Client, TopicPartition)>], now_ms: i64) -> Vec<Vec<Reader>> {
        let mut by_client = BTreeMap::<(&str, &str), Vec<(usize, TopicPartition)>>::new();
        for (index, wanted) in wanted.iter().enumerate() {
            if let Some((client, partition)) = wanted {
                by_client.entry((&client.id, &client.address)).or_default().push((index, *partition));
            }
        }
        let mut readers = vec![vec![]; wanted.len()];
        for connection in self.connections.lock().iter().rev() {
            let Some(partitions) = by_client.get(&(&*connection.client.id, &*connection.client.address)) else {
                continue;
            };
            let state = connection.state.lock();
            for (index, partition) in partitions {
                if let Some(track) = state.tracks.get(partition).filter(|_| readers[*index].len() < MAX_READERS) {
                    readers[*index].push(track.describe(Arc::strong_count(connection) > 1, now_ms));
                }
            }
        }
        readers
    }

    /// Call it every few seconds.
    pub(crate) fn expire(&self, now_ms: i64) {
        let is_older = |at_ms: i64, limit_ms: i64| at_ms.abs_diff(now_ms) > limit_ms.unsigned_abs();
        self.connections.lock().retain(|connection| {
            let mut state = connection.state.lock();
            let before = state.tracks.len();
            let is_closed = Arc::strong_count(connection) == 1;
            if is_closed && is_older(*state.closed_ms.get_or_insert(now_ms), CLOSED_MEMORY_MS) {
                state.tracks.clear();
            }
            state.tracks.retain(|_, track| !is_older(track.last_ms, IDLE_MEMORY_MS));
            self.tracks.fetch_sub(before - state.tracks.len(), Ordering::Relaxed);
            !is_closed || !state.tracks.is_empty()
        });
    }
}

impl Track {
    const fn new(run: Range<i64>, now_ms: i64) -> Self {
        Self {
            first_offset: run.start,
            first_ms: now_ms,
            run,
            run_started_ms: now_ms,
            is_rewind: false,
            last_ms: now_ms,
        }
    }

    const fn on_fetch(&mut self, offsets: Range<i64>, now_ms: i64) {
        if offsets.start != self.run.end {
            self.is_rewind = offsets.start < self.run.end;
            self.run.start = offsets.start;
            self.run_started_ms = now_ms;
        }
        self.run.end = offsets.end;
        self.last_ms = now_ms;
    }

    const fn describe(&self, is_connected: bool, now_ms: i64) -> Reader {
        Reader {
            is_connected,
            first_offset: self.first_offset,
            age_ms: now_ms - self.first_ms,
            run_start: self.run.start,
            run_end: self.run.end,
            run_started_ms: self.run_started_ms,
            is_rewind: self.is_rewind,
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_rewind_begins_a_run_that_outlasts_its_connection_for_a_minute() {
        let partition = TopicPartition { topic_id: TopicId::ZERO, partition: PartitionIndex(0) };
        let client = Client { id: "c".to_owned(), address: "10.0.0.1".to_owned() };
        let fetches = Fetches::default();
        let tally = Tally::default();
        let runs = || {
            let readers = fetches.readers(&[Some((&client, partition))], 0).remove(0);
            Vec::from_iter(readers.iter().map(|it| (it.run_start, it.run_end, it.is_rewind, it.is_connected)))
        };
        for (offsets, run) in [(0..5, (0, 5, false)), (5..9, (0, 9, false)), (7..9, (7, 9, true))] {
            fetches.on_fetch(&tally, || client.clone(), [(partition, offsets)].into_iter(), 0);
            assert_eq!(runs(), [(run.0, run.1, run.2, true)]);
        }
        drop(tally);
        fetches.expire(1000);
        assert_eq!(runs(), [(7, 9, true, false)]);
        fetches.expire(62_000);
        assert_eq!((runs().len(), fetches.tracks.load(Ordering::Relaxed)), (0, 0));
    }
}
