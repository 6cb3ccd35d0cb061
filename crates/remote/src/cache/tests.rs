use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const SIZE: usize = MIN_ENTRY_BYTES;

/// Has space for four entries, and holds these unread ones. A value equals its key.
fn cache(keys: &[u8]) -> (Cache<u8, u8, ()>, Instant) {
    let mut cache = Cache::new(4 * SIZE);
    let now = Instant::now();
    for &key in keys {
        assert_eq!(cache.find(key, SIZE, Need::Urgent, now), Found::Reserved);
        cache.complete(key, Ok(key), SIZE, now);
    }
    (cache, now)
}

#[test]
fn an_entry_is_protected_until_it_is_finished_or_not_asked_for() {
    let (mut cache, now) = cache(&[1, 2, 3, 4]);
    cache.on_read(3, true, now);
    assert_eq!(cache.find(5, SIZE, Need::Urgent, now), Found::Reserved);
    assert_eq!(cache.find(6, SIZE, Need::Urgent, now), Found::NoSpace);
    assert_eq!(cache.find(1, SIZE, Need::Now, now + PROTECTION / 2), Found::Ready(Ok(1)));
    assert_eq!(cache.find(6, SIZE, Need::Urgent, now + PROTECTION), Found::Reserved);
    assert_eq!(Vec::from_iter(cache.entries.keys().copied()), [1, 4, 5, 6]);
}

#[test]
fn a_fast_reader_evicts_its_own_blocks_before_those_of_a_slow_one() {
    let (mut cache, start) = cache(&[1]);
    let now = start + ABANDONED_AFTER;
    for key in 2..20 {
        assert_eq!(cache.find(key, SIZE, Need::Now, now), Found::Reserved);
        cache.complete(key, Ok(key), SIZE, now);
        cache.on_read(key, true, now);
    }
    assert!(cache.entries.contains_key(&1));
}

#[test]
fn each_need_leaves_space_for_the_more_urgent_ones() {
    let (mut cache, now) = cache(&[1]);
    for (key, need) in [(2, Need::Soon), (3, Need::Now), (4, Need::Urgent)] {
        assert_eq!(cache.find(key, SIZE, need, now), Found::Reserved);
        assert_eq!(cache.find(key + 1, SIZE, need, now), Found::NoSpace);
    }
}

#[test]
fn read_ahead_replaces_abandoned_entries() {
    let (mut cache, now) = cache(&[1, 2, 3]);
    assert_eq!(cache.find(4, SIZE, Need::Soon, now + PROTECTION), Found::NoSpace);
    assert_eq!(cache.find(4, SIZE, Need::Soon, now + PROTECTION + ABANDONED_AFTER), Found::Reserved);
}

#[test]
fn space_goes_to_the_first_waiter_that_still_asks() {
    for (need, keys, timeout) in
        [(Need::Now, &[1, 2, 3][..], ABANDONED_AFTER), (Need::Urgent, &[1, 2, 3, 4], PROTECTION)]
    {
        let (mut cache, now) = cache(keys);
        assert_eq!(cache.find(5, SIZE, need, now), Found::NoSpace);
        cache.on_read(1, true, now);
        assert_eq!(cache.find(6, SIZE, need, now), Found::NoSpace);
        assert_eq!(cache.find(7, SIZE, need, now + timeout), Found::Reserved);
    }
}

#[test]
fn urgent_requests_do_not_starve_an_ordinary_one() {
    let (mut cache, start) = cache(&[1, 2, 3, 4]);
    let is_admitted = (5..10).any(|key| {
        let now = start + Duration::from_secs(u64::from(key - 5));
        cache.on_read(key - 4, true, now);
        if cache.find(100, SIZE, Need::Now, now) == Found::Reserved {
            return true;
        }
        assert_eq!(cache.find(key, SIZE, Need::Urgent, now), Found::Reserved);
        cache.complete(key, Ok(key), SIZE, now);
        false
    });
    assert!(is_admitted);
}

/// Each fetch asks for all partitions, and has room for four half blocks. A served partition moves to the end.
#[test]
fn a_consumer_of_any_speed_downloads_each_block_once_and_reads_all_partitions_in_turn() {
    const HALVES: usize = 8;
    for (partitions, pause_ms) in [(150, 10), (150, 5000), (150, 60_000), (400, 500)] {
        let mut cache = Cache::<_, (), ()>::new(64 * SIZE);
        let mut now = Instant::now();
        let mut positions = Vec::from_iter((0..partitions).map(|partition| (partition, 0)));
        let mut downloads = 0;
        while !positions.is_empty() {
            let mut served = vec![];
            positions.retain(|&(partition, half)| {
                let key = (partition, half / 2);
                match cache.find(key, SIZE, Need::Now, now) {
                    Found::Ready(_) if served.len() < 4 => {
                        cache.on_read(key, half % 2 == 1, now);
                        served.push((partition, half + 1));
                        return false;
                    }
                    Found::Reserved => {
                        downloads += 1;
                        cache.complete(key, Ok(()), SIZE, now);
                    }
                    _ => {}
                }
                true
            });
            let slowest = positions.iter().map(|(_, half)| *half).min().unwrap_or(HALVES);
            assert!(served.iter().all(|(_, half)| *half <= slowest + 4));
            positions.extend(served.into_iter().filter(|(_, half)| *half < HALVES));
            now += Duration::from_millis(pause_ms);
        }
        assert_eq!(downloads, partitions * HALVES / 2, "with pauses of {pause_ms} ms");
    }
}

#[test]
fn a_failed_download_is_repeated_after_a_pause() {
    let (mut cache, now) = cache(&[]);
    assert_eq!(cache.find(1, SIZE, Need::Now, now), Found::Reserved);
    cache.complete(1, Err(()), 0, now);
    assert_eq!(cache.find(1, SIZE, Need::Now, now), Found::Ready(Err(())));
    assert_eq!(cache.find(1, SIZE, Need::Now, now + ERROR_LIFETIME), Found::Reserved);
}

#[test]
fn a_slow_consumer_gets_a_repeated_error() {
    let (mut cache, start) = cache(&[]);
    let minute = |count| start + Duration::from_mins(count);
    for now in [minute(0), minute(1)] {
        assert_eq!(cache.find(1, SIZE, Need::Now, now), Found::Reserved);
        cache.complete(1, Err(()), 0, now);
    }
    assert_eq!(cache.find(1, SIZE, Need::Now, minute(2)), Found::Ready(Err(())));
    assert_eq!(cache.find(1, SIZE, Need::Now, minute(3)), Found::Reserved);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(405), failure_persistence: None, ..Default::default() })]

    #[test]
    fn the_cache_is_bounded_and_never_forgets_a_download(
        steps in prop::collection::vec((0..4, 0..8_u8, any::<bool>(), 0..1500_u64), 0..100),
    ) {
        let (mut cache, mut now) = cache(&[]);
        let mut downloads = BTreeSet::new();
        for (kind, key, flag, pause_ms) in steps {
            now += Duration::from_millis(pause_ms);
            let size = usize::from(key) * SIZE / 3;
            let need = if kind == 3 { Need::Urgent } else if flag { Need::Now } else { Need::Soon };
            match kind {
                0 | 3 => match cache.find(key, size, need, now) {
                    Found::Reserved => prop_assert!(downloads.insert(key)),
                    Found::Ready(Ok(value)) => prop_assert_eq!(value, key),
                    found => prop_assert_eq!(found == Found::Downloading, downloads.contains(&key)),
                },
                1 if downloads.remove(&key) => cache.complete(key, flag.then_some(key).ok_or(()), size, now),
                _ => cache.on_read(key, flag, now),
            }
            cache.drop_idle(now);
            prop_assert!(cache.used_bytes() <= 4 * SIZE);
        }
        for key in downloads {
            cache.complete(key, Err(()), 0, now);
        }
        cache.drop_idle(now + PROTECTION + MAX_IDLE);
        prop_assert_eq!((cache.used_bytes(), cache.unfinished_bytes + cache.urgent_bytes, cache.entries.len()), (0, 0, 0));
        prop_assert!(cache.queue.is_empty());
    }
}
