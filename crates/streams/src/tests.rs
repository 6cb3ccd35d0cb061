//! The operators through the test driver, and the errors of topologies and settings.

use std::collections::BTreeMap;
use std::time::Duration;

use expect_test::{Expect, expect};
use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngSeed};
use serde::{Deserialize, Serialize};

use crate::config::{Config, Processing};
use crate::plan::Plan;
use crate::task::Task;
use crate::{
    Error, JoinWindows, Json, SessionWindows, Settings, Stream, TestDriver, TimeWindows, Topology, Window, Windowed,
    WindowedTable,
};

type Text = Stream<String, String>;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Runs a script on inputs `a` and `b`, and shows what each step writes to `out`. A step is `topic:key=value@time`, or
/// `+millis` of wall-clock time.
fn check(build: impl FnOnce(&Text, &Text) -> Text, script: &str, expected: Expect) {
    let topology = Topology::new();
    build(&topology.stream("a"), &topology.stream("b")).to("out");
    let mut driver = TestDriver::new(topology).unwrap();
    let mut shown = String::new();
    for step in script.split_whitespace() {
        let late = driver.late_records();
        match step.split([':', '=', '@']).collect::<Vec<_>>()[..] {
            [topic, key, value, time] => driver.send(topic, key.to_owned(), value.to_owned(), time.parse().unwrap()),
            _ => driver.advance_wall_clock(ms(step.parse().unwrap())),
        }
        .unwrap();
        shown += step;
        for (key, value) in driver.read::<String, String>("out").unwrap() {
            shown += &format!(" -> {key}={value}");
        }
        shown += if late < driver.late_records() { " (late)\n" } else { "\n" };
    }
    expected.assert_eq(&shown);
}

fn label(Windowed { key, window }: Windowed<String>) -> String {
    format!("{key}[{},{}]", window.start, window.end)
}

fn final_results(table: &WindowedTable<String, String>) -> Text {
    table.final_results().map(|key, value| (label(key), value))
}

fn concatenate(one: String, other: String) -> String {
    one + &other
}

#[test]
fn stateless_operators_transform_split_and_merge() {
    let build = |a: &Text, b: &Text| {
        let (short, long) = a.filter(|key, _| key != "skip").branch(|_, value| value.len() == 1);
        let letters = long.flat_map_values(|value| value.chars().map(String::from).collect::<Vec<_>>());
        short.map_values(|value| value.to_uppercase()).merge(&letters).merge(&b.map(|key, value| (value, key)))
    };
    check(
        build,
        "a:k=x@0 a:skip=x@0 a:k=yz@0 b:k=v@0",
        expect![[r#"
        a:k=x@0 -> k=X
        a:skip=x@0
        a:k=yz@0 -> k=y -> k=z
        b:k=v@0 -> v=k
    "#]],
    );
}

#[test]
fn aggregations_regroup_by_the_new_key() {
    let build = |a: &Text, _: &Text| {
        let counts = a.group_by(|_, value| value.clone()).count("counts").to_stream();
        let sizes = a.group_by_key().aggregate("sizes", || 10_u64, |size, value| size + value.len() as u64);
        let texts = a.group_by_key().reduce("texts", concatenate).to_stream();
        counts.merge(&sizes.to_stream()).map_values(|number| number.to_string()).merge(&texts)
    };
    check(
        build,
        "a:k=x@0 a:l=x@0 a:k=yy@0",
        expect![[r#"
        a:k=x@0 -> k=11 -> k=x -> x=1
        a:l=x@0 -> l=11 -> l=x -> x=2
        a:k=yy@0 -> k=13 -> k=xyy -> yy=1
    "#]],
    );
}

#[test]
fn a_tumbling_window_accepts_records_until_its_grace_ends() {
    let windows = TimeWindows::tumbling(ms(10)).grace(ms(5));
    let build = |a: &Text, _: &Text| final_results(&a.group_by_key().windowed_by(windows).reduce("w", concatenate));
    check(
        build,
        "a:k=a@0 a:k=b@10 a:l=c@14 a:k=d@9 a:k=e@15 a:k=f@9 a:k=g@99",
        expect![[r#"
        a:k=a@0
        a:k=b@10
        a:l=c@14
        a:k=d@9
        a:k=e@15 -> k[0,10]=ad
        a:k=f@9 (late)
        a:k=g@99 -> k[10,20]=be -> l[10,20]=c
    "#]],
    );
}

#[test]
fn a_record_counts_in_those_hopping_windows_that_are_open() {
    let windows = TimeWindows::hopping(ms(10), ms(5)).no_grace();
    let build = |a: &Text, _: &Text| final_results(&a.group_by_key().windowed_by(windows).reduce("w", concatenate));
    check(
        build,
        "a:k=a@2 a:k=b@7 a:k=c@11 a:k=d@8 a:k=e@99",
        expect![[r#"
        a:k=a@2
        a:k=b@7
        a:k=c@11 -> k[0,10]=ab
        a:k=d@8 (late)
        a:k=e@99 -> k[5,15]=bcd -> k[10,20]=c
    "#]],
    );
}

#[test]
fn an_out_of_order_record_merges_sessions() {
    let build = |a: &Text, _: &Text| {
        let windows = SessionWindows::with_gap(ms(5)).grace(ms(10));
        let sessions = a.group_by_key().windowed_by(windows).reduce("s", concatenate);
        let changes = sessions.changes().map(|key, value| (label(key), value.unwrap_or_else(|| "gone".to_owned())));
        changes.merge(&final_results(&sessions).map_values(|value| value + "!"))
    };
    check(
        build,
        "a:k=a@0 a:k=b@10 a:k=c@5 a:l=d@25 a:l=e@26 a:k=f@10",
        expect![[r#"
        a:k=a@0 -> k[0,0]=a
        a:k=b@10 -> k[10,10]=b
        a:k=c@5 -> k[0,0]=gone -> k[10,10]=gone -> k[0,10]=abc
        a:l=d@25 -> l[25,25]=d
        a:l=e@26 -> l[25,25]=gone -> l[25,26]=de -> k[0,10]=abc!
        a:k=f@10 (late)
    "#]],
    );
}

#[test]
fn idle_input_closes_a_window_when_the_wall_clock_reaches_its_end() {
    let windows = TimeWindows::tumbling(ms(100)).grace(ms(10)).idle_timeout(ms(50));
    let build = |a: &Text, _: &Text| final_results(&a.group_by_key().windowed_by(windows).reduce("w", concatenate));
    check(
        build,
        "a:k=a@10 +99 +1 a:k=b@20 a:k=c@199 +49 a:k=d@199 +49 +1",
        expect![[r#"
        a:k=a@10
        +99
        +1 -> k[0,100]=a
        a:k=b@20 (late)
        a:k=c@199
        +49
        a:k=d@199
        +49
        +1 -> k[100,200]=cd
    "#]],
    );
}

#[test]
fn a_table_join_sees_updates_deletions_and_filters() {
    let build = |a: &Text, b: &Text| {
        let table = b.map_values(|value| (value != "null").then_some(value)).to_table("table");
        let visible = table.filter(|_, value| value != "hidden").map_values(|value| value.to_uppercase());
        let left = a.left_join_table(&table, |value, found| format!("{value}{found:?}"));
        a.join_table(&visible, concatenate).merge(&left)
    };
    check(
        build,
        "a:k=1@0 b:k=x@0 a:k=2@0 b:k=hidden@0 a:k=3@0 b:k=null@0 a:k=4@0",
        expect![[r#"
        a:k=1@0 -> k=1None
        b:k=x@0
        a:k=2@0 -> k=2Some("x") -> k=2X
        b:k=hidden@0
        a:k=3@0 -> k=3Some("hidden")
        b:k=null@0
        a:k=4@0 -> k=4None
    "#]],
    );
}

#[test]
fn a_windowed_join_pairs_records_within_its_bounds() {
    let windows = JoinWindows::between(ms(2), ms(5)).grace(ms(3));
    let build = |a: &Text, b: &Text| a.join("j", b, windows, |left, right| format!("{left}{right}"));
    let script = "a:k=A@10 a:k=B@10 b:k=w@7 b:k=x@8 b:k=y@15 b:k=z@16 b:l=v@10 a:k=C@11 a:k=D@21 b:k=u@11 a:k=E@11";
    check(
        build,
        script,
        expect![[r#"
        a:k=A@10
        a:k=B@10
        b:k=w@7
        b:k=x@8 -> k=Ax -> k=Bx
        b:k=y@15 -> k=Ay -> k=By
        b:k=z@16
        b:l=v@10
        a:k=C@11 -> k=Cy -> k=Cz
        a:k=D@21
        b:k=u@11
        a:k=E@11 -> k=Eu -> k=Ey -> k=Ez (late)
    "#]],
    );
}

#[test]
fn a_window_with_more_keys_than_one_expiry_step_closes_completely() {
    let topology = Topology::new();
    let grouped = topology.stream::<u32, ()>("in").group_by_key();
    let counts = grouped.windowed_by(TimeWindows::hopping(ms(20), ms(10)).no_grace()).count("counts");
    counts.final_results().to("out");
    let mut driver = TestDriver::new(topology).unwrap();
    (0..1000).for_each(|key| driver.send("in", key % 700_u32, (), 15).unwrap());
    let open = [(Window { start: 0, end: 20 }, 2), (Window { start: 10, end: 30 }, 2)];
    assert_eq!(driver.windows(&counts, 7).unwrap(), open);
    driver.send("in", 0_u32, (), 30).unwrap();
    let results = driver.read::<Windowed<u32>, u64>("out").unwrap();
    assert_eq!((results.len(), results.iter().map(|(_, count)| count).sum()), (1400, 2000_u64));
    assert_eq!(driver.windows(&counts, 7).unwrap(), []);
}

#[test]
fn queries_page_through_a_table_and_null_is_a_key_of_its_own() {
    let topology = Topology::new();
    let counts = topology.stream::<Option<String>, ()>("in").group_by_key().count("counts");
    let mut driver = TestDriver::new(topology).unwrap();
    let key = |text: &str| Some(text.to_owned());
    for key in [key("b"), None, key(""), key("a"), key("ab"), None] {
        driver.send("in", key, (), 0).unwrap();
    }
    assert_eq!(driver.entries(&counts, None, 3).unwrap(), [(None, 2), (key(""), 1), (key("a"), 1)]);
    assert_eq!(driver.entries(&counts, Some(key("a")), 3).unwrap(), [(key("ab"), 1), (key("b"), 1)]);
    assert_eq!(driver.get(&counts, key("c")).unwrap(), None);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Reading {
    at: i64,
}

impl Json for Reading {}

fn readings(settings: &[(&str, &str)]) -> TestDriver {
    let topology = Topology::new();
    topology.stream_with_time::<String, Reading>("in", |_, reading| reading.at).to("out");
    TestDriver::with_settings(topology, settings.iter().copied().collect()).unwrap()
}

#[test]
fn an_undecodable_record_is_reported_with_its_position() {
    let mut driver = readings(&[]);
    driver.send("in", "k".to_owned(), "\u{feff}{\"at\": 7}\r\n".to_owned(), 0).unwrap();
    assert_eq!(driver.read_records("out").unwrap()[0].timestamp.0, 7);
    let errors = [(Some("k"), "{"), (None, "{\"at\": 1}"), (Some("k"), "{\"at\": -1}")]
        .map(|(key, value)| driver.send("in", key.map(str::to_owned), value.to_owned(), 0).unwrap_err().to_string());
    expect![[r#"
        cannot decode the record of topic in, partition 0, offset 1: invalid value: EOF while parsing an object at line 1 column 1; to set such records aside, set errors.dead.letter.queue.topic.name
        cannot decode the record of topic in, partition 0, offset 2: invalid key: it is null, which only an Option or () can hold; to set such records aside, set errors.dead.letter.queue.topic.name
        cannot decode the record of topic in, partition 0, offset 3: invalid event time -1; to set such records aside, set errors.dead.letter.queue.topic.name"#]].assert_eq(&errors.join("\n"));
}

#[test]
fn a_dead_letter_keeps_its_bytes_and_names_its_origin() {
    let mut driver = readings(&[("errors.dead.letter.queue.topic.name", "dead")]);
    driver.send("in", "k".to_owned(), "oops".to_owned(), 0).unwrap();
    driver.send("in", "k".to_owned(), Reading { at: 1 }, 0).unwrap();
    assert_eq!(driver.read("out").unwrap(), [("k".to_owned(), Reading { at: 1 })]);
    let [dead] = &driver.read_records("dead").unwrap()[..] else { panic!("one dead letter") };
    assert_eq!(dead.value.as_deref(), Some(&b"oops"[..]));
    let headers: Vec<_> = dead.headers.iter().map(|header| format!("{:?} {:?}", header.key, header.value)).collect();
    expect![[r#"
        b"__streams.errors.message" Some(b"invalid value: expected value at line 1 column 1")
        b"__streams.errors.topic" Some(b"in")
        b"__streams.errors.partition" Some(b"0")
        b"__streams.errors.offset" Some(b"0")"#]]
    .assert_eq(&headers.join("\n"));
}

fn plan(build: impl FnOnce(&Topology)) -> Result<Plan, Error> {
    let topology = Topology::new();
    build(&topology);
    Plan::new(topology.finish(), &Processing::from_settings(&mut Settings::from_iter([("application.id", "app")]))?)
}

#[test]
fn mistakes_in_a_topology_are_named() {
    let builds: [fn(&Topology); 5] = [
        |_| (),
        |topology| topology.stream::<(), ()>("in").to("no spaces"),
        |topology| _ = [topology.stream::<(), ()>("in"), topology.stream("in")],
        |topology| _ = ["a", "b"].map(|topic| topology.stream::<u32, ()>(topic).group_by_key().count("same")),
        |topology| {
            let windows = TimeWindows::hopping(ms(1), ms(2)).no_grace();
            _ = topology.stream::<u32, ()>("in").group_by_key().windowed_by(windows).count("counts");
        },
    ];
    expect![[r#"
        invalid topology: it reads no topic
        invalid topology: "no spaces" is not a topic name: use up to 249 letters, digits, '.', '_' and '-'
        invalid topology: in is read twice; use one stream in both places
        invalid topology: two stores are named same
        invalid topology: the windows of counts must advance by at least 1 ms and at most their size"#]]
    .assert_eq(&builds.map(|build| plan(build).err().unwrap().to_string()).join("\n"));
}

#[test]
fn joins_need_equal_partition_counts_or_a_repartition() {
    let check = |repartitions: bool, existing: &[(&str, i32)]| {
        let plan = plan(|topology| {
            let stream = topology.stream::<String, String>("a");
            let stream = if repartitions { stream.repartition("again") } else { stream };
            let joined = stream.join_table(&topology.table("b"), concatenate);
            _ = joined.group_by(|_, value| value.clone()).count("counts");
        })
        .unwrap();
        let counts = plan.task_counts(&existing.iter().map(|(name, count)| (name.to_string(), *count)).collect());
        counts.map_or_else(|error| error.to_string(), |counts| format!("{:?}", plan.internal_topics(&counts)))
    };
    let outcomes = [
        check(false, &[("a", 4)]),
        check(false, &[("a", 4), ("b", 2)]),
        check(true, &[("a", 4), ("b", 2)]),
        check(false, &[("a", 4), ("b", 4), ("app-b-changelog", 2)]),
    ];
    expect![[r#"
        the input topic b does not exist
        the inputs of b are not co-partitioned: a has 4 partitions and b has 2; call repartition() on one of them
        [("app-again-repartition", 2, false), ("app-b-changelog", 2, true), ("app-counts-repartition", 2, false), ("app-counts-changelog", 2, true)]
        the internal topic app-b-changelog has 2 partitions and its input needs 4; to rebuild the state, stop all instances and run `vltava streams reset`"#]].assert_eq(&outcomes.join("\n"));
}

#[test]
fn a_join_refuses_a_key_that_another_partitioner_placed() {
    let plan = plan(|topology| _ = topology.stream::<String, String>("a")).unwrap();
    let accepts = |partition| Task::new(&plan, 0, partition, 4).check_partitioner(&"key".to_owned(), "s").is_ok();
    let home = vltava_client::producer::partitioner::partition_of_key(b"key", 4);
    assert_eq!((0..4).filter(|partition| accepts(*partition)).collect::<Vec<_>>(), [home]);
}

#[test]
fn mistakes_in_settings_are_named() {
    let mistakes = [
        ("linger.ms", "1"),
        ("application.id", "../up"),
        ("comit.interval.ms", "1"),
        ("group.id", "other"),
        ("processing.guarantee", "exactly_once"),
        ("isolation.level", "read_uncommitted"),
        ("commit.interval.ms", "10000"),
        ("memory.budget.bytes", "64M"),
    ];
    let outcomes = mistakes.map(|mistake| {
        let valid = [("application.id", "a"), ("bootstrap.servers", "h:1")];
        let config = Config::from_settings(valid.into_iter().chain([mistake]).collect());
        config.err().map_or_else(|| "accepted".to_owned(), |error| error.to_string())
    });
    expect![[r#"
        accepted
        Invalid value ../up for configuration application.id: Use letters, digits, '.', '_' and '-', and no '.' at the start
        unknown setting comit.interval.ms
        group.id cannot be set in a Streams application
        Invalid value exactly_once for configuration processing.guarantee: String must be one of: at_least_once, exactly_once_v2
        exactly-once processing needs isolation.level=read_committed: remove isolation.level; or set processing.guarantee=at_least_once, which can count records twice after a crash
        exactly-once processing needs commit.interval.ms below transaction.timeout.ms, which is 10000: lower the interval or raise the timeout; or set processing.guarantee=at_least_once, which can count records twice after a crash
        Invalid value 64M for configuration memory.budget.bytes: Not a number"#]].assert_eq(&outcomes.join("\n"));
}

#[test]
fn an_application_can_be_used_from_any_task() {
    fn assert_send(_: impl Send) {}
    assert_send(async {
        let topology = Topology::new();
        let table = topology.table::<String, u64>("in");
        let app = topology.start(Settings::default())?;
        app.get(&table, String::new()).await?;
        app.run_until_signal().await
    });
}

proptest! {
    #![proptest_config(Runs { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Runs::default() })]

    #[test]
    fn with_enough_grace_the_order_of_arrival_does_not_matter(records in prop::collection::vec((0..3_u32, 0..200_i64), 0..60)) {
        let topology = Topology::new();
        let stream = topology.stream::<u32, ()>("in");
        let sessions = stream.group_by_key().windowed_by(SessionWindows::with_gap(ms(7)).grace(ms(200)));
        sessions.count("sessions").final_results().to("sessions");
        stream.join("pairs", &stream, JoinWindows::within(ms(4)).grace(ms(200)), |(), ()| ()).to("pairs");
        let mut driver = TestDriver::new(topology).unwrap();
        records.iter().for_each(|(key, time)| driver.send("in", *key, (), *time).unwrap());

        let near = |(key, time): &(u32, i64)| records.iter().filter(|(k, t)| k == key && (t - time).abs() <= 4).count();
        prop_assert_eq!(driver.read_records("pairs").unwrap().len(), records.iter().map(near).sum::<usize>());

        let mut sorted = records.clone();
        sorted.sort_unstable();
        let expected: BTreeMap<_, _> = sorted
            .chunk_by(|one, next| one.0 == next.0 && next.1 - one.1 <= 7)
            .map(|run| (Windowed { key: run[0].0, window: Window { start: run[0].1, end: run[run.len() - 1].1 } }, run.len() as u64))
            .collect();
        driver.send("in", 9_u32, (), 1000).unwrap();
        let mut results = driver.read::<Windowed<u32>, u64>("sessions").unwrap();
        results.sort();
        prop_assert_eq!(results, expected.into_iter().collect::<Vec<_>>());
    }
}
