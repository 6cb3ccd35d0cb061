//! Installs the clients under test at pinned versions, each in its own directory under `target/`. Installs are cached.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::{cargo, root, run, target};

const PYTEST: &str = "pytest==9.2.0";
const PYTEST_TIMEOUT: &str = "pytest-timeout==2.4.0";

pub const NEWEST_KAFKA_PYTHON: &[&str] = &[
    PYTEST,
    PYTEST_TIMEOUT,
    "kafka-python==3.0.12",
    "crc32c",
    "lz4==4.4.5",
    "zstandard==0.25.0",
    "python-snappy==0.7.3",
];
pub const OLD_KAFKA_PYTHON: &[&str] = &[
    PYTEST,
    PYTEST_TIMEOUT,
    "kafka-python==2.0.2",
    "crc32c",
    "lz4==4.4.5",
    "zstandard==0.25.0",
    "python-snappy==0.7.3",
    "six==1.17.0",
];
const NEWEST_CONFLUENT: &[&str] = &[
    PYTEST,
    PYTEST_TIMEOUT,
    "confluent-kafka==2.16.1",
    "PyYAML==6.0.3",
    "markdown-it-py==4.4.0",
    "mdit-py-plugins==0.8.0",
];
const MIGRATION_TOOLS: &[&str] =
    &["Django==5.2.20", "alembic==1.20.1", "SQLAlchemy==2.1.10", "psycopg[binary]==3.3.11"];
/// Everything that the suite in `tests/deploy` needs from PyPI; the schemas of Kubernetes are in kubernetes-validate.
pub const DEPLOYMENT: &[&str] = &[
    PYTEST,
    PYTEST_TIMEOUT,
    "confluent-kafka==2.16.1",
    "PyYAML==6.0.3",
    "kubernetes-validate==1.34.1",
    "cel-python==0.5.0",
    "docker==7.1.0",
];
pub const CONTAINERS: &[&str] =
    &[PYTEST, PYTEST_TIMEOUT, "confluent-kafka==2.16.1", "PyYAML==6.0.3", "testcontainers==4.15.0"];
pub const OLD_CONFLUENT: &[&str] = &[PYTEST, PYTEST_TIMEOUT, "confluent-kafka==2.6.1"];
/// Its librdkafka repeats the SCRAM nonce, as all before 2.6.1 do.
pub const OLD_SCRAM_CONFLUENT: &[&str] = &["confluent-kafka==2.5.3"];
/// Playwright drives the Chromium on the PATH, and downloads no browser.
pub const BROWSER: &[&str] = &[PYTEST, PYTEST_TIMEOUT, "confluent-kafka==2.16.1", "playwright==1.66.1"];
/// grpcio-tools has the Protobuf compiler.
pub const SCHEMAS: &[&str] = &[
    PYTEST,
    PYTEST_TIMEOUT,
    "confluent-kafka[avro,json,protobuf]==2.16.1",
    "fastavro==1.14.0",
    "jsonschema==4.26.0",
    "protobuf==7.37.1",
    "grpcio-tools==1.86.0",
    "playwright==1.66.1",
];
pub const AIOKAFKA: &[&str] = &[PYTEST, PYTEST_TIMEOUT, "aiokafka==0.14.0", "cramjam==2.14.0"];
pub const PLOTS: &[&str] = &["matplotlib==3.11.2"];
pub const WHEEL: &[&str] = &["wheel==0.45.1"];
pub const PYTHON_LINTS: &[&str] = &["ruff==0.17.8", "mypy==2.5.0"];

const ESLINT: &[&str] = &["eslint@10.17.0", "@eslint/js@10.0.1", "globals@17.15.1"];
const SEMVER_CHECKS: &str = "cargo-semver-checks@0.51.0";

const ACTIONLINT: &[&str] = &["actionlint=1.7.12", "shellcheck=0.11.0"];
const KUBERNETES_CLIENTS: &[&str] = &["kubernetes-client=1.34.3", "kubernetes-helm=4.2.0", "kustomize=5.7.1"];
const NEWEST_POSTGRES: &[&str] = &["postgresql=18.6"];
const RUST_FOR_MACOS: &[&str] = &["rust=1.96.0", "rust-std-aarch64-apple-darwin=1.96.0"];
const SEAWEEDFS: &[&str] = &["seaweedfs=4.18"];

/// The options that give a short-lived JVM the least CPU time.
pub const QUICK_START_JVM: &str = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC";

/// A virtual environment with these packages; returns its interpreter.
pub fn python(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let directory = target().join("clients").join(name);
    let interpreter = directory.join("bin/python");
    once(&directory, &packages.join("\n"), || {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&directory))
            .context("a python3 with its venv module is needed (on Debian: apt-get install python3-venv)")?;
        // Most modules are never imported. The others are compiled on first use.
        run(Command::new(&interpreter).args(["-m", "pip", "install", "--quiet", "--no-compile"]).args(packages))
    })?;
    Ok(interpreter)
}

/// The environment of most suites and benchmarks; returns its interpreter.
pub fn confluent() -> anyhow::Result<PathBuf> {
    python("confluent-kafka", NEWEST_CONFLUENT)
}

/// Django and Alembic; returns their interpreter.
pub fn migration_tools() -> anyhow::Result<PathBuf> {
    python("migration-tools", MIGRATION_TOOLS)
}

/// Reads the tables of Iceberg's sink; returns the interpreter.
pub fn pyiceberg() -> anyhow::Result<PathBuf> {
    python("pyiceberg", &["pyiceberg[pyarrow]==0.12.0"])
}

/// The tests for kafkajs beside their installed packages, where node looks for them; returns the directory.
pub fn kafkajs() -> anyhow::Result<PathBuf> {
    node_project("tests/clients/node", "kafkajs")
}

/// Confluent's JavaScript serializers, and the script that drives them; returns the directory.
pub fn schema_serializers() -> anyhow::Result<PathBuf> {
    node_project("tests/schemas/node", "schemas-node")
}

fn node_project(source: &str, name: &str) -> anyhow::Result<PathBuf> {
    let source = root().join(source);
    let directory = target().join("clients").join(name);
    std::fs::create_dir_all(&directory)?;
    // Node would still run the copy of a deleted test.
    for entry in std::fs::read_dir(&directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "js")
            && !source.join(path.strip_prefix(&directory)?).exists()
        {
            std::fs::remove_file(path)?;
        }
    }
    for entry in std::fs::read_dir(&source)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::copy(entry.path(), directory.join(entry.file_name()))?;
        }
    }
    let wanted = std::fs::read_to_string(source.join("package-lock.json"))?;
    once(&directory, &wanted, || {
        run(Command::new("npm").args(["ci", "--no-audit", "--no-fund"]).current_dir(&directory))
            .context("node 20 or later with npm is needed (on Debian: apt-get install nodejs npm)")
    })?;
    Ok(directory)
}

/// ESLint beside its configuration; returns the directory.
pub fn eslint() -> anyhow::Result<PathBuf> {
    let directory = target().join("clients/eslint");
    std::fs::create_dir_all(&directory)?;
    std::fs::copy(root().join("tests/eslint.config.mjs"), directory.join("eslint.config.mjs"))?;
    once(&directory, &ESLINT.join("\n"), || {
        run(Command::new("npm").args(["install", "--no-audit", "--no-fund", "--prefix"]).arg(&directory).args(ESLINT))
    })?;
    Ok(directory)
}

/// Kafka's own command line tools; returns a file with their class path.
pub fn kafka_tools() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/cli/pom.xml", "kafka-tools")
}

/// The Apache Kafka of the differential test; returns a file with its class path.
pub fn kafka_broker() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/differential/pom.xml", "kafka-broker")
}

/// Kafka Streams and the tools of the release whose streams groups are served; returns a file with their class path.
pub fn kafka_streams() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/streams_groups/pom.xml", "kafka-streams")
}

/// Apache Kafka's Connect worker with Debezium; returns a file with their class path.
pub fn connect() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/connect/pom.xml", "connect")
}

/// Apache Kafka with a plugin for tiered storage; returns a file with its class path.
pub fn tiered_kafka_broker() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/tiered/pom.xml", "kafka-tiered")
}

/// Java's Avro library; returns a file with its class path.
pub fn avro() -> anyhow::Result<PathBuf> {
    maven_class_path("tests/schemas/pom.xml", "avro")
}

/// What the Java package is compiled against; returns a file with its class path.
pub fn junit_and_spring() -> anyhow::Result<PathBuf> {
    maven_class_path("deploy/packages/java/pom.xml", "junit-and-spring")
}

/// The user's `MAVEN_OPTS` if there are any, because the JVM refuses two garbage collectors.
pub fn maven_options() -> String {
    std::env::var("MAVEN_OPTS").unwrap_or_else(|_| QUICK_START_JVM.to_owned())
}

fn maven_class_path(pom: &str, name: &str) -> anyhow::Result<PathBuf> {
    let source = root().join(pom);
    let directory = target().join("clients").join(name);
    std::fs::create_dir_all(&directory)?;
    let class_path = directory.join("classpath.txt");
    once(&directory, &std::fs::read_to_string(&source)?, || {
        run(Command::new("mvn")
            .args(["--batch-mode", "--no-transfer-progress", "--quiet", "--file"])
            .arg(&source)
            .env("MAVEN_OPTS", maven_options())
            .arg("dependency:build-classpath")
            .arg(format!("-Dmdep.outputFile={}", class_path.display())))
        .context("Maven with a JDK 17 or later is needed (on Debian: apt-get install maven default-jdk-headless)")
    })?;
    Ok(class_path)
}

/// kubectl, Helm and kustomize; returns their directory.
pub fn kubernetes_clients() -> anyhow::Result<PathBuf> {
    conda("kubernetes-clients", KUBERNETES_CLIENTS)
}

/// actionlint and ShellCheck; returns their directory.
pub fn actionlint() -> anyhow::Result<PathBuf> {
    conda("actionlint", ACTIONLINT)
}

/// The newest PostgreSQL, which Debian lacks; returns the directory of its programs.
pub fn newest_postgres() -> anyhow::Result<PathBuf> {
    conda("postgresql", NEWEST_POSTGRES)
}

/// A Rust toolchain with the standard library for macOS; returns the directory of its programs.
pub fn rust_for_macos() -> anyhow::Result<PathBuf> {
    conda("rust-for-macos", RUST_FOR_MACOS)
}

/// The S3 server SeaweedFS, unless `WEED` names one; returns the program.
pub fn seaweedfs() -> anyhow::Result<PathBuf> {
    if let Some(program) = std::env::var_os("WEED") {
        return Ok(std::path::absolute(program)?);
    }
    Ok(conda("seaweedfs", SEAWEEDFS).context("set WEED to the path of SeaweedFS's `weed`, or install it")?.join("weed"))
}

/// Packages of conda-forge; returns the directory of their programs.
fn conda(name: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let directory = target().join("clients").join(name);
    once(&directory, &packages.join("\n"), || {
        // micromamba refuses a directory that it did not create.
        std::fs::remove_dir_all(&directory)?;
        run(Command::new("micromamba")
            .args(["create", "-qy", "-c", "conda-forge", "-p"])
            .arg(&directory)
            .args(packages))
        .with_context(|| format!("micromamba is needed to install {}", packages.join(", ")))
    })?;
    Ok(directory.join("bin"))
}

/// cargo-semver-checks; returns the program.
pub fn semver_checks() -> anyhow::Result<PathBuf> {
    let directory = target().join("clients/semver-checks");
    once(&directory, SEMVER_CHECKS, || {
        // An optimized build takes far longer than the check.
        run(cargo().args(["install", "--locked", "--debug", SEMVER_CHECKS, "--root"]).arg(&directory))
    })?;
    Ok(directory.join("bin/cargo-semver-checks"))
}

/// Runs `install` unless it succeeded before for the same contents.
fn once(directory: &Path, contents: &str, install: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    // Suites that run side by side share installations.
    std::fs::create_dir_all(directory)?;
    let lock = std::fs::File::create(directory.with_added_extension("lock"))?;
    lock.lock()?;
    let marker = directory.join(".installed");
    if std::fs::read_to_string(&marker).is_ok_and(|installed| installed == contents) {
        return Ok(());
    }
    println!("installing into {}", directory.display());
    install()?;
    std::fs::write(&marker, contents)?;
    Ok(())
}
