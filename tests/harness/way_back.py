"""Runs `vltava return-to-kafka` on a stopped cluster, and starts Apache Kafka from the files that it writes."""

import copy
import subprocess
from collections.abc import Sequence
from pathlib import Path

from . import process_logs
from .commands import TIMEOUT, run_vltava
from .kafka import QUICK_START_JVM, KafkaCluster, KafkaNode
from .processes import Broker, Cluster, binary


def return_to_kafka(node: Broker, *options: str, code: int | None = 0) -> str:
    """Everything that the command prints with the node's settings. It must not wait for another node."""
    done = run_vltava(*arguments(node), *options, code=code)
    return done.stdout + done.stderr


def convert(cluster: Cluster, release: str = "4.4", *options: str, code: int = 0) -> list[str]:
    return on_all_nodes(cluster, "--to", release, *options, code=code)


def undo(cluster: Cluster, code: int = 0) -> list[str]:
    return on_all_nodes(cluster, "--undo", code=code)


def on_all_nodes(cluster: Cluster, *options: str, code: int) -> list[str]:
    """Runs the command on all nodes at once, and returns what each has printed."""
    commands = [Command(node, *options) for node in cluster.nodes]
    try:
        return [command.finish(code) for command in commands]
    finally:
        for command in commands:
            command.kill()


def returned(vltava: Cluster, jars: str | None = None) -> KafkaCluster:
    """Kafka nodes on the converted directories. They are not started. `jars` are of `release_jars`."""
    cluster = KafkaCluster.__new__(KafkaCluster)
    cluster.__dict__ = copy.copy(vltava.__dict__)
    cluster.brokers = [ReturnedNode(node, jars) for node in vltava.brokers]
    cluster.controllers = [ReturnedNode(node, jars) for node in vltava.controllers]
    return cluster


def properties_file(node: Broker) -> Path:
    """Where the command writes Kafka's settings by default."""
    return Path(node.settings.get("metadata.log.dir") or node.settings["log.dirs"].split(",")[0], "kafka.properties")


def arguments(node: Broker) -> list[str]:
    file = node.directory / "server.properties"
    node.directory.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(f"{name}={value}\n" for name, value in node.settings.items()))
    return ["return-to-kafka", str(file)]


class Command:
    """The command on one node, in the background. `wrapper` is a program that runs it."""

    def __init__(self, node: Broker, *options: str, wrapper: Sequence[str] = ()) -> None:
        command = [*node.home.enter, *wrapper, "setpriv", "--pdeathsig", "KILL", str(binary()), *arguments(node)]
        self.log_file = node.directory / "return.log"
        with self.log_file.open("wb") as log:
            self.process = subprocess.Popen([*command, *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        process_logs.register(self.log_file, self.process)

    def finish(self, code: int = 0) -> str:
        assert self.process.wait(TIMEOUT) == code, self.log_file.read_text()
        return self.log_file.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class ReturnedNode(KafkaNode):
    """Starts from the written file, unedited. `settings` has that file's lines, with their escapes."""

    def __init__(self, like: Broker, jars: str | None) -> None:
        super().__init__(like, QUICK_START_JVM, jars)
        self.directory = like.directory / "kafka"
        self.file = properties_file(like)
        lines = [line for line in self.file.read_text().splitlines() if line and not line.startswith("#")]
        self.settings = dict(line.split("=", 1) for line in lines)

    def start(self) -> None:
        assert not self.runs(), f"node {self.node_id} is already running"
        self.directory.mkdir(exist_ok=True)
        self.launch(self.file)
