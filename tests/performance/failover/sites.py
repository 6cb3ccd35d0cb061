"""Where the three nodes run."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import processes
from harness.kafka import PRODUCTION_JVM, KafkaCluster
from harness.links import Links, linked_cluster
from harness.processes import REPLICATED, Broker, Cluster

from ..rig.programs import ROOT, run

Site = Iterator[tuple[Cluster, Links | None]]


@contextmanager
def loopback(directory: Path) -> Site:
    with processes.running(Cluster(directory, **REPLICATED)) as cluster:
        yield cluster, None


@contextmanager
def kafka(directory: Path) -> Site:
    with processes.running(KafkaCluster(directory, 3, PRODUCTION_JVM, **REPLICATED)) as cluster:
        yield cluster, None


@contextmanager
def namespaces(directory: Path) -> Site:
    with linked_cluster(directory, **REPLICATED) as (cluster, links):
        yield cluster.start(), links


class Container(Broker):
    def __init__(self, node_id: int, container: str, directory: Path) -> None:
        super().__init__(node_id, directory, {}, 9091 + node_id)
        self.container, self.is_running = container, True

    def runs(self) -> bool:
        return self.is_running

    def start(self) -> None:
        self.docker("start")

    def kill(self) -> None:
        self.docker("kill")

    def stop(self, timeout: float = 40.0) -> None:
        self.docker("stop")

    def docker(self, command: str) -> None:
        run("docker", command, self.container)
        self.is_running = command == "start"


@contextmanager
def containers(directory: Path) -> Site:
    """The compose file of three brokers."""
    program = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    compose = [*program, "--file", str(ROOT / "deploy/compose/three-brokers.yml"), "-p", f"failover-{os.getpid()}"]
    try:
        run(*compose, "up", "--detach")
        cluster = Cluster(directory)
        cluster.brokers = [Container(node, run(*compose, "ps", "--quiet", f"broker-{node}"), directory)
                           for node in (1, 2, 3)]
        yield cluster.start(), None
    finally:
        run(*compose, "down", "--volumes")


SITES = {site.__name__: site for site in (loopback, containers, namespaces, kafka)}
