//! The suites of `cargo xtask test`: when each one runs, and how long it may take.

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use crate::cluster::TestBuild;
use crate::runners::{self, Selection};
use crate::sim::LongRuns;
use crate::stage::Timeouts;
use crate::{compatibility, install, lints, macos, run, sim, upgrade};

use Phase::{Brokers, Build, Long, OnRequest, RustTests};

pub struct Suite {
    pub phase: Phase,
    pub name: &'static str,
    pub title: &'static str,
    runner: Runner,
}

/// `.ci/run` has the first three phases, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Build,
    RustTests,
    Brokers,
    /// `just test-long`.
    Long,
    /// A part or a variant of other suites.
    OnRequest,
}

enum Runner {
    /// Its tests have names, which a filter can select.
    Tests(fn(&Selection) -> anyhow::Result<()>),
    Whole(fn() -> anyhow::Result<()>),
}

const fn tests(
    phase: Phase,
    name: &'static str,
    title: &'static str,
    run: fn(&Selection) -> anyhow::Result<()>,
) -> Suite {
    Suite { phase, name, title, runner: Runner::Tests(run) }
}

const fn whole(phase: Phase, name: &'static str, title: &'static str, run: fn() -> anyhow::Result<()>) -> Suite {
    Suite { phase, name, title, runner: Runner::Whole(run) }
}

/// In each phase of `.ci/run`, lanes take the suites in this order, so the longest come first.
const SUITES: &[Suite] = &[
    whole(Build, "style", "rustfmt, ruff, mypy, ESLint, javac and go vet", lints::all_but_clippy),
    whole(Build, "workspace-build", "Build of the broker, the tests and the examples", runners::workspace_build),
    tests(RustTests, "workspace", "Tests of all crates and the fuzzers' corpora, without root", runners::workspace),
    tests(RustTests, "crashes", "Logs and Raft's storage on a simulated disk that loses power", runners::crashes),
    whole(RustTests, "sim-lints", "Clippy on the simulator and its tests", lints::simulator),
    tests(RustTests, "privileged", "Storage on full file systems. Needs root or sudo", runners::privileged),
    tests(Brokers, "cluster", "Faults on real broker processes, and upgrades", runners::cluster),
    // Long before chaos, whose new network interfaces make Chromium abort its requests.
    tests(Brokers, "console", "Web console in Chromium", runners::console),
    tests(Brokers, "schemas", "Schema registry and serializers", runners::schemas),
    tests(Brokers, "security", "TLS, SASL, ACLs and quotas", runners::security),
    tests(Brokers, "cli", "Command line beside Kafka's tools 4.3.1", runners::cli),
    tests(Brokers, "connect", "Connect and change capture", runners::connect),
    tests(Brokers, "differential", "The same requests to Vltava and Apache Kafka 4.4.0", |selection| {
        run(&mut runners::differential(selection)?)
    }),
    tests(Brokers, "tiered", "Tiered storage, backups and restores", runners::tiered),
    tests(Brokers, "mirror", "Mirrors of Apache Kafka 4.4.0 and Vltava, and imports", runners::mirror),
    tests(Brokers, "deploy", "Manifests, the Helm chart and monitoring", |selection| {
        run(&mut runners::deploy(selection)?)
    }),
    tests(Brokers, "java", "Java kafka-clients 4.3.1", runners::java),
    tests(Brokers, "chaos", "A minute of faults with a checked history", runners::chaos),
    tests(Brokers, "readme", "README, quick start and tarball", runners::readme),
    tests(Brokers, "packages", "Temporary clusters, and the Python and npm packages", runners::packages),
    tests(Brokers, "power-cuts", "Power cuts of one broker on ext4. Needs root", runners::power_cuts),
    tests(Brokers, "queues", "Share groups and dead letters", runners::queues),
    tests(Brokers, "streams", "Streams beside Kafka's test driver 4.3.1, and the examples", runners::streams),
    tests(Brokers, "streams-groups", "Streams groups with Kafka Streams 4.4.0", runners::streams_groups),
    tests(Brokers, "franz-go", "Go clients: franz-go, kafka-go and sarama", runners::go),
    tests(Brokers, "confluent", "confluent-kafka 2.16.1", runners::confluent),
    tests(Brokers, "kafka-python", "kafka-python 3.0.12", |selection| {
        runners::kafka_python(install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?, selection)
    }),
    tests(Brokers, "aiokafka", "aiokafka 0.14.0", runners::aiokafka),
    tests(Brokers, "kafkajs", "kafkajs 2.2.4", runners::kafkajs),
    whole(Brokers, "smoke", "Quick start and failover demo", runners::smoke_of_test_build),
    tests(Brokers, "harness", "The harness's timeouts and selection of tests", runners::harness),
    tests(Long, "long-cluster", "More faults on real broker processes", runners::cluster),
    tests(Long, "long-cli", "More of the command line", runners::cli),
    tests(Long, "long-packages", "More clusters, and the Java and Go packages", runners::packages),
    tests(Long, "long-readme", "The pages on connecting and on three hosts. Needs root", runners::readme),
    tests(Long, "long-deploy", "Brokers with the Helm chart's settings", |selection| {
        run(&mut runners::deploy(selection)?)
    }),
    tests(Long, "long-security", "More of TLS, SASL, ACLs and quotas", runners::security),
    tests(Long, "long-console", "More of the web console", runners::console),
    tests(Long, "long-schemas", "More of the schema registry", runners::schemas),
    tests(Long, "long-connect", "More of Connect, Debezium and MirrorMaker 2", runners::connect),
    tests(Long, "long-mirror", "Mirrors and imports of older Kafkas, and the runbook", runners::mirror),
    tests(Long, "long-tiered", "Tiered storage, larger and beside Apache Kafka 4.4.0", runners::tiered),
    tests(Long, "long-streams", "More of Streams, and the library as a git dependency", runners::streams),
    tests(Long, "streams-on-kafka", "Streams on Apache Kafka", runners::streams_on_kafka),
    tests(Long, "long-streams-groups", "Streams groups under faults, and beside Kafka's tool", runners::streams_groups),
    tests(Long, "long-differential", "Every version, three brokers and twenty sequences", runners::long_differential),
    tests(Long, "kafka-python-2.0.2", "kafka-python 2.0.2", |selection| {
        runners::kafka_python(install::python("kafka-python-2.0.2", install::OLD_KAFKA_PYTHON)?, selection)
    }),
    tests(Long, "confluent-2.6.1", "confluent-kafka 2.6.1", runners::old_confluent),
    tests(Long, "old-secure-clients", "Old clients with TLS and SASL", runners::old_secure_clients),
    tests(Long, "long-power-cuts", "Power cuts on ext4, XFS, btrfs and FUSE. Needs root", runners::power_cuts),
    whole(Long, "long-patterns", "Patterns and host names beside Java", runners::long_patterns),
    whole(Long, "long-elections", "The model of elections, with more faults", runners::long_elections),
    whole(Long, "long-balancer", "The balancer in a modelled month, with every plan", runners::long_balancer),
    whole(Long, "long-files", "File rotation, more seeds", runners::long_files),
    tests(
        Long,
        "long-crashes",
        "More seeds of the crash tests, which must detect each disabled sync",
        runners::crashes,
    ),
    tests(Long, "sim", "Whole clusters on a simulated clock, network and disk", runners::simulator),
    whole(Long, "long-sim-features", "Simulated features, more seeds", runners::long_sim_features),
    whole(Long, "long-sim-damage", "Simulated damage to one broker's files", runners::long_sim_damage),
    whole(Long, "long-sim-mutations", "The simulator detects each disabled rule", runners::long_sim_mutations),
    whole(Long, "long-sim", "Simulated clusters, more seeds", || {
        LongRuns::short(runners::SEEDS_OF_EACH_CHANGE, 400).run()?;
        LongRuns::availability(0, 124).run()?;
        LongRuns::racks(0, 60).run()
    }),
    whole(Long, "long-chaos", "Fifteen minutes of faults from a random seed. Needs root", || {
        runners::long_chaos(&TestBuild::Checked.broker()?, &["--minutes", "15", "--disk-mib", "1500"])
    }),
    whole(Long, "year", "A year of faked time with default timers", runners::year),
    whole(Long, "rolling-upgrade", "From the last release and back, under load", || upgrade::roll(None)),
    whole(Long, "release", "The README's builds, and the suite `cluster` on a release build", runners::release),
    whole(Long, "portable", "The tests of storage and the broker without Linux-only calls", runners::portable),
    whole(Long, "macos", "Type check of all crates and their tests for macOS", macos::check),
    whole(Long, "compatibility", "The libraries' public API beside the last release's", compatibility::check),
    whole(Long, "workflows", "GitHub's workflows, by actionlint", lints::workflows),
    tests(Long, "containers", "Compose files and Testcontainers, in Docker", runners::containers_with_engine),
    tests(
        Long,
        "kubernetes",
        "Manifests and the Helm chart on Kubernetes. Needs root and cgroup v1",
        runners::kubernetes,
    ),
    whole(OnRequest, "weeks", "Three weeks of faked time with default timers", runners::weeks),
    whole(OnRequest, "lints", "The suite style, and clippy", lints::check),
    whole(OnRequest, "sim-build", "Build of the simulator", || run(sim::tests_command().arg("--no-run"))),
    whole(OnRequest, "broker-build", "Build of the broker that the suites test", || TestBuild::Dev.broker().map(drop)),
];

impl Suite {
    pub fn of(phase: Phase) -> impl Iterator<Item = &'static Self> {
        SUITES.iter().filter(move |suite| suite.phase == phase)
    }

    /// They only end what hangs, so they allow for a slow machine and a first build.
    pub const fn timeouts(&self) -> Timeouts {
        let (suite, rust_test) = match self.phase {
            Build | OnRequest => (60, 60),
            RustTests | Brokers => (45, 10),
            Long => (180, 120),
        };
        Timeouts { suite: Duration::from_mins(suite), rust_test: Duration::from_mins(rust_test) }
    }

    pub fn run(&self, filter: Option<String>) -> anyhow::Result<()> {
        let build = if self.phase == Long { TestBuild::Checked } else { TestBuild::Dev };
        match self.runner {
            Runner::Tests(run) => run(&Selection { filter, is_long: self.name.starts_with("long-"), build }),
            Runner::Whole(run) if filter.is_none() => run(),
            Runner::Whole(_) => anyhow::bail!("the suite {} has no named tests, so it takes no filter", self.name),
        }
    }
}

/// Reads a suite's name on the command line, and lists the suites in the help.
pub fn parser() -> impl TypedValueParser<Value = &'static Suite> {
    let value = |suite: &Suite| {
        PossibleValue::new(suite.name).help(suite.title).aliases((suite.name == "franz-go").then_some("go"))
    };
    PossibleValuesParser::new(SUITES.iter().map(value)).map(move |name| {
        SUITES.iter().find(|suite| value(suite).matches(&name, false)).expect("clap has checked the name")
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::root;

    /// The contents of the test files in the folder and its subfolders.
    fn test_files(folder: &Path) -> Vec<String> {
        let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let is_test = |name: &str| name.starts_with("test_") && name.ends_with(".py");
        let mut files = Vec::new();
        for path in paths {
            if path.is_dir() {
                files.extend(test_files(&path));
            } else if is_test(&path.file_name().unwrap().to_string_lossy()) {
                files.push(std::fs::read_to_string(path).unwrap());
            }
        }
        files
    }

    #[test]
    fn every_python_test_belongs_to_a_suite() {
        let is_suite = |name: &str| SUITES.iter().any(|suite| suite.name == name && suite.phase != OnRequest);
        let folders = std::fs::read_dir(root().join("tests")).unwrap().map(|entry| entry.unwrap().path());
        // Each client has a suite of its own, which the next test checks.
        for folder in folders.filter(|path| path.is_dir() && !path.ends_with("clients")) {
            let name = folder.file_name().unwrap().to_string_lossy().replace('_', "-").replace("power", "power-cuts");
            let files = test_files(&folder);
            assert!(files.is_empty() || is_suite(&name), "no suite runs {}", folder.display());
            // The harness's own tests write files with the mark.
            let has_long_tests = name != "harness" && files.iter().any(|file| file.contains("mark.long"));
            // pytest fails if it selects no test.
            let has_long_suite = is_suite(&format!("long-{name}"));
            assert!(
                has_long_tests == has_long_suite || name == "chaos",
                "{name} needs both long tests and a long suite, or neither"
            );
        }
    }

    #[test]
    fn every_test_of_a_python_client_belongs_to_a_suite() {
        let runners = include_str!("runners.rs");
        let folder = root().join("tests/clients/python");
        for entry in std::fs::read_dir(&folder).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(!name.starts_with("test_") || runners.contains(&name), "no suite runs {name}");
        }
        assert!(!test_files(&folder).iter().any(|file| file.contains("mark.long")));
    }
}
