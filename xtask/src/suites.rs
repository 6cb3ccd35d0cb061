//! The suites of `cargo xtask test`. Each ends with its runner's own summary line.

use std::path::Path;
use std::process::Command;

use clap::ValueEnum;

use crate::cluster::{LocalCluster, build_for_tests, build_release, cargo_run};
use crate::{LongRuns, cargo, chaos, dist, install, lints, pytest, root, run, sim, sim_cargo, smoke, target};

const SEEDS_OF_EACH_CHANGE: u64 = 20;
const AVAILABILITY_SEEDS_OF_EACH_CHANGE: u64 = 8;
const STORAGE_SEEDS_OF_EACH_CHANGE: &str = "0..400";

/// Searches thousands of storage seeds, so it belongs to the long suites.
const OMITTED_SYNCS_TEST: &str = "disabling_any_sync_is_detected";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// rustfmt, clippy, ruff, mypy and ESLint.
    Lints,
    /// The lints except for clippy, which the run of all suites applies as it compiles the tests.
    Style,
    /// Compiles the broker that the suites test.
    BrokerBuild,
    /// Compiles the workspace's tests, examples and benchmarks without running them.
    WorkspaceBuild,
    /// Unit, property and integration tests of all crates, and the fuzzers' corpora.
    Workspace,
    /// Whole clusters on a simulated clock, network and disk.
    Sim,
    /// Real broker processes that are killed, stopped, wiped, starved and fed bad input.
    Cluster,
    /// Real brokers and real clients under faults from a seed, for a minute.
    Chaos,
    /// The command line tools, beside Kafka's own on the same cluster.
    Cli,
    /// TLS, SASL, ACLs and quotas, with real brokers and clients.
    Security,
    /// kafka-python 2.0.2 and librdkafka 2.5.3 over TLS, with each SASL mechanism.
    OldSecureClients,
    /// The Connect worker with files and PostgreSQL, and Kafka's own worker and MirrorMaker 2.
    Connect,
    /// Mirrors of Apache Kafka and of another Vltava.
    Mirror,
    /// Share groups: timers, dead letters, failovers, and Kafka's Java tools.
    Queues,
    /// Streams groups: a Kafka Streams application with `group.protocol=streams`, and the tools.
    StreamsGroups,
    /// That application while instances and brokers are killed.
    LongStreamsGroups,
    /// Tiered storage and restores, with SeaweedFS and with a directory.
    Tiered,
    /// The Kubernetes manifests and the monitoring of the compose file.
    Deploy,
    /// The web console, in headless Chromium.
    Console,
    /// The schema registry with the serializers of three languages, and schemas in the broker, the console and the tools.
    Schemas,
    /// The same requests and settings, sent to Vltava and to Apache Kafka.
    Differential,
    /// The commands of the README and the quick start, typed in order, and the tarball.
    Readme,
    /// The Streams library beside Kafka Streams and under failures, and the examples.
    Streams,
    KafkaPython,
    #[value(name = "kafka-python-2.0.2")]
    KafkaPython2,
    Confluent,
    #[value(name = "confluent-2.6.1")]
    Confluent2_6,
    Aiokafka,
    Kafkajs,
    Java,
    /// The Go clients: franz-go, kafka-go and sarama.
    #[value(alias = "go")]
    FranzGo,
    /// A local cluster, the quick start's client, and the failover demo.
    Smoke,
    /// The README's `cargo run` and `cargo install`, and the suite `cluster` on a release build.
    Release,
    /// More simulator seeds than CI runs.
    LongSim,
    /// Fifteen minutes of chaos from a random seed.
    LongChaos,
    /// The Streams suite on Apache Kafka, and a project that depends on the library by its git URL.
    LongStreams,
    /// Random regular expressions and host names, compared with Java.
    LongPatterns,
    /// More seeds of the file source's model test.
    LongFiles,
    /// More seeded chains of Connect's sources, transforms, converters and sinks.
    LongConnect,
    /// The schema suite with more kills and more seeds.
    LongSchemas,
    /// Mirrors of Kafka 4.4, 3.9 and 2.8, under load and with Kafka Streams, and the migration runbook.
    LongMirror,
    /// Tiered storage with more kills, large objects and a slow link, and beside Apache Kafka's.
    LongTiered,
    /// The long tests of the suite `cluster`, such as more kinds of damage to one broker's disk.
    LongCluster,
    /// Power cuts on ext4, XFS and btrfs, on loop devices. Needs root.
    PowerCuts,
}

impl Suite {
    /// What CI runs, in the order in which lanes take the suites: the longest first.
    pub const EACH_CHANGE: &[Self] = &[
        Self::Sim,
        Self::WorkspaceBuild,
        Self::Style,
        Self::Cluster,
        Self::Security,
        Self::Cli,
        Self::Differential,
        // Long before chaos, whose new network interfaces make Chromium abort its requests.
        Self::Console,
        Self::Schemas,
        Self::Connect,
        Self::Mirror,
        Self::Tiered,
        Self::Readme,
        Self::Queues,
        Self::StreamsGroups,
        Self::Java,
        Self::FranzGo,
        Self::Deploy,
        Self::Confluent,
        Self::KafkaPython,
        Self::Aiokafka,
        Self::Kafkajs,
        Self::Streams,
        Self::Chaos,
        Self::Smoke,
        Self::Workspace,
    ];

    /// What `just test-long` runs.
    pub const LONG: &[Self] = &[
        Self::Release,
        Self::KafkaPython2,
        Self::Confluent2_6,
        Self::OldSecureClients,
        Self::LongSim,
        Self::LongChaos,
        Self::LongStreams,
        Self::LongStreamsGroups,
        Self::LongPatterns,
        Self::LongFiles,
        Self::LongConnect,
        Self::LongSchemas,
        Self::LongMirror,
        Self::LongTiered,
        Self::LongCluster,
        Self::PowerCuts,
    ];

    /// Whether the suite depends on no real clock, and so can run at the lowest priority.
    pub const fn is_processor_bound(self) -> bool {
        matches!(self, Self::WorkspaceBuild | Self::Lints | Self::Style | Self::Sim | Self::LongSim)
    }

    /// Whether the suite uses the test build of the workspace or of the simulator.
    pub const fn compiles_tests(self) -> bool {
        matches!(self, Self::WorkspaceBuild | Self::Workspace | Self::Streams | Self::Sim)
    }

    /// The suite's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no suite is hidden").get_name().to_owned()
    }

    pub fn title(self) -> String {
        match self {
            Self::Differential => "Differential test against Apache Kafka 4.4.0",
            Self::Readme => "README, quick start and tarball",
            Self::Lints => "Lints",
            Self::Style => "rustfmt, ruff, mypy and ESLint",
            Self::BrokerBuild => "Build of the broker",
            Self::Release => "Release build: README, quick start and faults",
            Self::WorkspaceBuild => "Build of the workspace's tests",
            Self::Smoke => "Quick start and failover demo",
            Self::LongSim => "Simulator, more seeds",
            Self::LongChaos => "Chaos, fifteen minutes",
            Self::Streams => "Streams beside Kafka Streams 4.3.1, and the examples",
            Self::LongStreams => "Streams on Apache Kafka, and as a git dependency",
            Self::LongPatterns => "Patterns and host names beside Java",
            Self::LongFiles => "File rotation, more seeds",
            Self::LongConnect => "Connect's values, more chains",
            Self::Schemas => "Schema registry and serializers",
            Self::LongSchemas => "Schema registry, more kills and seeds",
            Self::Workspace => "Workspace",
            Self::Sim => "Simulator",
            Self::Cluster => "Faults on real broker processes",
            Self::LongCluster => "More faults on real broker processes",
            Self::PowerCuts => "Power cuts on real file systems",
            Self::Chaos => "Chaos with a checked history",
            Self::Cli => "Command line beside Kafka's tools 4.3.1",
            Self::Security => "Security: TLS, SASL, ACLs and quotas",
            Self::OldSecureClients => "Old clients with TLS and SASL",
            Self::Connect => "Connect and MirrorMaker 2",
            Self::Mirror => "Mirrors of Apache Kafka 4.4.0 and Vltava",
            Self::Queues => "Queues: share groups and dead letters",
            Self::StreamsGroups => "Streams groups with Kafka Streams 4.4.0",
            Self::LongStreamsGroups => "Streams groups under faults, and beside Kafka's tool",
            Self::LongMirror => "Mirrors of Kafka 4.4.0, 3.9.1 and 2.8.2, and the runbook",
            Self::Tiered => "Tiered storage and restores",
            Self::LongTiered => "Tiered storage, larger and beside Apache Kafka 4.4.0",
            Self::Deploy => "Deployment: manifests and monitoring",
            Self::Console => "Web console in Chromium",
            Self::KafkaPython => "kafka-python 3.0.12",
            Self::KafkaPython2 => "kafka-python 2.0.2",
            Self::Confluent => "confluent-kafka 2.16.1",
            Self::Confluent2_6 => "confluent-kafka 2.6.1",
            Self::Aiokafka => "aiokafka 0.14.0",
            Self::Kafkajs => "kafkajs 2.2.4",
            Self::Java => "Java kafka-clients 4.3.1",
            Self::FranzGo => "Go clients: franz-go, kafka-go, sarama",
        }
        .to_owned()
    }

    pub fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Lints => lints::check(),
            Self::Style => lints::all_but_clippy(),
            Self::WorkspaceBuild => run(cargo().args(["build", "--workspace", "--all-targets"])),
            Self::BrokerBuild => build_for_tests().map(drop),
            Self::Smoke => build_for_tests().and_then(|binary| smoke(|| Command::new(&binary))),
            Self::Release => release(),
            Self::LongSim => sim(&["--test", "storage"].map(str::to_owned))
                .and_then(|()| {
                    run(sim_cargo("test", "sim").args(["--test", "mirror"]).env("VLTAVA_MIRROR_SEEDS", "40"))
                })
                .and_then(|()| {
                    run(sim_cargo("test", "sim").args(["--test", "share_groups"]).env("VLTAVA_SHARE_SEEDS", "0..100"))
                })
                .and_then(|()| {
                    run(sim_cargo("test", "sim")
                        .args(["--test", "streams_groups"])
                        .env("VLTAVA_STREAMS_SEEDS", "0..100"))
                })
                .and_then(|()| {
                    run(sim_cargo("test", "sim").args(["--test", "tiering"]).env("VLTAVA_TIERING_SEEDS", "0..40"))
                })
                .and_then(|()| run(sim_cargo("test", "sim").args(["--test", "damage"]).env("VLTAVA_DAMAGE", "matrix")))
                .and_then(|()| LongRuns::short(SEEDS_OF_EACH_CHANGE, 400).run())
                .and_then(|()| LongRuns::availability(0, 116).run()),
            Self::LongChaos => {
                chaos::chaos(&build_release()?, &["--minutes", "15", "--disk-mib", "1500"].map(str::to_owned))
            }
            Self::Workspace => run(cargo().args(["test", "--workspace", "--no-fail-fast"])),
            Self::Sim => run(sim_cargo("test", "sim")
                .args(["--", "--skip", OMITTED_SYNCS_TEST])
                .env("VLTAVA_STORAGE_SEEDS", STORAGE_SEEDS_OF_EACH_CHANGE))
            .and_then(|()| LongRuns::short(0, SEEDS_OF_EACH_CHANGE).run())
            .and_then(|()| LongRuns::availability(0, AVAILABILITY_SEEDS_OF_EACH_CHANGE).run()),
            Self::Cluster => run(&mut process_tests("cluster")?),
            Self::LongCluster => run(process_tests("cluster")?.arg("--long")),
            Self::PowerCuts => run(&mut process_tests("power")?),
            Self::Security => {
                install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?;
                install::kafkajs()?;
                run(process_tests("security")?.env("CLIENTS", target().join("clients")))
            }
            Self::OldSecureClients => {
                install::python("kafka-python-2.0.2", install::OLD_KAFKA_PYTHON)?;
                install::python("confluent-kafka-2.5.3", install::OLD_SCRAM_CONFLUENT)?;
                let mut tests = process_tests("security")?;
                run(tests
                    .args(["-k", "test_clients.py"])
                    .env("CLIENTS", target().join("clients"))
                    .env("OLD_CLIENTS", "1"))
            }
            Self::Console => {
                let mut tests = pytest(install::python("browser", install::BROWSER)?, "tests/console", &[]);
                tests.arg("--basetemp").arg(target().join("console-tests"));
                run(tests.env("VLTAVA_BINARY", build_for_tests()?))
            }
            Self::Schemas => schemas(&[]),
            Self::LongSchemas => schemas(&["--long"]),
            Self::Streams => streams(&[]),
            Self::LongStreams => streams(&["--kafka", "--long", "--seed", "2"]),
            Self::LongPatterns => run(cargo()
                .args(["test", "-p", "vltava-security", "--lib", "java_peer", "--", "--ignored"])
                .env("TOOLS_CLASS_PATH", install::kafka_tools()?)),
            Self::LongFiles => {
                run(cargo().args(["test", "-p", "vltava-connect", "--lib", "file::", "--", "--ignored"]))
            }
            Self::Differential => differential(&[]),
            Self::Readme => run(readme(&build_for_tests()?)?.arg("--built")),
            Self::Chaos => chaos::chaos(&build_for_tests()?, &["--minutes", "1", "--seed", "1"].map(str::to_owned)),
            Self::Cli => with_cluster(&mut process_tests("cli")?),
            Self::Connect => run(process_tests("connect")?.env("CONNECT_CLASS_PATH", install::connect()?)),
            Self::LongConnect => {
                run(process_tests("connect")?.arg("--long").env("CONNECT_CLASS_PATH", install::connect()?))
            }
            Self::Mirror => run(process_tests("mirror")?.env("TOOLS_CLASS_PATH", install::kafka_broker()?)),
            Self::Queues => run(&mut process_tests("queues")?),
            Self::StreamsGroups => {
                run(process_tests("streams_groups")?.env("TOOLS_CLASS_PATH", install::kafka_streams()?))
            }
            Self::LongStreamsGroups => {
                run(process_tests("streams_groups")?.arg("--long").env("TOOLS_CLASS_PATH", install::kafka_streams()?))
            }
            Self::LongMirror => {
                install::kafka_broker()?;
                install::old_kafka_brokers()?;
                run(process_tests("mirror")?.arg("--long"))
            }
            Self::Tiered => run(process_tests("tiered")?.env("WEED", install::seaweedfs()?)),
            Self::LongTiered => run(process_tests("tiered")?
                .arg("--long")
                .env("WEED", install::seaweedfs()?)
                .env("TOOLS_CLASS_PATH", install::tiered_kafka_broker()?)),
            Self::Deploy => {
                let python = install::python("deployment", install::DEPLOYMENT)?;
                let mut tests = pytest(python, "tests/deploy", &[]);
                tests.arg("--basetemp").arg(target().join("deploy-tests")).env("WEED", install::seaweedfs()?);
                run(tests.env("KUSTOMIZE", install::kustomize()?).env("VLTAVA_BINARY", build_for_tests()?))
            }
            Self::KafkaPython => python("kafka-python", install::NEWEST_KAFKA_PYTHON, &["test_kafka_python.py"]),
            Self::KafkaPython2 => python("kafka-python-2.0.2", install::OLD_KAFKA_PYTHON, &["test_kafka_python.py"]),
            Self::Confluent => python(
                "confluent-kafka",
                install::NEWEST_CONFLUENT,
                &[
                    "test_confluent.py",
                    "test_confluent_transactions.py",
                    "test_confluent_consumer_protocol.py",
                    "test_confluent_share.py",
                ],
            ),
            Self::Confluent2_6 => python(
                "confluent-kafka-2.6.1",
                install::OLD_CONFLUENT,
                &["test_confluent.py", "test_confluent_transactions.py"],
            ),
            Self::Aiokafka => python("aiokafka", install::AIOKAFKA, &["test_aiokafka.py"]),
            Self::Kafkajs => {
                let directory = install::kafkajs()?;
                with_cluster(Command::new("node").args(["--test", "--test-concurrency=1"]).current_dir(directory))
            }
            Self::Java => with_cluster(
                Command::new("mvn")
                    .args(["--batch-mode", "--no-transfer-progress", "test"])
                    .arg(format!("-Doutput={}", target().join("clients/java").display()))
                    .current_dir(root().join("tests/clients/java")),
            ),
            Self::FranzGo => with_cluster(
                Command::new("go")
                    .args(["test", "-count=1", "-v", "./..."])
                    .current_dir(root().join("tests/clients/go")),
            ),
        }
    }
}

fn release() -> anyhow::Result<()> {
    let binary = build_release()?;
    smoke(cargo_run)?;
    run(&mut readme(&binary)?)?;
    run(&mut process_tests_of("cluster", &binary)?)
}

fn readme(binary: &Path) -> anyhow::Result<Command> {
    let mut tests = process_tests_of("readme", binary)?;
    tests.env("VLTAVA_TARBALL", dist::build(binary)?);
    Ok(tests)
}

pub fn differential(arguments: &[String]) -> anyhow::Result<()> {
    run(process_tests("differential")?.env("TOOLS_CLASS_PATH", install::kafka_broker()?).args(arguments))
}

/// The build of the workspace's tests also builds the examples, so this usually compiles nothing.
fn streams(arguments: &[&str]) -> anyhow::Result<()> {
    Suite::WorkspaceBuild.run()?;
    run(process_tests("streams")?.env("VLTAVA_EXAMPLES", target().join("debug/examples")).args(arguments))
}

fn schemas(arguments: &[&str]) -> anyhow::Result<()> {
    run(pytest(install::python("schemas", install::SCHEMAS)?, "tests/schemas", arguments)
        .arg("--basetemp")
        .arg(target().join("schemas-tests"))
        .env("VLTAVA_BINARY", build_for_tests()?)
        .env("NODE_SERIALIZERS", install::schema_serializers()?)
        .env("AVRO_CLASS_PATH", install::avro()?))
}

/// The pytest suite in `tests/<name>`, given the broker's binary and Apache Kafka's jars.
pub fn process_tests(name: &str) -> anyhow::Result<Command> {
    process_tests_of(name, &build_for_tests()?)
}

pub fn process_tests_of(name: &str, binary: &Path) -> anyhow::Result<Command> {
    let python = install::python("confluent-kafka", install::NEWEST_CONFLUENT)?;
    let mut tests = pytest(python, &format!("tests/{name}"), &[]);
    tests.arg("--basetemp").arg(target().join(format!("{name}-tests")));
    tests.env("VLTAVA_BINARY", binary).env("TOOLS_CLASS_PATH", install::kafka_tools()?);
    Ok(tests)
}

/// The manifests through kubectl itself, which takes minutes to build.
pub fn kubectl() -> anyhow::Result<()> {
    let python = install::python("deployment", install::DEPLOYMENT)?;
    let mut tests = pytest(python, "tests/deploy", &["test_kubectl.py"]);
    tests.arg("--basetemp").arg(target().join("kubectl-tests"));
    run(tests.env("KUBECTL", install::kubectl()?))
}

fn python(name: &str, packages: &[&str], files: &[&str]) -> anyhow::Result<()> {
    let python = install::python(name, packages)?;
    with_cluster(&mut pytest(python, "tests/clients/python", files))
}

/// Runs a client's tests against three fresh brokers.
fn with_cluster(tests: &mut Command) -> anyhow::Result<()> {
    let cluster = LocalCluster::start(&build_for_tests()?)?;
    let outcome = run(tests.env("BOOTSTRAP_SERVERS", &cluster.bootstrap));
    cluster.finish(outcome)
}
