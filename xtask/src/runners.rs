//! What each suite installs, builds and runs.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{LocalCluster, TestBuild, build_release, cargo_run};
use crate::privileges::{test_as_ordinary_user, test_as_root};
use crate::sim::{self, LongRuns};
use crate::{cargo, dist, empty_directory, image, install, python_module, root, run, target};

pub const SEEDS_OF_EACH_CHANGE: u64 = 12;
const AVAILABILITY_SEEDS_OF_EACH_CHANGE: u64 = 8;
const STORAGE_SEEDS_OF_EACH_CHANGE: &str = "0..200";

/// The simulator's tests of its own checks. They repeat a scenario with each rule disabled, so they form a long suite.
const MUTATION_TESTS: [&str; 4] = [
    "disabling_any_rule_is_detected",
    "availability_runs_detect_disabled_rules",
    "a_handover_without_its_wait_is_detected",
    "a_cluster_that_cannot_lose_a_rack_is_detected",
];

/// The crash tests' check of themselves. It repeats them with each of storage's syncs disabled.
const SYNC_MUTATION_TEST: &str = "disabling_any_sync_is_detected";

/// Selects the Rust tests that need root, which a plain `cargo test` ignores.
/// They run in turn: a process that one of them starts briefly holds the deleted files of the others, and their space.
const PRIVILEGED_TESTS: [&str; 4] = ["--test=storage", "--", "--ignored", "--test-threads=1"];

/// Which of a suite's tests run, and on which build.
#[derive(Default)]
pub struct Selection {
    /// Only those whose names contain this.
    pub filter: Option<String>,
    /// Those that are marked `long`, instead of the others.
    pub is_long: bool,
    pub build: TestBuild,
}

impl Selection {
    fn argument(&self, format: impl FnOnce(&str) -> String) -> Option<String> {
        self.filter.as_deref().map(format)
    }

    fn for_pytest(&self) -> Vec<&str> {
        let filter = self.filter.iter().flat_map(|filter| ["-k", filter]);
        filter.chain(self.is_long.then_some("--long")).collect()
    }
}

pub fn workspace_build() -> anyhow::Result<()> {
    run(cargo().args(["build", "--workspace", "--all-targets"]))
}

pub fn workspace(selection: &Selection) -> anyhow::Result<()> {
    run(test_as_ordinary_user()?.arg("--workspace").args(&selection.filter))
}

pub fn privileged(selection: &Selection) -> anyhow::Result<()> {
    // With one package selected, its dependencies would get other features and be compiled again.
    run(test_as_root().arg("--workspace").args(PRIVILEGED_TESTS).args(&selection.filter))
}

pub fn portable() -> anyhow::Result<()> {
    let packages = ["host", "storage", "replica", "broker"].map(|name| format!("--package=vltava-{name}"));
    let feature = "--features=vltava-host/portable";
    run(cargo().args(["test", "--no-fail-fast", feature]).args(&packages))?;
    run(test_as_root().arg(feature).args(&packages).args(PRIVILEGED_TESTS))
}

pub fn long_patterns() -> anyhow::Result<()> {
    run(cargo()
        .args(["test", "--workspace", "--lib", "java_peer::", "--", "--ignored"])
        .env("TOOLS_CLASS_PATH", install::kafka_tools()?))
}

pub fn long_files() -> anyhow::Result<()> {
    run(cargo().args([
        "test",
        "--profile=checked",
        "--package=vltava-connectors",
        "file::model_tests::",
        "--",
        "--ignored",
    ]))
}

pub fn crashes(selection: &Selection) -> anyhow::Result<()> {
    let mut tests = sim::crash_tests_command();
    if !selection.is_long {
        tests.env("VLTAVA_STORAGE_SEEDS", STORAGE_SEEDS_OF_EACH_CHANGE).args(["--skip", SYNC_MUTATION_TEST]);
    }
    run(tests.args(&selection.filter))
}

pub fn simulator(selection: &Selection) -> anyhow::Result<()> {
    run(sim_tests().args(&selection.filter))?;
    if selection.filter.is_none() {
        LongRuns::short(0, SEEDS_OF_EACH_CHANGE).run()?;
        LongRuns::availability(0, AVAILABILITY_SEEDS_OF_EACH_CHANGE).run()?;
    }
    Ok(())
}

pub fn long_elections() -> anyhow::Result<()> {
    let mut tests = cargo();
    run(tests
        .args(["test", "--release", "--package=vltava-metadata", "outage_model::", "--", "--include-ignored"])
        .env("VLTAVA_MODEL_FAULTS", "3"))
}

pub fn long_balancer() -> anyhow::Result<()> {
    run(cargo()
        .args(["test", "--release", "--package=vltava-metadata", "month::"])
        .env("VLTAVA_MONTH_STEP_SECONDS", "30"))
}

pub fn long_sim_features() -> anyhow::Result<()> {
    run(sim_tests()
        .args(["mirror::", "outages::", "planned_elections::", "share_groups::", "streams_groups::", "tiering::"])
        .env("VLTAVA_MIRROR_SEEDS", "40")
        .env("VLTAVA_OUTAGE_SEEDS", "60")
        .env("VLTAVA_PLANNED_SEEDS", "0..100")
        .env("VLTAVA_SHARE_SEEDS", "0..100")
        .env("VLTAVA_STREAMS_SEEDS", "0..100")
        .env("VLTAVA_TIERING_SEEDS", "0..40"))
}

pub fn long_sim_damage() -> anyhow::Result<()> {
    run(sim_tests().arg("damage::").env("VLTAVA_DAMAGE", "matrix"))
}

pub fn long_sim_mutations() -> anyhow::Result<()> {
    run(sim::tests_command().arg("--").args(MUTATION_TESTS))
}

/// The simulator's tests except for the mutation tests. Further arguments go to the test programs.
fn sim_tests() -> Command {
    let mut tests = sim::tests_command();
    tests.args(["--no-fail-fast", "--"]).args(MUTATION_TESTS.into_iter().flat_map(|name| ["--skip", name]));
    tests
}

pub fn cluster(selection: &Selection) -> anyhow::Result<()> {
    // Together the tests write over 20 GB.
    run(process_tests("cluster", selection)?.args(["-o", "tmp_path_retention_policy=failed"]))
}

pub fn weeks() -> anyhow::Result<()> {
    run(process_tests("year", &Selection::default())?.env("YEAR_WEEKS", "3"))
}

pub fn year() -> anyhow::Result<()> {
    run(process_tests_of("year", &TestBuild::Checked.broker()?, &Selection::default())?.env("YEAR_WEEKS", "52"))
}

pub fn power_cuts(selection: &Selection) -> anyhow::Result<()> {
    run(&mut process_tests("power", selection)?)
}

pub fn chaos(selection: &Selection) -> anyhow::Result<()> {
    run(&mut process_tests("chaos", selection)?)?;
    if selection.filter.is_none() {
        crate::chaos::chaos(&selection.build.broker()?, &["--minutes", "1", "--seed", "1"])?;
    }
    Ok(())
}

pub fn long_chaos(binary: &Path, arguments: &[impl AsRef<OsStr>]) -> anyhow::Result<()> {
    run(process_tests_of("chaos", binary, &Selection::default())?.arg("--with-long"))?;
    crate::chaos::chaos(binary, arguments)
}

pub fn cli(selection: &Selection) -> anyhow::Result<()> {
    // The tests start many groups one after another, and each would wait for the default of three seconds.
    with_overrides(selection, &["group.initial.rebalance.delay.ms=200"], &mut process_tests("cli", selection)?)
}

pub fn security(selection: &Selection) -> anyhow::Result<()> {
    install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?;
    install::kafkajs()?;
    run(process_tests("security", selection)?.env("CLIENTS", target().join("clients")))
}

pub fn old_secure_clients(selection: &Selection) -> anyhow::Result<()> {
    install::python("kafka-python-2.0.2", install::OLD_KAFKA_PYTHON)?;
    install::python("confluent-kafka-2.5.3", install::OLD_SCRAM_CONFLUENT)?;
    let mut tests = process_tests("security", selection)?;
    tests.args(["test_clients.py", "--with-long"]);
    run(tests.env("CLIENTS", target().join("clients")).env("OLD_CLIENTS", "1"))
}

pub fn console(selection: &Selection) -> anyhow::Result<()> {
    run(pytest(install::python("browser", install::BROWSER)?, "console", selection)
        .env("VLTAVA_BINARY", selection.build.broker()?))
}

pub fn schemas(selection: &Selection) -> anyhow::Result<()> {
    run(pytest(install::python("schemas", install::SCHEMAS)?, "schemas", selection)
        .env("VLTAVA_BINARY", selection.build.broker()?)
        .env("NODE_SERIALIZERS", install::schema_serializers()?)
        .env("AVRO_CLASS_PATH", install::avro()?))
}

pub fn connect(selection: &Selection) -> anyhow::Result<()> {
    let mut tests = process_tests("connect", selection)?;
    if selection.is_long {
        tests.env("MIGRATION_PYTHON", install::migration_tools()?);
        tests.env("ICEBERG_PYTHON", install::pyiceberg()?);
        tests.env("CONNECT_CLASS_PATH", install::connect()?);
        tests.env("NEWEST_POSTGRES", install::newest_postgres()?);
    }
    run(&mut tests)
}

pub fn differential(selection: &Selection) -> anyhow::Result<Command> {
    let mut tests = process_tests("differential", selection)?;
    tests.env("TOOLS_CLASS_PATH", install::kafka_broker()?);
    Ok(tests)
}

pub fn long_differential(selection: &Selection) -> anyhow::Result<()> {
    run(differential(selection)?.args(["--with-long", "--all-versions", "--sequences", "20", "--steps", "150"]))
}

pub fn mirror(selection: &Selection) -> anyhow::Result<()> {
    let mut tests = process_tests("mirror", selection)?;
    let kafka = install::kafka_broker()?;
    if !selection.is_long {
        tests.env("TOOLS_CLASS_PATH", kafka);
    }
    run(&mut tests)
}

pub fn tiered(selection: &Selection) -> anyhow::Result<()> {
    let mut tests = process_tests("tiered", selection)?;
    if selection.is_long {
        tests.env("TOOLS_CLASS_PATH", install::tiered_kafka_broker()?);
    }
    run(tests.env("WEED", install::seaweedfs()?))
}

pub fn queues(selection: &Selection) -> anyhow::Result<()> {
    run(&mut process_tests("queues", selection)?)
}

pub fn streams(selection: &Selection) -> anyhow::Result<()> {
    run(&mut streams_tests(selection)?)
}

pub fn streams_on_kafka(selection: &Selection) -> anyhow::Result<()> {
    let without_brokers = "--deselect=streams/test_examples.py::test_a_project_outside_the_checkout";
    run(streams_tests(selection)?.args(["--with-long", "--kafka", "--seed", "2", without_brokers]))
}

fn streams_tests(selection: &Selection) -> anyhow::Result<Command> {
    let mut tests = process_tests("streams", selection)?;
    if std::env::var_os("VLTAVA_EXAMPLES").is_none() {
        tests.env("VLTAVA_EXAMPLES", selection.build.examples()?);
    }
    Ok(tests)
}

pub fn streams_groups(selection: &Selection) -> anyhow::Result<()> {
    run(process_tests("streams_groups", selection)?.env("TOOLS_CLASS_PATH", install::kafka_streams()?))
}

pub fn deploy(selection: &Selection) -> anyhow::Result<Command> {
    let programs = install::kubernetes_clients()?;
    let mut tests = pytest(install::python("deployment", install::DEPLOYMENT)?, "deploy", selection);
    tests.envs(["helm", "kubectl", "kustomize"].map(|program| (program.to_uppercase(), programs.join(program))));
    tests.env("WEED", install::seaweedfs()?).env("VLTAVA_BINARY", selection.build.broker()?);
    Ok(tests)
}

pub fn harness(selection: &Selection) -> anyhow::Result<()> {
    run(&mut process_tests("harness", selection)?)
}

pub fn packages(selection: &Selection) -> anyhow::Result<()> {
    let output = empty_directory(target().join("test-packages"))?;
    // Its symbols would double the time of compressing it.
    run(Command::new("strip").arg(selection.build.broker()?).arg("-o").arg(output.join("vltava")))?;
    let build = if selection.is_long { crate::packages::build } else { crate::packages::build_for_python_and_node };
    build(&output.join("vltava"), &output)?;
    // The tests install the jar, which must stay out of the user's own Maven repository.
    let repository = target().join("clients/maven-examples");
    run(process_tests("packages", selection)?.env("VLTAVA_PACKAGES", output).env("MAVEN_REPOSITORY", repository))
}

pub fn readme(selection: &Selection) -> anyhow::Result<()> {
    run(readme_tests(&selection.build.broker()?, selection)?.arg("--built"))
}

fn readme_tests(binary: &Path, selection: &Selection) -> anyhow::Result<Command> {
    let mut tests = process_tests_of("readme", binary, selection)?;
    tests.env("VLTAVA_TARBALL", dist::build(binary)?);
    Ok(tests)
}

pub fn release() -> anyhow::Result<()> {
    let binary = build_release()?;
    smoke(cargo_run)?;
    // A test builds the broker there.
    run(readme_tests(&binary, &Selection::default())?.arg("--timeout=3600"))?;
    run(&mut process_tests_of("cluster", &binary, &Selection::default())?)
}

pub fn smoke_of_test_build() -> anyhow::Result<()> {
    let binary = TestBuild::Dev.broker()?;
    smoke(|| Command::new(&binary))
}

/// `vltava` returns the command that runs the program.
pub fn smoke(vltava: impl Fn() -> Command) -> anyhow::Result<()> {
    let python = install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?;
    let cluster = LocalCluster::start(vltava(), &[])?;
    let outcome = run(Command::new(python)
        .arg(root().join("tests/clients/python/quickstart.py"))
        .env("BOOTSTRAP_SERVERS", &cluster.bootstrap));
    cluster.finish(outcome)?;
    // The demo fails if a record is lost.
    run(vltava().args(["demo", "failover", "--plain", "--kills", "2"]))
}

pub fn containers(selection: &Selection) -> anyhow::Result<()> {
    image::build()?;
    let mut command = pytest(install::python("containers", install::CONTAINERS)?, "containers", selection);
    run(command.env("TOOLS_CLASS_PATH", install::kafka_tools()?))
}

pub fn containers_with_engine(selection: &Selection) -> anyhow::Result<()> {
    run(Command::new(root().join("deploy/image/with-docker"))
        .arg(std::env::current_exe()?)
        .arg("containers")
        .args(selection.argument(|filter| format!("--filter={filter}"))))
}

pub fn kubernetes(selection: &Selection) -> anyhow::Result<()> {
    run(Command::new(root().join("tests/kubernetes/run"))
        .args(selection.for_pytest())
        .env("VLTAVA_BINARY", selection.build.broker()?))
}

pub fn kafka_python(python: PathBuf, selection: &Selection) -> anyhow::Result<()> {
    python_client(python, &["test_kafka_python.py"], selection)
}

pub fn confluent(selection: &Selection) -> anyhow::Result<()> {
    let files = [
        "test_confluent.py",
        "test_confluent_transactions.py",
        "test_confluent_consumer_protocol.py",
        "test_confluent_share.py",
    ];
    python_client(install::confluent()?, &files, selection)
}

pub fn old_confluent(selection: &Selection) -> anyhow::Result<()> {
    let python = install::python("confluent-kafka-2.6.1", install::OLD_CONFLUENT)?;
    python_client(python, &["test_confluent.py", "test_confluent_transactions.py"], selection)
}

pub fn aiokafka(selection: &Selection) -> anyhow::Result<()> {
    python_client(install::python("aiokafka", install::AIOKAFKA)?, &["test_aiokafka.py"], selection)
}

pub fn kafkajs(selection: &Selection) -> anyhow::Result<()> {
    with_cluster(
        selection,
        Command::new("node")
            .args(["--test", "--test-concurrency=1", "--test-reporter=tap", "--test-timeout=300000"])
            .args(selection.argument(|filter| format!("--test-name-pattern={filter}")))
            .current_dir(install::kafkajs()?),
    )
}

pub fn java(selection: &Selection) -> anyhow::Result<()> {
    with_cluster(
        selection,
        Command::new("mvn")
            .args(["--batch-mode", "--no-transfer-progress", "test"])
            .arg(format!("-Doutput={}", target().join("java-tests").display()))
            .arg(format!("-DargLine={}", install::QUICK_START_JVM))
            .args(selection.argument(|filter| format!("-Dtest=*{filter}*,*#*{filter}*")))
            .env("MAVEN_OPTS", install::maven_options())
            .current_dir(root().join("tests/clients/java")),
    )
}

pub fn go(selection: &Selection) -> anyhow::Result<()> {
    with_cluster(
        selection,
        Command::new("go")
            .args(["test", "-count=1", "-timeout=10m", "-v", "./..."])
            .args(selection.argument(|filter| format!("-run={filter}")))
            .current_dir(root().join("tests/clients/go")),
    )
}

fn python_client(python: PathBuf, files: &[&str], selection: &Selection) -> anyhow::Result<()> {
    let mut tests = python_module(python, "pytest");
    with_cluster(
        selection,
        tests.args(files).args(selection.for_pytest()).current_dir(root().join("tests/clients/python")),
    )
}

/// Runs a client's tests against a fresh `vltava cluster` with its default settings.
fn with_cluster(selection: &Selection, tests: &mut Command) -> anyhow::Result<()> {
    with_overrides(selection, &[], tests)
}

fn with_overrides(selection: &Selection, settings: &[&str], tests: &mut Command) -> anyhow::Result<()> {
    let cluster = LocalCluster::start(Command::new(selection.build.broker()?), settings)?;
    let outcome = run(tests.env("BOOTSTRAP_SERVERS", &cluster.bootstrap));
    cluster.finish(outcome)
}

/// The tests in `tests/<folder>`, given the broker's binary and Apache Kafka's jars.
fn process_tests(folder: &str, selection: &Selection) -> anyhow::Result<Command> {
    process_tests_of(folder, &selection.build.broker()?, selection)
}

fn process_tests_of(folder: &str, binary: &Path, selection: &Selection) -> anyhow::Result<Command> {
    let mut tests = pytest(install::confluent()?, folder, selection);
    tests.env("VLTAVA_BINARY", binary).env("TOOLS_CLASS_PATH", install::kafka_tools()?);
    Ok(tests)
}

/// The tests in `tests/<folder>`. Their files stay in `target/<folder>-tests` if one fails.
fn pytest(python: PathBuf, folder: &str, selection: &Selection) -> Command {
    let mut tests = python_module(python, "pytest");
    let files = format!("{}{folder}-tests", if selection.is_long { "long-" } else { "" });
    tests.current_dir(root().join("tests").join(folder)).arg("--basetemp").arg(target().join(files));
    // Without this, pytest drops a failure's cause from its summary to fit 80 columns.
    tests.args(selection.for_pytest()).env("CI", "true");
    tests
}
