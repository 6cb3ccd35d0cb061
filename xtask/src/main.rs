//! The project's tasks: `cargo xtask <task>`.
#![allow(clippy::disallowed_methods, reason = "tasks run on the real machine and are never simulated")]

mod chaos;
mod cluster;
mod compatibility;
mod dist;
mod failures;
mod fuzz;
mod image;
mod install;
mod lanes;
mod lints;
mod suites;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand};

use crate::suites::Suite;

#[derive(Parser)]
#[command(about = "Tasks of the project")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run what every change must pass: lints, the workspace's tests, the simulator, real brokers and real clients.
    Test {
        /// Run only these suites.
        #[arg(value_enum)]
        suites: Vec<Suite>,
        /// Run the long suites instead: old client versions, more seeds and more chaos.
        #[arg(long, conflicts_with = "suites")]
        long: bool,
    },
    /// Check format and lints. Changes no file.
    Check,
    /// Run whole clusters in one process on a simulated clock, network and disk: without options, the simulator's tests.
    Sim {
        #[command(flatten)]
        long_runs: LongRuns,
        /// Run only the single-fault and power-loss scenarios, with this many seeds.
        #[arg(long, conflicts_with = "arguments")]
        scenario_seeds: Option<u64>,
        /// Run only the storage crash tests, with this many seeds.
        #[arg(long, conflicts_with_all = ["arguments", "scenario_seeds"])]
        storage_seeds: Option<u64>,
        /// Passed on to `cargo test`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run three real brokers and real clients under faults, and check the clients' histories. Needs root.
    Chaos {
        /// Passed on to `tests/chaos`, as in `--minutes 10 --seed 7`. `-- --help` lists them all.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fuzz with cargo-fuzz on a nightly toolchain.
    Fuzz {
        /// The fuzz targets to run. Defaults to all.
        targets: Vec<String>,
        /// The time to spend on each target.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
    },
    /// Send the same requests to Vltava and Apache Kafka, and compare the results.
    Differential {
        /// Passed on to pytest: --seed, --sequences, --steps, --all-versions, --three-brokers.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Check that programs written against the last release of the libraries still compile. Needs cargo-semver-checks.
    Compatibility,
    /// Roll three brokers from the last release to this checkout and back, under load.
    RollingUpgrade {
        /// A binary of the last release. By default it is built from the git history.
        old: Option<PathBuf>,
    },
    /// Measure three replicated brokers beside Apache Kafka's.
    BenchCluster {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure the longest write pause under each fault, beside Apache Kafka's. Needs root.
    BenchFaults {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure the latency in one log directory while the disk of another is stalled. Needs root.
    BenchStalledDirectory {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure how twelve brokers even out skewed partitions under load.
    BenchBalancer {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure throughput with TLS, beside plaintext and Apache Kafka's TLS.
    BenchTls {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure what 10,000 ACLs cost a broker.
    BenchAcls {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure CPU time and memory for each kind of object, at a usual number and at ten times it.
    BenchGrowth {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure how accurately a broker enforces byte rate quotas.
    BenchQuotas {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure a mirror beside MirrorMaker 2.
    BenchMirror {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure change capture beside Debezium's.
    BenchChangeCapture {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure Connect's file pipeline beside Apache Kafka's.
    BenchConnect {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure transactions beside Apache Kafka's.
    BenchTransactions {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure share groups beside Apache Kafka's.
    BenchQueues {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure tiered storage on SeaweedFS.
    BenchTiered {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure a windowed count beside Kafka Streams.
    BenchStreams {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build the release tarball.
    Dist,
    /// Measure the console's pages on a large cluster, and what an unused console costs.
    BenchConsole {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure the schema registry with 10,000 schemas, and what validation costs.
    BenchSchemas {
        /// Passed on to the script.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build the container image without a registry.
    Image,
    /// Run the compose files and the image in containers. Needs a docker engine and docker-compose.
    Containers,
    /// Build kubectl, and run the Kubernetes manifests through its kustomize and its client dry runs.
    Kubectl,
    /// Run three brokers under steady load for half an hour, and check that their resource use stays flat.
    Soak {
        /// Passed on: `--minutes`, `--rate`, `--history`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Measure start, memory and size beside Apache Kafka's, on this machine in the same run.
    BesideKafka {
        /// Passed on to the script: --rounds 5, --directory DIR.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Start the README's cluster, produce and consume as its quick start does, and stop it; then run the failover demo.
    Smoke,
}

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

    const fn are_asked_for(&self) -> bool {
        self.seeds.is_some() || self.seed.is_some() || self.mutations
    }

    pub fn run(&self) -> anyhow::Result<()> {
        let mut command = sim_cargo("run", if self.optimized { "many-seeds" } else { "sim" });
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
        run(command.args(self.quorum_changes.then_some("--quorum-changes")))
    }
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().task {
        Task::Test { long: true, .. } => lanes::in_series(Suite::LONG),
        Task::Test { suites, .. } if suites.is_empty() => lanes::side_by_side(Suite::EACH_CHANGE),
        Task::Test { suites, .. } => lanes::in_series(&suites),
        Task::Check => lints::check(),
        Task::Sim { long_runs, .. } if long_runs.are_asked_for() => long_runs.run(),
        Task::Sim { scenario_seeds: Some(seeds), .. } => scenario_seeds(seeds),
        Task::Sim { storage_seeds: Some(seeds), .. } => storage_seeds(seeds),
        Task::Sim { arguments, .. } => sim(&arguments),
        Task::Chaos { arguments } => cluster::build_release().and_then(|binary| chaos::chaos(&binary, &arguments)),
        Task::Fuzz { targets, minutes } => fuzz::fuzz(&targets, minutes),
        Task::Differential { arguments } => suites::differential(&arguments),
        Task::Compatibility => compatibility::check(),
        Task::RollingUpgrade { old } => upgrade::roll(old),
        Task::BenchCluster { arguments } => bench_cluster(&arguments),
        Task::BenchFaults { arguments } => {
            install::kafka_broker().and_then(|kafka| bench_beside(&kafka, "performance.faults", &arguments))
        }
        Task::BenchStalledDirectory { arguments } => bench("performance.stalled_directory", &arguments),
        Task::BenchBalancer { arguments } => bench("performance.balancer", &arguments),
        Task::BenchTls { arguments } => bench("performance.tls_throughput", &arguments),
        Task::BenchAcls { arguments } => bench_acls(&arguments),
        Task::BenchGrowth { arguments } => bench("performance.growth", &arguments),
        Task::BenchQuotas { arguments } => bench("performance.quotas", &arguments),
        Task::BenchSchemas { arguments } => bench("performance.schema_registry", &arguments),
        Task::BenchMirror { arguments } => bench("performance.mirror", &arguments),
        Task::BenchConnect { arguments } => bench("performance.connect", &arguments),
        Task::BenchChangeCapture { arguments } => {
            install::connect().and_then(|jars| bench_beside(&jars, "performance.change_capture", &arguments))
        }
        Task::BenchTransactions { arguments } => bench("performance.transactions", &arguments),
        Task::BenchTiered { arguments } => install::seaweedfs().and_then(|_| bench("performance.tiered", &arguments)),
        Task::BenchQueues { arguments } => bench("performance.queues", &arguments),
        Task::BenchStreams { arguments } => bench_streams(&arguments),
        Task::Dist => cluster::build_dist().and_then(|binary| dist::build(&binary)).map(drop),
        Task::Image => image::build(),
        Task::BenchConsole { arguments } => bench_console(&arguments),
        Task::Containers => containers(),
        Task::Kubectl => suites::kubectl(),
        Task::Soak { arguments } => soak(&arguments),
        Task::BesideKafka { arguments } => beside_kafka(&arguments),
        Task::Smoke => smoke(cluster::cargo_run),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn sim(arguments: &[String]) -> anyhow::Result<()> {
    run(sim_cargo("test", "sim").args(arguments))
}

fn scenario_seeds(count: u64) -> anyhow::Result<()> {
    let test = ["--test", "three_brokers", "--", "--nocapture", "any_fault_at_any_moment", "a_simultaneous_power_loss"];
    run(sim_cargo("test", "sim").env("VLTAVA_SEEDS", format!("0..{count}")).args(test))
}

fn storage_seeds(count: u64) -> anyhow::Result<()> {
    let test = ["--test", "storage", "--", "--nocapture"];
    run(sim_cargo("test", "sim").env("VLTAVA_STORAGE_SEEDS", format!("0..{count}")).args(test))
}

/// Cargo on the simulator. Its compiler flags apply to every dependency, so it has a target directory of its own.
fn sim_cargo(subcommand: &str, profile: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--package", "vltava-sim", "--features", "simulator", "--profile", profile]);
    command.env("RUSTFLAGS", "--cfg vltava_sim --cfg tokio_unstable").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command.env("CARGO_TARGET_DIR", target().join("sim"));
    // A build directory has one lock, so sharing it would make this build wait for the workspace's.
    if let Some(directory) = std::env::var_os("CARGO_BUILD_BUILD_DIR") {
        command.env("CARGO_BUILD_BUILD_DIR", Path::new(&directory).join("sim"));
    }
    command
}

fn soak(arguments: &[String]) -> anyhow::Result<()> {
    let binary = cluster::build_release()?;
    let python = install::python("confluent-kafka", install::NEWEST_CONFLUENT)?;
    run(Command::new(python).arg(root().join("tests/performance/soak.py")).args(arguments).env("VLTAVA_BINARY", binary))
}

fn containers() -> anyhow::Result<()> {
    image::build()?;
    let python = install::python("containers", install::CONTAINERS)?;
    run(Command::new(python)
        .args(["-m", "pytest"])
        .current_dir(root().join("tests/containers"))
        .env("PYTHONDONTWRITEBYTECODE", "1"))
}

fn bench_acls(arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new("python3")
        .arg("-B")
        .arg(root().join("tests/performance/acl_cost.py"))
        .args(arguments)
        .env("VLTAVA_BINARY", cluster::build_release()?))
}

fn bench_cluster(arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new(install::python("plots", &["matplotlib==3.11.2"])?)
        .args(["-B", "-m", "performance.cluster"])
        .current_dir(root().join("tests"))
        .args(arguments)
        .env("VLTAVA_BINARY", cluster::build_release()?))
}

fn bench_console(arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new(install::python("browser", install::BROWSER)?)
        .args(["-B", "-m", "performance.console_pages"])
        .current_dir(root().join("tests"))
        .args(arguments)
        .env("VLTAVA_BINARY", cluster::build_release()?))
}

fn beside_kafka(arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new("python3")
        .arg(root().join("tests/performance/beside_kafka.py"))
        .arg(cluster::build_release()?)
        .arg(install::kafka_tools()?)
        .args(arguments)
        .env("PYTHONDONTWRITEBYTECODE", "1"))
}

/// Runs a Python module of `tests/` with a release build and Kafka's jars.
fn bench(module: &str, arguments: &[String]) -> anyhow::Result<()> {
    bench_beside(&install::kafka_tools()?, module, arguments)
}

fn bench_beside(class_path: &Path, module: &str, arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new(install::python("confluent-kafka", install::NEWEST_CONFLUENT)?)
        .args(["-B", "-m", module])
        .current_dir(root().join("tests"))
        .args(arguments)
        .env("VLTAVA_BINARY", cluster::build_release()?)
        .env("TOOLS_CLASS_PATH", class_path))
}

fn bench_streams(arguments: &[String]) -> anyhow::Result<()> {
    // With the binary's package selected too, dependencies keep their features and are not compiled again.
    let packages = ["--package", "vltava", "--package", "vltava-streams"];
    run(cargo().args(["build", "--locked", "--release", "--example", "workloads"]).args(packages))?;
    run(Command::new(install::python("confluent-kafka", install::NEWEST_CONFLUENT)?)
        .args(["-B", "-m", "performance.streams"])
        .current_dir(root().join("tests"))
        .args(arguments)
        .env("VLTAVA_BINARY", cluster::build_release()?)
        .env("VLTAVA_EXAMPLES", target().join("release/examples"))
        .env("TOOLS_CLASS_PATH", install::kafka_tools()?))
}

/// `vltava` returns the command that runs the program.
fn smoke(vltava: impl Fn() -> Command) -> anyhow::Result<()> {
    let python = install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?;
    let cluster = cluster::LocalCluster::start_command(vltava())?;
    let outcome = run(Command::new(python)
        .arg(root().join("tests/clients/python/quickstart.py"))
        .env("BOOTSTRAP_SERVERS", &cluster.bootstrap));
    cluster.finish(outcome)?;
    // The demo fails if a record is lost.
    run(vltava().args(["demo", "failover", "--plain", "--kills", "2"]))
}

/// The root of the repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the repository").to_owned()
}

/// The directory for all generated files.
fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(directory) => root().join(directory),
        None => root().join("target"),
    }
}

/// The same cargo that runs this task.
fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    forget_own_package(command.current_dir(root()));
    command
}

/// Removes the variables that cargo set for this task. Build scripts watch them, so a cargo that any child starts would
/// compile their crates, and all that depend on them, again.
fn forget_own_package(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
}

/// Shows a command and runs it; an exit code other than 0 is an error.
fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let arguments: Vec<_> = command.get_args().map(|argument| argument.to_string_lossy().into_owned()).collect();
    println!("$ {program} {}", arguments.join(" "));
    forget_own_package(command);
    let status = command.status().with_context(|| format!("cannot run {program}: is it installed?"))?;
    if !status.success() {
        bail!("{program} failed ({status})");
    }
    // pytest keeps the brokers' data, which takes gigabytes for each suite.
    if let Some(directory) = command.get_args().skip_while(|argument| *argument != "--basetemp").nth(1) {
        let _ = std::fs::remove_dir_all(directory);
    }
    Ok(())
}

/// The tests in a directory of Python files.
fn pytest(python: PathBuf, directory: &str, files: &[&str]) -> Command {
    let mut command = Command::new(python);
    command.args(["-m", "pytest"]).args(files).current_dir(root().join(directory));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

fn headline(title: &str) {
    println!("\n==== {title}");
}
