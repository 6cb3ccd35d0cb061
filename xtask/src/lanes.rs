//! Decides which suites run side by side. A phase begins when the one before it has ended, so brokers never compete with
//! a compiler.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use crate::lints::LINT_WHILE_BUILDING;
use crate::stage::{self, Output, Stage};
use crate::suites::{Phase, Suite};
use crate::{failures, long_run, target};

/// How many suites with real brokers run at once. They spend much of their time waiting.
const BROKER_LANES: u16 = 3;

/// Each lane has its own ports, so that no suite takes the port of another suite's restarting broker.
const FIRST_PORT: u16 = 10_000;
const PORTS_PER_LANE: u16 = 3_000;

/// Runs these suites one after another.
pub fn in_series(suites: &[&'static Suite], filter: Option<&str>) -> anyhow::Result<()> {
    let started = Instant::now();
    let xtask = std::env::current_exe()?;
    let mut stages = Vec::new();
    for suite in suites {
        let mut stage = long_run::run_and_record(&xtask, suite, filter)?;
        if let Some(filter) = filter.filter(|_| stage.passed() && !failures::any_passed(&stage::output_of(suite))) {
            stage.fail(format!("no test's name contains {filter}"));
        }
        stages.push(stage);
    }
    stage::summarize(&stages, started)
}

/// Runs what every change must pass. Clippy checks the Rust code as it is compiled.
pub fn each_change() -> anyhow::Result<()> {
    let started = Instant::now();
    let xtask = std::env::current_exe()?;
    let named_binary = std::env::var_os("VLTAVA_BINARY").map(PathBuf::from);
    let binary = std::path::absolute(named_binary.unwrap_or_else(|| target().join("debug/vltava")))?;
    let mut stages = side_by_side(Phase::Build, 3, &xtask, &binary);
    // A complaint about style does not keep the tests from running.
    if stages.iter().all(|stage| stage.passed() || stage.suite.name == "style") {
        stages.extend(side_by_side(Phase::RustTests, 2, &xtask, &binary));
        stages.extend(side_by_side(Phase::Brokers, BROKER_LANES, &xtask, &binary));
    }
    stage::summarize(&stages, started)
}

fn side_by_side(phase: Phase, lanes: u16, xtask: &Path, binary: &Path) -> Vec<Stage> {
    let queue = Mutex::new(Suite::of(phase));
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let run = |suite: &'static Suite, lane: u16| {
        let first_port = FIRST_PORT + lane * PORTS_PER_LANE;
        let mut command = stage::command(xtask, suite, None);
        command.envs(LINT_WHILE_BUILDING).env("VLTAVA_BINARY", binary);
        command.env("VLTAVA_EXAMPLES", target().join("debug/examples"));
        command.env("TEST_PORTS", format!("{first_port}..{}", first_port + PORTS_PER_LANE));
        println!("started {}", suite.name);
        Stage::run(suite, &mut command, Output::AtTheEnd)
    };
    let run_lane = |lane| std::iter::from_fn(&next).map(|suite| run(suite, lane)).collect::<Vec<_>>();
    thread::scope(|scope| {
        let lanes: Vec<_> = (0..lanes).map(|lane| scope.spawn(move || run_lane(lane))).collect();
        lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")).collect()
    })
}
