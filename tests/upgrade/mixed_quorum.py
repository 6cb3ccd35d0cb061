"""A metadata quorum of two releases, with each as its leader: elections, snapshots, voter changes and a rollback.

From `tests/`: python -m upgrade.mixed_quorum OLD_BINARY NEW_BINARY
"""

import argparse
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from harness.commands import run_vltava
from harness.metadata_log import first_retained_index, write_entries
from harness.processes import REPLICATED, Broker, Cluster, wait_for
from harness.startup import rows
from harness.topics import consume, create_topic, produce

from .rolling import using

TOPIC, SNAPSHOT_INTERVAL = "mixed", 10


class MixedCluster:
    """Three voters, each of which runs its own binary."""

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self.cluster = cluster
        self.binaries = {node.node_id: binary for node in cluster.brokers}
        self.values: list[bytes] = []

    def start(self) -> None:
        for node in self.cluster.brokers:
            if not node.runs():
                with using(self.binaries[node.node_id]):
                    node.start()
        self.cluster.wait_ready()

    def switch(self, node: Broker, binary: Path) -> None:
        node.stop()
        self.binaries[node.node_id] = binary
        self.start()
        self.check()

    def leader(self) -> Broker:
        def found() -> list[Broker]:
            listening = [node for node in self.cluster.running() if node.get("/metrics")[0] == 200]
            return [node for node in listening if node.metric("vltava_active_controller")]

        leader: Broker = wait_for("a controller", found)[0]
        return leader

    def elect(self, wanted: Broker, end: Callable[[Broker], None]) -> None:
        """Ends the leader while the third voter lags, so that only this node can succeed it."""
        leader = self.leader()
        if leader is wanted:
            return
        third = next(node for node in self.cluster.others(wanted) if node is not leader)
        third.stop()
        write_entries(leader, TOPIC, 1)
        end(leader)
        with using(self.binaries[third.node_id]):
            third.start()
        assert self.leader() is wanted
        self.start()
        self.check()

    def check(self) -> None:
        """A write and a change of the metadata reach every node."""
        self.cluster.wait_in_sync(TOPIC)
        self.values.append(str(len(self.values)).encode())
        produce(self.cluster, TOPIC, [{"value": self.values[-1]}])
        leader = self.leader()
        write_entries(leader, TOPIC, 1)
        applied = "vltava_metadata_applied_offset"
        end = leader.metric(applied)
        wait_for("all nodes to apply it", lambda: all(node.metric(applied) >= end for node in self.cluster.brokers))

    def send_snapshot(self, leader: Broker, follower: Broker) -> None:
        follower.kill()
        end = leader.metric("vltava_raft_committed_offset")
        write_entries(leader, TOPIC, 3 * SNAPSHOT_INTERVAL)
        wait_for("a purge", lambda: first_retained_index(leader) > end + 1)
        self.start()
        self.check()

    def remove_and_add_voter(self, leader: Broker, follower: Broker) -> None:
        def row() -> dict[str, object]:
            return next(row for row in rows(leader, "quorum") if row["node"] == follower.node_id)

        tool = "kafka-metadata-quorum"
        run_tool(tool, leader, "remove-controller", "-i", str(follower.node_id), f"-d={row()['directory']}")
        wait_for("a learner", lambda: row()["role"] == "learner")
        self.check()
        run_tool(tool, leader, "--command-config", str(follower.directory / "server.properties"), "add-controller")
        wait_for("a voter", lambda: row()["role"] != "learner")
        self.check()


def run_tool(tool: str, via: Broker, *arguments: str) -> None:
    run_vltava(tool, "--bootstrap-server", via.address, *arguments)


def run(cluster: Cluster, old: Path, new: Path) -> None:
    mixed = MixedCluster(cluster, old)
    mixed.start()
    create_topic(cluster, TOPIC)
    first, second, third = cluster.brokers
    mixed.switch(first, new)
    # The leader is the only node of its release, and so needs the other release for every commit.
    for leader, follower, name in [(first, second, "new"), (third, first, "old")]:
        if leader is third:
            mixed.switch(second, new)
        for end in (Broker.stop, Broker.kill):
            mixed.elect(follower, end)
            mixed.elect(leader, end)
        mixed.send_snapshot(leader, follower)
        mixed.remove_and_add_voter(leader, follower)
        print(f"the {name} release was elected, sent a snapshot and changed the voters", flush=True)
    for node in (first, second):
        mixed.switch(node, old)
    assert [record.value() for record in consume(cluster, TOPIC)] == mixed.values
    cluster.stop()
    cluster.assert_no_panic()
    print(f"rolled back with all {len(mixed.values)} records")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    arguments = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="vltava-mixed-"))
    print(f"data and logs are in {directory}, and are kept if the run fails", flush=True)
    cluster = Cluster(directory, vltava_metadata_snapshot_interval_entries=str(SNAPSHOT_INTERVAL), **REPLICATED)
    try:
        with using(arguments.new):
            run(cluster, arguments.old, arguments.new)
    finally:
        cluster.destroy()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
