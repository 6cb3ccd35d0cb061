use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const SIZE: usize = MIN_ENTRY_BYTES;

/// Has space for four entries, and holds these unread ones. A value equals its key.
fn cache(keys: &[u8]) -> (Cache<u8, u8, ()>, Instant) {
    let (mut cache, now) = (Cache::new(4 * SIZE), Instant::now());
    for &key in keys {
        assert_eq!(cache.find(key, SIZE, Need::Now, now), Found::Reserved);
        cache.complete(key, Ok(key), SIZE, now);
    }
    (cache, now)
}

#[test]
fn an_entry_is_protected_until_it_is_read_or_abandoned() {
    let (mut cache, now) = cache(&[1, 2, 3, 4]);
    cache.on_read(2, false, now);
    cache.on_read(3, true, now);
    for (key, at) in [(5, now), (6, now + PARTLY_READ_PROTECTION)] {
        assert_eq!(cache.find(key, SIZE, Need::Now, at), Found::Reserved);
        assert_eq!(cache.find(7, SIZE, Need::Now, at), Found::NoSpace);
        assert_eq!(cache.find(1, SIZE, Need::Now, at), Found::Ready(Ok(1)));
    }
    assert_eq!(cache.find(7, SIZE, Need::Now, now + UNREAD_PROTECTION), Found::Reserved);
}

#[test]
fn a_fast_reader_evicts_its_own_blocks_before_those_of_a_slow_one() {
    for (pause, is_kept) in [(UNREAD_PROTECTION, true), (UNREAD_PROTECTION + ABANDONED_AFTER, false)] {
        let (mut cache, start) = cache(&[1]);
        for key in 2..20 {
            assert_eq!(cache.find(key, SIZE, Need::Now, start + pause), Found::Reserved);
            cache.complete(key, Ok(key), SIZE, start + pause);
            cache.on_read(key, true, start + pause);
        }
        assert_eq!(cache.entries.contains_key(&1), is_kept);
    }
}

#[test]
fn read_ahead_leaves_half_of_the_cache_to_fetches() {
    let (mut cache, now) = cache(&[1]);
    assert_eq!(cache.find(2, SIZE, Need::Soon, now), Found::Reserved);
    assert_eq!(cache.find(3, SIZE, Need::Soon, now), Found::NoSpace);
    assert_eq!(cache.find(3, 100 * SIZE, Need::Now, now), Found::Reserved);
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
        steps in prop::collection::vec((0..3, 0..8_u8, any::<bool>(), 0..1500_u64), 0..100),
    ) {
        let ((mut cache, mut now), mut downloads) = (cache(&[]), BTreeSet::new());
        for (kind, key, flag, pause_ms) in steps {
            now += Duration::from_millis(pause_ms);
            let size = usize::from(key) * SIZE / 3;
            match kind {
                0 => match cache.find(key, size, if flag { Need::Now } else { Need::Soon }, now) {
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
        cache.drop_idle(now + UNREAD_PROTECTION + MAX_IDLE);
        prop_assert_eq!((cache.used_bytes(), cache.unread_bytes, cache.entries.len()), (0, 0, 0));
    }
}
