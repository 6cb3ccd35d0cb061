//! A local cluster, started as a user starts one.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::{cargo, run, target};

/// The cluster is killed if it takes longer than this to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

pub struct LocalCluster {
    process: Child,
    data: PathBuf,
    pub bootstrap: String,
}

/// A Cargo profile with overflow checks and debug assertions.
#[derive(Clone, Copy, Default)]
pub enum TestBuild {
    /// That of `cargo test`.
    #[default]
    Dev,
    /// Optimized, for the long suites.
    Checked,
}

impl TestBuild {
    /// The program under test: `VLTAVA_BINARY`, or else this build's.
    pub fn broker(self) -> anyhow::Result<PathBuf> {
        if matches!(self, Self::Checked) {
            return build("checked");
        }
        if std::env::var_os("VLTAVA_BINARY").is_none() {
            // Selecting a test gives the dependencies the features of `cargo test --workspace`, so the two share every crate.
            run(cargo().args(["build", "--locked", "--workspace", "--bin", "vltava", "--test", "vltava_checks"]))?;
        }
        binary("debug")
    }

    /// Builds the examples of Streams, and returns their directory.
    pub fn examples(self) -> anyhow::Result<PathBuf> {
        let (arguments, directory) = match self {
            Self::Dev => (["--profile=dev", "--workspace"], "debug/examples"),
            Self::Checked => (["--profile=checked", "--package=vltava-streams"], "checked/examples"),
        };
        run(cargo().args(["build", "--examples"]).args(arguments))?;
        Ok(target().join(directory))
    }
}

/// The program to measure: `VLTAVA_BINARY`, or else a release build.
pub fn build_release() -> anyhow::Result<PathBuf> {
    build("release")
}

/// The program to package: `VLTAVA_BINARY`, or else a stripped build with LTO.
pub fn build_dist() -> anyhow::Result<PathBuf> {
    build("dist")
}

/// The README's command for running the program from a clone.
pub fn cargo_run() -> Command {
    let mut command = cargo();
    command.args(["run", "--profile", "quick", "--"]);
    command
}

fn build(profile: &str) -> anyhow::Result<PathBuf> {
    if std::env::var_os("VLTAVA_BINARY").is_none() {
        run(cargo().args(["build", "--locked", "--profile", profile, "--package", "vltava"]))?;
    }
    binary(profile)
}

fn binary(profile: &str) -> anyhow::Result<PathBuf> {
    let built = || target().join(profile).join("vltava");
    Ok(std::path::absolute(std::env::var_os("VLTAVA_BINARY").map_or_else(built, PathBuf::from))?)
}

impl LocalCluster {
    /// `command` runs the program. Each override has the form `name=value`.
    pub fn start(mut command: Command, overrides: &[&str]) -> anyhow::Result<Self> {
        let port = free_ports(9).context("cannot find nine consecutive free ports")?;
        let data = target().join(format!("test-cluster-{port}"));
        if data.exists() {
            std::fs::remove_dir_all(&data).with_context(|| format!("cannot empty {}", data.display()))?;
        }
        command
            .args(["cluster", "--brokers", "3", "--base-port", &port.to_string(), "--data-dir"])
            .arg(&data)
            .args(overrides.iter().flat_map(|setting| ["--override", setting]))
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let mut process = command.spawn().context("cannot start the cluster")?;
        let mut line = String::new();
        let output = process.stdout.take().expect("standard output is piped");
        BufReader::new(output).read_line(&mut line)?;
        match line.trim().strip_prefix("bootstrap.servers=") {
            Some(bootstrap) => Ok(Self { process, data, bootstrap: bootstrap.to_owned() }),
            None => {
                let _ = process.kill();
                let _ = process.wait();
                bail!("the cluster did not start; its logs are in {}", data.join("logs").display())
            }
        }
    }

    /// Stops the cluster after a suite. Its data and logs are kept only if something failed.
    pub fn finish(self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let data = self.data.clone();
        outcome.and(self.stop()).with_context(|| format!("the brokers' data and logs are in {}", data.display()))?;
        Ok(std::fs::remove_dir_all(data)?)
    }

    /// Stops the cluster as Ctrl-C does, and expects a clean shutdown.
    fn stop(mut self) -> anyhow::Result<()> {
        if let Some(status) = self.process.try_wait()? {
            bail!("the cluster exited early ({status})");
        }
        let pid = Pid::from_raw(self.process.id().cast_signed()).expect("a process has an id");
        kill_process(pid, Signal::INT)?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            if let Some(status) = self.process.try_wait()? {
                ensure!(status.success(), "the cluster did not shut down cleanly ({status})");
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("the cluster did not stop within {} s", STOP_TIMEOUT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        // The brokers exit when their parent does.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The first of `count` consecutive free ports, below the kernel's ephemeral port range.
fn free_ports(count: u16) -> Option<u16> {
    let of_lane = std::env::var("TEST_PORTS").ok().and_then(|ports| ports.split_once("..")?.0.parse().ok());
    let first = of_lane.unwrap_or(21_000) + u16::try_from(std::process::id() % 2_000).unwrap_or(0);
    (first..32_000)
        .step_by(usize::from(count))
        .find(|port| (*port..*port + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
}
