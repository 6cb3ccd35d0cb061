//! Runs a suite in a process of its own: keeps its output, ends it if it hangs, and measures its time.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::suites::Suite;
use crate::watchdog::Watchdog;
use crate::{failures, forget_own_package, headline, processes, target};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long an interrupted stage may clean up before its processes are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Stage {
    pub suite: &'static Suite,
    elapsed: Duration,
    cpu_time: Option<Duration>,
    /// Empty if the stage passed.
    failures: Vec<String>,
}

/// When a stage's output is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Output {
    AtOnce,
    AtTheEnd,
}

/// The command that runs a suite. `xtask` is this program's path, which a build makes unavailable by replacing the file.
pub fn command(xtask: &Path, suite: &Suite, filter: Option<&str>) -> Command {
    let mut command = Command::new(xtask);
    command.args(["stage", suite.name]).args(filter.map(|filter| format!("--filter={filter}")));
    forget_own_package(&mut command);
    // Captured output would be lost with a test that hangs.
    command.env("RUST_TEST_NOCAPTURE", "1");
    // With one thread, Rust's test runner does not name slow tests.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    command.env("RUST_TEST_THREADS", cores.max(2).to_string());
    command
}

impl Stage {
    pub fn run(suite: &'static Suite, command: &mut Command, output: Output) -> Self {
        let started = Instant::now();
        let log = log_path(suite);
        if output == Output::AtOnce {
            headline(suite.title);
        }
        let ending = supervise(command, &log, suite.timeouts(), output).unwrap_or_else(|error| Ending {
            passed: false,
            cpu_time: None,
            reasons: vec![format!("cannot run the suite: {error:#}")],
        });
        let text = output_of(suite);
        let mut failures = ending.reasons;
        if !ending.passed {
            failures.extend(failures::find(&text));
            failures.push(format!("the whole output is in {}", log.display()));
        }
        let stage = Self { suite, elapsed: started.elapsed(), cpu_time: ending.cpu_time, failures };
        match output {
            Output::AtOnce => println!("{}", stage.row()),
            Output::AtTheEnd => println!("\n==== {}\n{text}{}", suite.title, stage.row()),
        }
        stage
    }

    pub const fn passed(&self) -> bool {
        self.failures.is_empty()
    }

    pub fn fail(&mut self, reason: String) {
        self.failures.push(reason);
    }

    fn row(&self) -> String {
        let outcome = if self.passed() { "passed" } else { "FAILED" };
        let cpu_time = self.cpu_time.map_or("?".to_owned(), |time| time.as_secs().to_string());
        format!("{outcome}  {:>5} s  {cpu_time:>5} s of CPU  {}", self.elapsed.as_secs(), self.suite.name)
    }
}

/// What the suite printed when it last ran.
pub fn output_of(suite: &Suite) -> String {
    String::from_utf8_lossy(&std::fs::read(log_path(suite)).unwrap_or_default()).into_owned()
}

/// Prints each stage's times, and then what failed.
pub fn summarize(stages: &[Stage], started: Instant) -> anyhow::Result<()> {
    headline("Summary");
    for stage in stages {
        println!("{}", stage.row());
    }
    let failed = stages.iter().filter(|stage| !stage.passed()).count();
    let cpu_time: Duration = stages.iter().filter_map(|stage| stage.cpu_time).sum();
    println!(
        "{} stages passed, {failed} failed, in {} s and {} s of CPU",
        stages.len() - failed,
        started.elapsed().as_secs(),
        cpu_time.as_secs()
    );
    let named = |stage: &Stage| stage.failures.iter().map(|line| format!("{}: {line}", stage.suite.name)).collect();
    let failures: Vec<Vec<_>> = stages.iter().map(named).collect();
    for line in failures::digest(&failures.iter().map(Vec::as_slice).collect::<Vec<_>>()) {
        println!("{line}");
    }
    ensure!(failed == 0, "{failed} of {} stages failed", stages.len());
    Ok(())
}

#[derive(Clone, Copy)]
pub struct Timeouts {
    pub suite: Duration,
    /// The runners of the other languages have their own.
    pub rust_test: Duration,
}

struct Ending {
    passed: bool,
    cpu_time: Option<Duration>,
    /// Why the stage was ended, if it did not end by itself.
    reasons: Vec<String>,
}

fn log_path(suite: &Suite) -> PathBuf {
    target().join(format!("{}.log", suite.name))
}

fn supervise(command: &mut Command, log: &Path, timeouts: Timeouts, output: Output) -> anyhow::Result<Ending> {
    let writer = File::create(log)?;
    let mut follower = Follower { log: File::open(log)?, line: Vec::new(), output };
    let mut child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    let started = Instant::now();
    let mut watchdog = Watchdog::default();
    let mut reasons = Vec::new();
    while !has_exited(&child)? {
        std::thread::sleep(POLL_INTERVAL);
        let now = started.elapsed();
        follower.read(|line| watchdog.on_line(line, now))?;
        reasons = overdue(&watchdog, timeouts, now);
        if !reasons.is_empty() {
            stop(Pid::from_child(&child));
            break;
        }
    }
    follower.read(|_| {})?;
    let cpu_time = processes::cpu_time(Pid::from_child(&child));
    Ok(Ending { passed: child.wait()?.success() && reasons.is_empty(), cpu_time, reasons })
}

fn overdue(watchdog: &Watchdog, timeouts: Timeouts, now: Duration) -> Vec<String> {
    if timeouts.suite <= now {
        let running = watchdog.running_for(Duration::ZERO, now).into_iter().map(|test| format!("{test} - unfinished"));
        return std::iter::once(format!("timed out after {} s", timeouts.suite.as_secs())).chain(running).collect();
    }
    let timed_out = |test| format!("{test} - timed out after {} s", timeouts.rust_test.as_secs());
    watchdog.running_for(timeouts.rust_test, now).into_iter().map(timed_out).collect()
}

/// Leaves the process a zombie, whose CPU time can still be read.
fn has_exited(child: &Child) -> std::io::Result<bool> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Ok(waitid(WaitId::Pid(Pid::from_child(child)), options)?.is_some())
}

/// Interrupts the processes as Ctrl-C does, so that pytest names the running test and cleans up. Kills those that remain.
fn stop(root: Pid) {
    let started = |process| Some((process, processes::start_time(process)?));
    let mut running: Vec<_> = processes::tree(root).into_iter().filter_map(started).collect();
    for (process, _) in &running {
        let _ = kill_process(*process, Signal::INT);
    }
    wait_for_exits(&mut running);
    // Without `/proc` the list is empty. The root's id stays its own until it is waited for.
    let left: Vec<_> = running.into_iter().flat_map(|(process, _)| processes::tree(process)).chain([root]).collect();
    let mut killed = left.iter().copied().filter_map(started).collect();
    for process in left {
        let _ = kill_process(process, Signal::KILL);
    }
    wait_for_exits(&mut killed);
}

/// Keeps the processes, with their start times, that still run after [`STOP_TIMEOUT`].
fn wait_for_exits(running: &mut Vec<(Pid, String)>) {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while !running.is_empty() && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        running.retain(|(process, start_time)| processes::start_time(*process).as_ref() == Some(start_time));
    }
}

/// Reads a log while it grows.
struct Follower {
    log: File,
    /// The start of a line whose end is not written yet.
    line: Vec<u8>,
    output: Output,
}

impl Follower {
    fn read(&mut self, mut on_line: impl FnMut(&str)) -> std::io::Result<()> {
        let mut new = Vec::new();
        self.log.read_to_end(&mut new)?;
        if self.output == Output::AtOnce {
            // A closed terminal must not leave the stage running without supervision.
            let _ = std::io::stdout().write_all(&new).and_then(|()| std::io::stdout().flush());
        }
        for piece in new.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend(piece);
            if piece.ends_with(b"\n") {
                on_line(&String::from_utf8_lossy(&std::mem::take(&mut self.line)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn check(script: &str, timeouts: Timeouts) -> (Ending, String) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let ending = supervise(Command::new("sh").args(["-c", script]), log.path(), timeouts, Output::AtTheEnd);
        (ending.unwrap(), std::fs::read_to_string(log.path()).unwrap())
    }

    #[test]
    fn a_hanging_rust_test_is_named_and_its_processes_end() {
        let script =
            "setsid sh -c 'echo $$; echo test log::hangs has been running for over 60 seconds; exec sleep 600'; :";
        let (ending, log) = check(script, Timeouts { suite: HOUR, rust_test: Duration::from_secs(60) });
        assert!(!ending.passed);
        assert_eq!(ending.reasons, ["log::hangs - timed out after 60 s"]);
        let in_own_session = Pid::from_raw(log.lines().next().unwrap().parse().unwrap()).unwrap();
        assert_eq!(processes::start_time(in_own_session), None);
    }

    #[test]
    fn a_suite_that_times_out_fails_even_if_it_then_exits_with_zero() {
        let timeouts = Timeouts { suite: Duration::from_secs(1), rust_test: HOUR };
        let (ending, _) = check("trap 'exit 0' INT; sleep 600", timeouts);
        assert!(!ending.passed);
        assert_eq!(ending.reasons, ["timed out after 1 s"]);
    }

    #[test]
    fn cpu_time_includes_children() {
        // `ulimit -t` counts by sampling, so on a busy machine it can end the child early.
        let spin_for_a_second =
            "(while read -r stat </proc/self/stat; set -- $stat; [ $((${14} + ${15})) -lt 100 ]; do :; done); exit 0";
        let (ending, _) = check(spin_for_a_second, Timeouts { suite: HOUR, rust_test: HOUR });
        assert!(ending.passed);
        assert!(Duration::from_millis(900) <= ending.cpu_time.unwrap());
    }
}
