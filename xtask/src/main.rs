//! The project's tasks: `cargo xtask <task>`.
#![allow(clippy::disallowed_methods, reason = "tasks run on the real machine and are never simulated")]

mod bench;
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
mod long_run;
mod macos;
mod packages;
mod privileges;
mod processes;
mod release;
mod runners;
mod sim;
mod stage;
mod suites;
mod upgrade;
mod watchdog;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand};

use crate::runners::Selection;
use crate::suites::Suite;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Parser)]
#[command(about = "Tasks of the project")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run what every change must pass: lints, the workspace's tests, real brokers and real clients.
    Test {
        /// Run only these suites.
        #[arg(value_parser = suites::parser(), conflicts_with = "long_run")]
        suites: Vec<&'static Suite>,
        /// Run only the tests of these suites whose names contain this text.
        #[arg(short = 'k', long, requires = "suites", conflicts_with = "long_run")]
        filter: Option<String>,
        #[command(flatten)]
        long_run: long_run::Options,
    },
    /// Run one suite in this process, which `test` supervises.
    #[command(hide = true)]
    Stage {
        #[arg(value_parser = suites::parser())]
        suite: &'static Suite,
        #[arg(long)]
        filter: Option<String>,
    },
    /// Check format and lints. Changes no file.
    Check,
    /// Run whole clusters in one process on a simulated clock, network and disk: without options, the simulator's tests.
    Sim {
        #[command(flatten)]
        long_runs: sim::LongRuns,
        /// Run only the single-fault and power-loss scenarios, with this many seeds.
        #[arg(long, conflicts_with = "arguments")]
        scenario_seeds: Option<u64>,
        /// Run only the crash tests, with this many seeds for logs.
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
        /// Passed on to pytest: --seed, --sequences, --steps, --all-versions, --with-long.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Check that programs written against the last release of the libraries still compile.
    Compatibility,
    /// Roll three brokers from the last release to this checkout and back, under load.
    RollingUpgrade {
        /// A binary of the last release. By default it is built from the git history.
        old: Option<PathBuf>,
    },
    /// Run a benchmark on a release build.
    #[command(after_help = bench::list())]
    Bench {
        /// The benchmark's name, and then its own arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build the tarball, the packages for tests, the images and their checksums in target/artifacts.
    Release {
        /// Leave out the images, which need a Docker engine.
        #[arg(long)]
        no_images: bool,
    },
    /// Build the release tarball.
    Dist,
    /// Build the container image without a registry.
    Image,
    /// Run the compose files and the image in containers. Needs a docker engine and docker-compose.
    Containers {
        /// Run only the tests whose names contain this text.
        #[arg(short = 'k', long)]
        filter: Option<String>,
    },
    /// Run the Kubernetes manifests through kubectl's kustomize and its client dry runs.
    Kubectl,
    /// Start the README's cluster, produce and consume as its quick start does, and stop it; then run the failover demo.
    Smoke,
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().task {
        Task::Test { long_run, .. } if long_run.long => long_run.run(),
        Task::Test { suites, .. } if suites.is_empty() => lanes::each_change(),
        Task::Test { suites, filter, .. } => lanes::in_series(&suites, filter.as_deref()),
        Task::Stage { suite, filter } => suite.run(filter),
        Task::Check => lints::check(),
        Task::Sim { long_runs, .. } if long_runs.are_asked_for() => long_runs.run(),
        Task::Sim { scenario_seeds: Some(seeds), .. } => sim::scenario_seeds(seeds),
        Task::Sim { storage_seeds: Some(seeds), .. } => sim::storage_seeds(seeds),
        Task::Sim { arguments, .. } => run(sim::tests_command().args(arguments)),
        Task::Chaos { arguments } => {
            cluster::build_release().and_then(|binary| runners::long_chaos(&binary, &arguments))
        }
        Task::Fuzz { targets, minutes } => fuzz::fuzz(&targets, minutes),
        Task::Differential { arguments } => {
            runners::differential(&Selection::default()).and_then(|mut tests| run(tests.args(arguments)))
        }
        Task::Compatibility => compatibility::check(),
        Task::RollingUpgrade { old } => upgrade::roll(old),
        Task::Bench { arguments } => bench::run_named(&arguments),
        Task::Release { no_images } => {
            cluster::build_dist().and_then(|binary| release::build(&binary, !no_images)).map(drop)
        }
        Task::Dist => cluster::build_dist().and_then(|binary| dist::build(&binary)).map(drop),
        Task::Image => image::build(),
        Task::Containers { filter } => runners::containers(&Selection { filter, ..Selection::default() }),
        Task::Kubectl => runners::deploy(&Selection::default()).and_then(|mut tests| run(tests.arg("test_kubectl.py"))),
        Task::Smoke => runners::smoke(cluster::cargo_run),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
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

/// Creates a directory, without what an earlier run has left there.
fn empty_directory(path: PathBuf) -> anyhow::Result<PathBuf> {
    if path.exists() {
        std::fs::remove_dir_all(&path)?;
    }
    std::fs::create_dir_all(&path)?;
    Ok(path)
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

/// Runs a module with this interpreter in `tests/`, or in a directory that the caller sets afterwards.
fn python_module(interpreter: PathBuf, module: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.args(["-m", module]).current_dir(root().join("tests"));
    command.env("PYTHONPYCACHEPREFIX", target().join("python-cache"));
    command
}

fn headline(title: &str) {
    println!("\n==== {title}");
}
