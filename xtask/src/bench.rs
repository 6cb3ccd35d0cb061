//! The benchmarks of `just bench NAME`. `tests/performance/README.md` has their methods.

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use crate::cluster::build_release;
use crate::{cargo, install, python_module, root, run, target};

struct Benchmark {
    name: &'static str,
    measures: &'static str,
    /// Builds and installs what the benchmark needs, and returns its command.
    prepare: fn() -> anyhow::Result<Command>,
}

const fn benchmark(name: &'static str, measures: &'static str, prepare: fn() -> anyhow::Result<Command>) -> Benchmark {
    Benchmark { name, measures, prepare }
}

const BENCHMARKS: &[Benchmark] = &[
    benchmark("accounting", "The CPU time that the accounting of clients and events takes", || {
        module(install::confluent()?, "accounting_cost")
    }),
    benchmark("acls", "What 10,000 ACLs cost a broker", || module("python3".into(), "acl_cost")),
    benchmark("balancer", "How twelve brokers even out skewed partitions under load", || with_tools("balancer")),
    benchmark("beside-kafka", "Start, memory and size beside Apache Kafka's", beside_kafka),
    benchmark("change-capture", "Change capture beside Debezium's", || {
        with_jars("change_capture", install::connect()?)
    }),
    benchmark("churn", "Whether memory levels off while topics, groups and producers come and go", || {
        module(install::confluent()?, "churn")
    }),
    benchmark("cluster", "One broker and three replicated brokers beside Apache Kafka's", || {
        module(install::python("plots", install::PLOTS)?, "cluster")
    }),
    benchmark("connect", "Connect's file pipeline beside Apache Kafka's", || with_tools("connect")),
    benchmark("console", "The console's pages on a large cluster, and what an unused console costs", || {
        module(install::python("browser", install::BROWSER)?, "console_pages")
    }),
    benchmark("failover", "How long four client libraries pause when a leader is killed or restarted", || {
        let mut command = with_jars("failover", install::kafka_broker()?)?;
        command.env("KAFKA_PYTHON", install::python("kafka-python", install::NEWEST_KAFKA_PYTHON)?);
        Ok(command)
    }),
    benchmark("faults", "The longest write pause under each fault, beside Apache Kafka's. Needs root", || {
        with_jars("faults", install::kafka_broker()?)
    }),
    benchmark("growth", "CPU time and memory for each kind of object, at two sizes", || with_tools("growth")),
    benchmark("kafka-import", "The time until a stopped Kafka broker serves as Vltava", || with_tools("kafka_import")),
    benchmark("mirror", "A mirror beside MirrorMaker 2", || with_tools("mirror")),
    benchmark("queues", "Share groups beside Apache Kafka's", || with_tools("queues")),
    benchmark("quotas", "How closely a broker holds byte rate quotas", || with_tools("quotas")),
    benchmark("race", "Kafka's own tools on both durability modes and on Apache Kafka", || {
        module("python3".into(), "race")
    }),
    benchmark("schemas", "The schema registry with 10,000 schemas, and validation", || with_tools("schema_registry")),
    benchmark("soak", "Whether three brokers' resource use stays flat for half an hour", || {
        script(install::confluent()?, "soak.py")
    }),
    benchmark("stalled-directory", "Latency in one log directory while another is stalled. Needs root", || {
        with_tools("stalled_directory")
    }),
    benchmark("storage", "What a log costs, beside what the machine can do. The default", || Ok(storage())),
    benchmark("streams", "A windowed count beside Kafka Streams", streams),
    benchmark("temporary", "The start, memory and disk space of a temporary cluster", || {
        module(install::confluent()?, "temporary")
    }),
    benchmark("tiered", "Tiered storage on SeaweedFS", || install::seaweedfs().and_then(|_| with_tools("tiered"))),
    benchmark("tls", "Throughput with TLS, beside plaintext and Apache Kafka's TLS", || with_tools("tls_throughput")),
    benchmark("transactions", "Transactions beside Apache Kafka's", || with_tools("transactions")),
    benchmark("wide", "Thousands of active partitions on a slow disk, and their restarts. Needs root", || {
        module("python3".into(), "wide")
    }),
];

pub fn list() -> String {
    let rows: Vec<_> = BENCHMARKS.iter().map(|one| format!("  {:<18} {}", one.name, one.measures)).collect();
    format!("Benchmarks:\n{}", rows.join("\n"))
}

/// Runs the benchmark that the first argument names. Without a name, the arguments go to `storage`.
pub fn run_named(arguments: &[String]) -> anyhow::Result<()> {
    let first = arguments.first().map_or("", String::as_str);
    if let Some(benchmark) = find(first) {
        return benchmark.run(&arguments[1..]);
    }
    let storage_source = std::fs::read_to_string(root().join("crates/storage/benches/log.rs"))?;
    let is_for_storage = first.starts_with('-') || first.split("::").all(|part| storage_source.contains(part));
    ensure!(is_for_storage, "no benchmark is named {first}\n{}", list());
    run(storage().args(arguments))
}

fn find(name: &str) -> Option<&'static Benchmark> {
    BENCHMARKS.iter().find(|benchmark| benchmark.name == name)
}

impl Benchmark {
    fn run(&self, arguments: &[String]) -> anyhow::Result<()> {
        // Only cargo needs the separator.
        let is_separated = self.name != "storage" && arguments.first().is_some_and(|first| first == "--");
        run((self.prepare)()?.args(&arguments[usize::from(is_separated)..]))
    }
}

/// A module of `tests/performance`, given a release build.
fn module(python: PathBuf, name: &str) -> anyhow::Result<Command> {
    let mut command = python_module(python, &format!("performance.{name}"));
    command.env("VLTAVA_BINARY", build_release()?);
    Ok(command)
}

/// A script of `tests/performance`, given a release build.
fn script(python: PathBuf, name: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(python);
    command.arg("-B").arg(root().join("tests/performance").join(name)).env("VLTAVA_BINARY", build_release()?);
    Ok(command)
}

fn with_tools(name: &str) -> anyhow::Result<Command> {
    with_jars(name, install::kafka_tools()?)
}

fn with_jars(name: &str, class_path: PathBuf) -> anyhow::Result<Command> {
    let mut command = module(install::confluent()?, name)?;
    command.env("TOOLS_CLASS_PATH", class_path);
    Ok(command)
}

fn beside_kafka() -> anyhow::Result<Command> {
    let mut command = script("python3".into(), "beside_kafka.py")?;
    command.arg(build_release()?).arg(install::kafka_broker()?);
    Ok(command)
}

fn storage() -> Command {
    let mut command = cargo();
    command.args(["bench", "--package", "vltava-storage"]);
    command
}

fn streams() -> anyhow::Result<Command> {
    // With the binary's package selected too, dependencies keep their features and are not compiled again.
    let packages = ["--package", "vltava", "--package", "vltava-streams"];
    run(cargo().args(["build", "--locked", "--release", "--example", "workloads"]).args(packages))?;
    let mut command = with_tools("streams")?;
    command.env("VLTAVA_EXAMPLES", target().join("release/examples"));
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_name_is_an_error() {
        let error = run_named(&["clustr".to_owned()]).unwrap_err().to_string();
        assert!(error.starts_with("no benchmark is named clustr\nBenchmarks:\n  accounting"), "{error}");
    }
}
