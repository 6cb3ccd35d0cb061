"""The nodes of one system, each with links and a disk of its own."""

import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka.admin import AdminClient, NewTopic

from harness import certificates
from harness.history import RunningProducer
from harness.kafka import KafkaNode
from harness.links import Links, linked_cluster
from harness.loop_disk import file_system
from harness.processes import Broker, Cluster, benchmark_settings, wait_for

from ..rig.brokers import AUTOTUNED_SOCKETS, JVM_OPTIONS
from ..rig.systems import KAFKA

TLS_PORT = 9094
TIMEOUT_SECONDS = 240


@dataclass
class Testbed:
    cluster: Cluster
    links: Links
    #: For each node, the file system that holds its disk's image. While it is frozen, the disk completes no write.
    disks: dict[int, Path]

    @property
    def voters(self) -> list[Broker]:
        return self.cluster.controllers or self.cluster.brokers

    def create_topic(self, name: str, replicas: list[Broker], partitions: int = 1) -> None:
        assignment = [[broker.node_id for broker in replicas]] * partitions
        topic = NewTopic(name, partitions, replica_assignment=assignment)
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})
        admin.create_topics([topic])[name].result(TIMEOUT_SECONDS)
        self.cluster.wait_in_sync(name)

    def recover(self) -> None:
        """Heals the links, and starts the nodes that do not run."""
        def voters_listen() -> bool:
            for voter in self.voters[0].settings["controller.quorum.voters"].split(","):
                host, port = voter.partition("@")[2].split(":")
                socket.create_connection((host, int(port)), 1).close()
            return True

        self.links.heal()
        self.cluster.start(TIMEOUT_SECONDS)
        wait_for("every voter to listen", voters_listen, TIMEOUT_SECONDS)

    def warm_up(self, seconds: float) -> None:
        """Each broker leads and follows under many small requests."""
        with ExitStack() as running:
            for broker in self.cluster.brokers:
                topic = f"warm-up-{broker.node_id}"
                self.create_topic(topic, [broker, *self.cluster.others(broker)])
                running.callback(RunningProducer(self.cluster.bootstrap, topic, per_second=500).start().stop)
            time.sleep(seconds)


@contextmanager
def started(system: str, is_combined: bool, overrides: dict[str, str]) -> Iterator[Testbed]:
    """`overrides` apply to Vltava only."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(prefix="vltava-faults-")))
        settings = AUTOTUNED_SOCKETS if system == KAFKA else overrides
        settings = benchmark_settings(3) | settings
        cluster, links = stack.enter_context(linked_cluster(directory, 3, 0 if is_combined else 3, **settings))
        disks = {}
        for node in cluster.nodes:
            disks[node.node_id] = stack.enter_context(file_system(directory / f"disk-{node.node_id}.img", 6144, []))
            disk = stack.enter_context(file_system(disks[node.node_id] / "disk.img", 4096, []))
            node.settings["log.dirs"] = str(disk / "data")
        stack.callback(cluster.destroy)
        for broker in cluster.brokers:
            add_tls_listener(broker)
        if system == KAFKA:
            cluster.brokers = [KafkaNode(node, JVM_OPTIONS) for node in cluster.brokers]
            cluster.controllers = [KafkaNode(node, JVM_OPTIONS) for node in cluster.controllers]
        testbed = Testbed(cluster, links, disks)
        testbed.recover()
        yield testbed


def add_tls_listener(broker: Broker) -> None:
    broker.settings["listeners"] += f",SSL://{broker.home.host}:{TLS_PORT}"
    broker.settings["listener.security.protocol.map"] += ",SSL:SSL"
    broker.settings |= certificates.shared().issue(f"broker-{broker.node_id}", hosts=[broker.home.host]).settings()
