//! Builds a topology from a plan that `tests/streams/test_random_topologies.py` draws, and runs it on a cluster or in
//! the test driver.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use serde::Deserialize;
use vltava_streams::{
    CodecError, Context, JoinWindows, KeyValueStore, Processor, SessionWindows, Settings, Stream, Table, TestDriver,
    TimeWindows, Topology, Windowed,
};

const SECOND: Duration = Duration::from_secs(1);
const GRACE: Duration = Duration::from_secs(5);
/// Amounts are multiplied modulo this prime, so only the amount 0, which marks the end of the input, gives 0.
const PRIME: u64 = 1_000_003;

static SOURCE_RECORDS: AtomicU64 = AtomicU64::new(0);

/// Two ids and an amount.
type Event = (u32, u32, u64);
type Events = Stream<String, Event>;

/// Takes its inputs from a stack of streams, and pushes its result. A step that writes a result leaves its input.
#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Step {
    Source { topic: String },
    Copy,
    Filter,
    Map,
    Repeat,
    Reject,
    KeyBy { second: bool },
    Repartition,
    Through { topic: String },
    Lookup { tables: Vec<String>, is_left: bool },
    Merge,
    Join,
    Records { to: String },
    Totals { to: String },
    Windows { to: String, size: u32, advance: u32 },
    Sessions { to: String },
    Timers { to: String },
}

/// With `exit.after`, the process ends as if it were killed after so many input records.
pub async fn run(mut settings: Settings) -> anyhow::Result<()> {
    let exit_after = settings.number("exit.after", u64::MAX, 1)?;
    Ok(build(&mut settings, exit_after)?.run(settings).await?)
}

/// Reads a list of `[topic, key, value, time]` from standard input, and prints the keys and values of `outputs`.
pub fn run_in_driver(mut settings: Settings) -> anyhow::Result<()> {
    let outputs = settings.take("outputs").context("outputs is not set")?;
    let mut driver = TestDriver::with_settings(build(&mut settings, u64::MAX)?, settings)?;
    let input: Vec<(String, String, Option<String>, i64)> = serde_json::from_reader(std::io::stdin().lock())?;
    for (topic, key, value, time) in input {
        driver.send(&topic, key, value, time)?;
    }
    anyhow::ensure!(driver.late_records() == 0, "the input is not in order");
    let mut results = BTreeMap::new();
    for topic in outputs.split(',') {
        results.insert(topic, driver.read::<String, String>(topic)?);
    }
    println!("{}", serde_json::to_string(&results)?);
    Ok(())
}

fn build(settings: &mut Settings, exit_after: u64) -> anyhow::Result<Topology> {
    let steps: Vec<Step> = serde_json::from_str(&settings.take("plan").context("plan is not set")?)?;
    let topology = Topology::new();
    let mut stack = Vec::<Events>::new();
    for (index, step) in steps.into_iter().enumerate() {
        let name = &format!("step-{index}");
        let mut pop = || stack.pop().context("a step has no input");
        let result = match step {
            Step::Source { topic } => topology.stream(&topic).inspect(move |_, _| {
                if SOURCE_RECORDS.fetch_add(1, Ordering::Relaxed) == exit_after {
                    std::process::exit(9);
                }
            }),
            Step::Copy => stack.last().context("a step has no input")?.clone(),
            Step::Filter => pop()?.filter(|_, event| event.2 % 5 != 1),
            Step::Map => pop()?.map(|key, (first, second, amount)| (key, (second, first, amount * 3 % PRIME))),
            Step::Repeat => pop()?.flat_map_values(|event| [event, event]),
            Step::Reject => pop()?.try_map_values(|event| if event.2 % 50 == 1 { Err("rejected") } else { Ok(event) }),
            Step::KeyBy { second } => pop()?.key_by(move |_, event| if second { event.1 } else { event.0 }.to_string()),
            Step::Repartition => pop()?.repartition(name),
            Step::Through { topic } => {
                pop()?.to(&topic);
                topology.stream(&topic)
            }
            Step::Lookup { tables, is_left } => {
                let table = factors(&topology, &tables, name);
                let multiply = |event: Event, factor: u64| (event.0, event.1, event.2 * factor % PRIME);
                match is_left {
                    true => pop()?.left_join_table(&table, move |event, factor| multiply(event, factor.unwrap_or(1))),
                    false => pop()?.join_table(&table, multiply),
                }
            }
            Step::Merge => pop()?.merge(&pop()?),
            Step::Join => {
                let windows = JoinWindows::within(SECOND).grace(GRACE);
                pop()?.join(name, &pop()?, windows, |one, other| (one.0, other.1, one.2 * other.2 % PRIME))
            }
            result => {
                let events = pop()?;
                write(&topology, &events, result, name);
                events
            }
        };
        stack.push(result);
    }
    Ok(topology)
}

/// One table, or the join of two.
fn factors(topology: &Topology, topics: &[String], name: &str) -> Table<String, u64> {
    let table = |topic: &String| topology.table::<String, Event>(topic).map_values(|event| event.2);
    let product = |one: Option<u64>, other: Option<u64>| one.unwrap_or(2) * other.unwrap_or(3) % PRIME;
    if let [one, other] = topics {
        return table(one).outer_join(name, &table(other), product);
    }
    table(&topics[0])
}

fn write(topology: &Topology, events: &Events, step: Step, name: &str) {
    let amounts = events.map_values(|event| event.2);
    let add = |one: u64, other: u64| one + other;
    let label =
        |Windowed { key, window }: Windowed<String>, sum| (format!("{key}@{}-{}", window.start, window.end), sum);
    let (results, topic) = match step {
        Step::Records { to } => (amounts, to),
        Step::Totals { to } => (amounts.group_by_key().reduce(name, add).to_stream(), to),
        Step::Windows { to, size, advance } => {
            let windows = TimeWindows::hopping(size * SECOND, advance * SECOND).grace(GRACE);
            (amounts.group_by_key().windowed_by(windows).reduce(name, add).final_results().map(label), to)
        }
        Step::Sessions { to } => {
            let windows = SessionWindows::with_gap(SECOND).grace(GRACE);
            (amounts.group_by_key().windowed_by(windows).reduce(name, add).final_results().map(label), to)
        }
        Step::Timers { to } => {
            let sums = topology.store(&format!("{name}-sums"));
            (amounts.process(name, &[sums.id()], SumsByTimer { sums }), to)
        }
        _ => unreachable!("the other steps write no result"),
    };
    results.map_values(|sum| sum.to_string()).to(&topic);
}

/// Sums the amounts of each key and 10 seconds, and forwards a sum 5 seconds after its period.
struct SumsByTimer {
    sums: KeyValueStore<(String, i64), u64>,
}

impl Processor<String, u64> for SumsByTimer {
    type Key = String;
    type Value = u64;

    fn process(&self, context: &mut Context<String, String, u64>, key: String, amount: u64) -> Result<(), CodecError> {
        let due = context.time() / 10_000 * 10_000 + 15_000;
        context.set_timer(&key, due)?;
        let sum = context.get(&self.sums, &(key.clone(), due))?.unwrap_or(0);
        Ok(context.put(&self.sums, &(key, due), &(sum + amount))?)
    }

    fn on_timer(&self, context: &mut Context<String, String, u64>, key: String) -> Result<(), CodecError> {
        let entry = (key, context.time());
        let sum = context.get(&self.sums, &entry)?.ok_or("a timer has no sum")?;
        context.delete(&self.sums, &entry)?;
        context.forward(format!("{}@{}", entry.0, entry.1), sum);
        Ok(())
    }
}
