"""The releases of Apache Kafka that serve as sources."""

import os
import subprocess
from pathlib import Path

from harness.kafka import QUICK_START_JVM, KafkaCluster, java_command
from harness.processes import free_ports

#: Where xtask installs each release, beside Kafka's tools.
DIRECTORIES = {"4.4": "kafka-broker", "3.9": "kafka-3.9", "3.9.0": "kafka-3.9.0", "2.8": "kafka-2.8"}


def jars(release: str) -> str:
    clients = Path(os.environ["TOOLS_CLASS_PATH"]).parents[1]
    return (clients / DIRECTORIES[release] / "classpath.txt").read_text().strip()


class ZooKeeperCluster(KafkaCluster):
    """Kafka 2.8 with its ZooKeeper."""

    def __init__(self, directory: Path, brokers: int = 1, **overrides: str) -> None:
        super().__init__(directory, brokers, QUICK_START_JVM, jars("2.8"), **overrides)
        (port,) = free_ports(1)
        for broker in self.brokers:
            for name in ["node.id", "process.roles", "controller.listener.names", "controller.quorum.voters"]:
                del broker.settings[name]
            broker.settings |= {"broker.id": str(broker.node_id), "listeners": f"PLAINTEXT://{broker.address}",
                                "zookeeper.connect": f"127.0.0.1:{port}", "zookeeper.connection.timeout.ms": "120000"}
        directory.mkdir(parents=True)
        file = directory / "zookeeper.properties"
        file.write_text(f"dataDir={directory}\nclientPortAddress=127.0.0.1\nclientPort={port}\n"
                        "admin.enableServer=false\n")
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        self.zookeeper = subprocess.Popen(java_command(main, str(file), jars=jars("2.8")))

    def destroy(self) -> None:
        super().destroy()
        self.zookeeper.kill()
        self.zookeeper.wait()
