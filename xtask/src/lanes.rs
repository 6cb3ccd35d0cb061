//! Runs suites side by side. Most suites wait for brokers and timeouts, and leave the processors to the compiler.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::lints::LINT_WHILE_BUILDING;
use crate::suites::Suite;
use crate::{failures, headline, run, target};

/// How many suites with real brokers run at once.
const BROKER_LANES: u16 = 2;

/// How many suites run at the lowest priority. They take the processor time that everything else leaves.
const BACKGROUND_LANES: u16 = 2;

/// Each lane has its own ports, so that no suite takes the port of another suite's restarting broker.
const FIRST_PORT: u16 = 10_000;
const PORTS_PER_LANE: u16 = 3_000;

struct Stage {
    title: String,
    passed: bool,
    elapsed: Duration,
    /// What failed, if the output was captured.
    failures: Vec<String>,
}

/// Runs these suites one after another, with their output on the terminal.
pub fn in_series(suites: &[Suite]) -> anyhow::Result<()> {
    let started = Instant::now();
    let stages: Vec<_> = suites.iter().map(|suite| on_terminal(suite.title(), || suite.run())).collect();
    summarize(&stages, started)
}

/// Runs the suites in lanes. Those with real brokers begin when the broker is built. A suite's output is printed when it
/// ends. Clippy checks the Rust code as the tests are compiled.
pub fn side_by_side(suites: &[Suite]) -> anyhow::Result<()> {
    let started = Instant::now();
    let xtask = std::env::current_exe()?;
    let binary = binary_under_test()?;
    let (background, with_brokers): (Vec<_>, Vec<_>) = suites.iter().partition(|suite| suite.is_processor_bound());
    let (background, with_brokers) = (Mutex::new(background.into_iter()), Mutex::new(with_brokers.into_iter()));
    let run_lane = |lane: u16| {
        let queue = if lane < BROKER_LANES { &with_brokers } else { &background };
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        std::iter::from_fn(next).map(|suite| captured(suite, lane, &xtask, &binary)).collect::<Vec<_>>()
    };
    let stages = thread::scope(|scope| {
        let spawn = |lane| scope.spawn(move || run_lane(lane));
        // The second background lane takes the build of the tests, which must not hold cargo's lock before the broker is built.
        let mut lanes = vec![spawn(BROKER_LANES)];
        let mut stages = vec![timed(Suite::BrokerBuild.title(), || build_broker(&xtask, &binary))];
        if stages[0].passed {
            lanes.extend((0..BROKER_LANES).chain(BROKER_LANES + 1..BROKER_LANES + BACKGROUND_LANES).map(spawn));
        }
        stages.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")));
        stages
    });
    summarize(&stages, started)
}

/// `VLTAVA_BINARY`, or else a copy of the built broker, because later cargo commands replace the original while suites run.
fn binary_under_test() -> anyhow::Result<PathBuf> {
    let copy = || target().join("tested/vltava");
    Ok(std::path::absolute(std::env::var_os("VLTAVA_BINARY").map_or_else(copy, PathBuf::from))?)
}

fn build_broker(xtask: &Path, binary: &Path) -> anyhow::Result<()> {
    if std::env::var_os("VLTAVA_BINARY").is_none() {
        run(Command::new(xtask).args(["test", &Suite::BrokerBuild.name()]).envs(LINT_WHILE_BUILDING))?;
        std::fs::create_dir_all(binary.parent().expect("the copy is in a directory"))?;
        std::fs::copy(target().join("debug/vltava"), binary)?;
    }
    Ok(())
}

fn on_terminal(title: String, work: impl FnOnce() -> anyhow::Result<()>) -> Stage {
    headline(&title);
    timed(title, work)
}

fn captured(suite: Suite, lane: u16, xtask: &Path, binary: &Path) -> Stage {
    let log = target().join(format!("{}.log", suite.name()));
    let mut stage = timed(suite.title(), || {
        let output = File::create(&log)?;
        let first_port = FIRST_PORT + lane * PORTS_PER_LANE;
        run(Command::new("nice")
            .args(["-n", if suite.is_processor_bound() { "19" } else { "0" }])
            .arg(xtask)
            .args(["test", &suite.name()])
            .envs(LINT_WHILE_BUILDING.into_iter().filter(|_| suite.compiles_tests()))
            .env("VLTAVA_BINARY", binary)
            .env("TEST_PORTS", format!("{first_port}..{}", first_port + PORTS_PER_LANE))
            // Without this, pytest drops a failure's cause from its summary to fit 80 columns.
            .env("CI", "true")
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output))
    });
    let output = String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned();
    print!("{output}");
    if !stage.passed {
        stage.failures = failures::find(&output).iter().map(|failure| format!("{}: {failure}", suite.name())).collect();
    }
    stage
}

fn timed(title: String, work: impl FnOnce() -> anyhow::Result<()>) -> Stage {
    let started = Instant::now();
    let passed = work().inspect_err(|error| eprintln!("{title}: {error:#}")).is_ok();
    Stage { title, passed, elapsed: started.elapsed(), failures: Vec::new() }
}

fn summarize(stages: &[Stage], started: Instant) -> anyhow::Result<()> {
    headline("Summary");
    for Stage { title, passed, elapsed, .. } in stages {
        println!("{}  {:>4} s  {title}", if *passed { "passed" } else { "FAILED" }, elapsed.as_secs());
    }
    let failed = stages.iter().filter(|stage| !stage.passed).count();
    println!("{} stages passed, {failed} failed, in {} s", stages.len() - failed, started.elapsed().as_secs());
    for line in failures::digest(&stages.iter().map(|stage| stage.failures.as_slice()).collect::<Vec<_>>()) {
        println!("{line}");
    }
    ensure!(failed == 0, "{failed} of {} stages failed", stages.len());
    Ok(())
}
