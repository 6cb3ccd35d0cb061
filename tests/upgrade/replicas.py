"""Writes the data of a cluster with set-aside data, unfinished elections and a busy balancer. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.replicas upgrade/<release>-replicas.tar.gz
"""

import json
import shutil
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import balancing, wire
from harness.commands import run_vltava
from harness.processes import Broker, Cluster, Home, wait_for
from harness.startup import command

from . import archives, fixture

#: The metadata keeps the addresses of the run that wrote it. No other test listens on this host.
HOME = Home("127.0.1.3")
#: Broker 1 has the set-aside data, 2 wins the elections, 3 is down and in maintenance, and 4 is draining.
KEEPER, WINNER, ABSENT, DRAINING = 1, 2, 3, 4
#: The replicas of each partition. These assignments are explicit, and therefore begin pinned.
ASSIGNMENTS = {
    "diverged": [[KEEPER, WINNER]],
    "deleted": [[KEEPER, WINNER]],
    "journaled": [[KEEPER]],
    "contested": [[ABSENT, WINNER]],
    "guarded": [[ABSENT, WINNER]],
    "pinned": [[KEEPER]] * 3,
    "unpinned": [[KEEPER]] * 3,
    "moving": [[DRAINING]],
}
ELECTED_UNCLEANLY = ("diverged", "contested")

SHARED = b"shared"
#: Only the first leader has these records, from offset 1. The winner of an unclean election writes others there.
TAIL, LATER = [b"a", b"b", b"c"], [b"later"] * 6
#: The winner has deleted the offsets of the tail, so only the metadata shows that the partition has abandoned it.
CONTESTED_START_OFFSET = 6
#: A running broker saves the ages of its items once a minute.
AGE_SECONDS = 60

MOVING_RECORDS = 64
BALANCER_SETTINGS = {"mode": "advise", "throttle_bytes_per_second": 1024, "max_disk_percent": 95, "interval_ms": 500}


def four_brokers(directory: Path) -> Cluster:
    settings: dict[str, Any] = fixture.SETTINGS | {
        "vltava.controlled.shutdown.timeout.ms": "500",
        "log.retention.check.interval.ms": "500",
    }
    return Cluster(directory, 4, separate_controller=True, homes=[HOME] * 5, **settings)


def start(cluster: Cluster, *node_ids: int) -> None:
    """Starts these brokers and the controller, and leaves the others as they are."""
    for node in [*cluster.controllers, *map(cluster.broker, node_ids)]:
        if not node.runs():
            node.start()
    running = {broker.node_id for broker in cluster.running()}
    wait_for("the brokers", lambda: all(set(cluster.live_brokers(it)) == running for it in cluster.running()), 60)


def append(cluster: Cluster, topic: str, *values: bytes) -> None:
    """Writes each value in a batch of its own, without a producer id, to the partition's leader once it has one."""
    def is_written(value: bytes) -> bool:
        with cluster.leader(topic).connect(30) as connection:
            error, _ = wire.produce(connection, topic, 0, wire.record_batch([value]))
        assert error in ("NONE", "NOT_LEADER_OR_FOLLOWER"), error
        return error == "NONE"

    for value in values:
        wait_for(f"a write to {topic}", lambda value=value: is_written(value))


def items(broker: Broker) -> dict[str, dict[str, Any]]:
    """The broker's set-aside items. It has one for each reason."""
    listed = json.loads(run_vltava("set-aside", "list", broker.data, "--output", "json").stdout)
    by_reason = {item["reason"]: item for item in listed}
    assert len(by_reason) == len(listed), listed
    return by_reason


def create_topics(cluster: Cluster) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for name, assignment in ASSIGNMENTS.items():
        config = {"unclean.leader.election.enable": str(name in ELECTED_UNCLEANLY).lower()}
        topic = NewTopic(name, len(assignment), replica_assignment=assignment, config=config)
        admin.create_topics([topic])[name].result(30)
    cluster.wait_in_sync(*ASSIGNMENTS)
    for name in ("diverged", "deleted", "contested", "guarded"):
        append(cluster, name, SHARED)
    balancing.fill(cluster, "moving", [MOVING_RECORDS])


def orphan_journal_entries(cluster: Cluster) -> None:
    keeper = cluster.broker(KEEPER)

    def is_journaled() -> bool:
        append(cluster, "journaled", b"journaled record")
        return any(b"journaled record" in file.read_bytes() for file in keeper.data.glob("vltava-journal-?"))

    wait_for("a record in the journal", is_journaled)
    keeper.kill()
    shutil.rmtree(keeper.data / "journaled-0")
    cluster.start()
    wait_for("the item", lambda: "unreplayed-journal" in items(keeper))
    command(keeper, "topics", "delete", "journaled")
    cluster.wait_in_sync("diverged", "deleted")


def hold_elections(cluster: Cluster) -> None:
    """Broker 1 returns and sets its tail aside. Broker 3 has yet to do so, and `guarded` waits for it."""
    keeper, winner, absent = map(cluster.broker, (KEEPER, WINNER, ABSENT))
    winner.stop()
    for topic in ("diverged", "contested", "guarded"):
        wait_for("the smaller ISR", lambda topic=topic: WINNER not in cluster.topic(topic)[0]["isr"])
        append(cluster, topic, *TAIL)
    keeper.stop()
    absent.stop()
    start(cluster, WINNER)
    command(winner, "topics", "delete", "deleted")
    for topic in ELECTED_UNCLEANLY:
        append(cluster, topic, *LATER)
    admin = AdminClient({"bootstrap.servers": winner.address})
    [deletion] = admin.delete_records([TopicPartition("contested", 0, CONTESTED_START_OFFSET)]).values()
    deletion.result(30)
    start(cluster, KEEPER)
    cluster.wait_in_sync("diverged")
    wait_for("the saved ages", lambda: min(it["age_seconds"] for it in items(keeper).values()) >= AGE_SECONDS, 180, 5)


def steer_the_balancer(cluster: Cluster) -> None:
    """The throttle keeps the drain's move from completing."""
    balancing.ask(cluster, {"Unpin": {"topics": ["unpinned"]}})
    balancing.ask(cluster, {"Maintain": {"brokers": [ABSENT]}})
    balancing.ask(cluster, {"Drain": {"brokers": [DRAINING], "max_moves": 1}})
    wait_for("the move", lambda: balancing.status(cluster)["running"], 60)
    balancing.ask(cluster, {"StartRebalance": {"excluded": [KEEPER], "bytes_per_second": 2048, "max_moves": 1}})
    balancing.ask(cluster, "Pause")


def main() -> None:
    nodes = ["controller-100", *(f"broker-{node_id}" for node_id in range(1, 5))]
    with archives.workspace(__doc__, [f"{node}/data" for node in nodes]) as root:
        cluster = four_brokers(root)
        for node in cluster.nodes:
            node.settings["vltava.metadata.snapshot.interval.entries"] = "10"
        try:
            balancing.configure(cluster.start(), **BALANCER_SETTINGS)
            create_topics(cluster)
            orphan_journal_entries(cluster)
            hold_elections(cluster)
            steer_the_balancer(cluster)
            for node in reversed(cluster.nodes):
                node.stop()
        finally:
            cluster.destroy()


if __name__ == "__main__":
    main()
