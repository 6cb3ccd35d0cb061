"""Starts Vltava on the directories of a stopped Kafka cluster, and gives them back."""

import copy
import hashlib
from pathlib import Path

from .commands import run_vltava
from .processes import Broker, Cluster

IMPORT = {"vltava.import.kafka": "true"}


def successor(kafka: Cluster, **overrides: str) -> Cluster:
    """Vltava nodes with the settings, ports and directories of Kafka's. They are not started."""

    def node_like(node: Broker) -> Broker:
        settings = node.settings | IMPORT | {"vltava.http.listener": ""}
        settings |= {name.replace("_", "."): value for name, value in overrides.items()}
        return Broker(node.node_id, node.directory / "vltava", settings, node.port, node.home)

    cluster = Cluster.__new__(Cluster)
    cluster.__dict__ = copy.copy(kafka.__dict__)
    cluster.brokers, cluster.controllers = list(map(node_like, kafka.brokers)), list(map(node_like, kafka.controllers))
    return cluster


def import_kafka(node: Broker, action: str, code: int = 0) -> str:
    """Everything that `vltava import-kafka` prints with the node's settings."""
    overrides = [f"--override={name}={value}" for name, value in node.settings.items()]
    done = run_vltava("import-kafka", action, *overrides, code=code)
    return done.stdout + done.stderr


def directories(node: Broker) -> list[Path]:
    paths = [*node.settings["log.dirs"].split(","), node.settings.get("metadata.log.dir")]
    return [Path(path) for path in dict.fromkeys(paths) if path]


def checksums(cluster: Cluster, below: str = "") -> dict[Path, str]:
    """Of the files in the nodes' directories, or in this subdirectory of each, except for locks and reverted data."""
    found = {}
    for directory in (directory for node in cluster.nodes for directory in directories(node)):
        for path in (directory / below).rglob("*"):
            if path.is_file() and path.name != ".lock" and "vltava-reverted" not in str(path):
                found[directory / path.relative_to(directory / below)] = hashlib.sha256(path.read_bytes()).hexdigest()
    return found
