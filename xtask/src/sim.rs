//! The simulator's build, its tests and its long runs, and the crash tests on its disk.

use std::path::Path;
use std::process::Command;

use crate::{cargo, run, target};

pub const SIMULATOR: &str = "vltava-sim";
pub const CRASH_TESTS: &str = "vltava-crash-tests";

/// The simulator's long runs: minutes of faults, workloads and admin operations.
#[derive(Default, clap::Args)]
pub struct LongRuns {
    /// The number of seeds to run.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed to run.
    #[arg(long)]
    first: Option<u64>,
    /// Run only this seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Simulated minutes per seed.
    #[arg(long)]
    minutes: Option<f64>,
    /// Print the plan and history of `--seed`, and the log events that RUST_LOG selects.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// The maximum number of runs for shrinking a failing plan.
    #[arg(long)]
    shorten: Option<u64>,
    /// Disable each rule in turn, and report how many seeds it takes to detect that.
    #[arg(long)]
    mutations: bool,
    /// Simulate quorum changes instead: voter changes, lost disks, new addresses and stale settings.
    #[arg(long, conflicts_with = "mutations")]
    quorum_changes: bool,
    /// Inject one fault for each seed, and require availability while it lasts.
    #[arg(long, conflicts_with = "quorum_changes")]
    availability: bool,
    /// Lose each of three racks in turn, and require availability throughout.
    #[arg(long, conflicts_with_all = ["quorum_changes", "availability", "mutations"])]
    racks: bool,
    /// Disable this rule. Runs are then expected to fail.
    #[arg(long, conflicts_with = "mutations")]
    without: Option<String>,
    /// Use an optimized build, which pays off above a thousand seeds. It compiles more slowly, runs twice as fast, and
    /// disables debug assertions in libraries.
    #[arg(long)]
    optimized: bool,
}

impl LongRuns {
    /// Runs of a minute and a half, starting at seed `first`.
    pub fn short(first: u64, seeds: u64) -> Self {
        Self { first: Some(first), seeds: Some(seeds), minutes: Some(1.5), ..Self::default() }
    }

    /// Availability runs, starting at seed `first`.
    pub fn availability(first: u64, seeds: u64) -> Self {
        Self { first: Some(first), seeds: Some(seeds), availability: true, ..Self::default() }
    }

    /// Runs that lose racks, starting at seed `first`.
    pub fn racks(first: u64, seeds: u64) -> Self {
        Self { first: Some(first), seeds: Some(seeds), racks: true, ..Self::default() }
    }

    pub const fn are_asked_for(&self) -> bool {
        self.seeds.is_some() || self.seed.is_some() || self.mutations
    }

    pub fn run(&self) -> anyhow::Result<()> {
        let mut command = sim_cargo("run", SIMULATOR, if self.optimized { "many-seeds" } else { "sim" });
        command.args(["--quiet", "--bin", "vltava-sim", "--"]);
        let numbers =
            [("--seeds", self.seeds), ("--first", self.first), ("--seed", self.seed), ("--shorten", self.shorten)];
        for (name, number) in numbers {
            command.args(number.map(|number| format!("{name}={number}")));
        }
        command.args(self.minutes.map(|minutes| format!("--minutes={minutes}")));
        command.args(self.without.as_ref().map(|rule| format!("--without={rule}")));
        command.args(self.trace.then_some("--trace")).args(self.mutations.then_some("--mutations"));
        command.args(self.availability.then_some("--availability"));
        command.args(self.racks.then_some("--racks"));
        run(command.args(self.quorum_changes.then_some("--quorum-changes")))
    }
}

/// `cargo test` on the simulator.
pub fn tests_command() -> Command {
    sim_cargo("test", SIMULATOR, "sim")
}

/// `cargo test` on the crash tests. Further arguments go to the test program.
pub fn crash_tests_command() -> Command {
    let mut command = sim_cargo("test", CRASH_TESTS, "crash-tests");
    command.arg("--");
    command
}

pub fn scenario_seeds(count: u64) -> anyhow::Result<()> {
    let tests = ["three_brokers::any_fault_at_any_moment", "three_brokers::a_simultaneous_power_loss"];
    run(tests_command().args(["--", "--nocapture"]).args(tests).env("VLTAVA_SEEDS", format!("0..{count}")))
}

pub fn storage_seeds(count: u64) -> anyhow::Result<()> {
    run(crash_tests_command().arg("--nocapture").env("VLTAVA_STORAGE_SEEDS", format!("0..{count}")))
}

/// Cargo with the simulator's compiler flags. They apply to every dependency, so it has a target directory of its own.
pub fn sim_cargo(subcommand: &str, package: &str, profile: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--package", package, "--features", "simulator", "--profile", profile]);
    command.env("RUSTFLAGS", "--cfg vltava_sim --cfg tokio_unstable").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command.env("CARGO_TARGET_DIR", target().join("sim"));
    // A build directory has one lock, so sharing it would make this build wait for the workspace's.
    if let Some(directory) = std::env::var_os("CARGO_BUILD_BUILD_DIR") {
        command.env("CARGO_BUILD_BUILD_DIR", Path::new(&directory).join("sim"));
    }
    command
}
