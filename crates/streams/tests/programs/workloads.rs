//! The applications that `tests/streams` and the benchmark run. Arguments are settings, and `workload=NAME`.

mod losses;
mod pipelines;

use std::io::BufRead as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::Instant;
use vltava_streams::{
    Codec, JoinWindows, SessionWindows, Settings, TimeWindows, Topology, Windowed, WindowedTable, settings_from_args,
};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut settings = settings_from_args("workload");
    match settings.take("workload").as_deref() {
        Some("parity") => Ok(parity().run(settings).await?),
        Some("pipeline") => pipelines::run(settings).await,
        Some("pipeline-in-driver") => pipelines::run_in_driver(settings),
        Some("readings") => losses::readings(settings).await,
        Some("alarms") => losses::alarms(settings).await,
        Some("dropped-producer") => vltava_host::task::blocking(|| losses::dropped_producer(settings)).await,
        Some("member") => losses::member(settings).await,
        Some("tail") => losses::tail(settings).await,
        Some("totals") => totals(settings).await,
        Some("windowed-count") => windowed_count(settings).await,
        other => anyhow::bail!("unknown workload {other:?}"),
    }
}

/// The topology of `Parity.java`.
fn parity() -> Topology {
    fn write<V: Codec + ToString>(table: &WindowedTable<String, V>, name: &str) {
        let label = |Windowed { key, window }: Windowed<String>| format!("{key}@{}-{}", window.start, window.end);
        let changes = table.changes().map(move |key, value| (label(key), value.map(|value| value.to_string())));
        changes.to(&format!("rust-{name}-changes"));
        table.final_results().map(move |key, value| (label(key), value.to_string())).to(&format!("rust-{name}-final"));
    }
    let concatenate = |one: String, other: String| one + &other;
    let topology = Topology::new();
    let stream = |topic| topology.stream::<String, String>(topic);
    let events = stream("events").group_by_key();
    write(&events.windowed_by(TimeWindows::tumbling(10 * SECOND).grace(3 * SECOND)).count("tumbling"), "tumbling");
    let hopping = TimeWindows::hopping(10 * SECOND, 4 * SECOND).grace(2 * SECOND);
    write(&events.windowed_by(hopping).reduce("hopping", concatenate), "hopping");
    let sessions = events.windowed_by(SessionWindows::with_gap(3 * SECOND).grace(2 * SECOND));
    write(&sessions.aggregate("session", String::new, concatenate, concatenate), "session");
    let windows = JoinWindows::between(2 * SECOND, 4 * SECOND).grace(3 * SECOND);
    stream("left").join("join", &stream("right"), windows, |left, right| format!("{left}{right}")).to("rust-join");
    let clicks = stream("clicks");
    let profiles = topology.table::<String, String>("profiles");
    clicks.join_table(&profiles, concatenate).to("rust-table-join");
    clicks.left_join_table(&profiles, |click, profile| click + profile.as_deref().unwrap_or("?")).to("rust-left-join");
    topology
}

/// Sums `account:amount` values by account. Each line of standard input is a query: an account, or empty for metrics.
async fn totals(settings: Settings) -> anyhow::Result<()> {
    let topology = Topology::new();
    let payments = topology.stream::<(), String>("payments").flat_map(|(), payment| {
        payment.split_once(':').and_then(|(account, amount)| Some((account.to_owned(), amount.parse::<u64>().ok()?)))
    });
    let totals = payments.group_by_key().reduce("totals", |total, amount| total + amount);
    totals.map_values(|total| total.to_string()).to("totals");
    let app = topology.start(settings)?;

    let (sender, mut queries) = tokio::sync::mpsc::channel(1);
    let read =
        move || std::io::stdin().lock().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line));
    std::thread::Builder::new().spawn(read)?;
    let answer = async {
        while let Some(account) = queries.recv().await {
            let metrics = app.metrics();
            let answer = match account.is_empty() {
                true => serde_json::json!({
                    "state": format!("{:?}", metrics.state),
                    "tasks": metrics.tasks,
                    "restored": metrics.restored_records,
                    "cached": metrics.cached_bytes,
                }),
                false => app.get(&totals, account).await.map_or_else(|error| error.to_string().into(), Into::into),
            };
            println!("{answer}");
        }
        std::future::pending().await
    };
    tokio::select! {
        outcome = app.run_until_signal() => Ok(outcome?),
        never = answer => never,
    }
}

/// The topology of `WindowedCount.java`. Prints the seconds from the first record to the commit of the last.
async fn windowed_count(mut settings: Settings) -> anyhow::Result<()> {
    let records: u64 = settings.number("records", 1, 1)?;
    let input = settings.take("input").context("input is not set")?;
    let output = settings.take("output").context("output is not set")?;
    let progress = Arc::new((AtomicU64::new(0), OnceLock::new()));
    let shared = Arc::clone(&progress);
    let topology = Topology::new();
    topology
        .stream::<String, String>(&input)
        .inspect(move |_, _| {
            shared.0.fetch_add(1, Ordering::Relaxed);
            shared.1.get_or_init(Instant::now);
        })
        .group_by_key()
        .windowed_by(TimeWindows::tumbling(60 * SECOND).grace(SECOND))
        .count("counts")
        .final_results()
        .map(|Windowed { key, window }, count| (format!("{key}@{}", window.start), count))
        .to(&output);
    let app = topology.start(settings)?;
    while progress.0.load(Ordering::Relaxed) < records {
        if let Ok(outcome) = tokio::time::timeout(Duration::from_millis(10), app.wait()).await {
            return Ok(outcome?);
        }
    }
    app.close().await?;
    println!("{}", progress.1.get().context("no record was processed")?.elapsed().as_secs_f64());
    Ok(())
}
