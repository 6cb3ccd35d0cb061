//! The simulator's command line. Runs many seeds, each in its own process, or replays one seed.
#![allow(clippy::disallowed_methods, reason = "the driver runs on the real machine")]

use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use vltava_sim::long_run::{self, Plan, Report, Violation};
use vltava_sim::{quorum_changes, show_events};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates whole clusters under faults, deterministically from a seed.
#[derive(Parser)]
struct Arguments {
    /// The number of seeds to run, starting at `--first`.
    #[arg(long, conflicts_with = "seed")]
    seeds: Option<u64>,
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run only this seed, in this process.
    #[arg(long)]
    seed: Option<u64>,
    /// Simulated minutes under faults.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// The number of parallel processes. Defaults to the number of cores.
    #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
    jobs: usize,
    /// Print the plan, the history, and the log events that RUST_LOG selects.
    #[arg(long)]
    trace: bool,
    /// Disable this rule in the brokers, or several joined with `+`. Runs are then expected to fail.
    #[arg(long, conflicts_with = "mutations")]
    without: Option<String>,
    /// Leave out the transactional workload of odd seeds. The faults and the other clients stay the same.
    #[arg(long, requires = "seed")]
    no_transactions: bool,
    /// Simulate quorum changes instead of long runs: voter changes, lost disks, new addresses and stale settings.
    #[arg(long, conflicts_with = "mutations")]
    quorum_changes: bool,
    /// Inject one fault for each seed, and require availability while it lasts. Ignores `--minutes`.
    #[arg(long, conflicts_with = "quorum_changes")]
    availability: bool,
    /// Lose each of three racks in turn, and require availability throughout. Ignores `--minutes`.
    #[arg(long, conflicts_with_all = ["quorum_changes", "availability", "mutations"])]
    racks: bool,
    /// Disable each rule in turn, and report how many seeds it takes to detect that. `--seeds` sets the maximum.
    #[arg(long)]
    mutations: bool,
    /// The maximum number of runs for shrinking a failing plan. Defaults to 20, or to 0 with `--trace`, `--without` or
    /// `--mutations`.
    #[arg(long)]
    shorten: Option<usize>,
}

impl Arguments {
    fn shorten(&self) -> usize {
        self.shorten.unwrap_or(if self.trace || self.mutations || self.without.is_some() { 0 } else { 20 })
    }
}

/// The rules that mutation testing can disable: each one's name for `--without`, and what it requires.
/// docs/internals/replication-rules.md explains the replication rules.
const RULES: &[(&str, &str)] = &[
    ("flush", "a replica acknowledges only flushed records"),
    ("no-truncation-to-high-watermark", "a follower never truncates its log to its own high watermark"),
    // Disabled together, because on one thread the second rule covers for the first: a subscription ends before a
    // message from another epoch can be processed.
    ("follower-epoch-check+subscription", "a follower rejects other leader epochs, and resubscribes in each new one"),
    ("divergence-check", "a leader compares the follower's last epoch with its own log before it sends"),
    (
        "monotonic-offsets",
        "a new leader returns no latest offset until its high watermark reaches the start of its epoch",
    ),
    ("maximal-isr", "the high watermark waits for replicas that are proposed for the ISR or about to join"),
    ("strict-min-isr", "the high watermark does not advance below min.insync.replicas"),
    ("pending-shrink", "a replica proposed for removal stays in the maximal ISR until the controller agrees"),
    ("isr-join", "a follower joins the ISR only with all committed records"),
    ("raft-flush", "Raft's log is on disk before it is acknowledged"),
    ("leader-lease", "a leader without a session or its followers' promises serves only committed records"),
    ("acks-all", "acks=all waits for all in-sync replicas"),
    ("follower-log-start", "a follower's log starts where its leader's does"),
    ("producer-state", "a new leader knows each producer's last batches"),
    ("producer-epoch", "a batch from an earlier producer epoch is rejected"),
    ("replicated-offset-commit", "a coordinator acknowledges an offset commit only after it is replicated"),
    ("batch-crc", "a batch with a wrong CRC is rejected"),
    ("failed-flush", "a failed flush does not count as a flush"),
    ("commit-wake-up", "a log that becomes dirty while the committing thread ends starts another"),
    ("recovery-crc", "recovery truncates a log at the first batch with a wrong CRC"),
    ("topic-id", "a log belongs to a topic id, not to a topic name"),
    ("clean-election", "a replica that may lack committed records is not elected"),
    ("high-watermark", "clients read only committed records"),
    ("completeness", "a follower that has lost its first records or missed tombstones resets its log"),
    ("cluster-clock", "data expires by the median of the nodes' clocks"),
    ("retention", "a record is kept for retention.ms"),
    ("tombstone-time", "a tombstone is kept for delete.retention.ms"),
    ("tombstone-replicas", "a tombstone is kept until every replica has it"),
    ("txn-verification", "a partition is in the transaction before its first append"),
    ("txn-stable-offset", "read_committed stops at the last stable offset"),
    ("txn-aborted-list", "a fetch lists the aborted transactions in its range"),
    ("txn-init-aborts", "InitProducerId aborts the open transaction"),
    ("txn-timeout", "the coordinator aborts a transaction after its timeout"),
    ("txn-marker-retry", "a marker is retried until it is written"),
    ("txn-resume", "a new coordinator completes prepared transactions"),
    ("stable-offset-fetch", "a stable OffsetFetch waits for pending transactional offsets"),
    ("consumer-group-release", "a partition is assigned only after its owner has released it"),
];

/// Rules that `--availability` exercises.
const AVAILABILITY_RULES: &[(&str, &str)] = &[
    ("follower-promises", "a leader whose heartbeats are late asks its followers to promise not to lead"),
    ("promise-wait", "a new leader waits until its promise to the former leader has expired"),
    ("leader-handover", "a leader that is cut from its followers hands over"),
    ("cut-follower", "a follower that is cut from its leader leaves the ISR before replica.lag.time.max.ms"),
    ("slow-disk", "a leader whose disk is much slower than its followers' hands over"),
    ("log-eviction", "a follower that lags too far behind gets a snapshot, so that the metadata log can be purged"),
    ("node-identity", "a connection ends once it is answered by another node than the intended one"),
];

/// Rules that only `--quorum-changes` exercises.
const QUORUM_RULES: &[&str] = &["formation-id", "committed-entries"];

/// Rules that only `--racks` exercises.
const RACK_RULES: &[&str] = &["vote-return"];

/// A seed that takes longer in real time is stuck.
const REAL_TIME_LIMIT: Duration = Duration::from_secs(1800);

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let duration = Duration::from_secs_f64(arguments.minutes * 60.0);
    if let Some(rule) = &arguments.without {
        let known = RULES
            .iter()
            .chain(AVAILABILITY_RULES)
            .flat_map(|(names, _)| names.split('+'))
            .chain(QUORUM_RULES.iter().chain(RACK_RULES).copied());
        let is_known = |rule: &str| known.clone().any(|name| name == rule);
        assert!(rule.split('+').all(is_known), "no such rule: {rule}");
        vltava_types::mutation::switch_off(rule);
    }
    match arguments.seed {
        Some(seed) if arguments.quorum_changes => run_quorum_changes(seed, &arguments),
        Some(seed) => run_one(seed, duration, &arguments),
        None if arguments.mutations => run_mutations(&arguments),
        None => run_many(&arguments),
    }
}

fn run_quorum_changes(seed: u64, arguments: &Arguments) -> ExitCode {
    if arguments.trace {
        show_events();
    }
    match quorum_changes::run(seed) {
        Ok(counts) => {
            println!("seed {seed}: {counts:?}");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {seed} FAILED:\n{violation}");
            ExitCode::FAILURE
        }
    }
}

fn run_one(seed: u64, duration: Duration, arguments: &Arguments) -> ExitCode {
    let mut plan = if arguments.racks {
        Plan::draw_racks(seed)
    } else if arguments.availability {
        Plan::draw_availability(seed)
    } else {
        Plan::draw(seed, duration)
    };
    if arguments.no_transactions {
        plan.transactions = None;
    }
    if arguments.trace {
        show_events();
        print!("{plan}");
    }
    let started = Instant::now();
    let report = run(&plan);
    let pace = report.simulated.as_secs_f64() / started.elapsed().as_secs_f64();
    if arguments.trace {
        print_history(&report);
        for (kind, operations) in &report.operations {
            println!("  {kind}: {operations:?}");
        }
    }
    if report.violations.is_empty() {
        println!("seed {seed}: {report}, {pace:.1} times real time");
        return ExitCode::SUCCESS;
    }
    println!("seed {seed} FAILED: {report}");
    print_violations(&report.violations);
    if arguments.shorten() > 0 {
        let kind = report.violations[0].kind;
        let smallest = long_run::shrink(&plan, arguments.shorten(), |plan| {
            run(plan).violations.iter().any(|violation| violation.kind == kind)
        });
        println!("the smallest plan found with the same kind of violation:\n{smallest}");
        let report = run(&smallest);
        print_violations(&report.violations);
        print_history(&report);
    } else if !arguments.trace {
        print!("{plan}");
        print_history(&report);
    }
    ExitCode::FAILURE
}

/// Runs a plan, and reports a panic as a violation.
fn run(plan: &Plan) -> Report {
    catch_unwind(AssertUnwindSafe(|| long_run::run(plan))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default();
        Report::of_panic(text)
    })
}

fn print_violations(violations: &[Violation]) {
    for violation in violations.iter().take(10) {
        println!("  {violation}");
    }
}

fn print_history(report: &Report) {
    println!("history:");
    for (at, what) in &report.notes {
        println!("  {at:>9.3?} {what}");
    }
}

fn run_many(arguments: &Arguments) -> ExitCode {
    let count = arguments.seeds.unwrap_or(200);
    let next = AtomicU64::new(arguments.first);
    let end = arguments.first + count;
    let failed: Mutex<Vec<u64>> = Mutex::default();
    let started = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    if let Err(output) = run_in_a_process(seed, arguments, arguments.without.as_deref()) {
                        failed.lock().expect("the lock is not poisoned").push(seed);
                        print!("{output}");
                        let _ = std::io::stdout().flush();
                    }
                }
            });
        }
    });
    let mut failed = failed.into_inner().expect("the lock is not poisoned");
    failed.sort_unstable();
    let hours = count as f64 * arguments.minutes / 60.0;
    let minutes = started.elapsed().as_secs_f64() / 60.0;
    let work = match arguments.quorum_changes {
        true => format!("of quorum changes in {minutes:.1} minutes"),
        false if arguments.availability => format!("of availability in {minutes:.1} minutes"),
        false if arguments.racks => format!("of lost racks in {minutes:.1} minutes"),
        false => format!(
            "with {hours:.1} simulated hours under faults in {minutes:.1} minutes ({:.2} hours a minute)",
            hours / minutes
        ),
    };
    println!("{count} seeds {work}, {} failed: {failed:?}", failed.len());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Disables each rule in turn and runs seeds until one fails.
fn run_mutations(arguments: &Arguments) -> ExitCode {
    let rules = if arguments.availability { AVAILABILITY_RULES } else { RULES };
    let max_seeds = arguments.seeds.unwrap_or(50);
    let next = AtomicU64::new(0);
    let missed = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                while let Some((rule, description)) = rules.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let mut seeds = arguments.first..arguments.first + max_seeds;
                    let caught = seeds.find_map(|seed| {
                        let output = run_in_a_process(seed, arguments, Some(rule)).err()?;
                        // A seed that also fails with the rule enabled proves nothing about the rule.
                        run_in_a_process(seed, arguments, None).ok().map(|()| (seed, output))
                    });
                    match caught {
                        Some((seed, output)) => {
                            let kind = output.lines().find(|line| line.starts_with("  ")).unwrap_or("no output").trim();
                            let count = seed - arguments.first + 1;
                            println!(
                                "| {rule} | {description} | {count} | {} |",
                                kind.chars().take(120).collect::<String>()
                            );
                        }
                        None => {
                            missed.fetch_add(1, Ordering::Relaxed);
                            println!("| {rule} | {description} | not within {max_seeds} | |");
                        }
                    }
                }
            });
        }
    });
    if missed.into_inner() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one seed in a child process. Returns its output if it fails.
fn run_in_a_process(seed: u64, arguments: &Arguments, without: Option<&str>) -> Result<(), String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new("timeout");
    command.arg(REAL_TIME_LIMIT.as_secs().to_string()).arg(program);
    command.args(["--seed", &seed.to_string(), "--minutes", &arguments.minutes.to_string()]);
    command.args(["--shorten", &arguments.shorten().to_string()]);
    command.args(arguments.quorum_changes.then_some("--quorum-changes"));
    command.args(arguments.availability.then_some("--availability"));
    command.args(arguments.racks.then_some("--racks"));
    // Freed memory is reused at once. Returning it to the operating system would cost a tenth of the run time.
    command.env("MIMALLOC_PURGE_DELAY", "-1");
    if let Some(rule) = without {
        command.args(["--without", rule]);
    }
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("seed {seed}: {}\n{stdout}{errors}", output.status))
}
