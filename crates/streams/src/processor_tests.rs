//! Processors with stores and timers, headers, and table-table joins, through the test driver.

use std::collections::BTreeMap;
use std::time::Duration;

use expect_test::{Expect, expect};
use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngSeed};

use crate::{Clock, CodecError, Context, Error, Headers, KeyValueStore, Processor, Settings, TestDriver, Topology};

type Text<'a> = Context<'a, String, String, String>;

/// Runs the commands in each value, which commas separate. A key's `later` commands run at each of its timers.
struct Interpreter<const IS_WALL_CLOCK: bool>(KeyValueStore<String, String>);

impl<const IS_WALL_CLOCK: bool> Processor<String, String> for Interpreter<IS_WALL_CLOCK> {
    type Key = String;
    type Value = String;
    const CLOCK: Clock = if IS_WALL_CLOCK { Clock::WallClock } else { Clock::EventTime };

    fn process(&self, context: &mut Text<'_>, key: String, value: String) -> Result<(), CodecError> {
        for command in value.split(',') {
            match command.split_once(':').unwrap_or((command, "")) {
                ("set", time) => context.set_timer(&key, time.parse()?)?,
                ("cancel", time) => context.cancel_timer(&key, time.parse()?)?,
                ("later", command) => context.put(&self.0, &key, &command.to_owned())?,
                ("forget", _) => context.delete(&self.0, &key)?,
                ("list", _) => context.entries(&self.0, None, 9)?.into_iter().for_each(|(k, v)| context.forward(k, v)),
                ("where", _) => context.forward(key.clone(), format!("{:?}", context.position())),
                _ => return Err(command.into()),
            }
        }
        Ok(())
    }

    fn on_timer(&self, context: &mut Text<'_>, key: String) -> Result<(), CodecError> {
        context.forward(key.clone(), format!("fired@{}", context.time()));
        context.get(&self.0, &key)?.map_or(Ok(()), |command| self.process(context, key, command))
    }
}

/// A step is `key=commands@time`, or `+millis` of wall-clock time.
fn check<const IS_WALL_CLOCK: bool>(script: &str, expected: Expect) {
    let topology = Topology::new();
    let store = topology.store("store");
    topology.stream("in").process("timers", &[store.id()], Interpreter::<IS_WALL_CLOCK>(store)).to("out");
    let settings = Settings::from_iter([("errors.dead.letter.queue.topic.name", "dead")]);
    let mut driver = TestDriver::with_settings(topology, settings).unwrap();
    let mut shown = String::new();
    for step in script.split_whitespace() {
        match step.split(['=', '@']).collect::<Vec<_>>()[..] {
            [key, value, time] => driver.send("in", key.to_owned(), value.to_owned(), time.parse().unwrap()),
            _ => driver.advance_wall_clock(Duration::from_millis(step.parse().unwrap())),
        }
        .unwrap();
        shown += step;
        for (key, value) in driver.read::<String, String>("out").unwrap() {
            shown += &format!(" -> {key}={value}");
        }
        shown += &" (dead)".repeat(driver.read_records("dead").unwrap().len());
        shown += "\n";
    }
    expected.assert_eq(&shown);
}

#[test]
fn event_time_timers_fire_once_and_in_order() {
    check::<false>(
        "a=set:20,set:10,set:10@0 b=set:15,set:16,cancel:16@9 +99 c=where@20 a=set:3@5 a=set:21,later:where@20 c=list@21",
        expect![[r#"
            a=set:20,set:10,set:10@0
            b=set:15,set:16,cancel:16@9
            +99
            c=where@20 -> c=Some(("in", 2)) -> a=fired@10 -> b=fired@15 -> a=fired@20
            a=set:3@5 -> a=fired@3
            a=set:21,later:where@20
            c=list@21 -> a=where -> a=fired@21 -> a=None
        "#]],
    );
}

#[test]
fn wall_clock_timers_ignore_event_time() {
    check::<true>(
        "a=set:10,set:30@99 +9 +1 b=set:5@0 +50",
        expect![[r#"
            a=set:10,set:30@99
            +9
            +1 -> a=fired@10
            b=set:5@0 -> b=fired@5
            +50 -> a=fired@30
        "#]],
    );
}

#[test]
fn a_timer_can_cancel_the_next_one_and_cannot_repeat_itself() {
    check::<false>(
        "a=set:1,set:2,later:cancel:2@0 b=set:3,later:set:3@0 a=forget@0 a=later:cancel:2@0 c=list@9",
        expect![[r#"
            a=set:1,set:2,later:cancel:2@0
            b=set:3,later:set:3@0
            a=forget@0
            a=later:cancel:2@0
            c=list@9 -> a=cancel:2 -> b=set:3 -> a=fired@1 (dead)
        "#]],
    );
}

#[test]
fn a_failed_call_leaves_no_entry_timer_or_output() {
    check::<false>(
        "a=later:where,set:5@0 a=forget,set:1,cancel:5,where,oops@9 b=list@1 b=set:-1@5 b=forget@5",
        expect![[r#"
            a=later:where,set:5@0
            a=forget,set:1,cancel:5,where,oops@9 (dead)
            b=list@1 -> a=where
            b=set:-1@5 (dead)
            b=forget@5 -> a=fired@5 -> a=None
        "#]],
    );
}

#[test]
fn processors_share_the_stores_that_they_list() {
    let build = |listed: [bool; 2]| {
        let topology = Topology::new();
        let store = topology.store("store");
        for (topic, is_listed) in ["a", "b"].into_iter().zip(listed) {
            let stores = Vec::from_iter(is_listed.then(|| store.id()));
            topology.stream(topic).process(topic, &stores, Interpreter::<false>(store)).to("out");
        }
        let mut driver = TestDriver::new(topology)?;
        driver.send("a", "k".to_owned(), "later:v".to_owned(), 0)?;
        driver.send("b", "l".to_owned(), "list".to_owned(), 0)?;
        Ok::<_, Error>((driver.read::<String, String>("out")?, driver.get_stored(&store, "k".to_owned())?))
    };
    expect![[r#"
        Ok(([("k", "v")], Some("v")))
        Err(invalid topology: a processor uses a store that is not in its list)
        Err(invalid topology: no processor uses the store store)"#]]
    .assert_eq(&[[true, true], [true, false], [false, false]].map(|listed| format!("{:?}", build(listed))).join("\n"));
}

#[test]
fn changed_headers_pass_a_repartition_and_do_not_reach_other_branches() {
    let topology = Topology::new();
    let input = topology.stream::<u32, ()>("in");
    let traced = input.map_values_with_headers(|(), headers| {
        let trace = String::from_utf8_lossy(headers.get("trace").unwrap_or_default()).into_owned();
        headers.insert("trace", format!("{trace}!"));
        headers.append("null", None);
        trace
    });
    traced.repartition("again").to("changed");
    input.to("unchanged");
    let mut driver = TestDriver::new(topology).unwrap();
    let sent = Headers::from_iter([("trace", "1"), ("other", ""), ("trace", "2")]);
    driver.send_with_headers("in", 0_u32, (), 0, sent.clone()).unwrap();
    let mut headers = |topic| Headers(driver.read_records(topic).unwrap().remove(0).headers);
    assert_eq!(headers("unchanged"), sent);
    let expected: [(&[u8], Option<&[u8]>); 3] = [(b"other", Some(b"")), (b"trace", Some(b"2!")), (b"null", None)];
    assert_eq!(headers("changed").iter().collect::<Vec<_>>(), expected);
}

proptest! {
    #![proptest_config(Runs { cases: 48, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Runs::default() })]

    #[test]
    fn table_joins_and_their_changes_match_the_join_of_two_maps(
        changes in prop::collection::vec((0..2_usize, 0..4_u32, prop::option::of(0..9_u32)), 0..40),
    ) {
        let topology = Topology::new();
        let left = topology.table::<u32, u32>("0");
        let right = topology.table::<u32, u32>("1").filter(|_, value| *value != 0);
        let joins = [
            left.join("inner", &right, |left, right| (Some(left), Some(right))),
            left.left_join("left", &right, |left, right| (Some(left), right)),
            left.outer_join("outer", &right, |left, right| (left, right)),
        ];
        joins.iter().enumerate().for_each(|(index, join)| join.to(&format!("out-{index}")));
        let mut driver = TestDriver::new(topology).unwrap();
        let mut sides = [[None; 4]; 2];
        let mut replayed = [(); 3].map(|()| BTreeMap::new());
        for (side, key, value) in changes {
            driver.send(&side.to_string(), key, value, 0).unwrap();
            sides[side][key as usize] = value.filter(|value| side == 0 || *value != 0);
            for (index, join) in joins.iter().enumerate() {
                for (key, result) in driver.read::<u32, Option<_>>(&format!("out-{index}")).unwrap() {
                    match result {
                        Some(result) => _ = replayed[index].insert(key, result),
                        None => prop_assert!(replayed[index].remove(&key).is_some(), "a needless tombstone"),
                    }
                }
                let pairs = (0..).zip(sides[0].into_iter().zip(sides[1]));
                let is_joined = |(left, right): (Option<_>, Option<_>)| [left.and(right), left, left.or(right)][index].is_some();
                let expected: Vec<_> = pairs.filter(|(_, pair)| is_joined(*pair)).collect();
                prop_assert_eq!(&driver.entries(join, None, 9).unwrap(), &expected);
                prop_assert_eq!(&replayed[index], &expected.into_iter().collect());
            }
        }
    }
}
