"""The releases of Apache Kafka that serve as sources."""

import os
import subprocess
from pathlib import Path

from harness.kafka import QUICK_START_JVM, KafkaCluster, java_command, release_jars
from harness.processes import free_ports

#: The patch release that stands for each series.
PATCH_RELEASES = {
    "2.8": "2.8.2", "3.3": "3.3.2", "3.4": "3.4.1", "3.5": "3.5.2", "3.6": "3.6.2", "3.7": "3.7.2", "3.8": "3.8.1",
    "3.9": "3.9.1",
}  # fmt: skip


def jars(release: str) -> str:
    """Of a series such as 3.5, or of any release such as 3.9.0."""
    if release == "4.4":
        # xtask installs the release of the differential test.
        return (Path(os.environ["TOOLS_CLASS_PATH"]).parents[1] / "kafka-broker" / "classpath.txt").read_text().strip()
    return release_jars(PATCH_RELEASES.get(release, release))


class ZooKeeperCluster(KafkaCluster):
    """A release before 4.0 with its ZooKeeper."""

    def __init__(self, directory: Path, brokers: int = 1, release: str = "2.8", **overrides: str) -> None:
        super().__init__(directory, brokers, QUICK_START_JVM, jars(release), **overrides)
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
        self.zookeeper = subprocess.Popen(java_command(main, str(file), jars=jars(release)))

    def destroy(self) -> None:
        super().destroy()
        self.zookeeper.kill()
        self.zookeeper.wait()
