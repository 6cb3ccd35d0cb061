"""Apache Kafka nodes on the loopback interface, with the interface and the settings of `processes.Cluster`."""

import fcntl
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import process_logs
from .processes import Broker, Cluster

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"

#: The options of kafka-server-start.sh and kafka-run-class.sh. Benchmarks use these.
PRODUCTION_JVM = (
    "-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true",
)

#: The least CPU time for a short-lived process. Functional tests use these. A later heap option wins.
QUICK_START_JVM = (
    "-Xmx1G", "-Xms512M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
    "-Djava.awt.headless=true",
)

#: The same for `javac` and `keytool`.
QUICK_START_JDK_TOOL = tuple(f"-J{option}" for option in QUICK_START_JVM)


def class_path() -> str:
    """Kafka's jars, from the file that TOOLS_CLASS_PATH names."""
    return Path(os.environ["TOOLS_CLASS_PATH"]).read_text().strip()


def release_jars(release: str) -> str:
    """The jars of a release on Maven Central, such as 3.5.2. The first call installs it beside Kafka's tools."""
    clients = Path(os.environ["TOOLS_CLASS_PATH"]).parents[1]
    file = clients / f"kafka-{release}" / "classpath.txt"
    if not file.exists():
        with (clients / "kafka-releases.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not file.exists():
                partial = file.with_suffix(".partial")
                subprocess.run(["mvn", "--batch-mode", "--no-transfer-progress", "--quiet", "--file",
                                Path(__file__).with_name("kafka-pom.xml"), f"-Dkafka.release={release}",
                                "dependency:build-classpath", f"-Dmdep.outputFile={partial}"],
                               env={"MAVEN_OPTS": " ".join(QUICK_START_JVM), **os.environ}, check=True)
                partial.rename(file)
    return file.read_text().strip()


def java_command(main: str, *arguments: str, jvm_options: Sequence[str] = QUICK_START_JVM,
                 jars: str | None = None) -> list[str]:
    """The command that runs a class or a source file with Kafka's jars. The JVM is killed when its parent ends."""
    return ["setpriv", "--pdeathsig", "KILL", "java", *jvm_options, "-cp", jars or class_path(), main, *arguments]


class KafkaNode(Broker):
    """One Kafka process, configured like the given Vltava node except for the `vltava.*` settings."""

    def __init__(self, like: Broker, jvm_options: Sequence[str], jars: str | None = None) -> None:
        settings = {name: value for name, value in like.settings.items() if not name.startswith("vltava.")}
        super().__init__(like.node_id, like.directory, settings, like.port, like.home)
        self.jvm_options = jvm_options
        self.jars = jars
        self.cluster_id = CLUSTER_ID
        self.format_options: Sequence[str] = ()
        self.start_options: Sequence[str] = ()

    def start(self) -> None:
        """Formats the log directory if it is new, starts the process and returns. Call on the main thread only."""
        assert not self.runs(), f"node {self.node_id} is already running"
        self.directory.mkdir(parents=True, exist_ok=True)
        file = self.directory / "server.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))
        is_formatted = Path(self.settings["log.dirs"].split(",")[0], "meta.properties").exists()
        if not is_formatted and "process.roles" in self.settings:
            command = java_command("kafka.tools.StorageTool", "format", "-t", self.cluster_id, "-c", str(file),
                                   *self.format_options, jars=self.jars)
            formatted = subprocess.run(command, capture_output=True, text=True, check=False)
            assert formatted.returncode == 0, formatted.stdout + formatted.stderr
        self.launch(file)

    def launch(self, file: Path) -> None:
        command = java_command("kafka.Kafka", str(file), *self.start_options, jvm_options=self.jvm_options,
                               jars=self.jars)
        with self.log_file.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.home.enter, *command],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            )
        process_logs.register(self.log_file, self.process)


class KafkaCluster(Cluster):
    """Kafka nodes, by default in combined mode. `jars` are of `release_jars`, and `overrides` as for `Cluster`."""

    def __init__(self, directory: Path, brokers: int = 1, jvm_options: Sequence[str] = QUICK_START_JVM,
                 jars: str | None = None, **overrides: Any) -> None:
        settings: dict[str, Any] = {
            # Vltava lowers these to the number of brokers by itself.
            "offsets.topic.replication.factor": str(min(brokers, 3)),
            "transaction.state.log.replication.factor": str(min(brokers, 3)),
            "transaction.state.log.min.isr": "2" if brokers >= 3 else "1",
            "share.coordinator.state.topic.replication.factor": str(min(brokers, 3)),
            "share.coordinator.state.topic.min.isr": "2" if brokers >= 3 else "1",
            **overrides,
        }
        super().__init__(directory, brokers, log_format=None, **settings)
        self.brokers = [KafkaNode(broker, jvm_options, jars) for broker in self.brokers]
        self.controllers = [KafkaNode(controller, jvm_options, jars) for controller in self.controllers]

    def start(self, timeout: float = 240.0) -> "KafkaCluster":
        """Starts the nodes that are not running and waits until all of them serve."""
        super().start(timeout)
        return self
