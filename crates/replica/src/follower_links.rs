//! Which followers have a replica stream to this broker, and what is known of those that writes wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use vltava_replication::{FOLLOWER_PROBE_TIMEOUT_MS, FollowerDelay, Reachability, SuspectFollower};
use vltava_types::BrokerId;

#[derive(Default)]
pub(crate) struct FollowerLinks {
    /// Each open stream holds a clone of its follower's entry.
    streams: Mutex<BTreeMap<BrokerId, Arc<()>>>,
    /// Each with the time at which writes last waited for it.
    suspects: Mutex<BTreeMap<BrokerId, (SuspectFollower, i64)>>,
    /// Spares each frame the lock and the clock.
    has_suspects: AtomicBool,
    delays: Mutex<BTreeMap<BrokerId, FollowerDelay>>,
    /// Each follower's longest lag since they were last taken, however short.
    longest_lags_ms: Mutex<BTreeMap<BrokerId, i64>>,
}

impl FollowerLinks {
    /// The stream counts as open until the result is dropped.
    pub fn on_stream_opened(&self, follower: BrokerId) -> Arc<()> {
        Arc::clone(self.streams.lock().entry(follower).or_default())
    }

    pub fn on_frame(&self, follower: BrokerId, now_ms: impl FnOnce() -> i64) {
        if self.has_suspects.load(Ordering::Relaxed)
            && let Some((suspect, _)) = self.suspects.lock().get_mut(&follower)
        {
            suspect.on_heard(now_ms());
        }
    }

    /// Records the followers that writes wait for now. Returns those to probe.
    pub fn on_tick(&self, mut awaited: BTreeSet<BrokerId>, now_ms: i64) -> BTreeSet<BrokerId> {
        let mut streams = self.streams.lock();
        let mut suspects = self.suspects.lock();
        streams.retain(|_, open| Arc::strong_count(open) > 1);
        // This also discards what was known before a pause of this process.
        suspects.retain(|_, (_, awaited_ms)| now_ms - *awaited_ms <= FOLLOWER_PROBE_TIMEOUT_MS);
        awaited.retain(|id| {
            let (suspect, awaited_ms) = suspects.entry(*id).or_insert((SuspectFollower::new(now_ms), now_ms));
            *awaited_ms = now_ms;
            suspect.on_tick(streams.contains_key(id), now_ms)
        });
        self.has_suspects.store(!suspects.is_empty(), Ordering::Relaxed);
        awaited
    }

    /// Records the lags of the followers that commits wait for now. A follower has one for each such partition.
    pub fn on_lags(&self, lags: impl Iterator<Item = (BrokerId, i64)>, now_ms: i64) {
        let mut largest: BTreeMap<BrokerId, i64> = self.delays.lock().keys().map(|id| (*id, 0)).collect();
        for (id, lag_ms) in lags {
            let known = largest.entry(id).or_default();
            *known = lag_ms.max(*known);
        }
        let mut delays = self.delays.lock();
        for (id, lag_ms) in largest {
            if let Some(delay) = FollowerDelay::on_lag(delays.remove(&id), lag_ms, now_ms) {
                delays.insert(id, delay);
            }
        }
    }

    /// Records lags for [`FollowerLinks::take_longest_lags`].
    pub fn on_sampled_lags(&self, lags: &[(BrokerId, i64)]) {
        let mut longest = self.longest_lags_ms.lock();
        for &(id, lag_ms) in lags {
            let known = longest.entry(id).or_default();
            *known = lag_ms.max(*known);
        }
    }

    pub fn take_longest_lags(&self) -> BTreeMap<BrokerId, i64> {
        std::mem::take(&mut self.longest_lags_ms.lock())
    }

    /// The followers that keep delaying commits, with their lags in milliseconds.
    pub fn delaying(&self) -> Vec<(BrokerId, i64)> {
        self.delays.lock().iter().filter_map(|(id, delay)| Some((*id, delay.lasting_lag_ms()?))).collect()
    }

    pub fn on_probed(&self, follower: BrokerId, has_answered: bool, now_ms: i64) {
        if let Some((suspect, _)) = self.suspects.lock().get_mut(&follower) {
            suspect.on_probed(has_answered, now_ms);
        }
    }

    /// As of the last tick at which writes waited for the follower.
    pub fn reachability(&self, follower: BrokerId) -> Reachability {
        let suspects = self.suspects.lock();
        suspects.get(&follower).map_or(Reachability::Reachable, |(suspect, at_ms)| suspect.reachability(*at_ms))
    }
}
