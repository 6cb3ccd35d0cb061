use vltava_admin_messages::history::{Filter, Grid, Request};

use super::file::{Pass, load};
use super::*;
use crate::metrics::{NODE_CPU, NODE_PRODUCE_MS, TOPIC_BYTES_IN, TOPIC_SIZE};

const START_MS: i64 = 1_800_000_000_000;
const DAY: i64 = 24 * HOUR;

const fn time_ms(round: i64) -> i64 {
    START_MS + round * INTERVAL_MS
}

/// Records the interval that starts at `time_ms(round)`.
fn record(store: &mut Store, round: i64, values: &[(Metric, f64)]) -> bool {
    let mut samples = Samples::at(time_ms(round + 1));
    values.iter().for_each(|(metric, value)| samples.push(*metric, Subject::node(1), *value));
    store.record(samples)
}

fn read(store: &Store, metric: Metric, rounds: std::ops::Range<i64>, max_points: usize) -> Vec<Option<f64>> {
    let grid = grid(time_ms(rounds.start), time_ms(rounds.end), max_points, store.end * INTERVAL_MS);
    let filter = Filter { metrics: vec![metric.name.to_owned()], ..Filter::default() };
    let page = store.page(&Request { filter, grid, ..Request::default() }).unwrap();
    page.series.into_iter().flat_map(|series| series.values).collect()
}

fn save(store: &mut Store, file: &mut Vec<u8>) {
    let mut pass = Pass::appending(store).unwrap_or_else(|| {
        file.clear();
        Pass::rewriting(store)
    });
    while let Some(frame) = pass.next_frame(store) {
        file.extend(frame);
    }
}

#[test]
fn a_longer_interval_has_the_mean_rate_the_highest_latency_and_the_last_size() {
    let mut store = Store::default();
    for round in [0, 1, 2, 6, 7, 8, 9, 10, 11, 12, 13] {
        let value = 60.0 - round as f64 * 2.0;
        record(&mut store, round, &[(NODE_CPU, value), (NODE_PRODUCE_MS, value), (TOPIC_SIZE, value)]);
    }
    assert_eq!(read(&store, NODE_CPU, 2..7, 100), [Some(56.0), None, None, None, Some(48.0)]);
    assert_eq!(read(&store, NODE_CPU, 0..14, 3), [Some(29.0), Some(43.0), Some(35.0)]);
    assert_eq!(read(&store, NODE_PRODUCE_MS, 0..14, 3), [Some(60.0), Some(48.0), Some(36.0)]);
    assert_eq!(read(&store, TOPIC_SIZE, 0..14, 3), [None, Some(38.0), Some(34.0)]);
    let series = store.get(NODE_CPU, &Subject::node(1)).unwrap();
    assert_eq!((series.latest(time_ms(16)), series.latest(time_ms(17))), (Some(34.0), None));
    assert_eq!(series.points(time_ms(13) - 1), [Point { time_ms: time_ms(13), value: 34.0 }]);
}

#[test]
fn a_week_is_kept_in_little_memory_and_survives_in_the_file() {
    let mut store = Store::default();
    let mut file = vec![];
    for round in 0..8 * DAY {
        record(&mut store, round, &[(NODE_PRODUCE_MS, (round / DAY * 10 + round % 7) as f64)]);
        if round % 6 == 5 {
            store.file.is_outdated |= round == 6 * DAY + 5;
            save(&mut store, &mut file);
        }
    }
    assert!(store.bytes(false) < 10_000, "{}", store.bytes(false));
    for store in [&store, &load(&file[..])] {
        let week = read(store, NODE_PRODUCE_MS, DAY..8 * DAY, 1000);
        assert_eq!((week.len(), week[0], week[503]), (504, Some(16.0), Some(76.0)));
        assert!(week.iter().all(Option::is_some));
        let hours = read(store, NODE_PRODUCE_MS, 8 * DAY - 3 * HOUR..8 * DAY - HOUR, 1000);
        assert_eq!(hours.iter().flatten().count(), 720);
    }
}

#[test]
fn a_damaged_file_loses_values_and_invents_none() {
    let mut store = Store::default();
    let mut file = vec![];
    for round in 0..5 {
        record(&mut store, round, &[(NODE_CPU, round as f64)]);
        save(&mut store, &mut file);
    }
    let count = |file: &[u8]| {
        let store = load(file);
        let points = Vec::from_iter(store.series(NODE_CPU).flat_map(|(_, series)| series.points(0)));
        assert!(points.iter().all(|point| point.time_ms == time_ms(point.value as i64)));
        points.len()
    };
    assert_eq!((count(&file), count(&file[..file.len() - 1])), (5, 4));
    for position in 0..file.len() {
        let mut damaged = file.clone();
        damaged[position] ^= 0x55;
        assert!(count(&damaged) < 5);
        assert!(count(&file[..position]) < 5);
    }
}

#[test]
fn a_clock_that_is_wrong_for_a_minute_deletes_nothing() {
    for jump in [-1000 * DAY, 1000 * DAY] {
        let mut store = Store::default();
        let mut file = vec![];
        for round in 0..200 {
            let clock = if (58..64).contains(&round) { round + jump } else { round };
            record(&mut store, clock, &[(NODE_CPU, round as f64)]);
            save(&mut store, &mut file);
        }
        for store in [&store, &load(&file[..])] {
            let values = read(store, NODE_CPU, 0..200, 1000);
            assert_eq!((values[0], values[60], values[199]), (Some(0.0), None, Some(199.0)));
        }
    }
}

#[test]
fn ever_new_subjects_stay_within_the_limits_and_are_reported() {
    let mut store = Store::default();
    for round in 0..60 {
        let mut samples = Samples::at(time_ms(round + 1));
        samples.push(TOPIC_BYTES_IN, Subject::topic("steady"), 1e6);
        for number in 0..500 {
            samples.push(TOPIC_BYTES_IN, Subject::topic(&format!("{round}-{number:1500}")), f64::from(number));
        }
        store.record(samples);
        assert!(store.bytes(false) <= MAX_BYTES);
    }
    let has = |round, number| store.get(TOPIC_BYTES_IN, &Subject::topic(&format!("{round}-{number:1500}"))).is_some();
    assert_eq!((has(0, 499), has(59, 301), has(59, 300)), (false, true, false));
    assert_eq!(store.get(TOPIC_BYTES_IN, &Subject::topic("steady")).unwrap().points(0).len(), 60);

    let mut file = vec![];
    save(&mut store, &mut file);
    let loaded = load(&file[..]);
    let mut request = Request { grid: grid(time_ms(0), time_ms(60), 1, time_ms(60)), ..Request::default() };
    let mut count = 0;
    loop {
        let page = loaded.page(&request).unwrap();
        assert_eq!(page.left_out_ms["topic.bytes_in"], time_ms(60));
        count += page.series.len();
        let Some(next) = page.next else { break };
        request.skip = next;
    }
    assert_eq!(count, store.all().count());
}

#[test]
fn any_range_has_a_valid_grid_and_other_grids_are_refused() {
    let mut store = Store::default();
    record(&mut store, 0, &[(NODE_CPU, 1.0)]);
    let page = |grid| store.page(&Request { grid, ..Request::default() });
    let times = [i64::MIN, 0, time_ms(-DAY), time_ms(1), i64::MAX];
    for (since_ms, until_ms) in times.into_iter().flat_map(|since_ms| times.map(|until_ms| (since_ms, until_ms))) {
        for max_points in [0, 1, 60, usize::MAX] {
            assert!(page(grid(since_ms, until_ms, max_points, time_ms(1))).is_some());
        }
    }
    for (start_ms, step_ms, points) in [(0, 0, 1), (i64::MAX, 10_000, 1), (0, 10_000, usize::MAX), (0, i64::MAX, 9)] {
        assert!(page(Grid { start_ms, step_ms, points }).is_none());
    }
}
