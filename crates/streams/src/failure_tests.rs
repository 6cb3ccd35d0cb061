//! Records that fail, at every stage: they leave no trace in state or output, and stop, are set aside or are skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use expect_test::expect;
use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngSeed};
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;
use vltava_protocol::compression::Compression;

use crate::limits::Limits;
use crate::{
    Codec, Error, ErrorAction, Headers, JoinWindows, Json, SessionWindows, TestDriver, TimeWindows, Topology, Windowed,
};

const DEAD: (&str, &str) = ("errors.dead.letter.queue.topic.name", "dead");
const SMALL: (&str, &str) = ("max.request.size", "1000");

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn driver(settings: &[(&str, &str)], build: impl FnOnce(&Topology)) -> TestDriver {
    let topology = Topology::new();
    build(&topology);
    TestDriver::with_settings(topology, settings.iter().copied().collect()).unwrap()
}

fn context(letter: &ConsumerRecord, name: &str) -> Option<String> {
    let headers = Headers(letter.headers.clone());
    headers.get(&format!("__streams.errors.{name}")).map(|value| String::from_utf8_lossy(value).into_owned())
}

/// Each record passes all kinds of stores, and some then fail in one of four ways.
fn everything(topology: &Topology) {
    let input = topology.stream::<u32, u32>("in");
    let grouped = input.group_by_key();
    let sums = grouped.aggregate("sums", || 0, |sum: u64, value| sum + u64::from(value));
    sums.to("out");
    sums.outer_join("joined", &grouped.count("counts"), |sum, count| (sum, count)).to("out");
    grouped.windowed_by(TimeWindows::hopping(ms(20), ms(10)).grace(ms(5))).count("hops").final_results().to("out");
    grouped.windowed_by(SessionWindows::with_gap(ms(7)).grace(ms(5))).count("sessions").final_results().to("out");
    input.join("pairs", &input, JoinWindows::within(ms(9)).no_grace(), |one, other| one * 100 + other).to("out");
    input.try_for_each(|_, value| if value == 0 { Err("zero") } else { Ok(()) });
    grouped.aggregate("floats", Vec::new, |_, value| vec![1.0 / (f64::from(value) - 1.0)]).to("out");
    _ = grouped.aggregate("texts", String::new, |_, value| "x".repeat(if value == 2 { 1000 } else { 1 }));
    input.map_values(|value| "x".repeat(if value == 3 { 1000 } else { 1 })).to("out");
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Plain(f64),
    Pair(Option<u8>, f32),
    Named { values: BTreeMap<String, Vec<(Option<f64>,)>> },
}

impl Json for Shape {}

fn round_trip(shape: &Shape) -> Option<Shape> {
    let mut bytes = Vec::new();
    shape.encode(&mut bytes).ok().map(|()| Shape::decode(&bytes).unwrap())
}

proptest! {
    #![proptest_config(Runs { cases: 48, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Runs::default() })]

    #[test]
    fn the_results_are_those_of_the_input_without_the_failed_records(
        records in prop::collection::vec((0..3_u32, 0..12_u32, 0..30_i64), 0..60),
        has_dead_letters: bool,
    ) {
        let settings = if has_dead_letters { &[SMALL, DEAD][..] } else { &[SMALL] };
        let mut all = driver(settings, everything);
        let mut good = driver(settings, everything);
        let mut failed = Vec::new();
        for ((key, value, jitter), offset) in records.into_iter().chain([(0, 9, 1000)]).zip(0..) {
            // A stop for the value 1 would write a warning each time.
            let value = if value == 1 && !has_dead_letters { 0 } else { value };
            let outcome = all.send("in", key, value, offset * 3 + jitter);
            if value > 3 {
                outcome.unwrap();
                good.send("in", key, value, offset * 3 + jitter).unwrap();
            } else if has_dead_letters {
                outcome.unwrap();
                failed.push((Some(offset.to_string()), value.to_be_bytes().to_vec()));
            } else {
                assert!(matches!(outcome, Err(Error::Record { offset: found, .. }) if found == offset));
            }
        }
        prop_assert_eq!(all.read_records("out").unwrap(), good.read_records("out").unwrap());
        prop_assert_eq!(all.late_records(), good.late_records());
        let (late, letters): (Vec<_>, Vec<_>) = (all.read_records("dead").unwrap_or_default().into_iter())
            .partition(|letter| context(letter, "message").unwrap().contains("is too late for"));
        prop_assert_eq!(late.len(), good.read_records("dead").unwrap_or_default().len());
        let letters = letters.iter().map(|letter| (context(letter, "offset"), letter.value.as_ref().unwrap().to_vec()));
        prop_assert_eq!(letters.collect::<Vec<_>>(), failed);
    }

    #[test]
    fn a_json_float_keeps_its_value_or_is_refused(bits in prop::collection::vec(any::<u64>(), 50)) {
        let extremes = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, f64::MIN_POSITIVE, 5e-324];
        for float in bits.into_iter().map(f64::from_bits).chain(extremes) {
            let values = [("k".to_owned(), vec![(None,), (Some(float),)])].into();
            let narrow = float as f32;
            let shapes = [(Shape::Plain(float), float), (Shape::Pair(None, narrow), narrow.into()), (Shape::Named { values }, float)];
            for (shape, float) in shapes {
                prop_assert_eq!(round_trip(&shape), float.is_finite().then_some(shape));
            }
        }
    }
}

#[test]
fn a_failure_names_its_record_and_its_cause() {
    let mut driver = driver(&[SMALL], everything);
    let errors = [0, 2, 3_u32].map(|value| driver.send("in", 7_u32, value, 0).unwrap_err().to_string());
    let advice = "; to set such records aside, set errors.dead.letter.queue.topic.name";
    expect![[r#"
        cannot process the record of topic in, partition 0, offset 0: an operator failed: zero
        cannot process the record of topic in, partition 0, offset 1: cannot write to test-texts-changelog: the record has 1051 bytes, and max.request.size or buffer.memory is 1000
        cannot process the record of topic in, partition 0, offset 2: cannot write to out: the record has 1040 bytes, and max.request.size or buffer.memory is 1000"#]]
    .assert_eq(&errors.map(|error| error.strip_suffix(advice).unwrap().to_owned()).join("\n"));
    assert!(matches!(driver.send("in", 7_u32, 1_u32, 0), Err(Error::Encode(_))), "applications match this variant");
}

#[test]
fn the_handler_decides_for_each_failure() {
    let mut driver = driver(&[DEAD], |topology| {
        let numbers = topology.stream::<(), String>("in").try_map_values(|text| text.parse::<u32>());
        numbers.try_filter(|(), number| u8::try_from(*number).map(|_| true)).to("out");
        topology.on_error(|failure| match (failure.error, failure.value) {
            (Error::Decode { .. }, _) => ErrorAction::Stop,
            (_, Some(b"")) => ErrorAction::Skip,
            _ => ErrorAction::DeadLetter,
        });
    });
    ["1", "", "x", "300", "2"].into_iter().for_each(|text| driver.send("in", (), text.to_owned(), 0).unwrap());
    assert!(matches!(driver.send("in", (), (), 0), Err(Error::Decode { offset: 5, .. })));
    assert_eq!(driver.read("out").unwrap(), [((), 1_u32), ((), 2)]);
    assert_eq!(driver.read("dead").unwrap(), [((), "x".to_owned()), ((), "300".to_owned())]);
    assert_eq!(driver.skipped_records(), 1);
}

#[test]
fn a_final_result_that_fails_is_a_dead_letter_and_the_other_windows_close() {
    let build = |topology: &Topology| {
        let grouped = topology.stream::<String, u32>("in").group_by_key();
        let windows = grouped.windowed_by(TimeWindows::tumbling(ms(10)).no_grace());
        let sums = windows.try_aggregate("sums", || 0, |sum: u32, value| sum.checked_add(value).ok_or("overflow"));
        sums.final_results().try_map(|key, sum| 60_u32.checked_div(sum).map(|n| (key.key, n)).ok_or("zero")).to("out");
    };
    let send = |driver: &mut TestDriver| {
        let records = [("a", 0, 1), ("b", 6, 2), ("c", 1_u32, 10)];
        records.into_iter().try_for_each(|(key, value, time)| driver.send("in", key.to_owned(), value, time))
    };
    expect![[r#"cannot process the window or timer of test-sums-changelog, partition 0, key a\x00\x00\x00\x00\x00\x00\x00\n\x00\x00\x00\x00\x00\x00\x00\x00: an operator failed: zero; to set such results aside, set errors.dead.letter.queue.topic.name"#]]
        .assert_eq(&send(&mut driver(&[], build)).unwrap_err().to_string());

    let mut driver = driver(&[DEAD], build);
    send(&mut driver).unwrap();
    assert_eq!(driver.read("out").unwrap(), [("b".to_owned(), 10_u32)]);
    let [(Windowed { key, window }, sum)] = &driver.read::<Windowed<String>, u32>("dead").unwrap()[..] else {
        panic!()
    };
    assert_eq!((key.as_str(), window.start, window.end, *sum), ("a", 0, 10, 0));
    driver.send("in", "c".to_owned(), u32::MAX, 11).unwrap();
    assert_eq!(context(&driver.read_records("dead").unwrap()[0], "message").unwrap(), "an operator failed: overflow");
}

#[test]
fn a_dead_letter_that_is_too_large_keeps_its_position() {
    let mut driver = driver(&[DEAD, SMALL], |topology| topology.stream::<String, u32>("in").to("out"));
    driver.send("in", "k".to_owned(), "v".repeat(950), 0).unwrap();
    driver.send("in", "k".repeat(950), "v".to_owned(), 0).unwrap();
    let letters = driver.read_records("dead").unwrap();
    let shown = letters.iter().map(|letter| {
        format!("{:?} {:?} {:?} {:?}", letter.key, letter.value, context(letter, "offset"), context(letter, "omitted"))
    });
    expect![[r#"
        Some(b"k") None Some("0") Some("value")
        None None Some("1") Some("key,value,headers")"#]]
    .assert_eq(&shown.collect::<Vec<_>>().join("\n"));
}

#[test]
fn a_late_record_goes_to_the_dead_letter_topic_or_to_one_of_the_library() {
    for (settings, topic) in [(&[DEAD][..], "dead"), (&[], "test-late-records")] {
        let mut driver = driver(settings, |topology| {
            let grouped = topology.stream::<u32, ()>("in").group_by_key();
            _ = grouped.windowed_by(TimeWindows::tumbling(ms(10)).no_grace()).count("counts");
        });
        [25, 5, 20].into_iter().for_each(|time| driver.send("in", 1_u32, (), time).unwrap());
        let [letter] = &driver.read_records(topic).unwrap()[..] else { panic!("one late record") };
        let message = context(letter, "message").unwrap();
        assert_eq!(message, "the event time 5 is too late for counts, whose stream time is 25");
    }
}

#[test]
fn a_topics_configs_limit_sizes_times_and_keys() {
    let limits = |compression, configs: &[(&str, &'static str)]| {
        let config = |name: &str| configs.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        Limits::of_producer(1000, compression).with_configs(config)
    };
    let fits = |limits: Limits, bytes| limits.check_record(None, Some(&vec![0; bytes]), &[]).is_ok();
    let small = [("max.message.bytes", "200")];
    // A batch header has 61 bytes, and the record's own fields have 9.
    assert_eq!([130, 131].map(|bytes| fits(limits(Compression::None, &small), bytes)), [true, false]);
    assert_eq!([964, 965].map(|bytes| fits(limits(Compression::Gzip, &small), bytes)), [true, false]);
    assert!(!fits(limits(Compression::None, &[("cleanup.policy", "compact,delete")]), 1));

    let mut times = vec![("message.timestamp.after.max.ms", "10"), ("message.timestamp.before.max.ms", "20")];
    let accepted = |limits: Limits| [79, 80, 110, 111].map(|time| limits.check_time(time, 100).is_ok());
    assert_eq!(accepted(limits(Compression::None, &times)), [false, true, true, false]);
    times.push(("message.timestamp.type", "LogAppendTime"));
    assert_eq!(accepted(limits(Compression::None, &times)), [true; 4]);
}
