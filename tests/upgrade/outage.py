"""Writes the data of a cluster after an outage: a set-aside `uncommitted` item, and each node's events. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.outage upgrade/<release>-outage.tar.gz
"""

import json
from pathlib import Path
from typing import Any

from harness import wire
from harness.processes import Cluster, Home, kill_together, running, wait_for
from harness.startup import command, rows
from harness.topics import create_topic, produce

from . import archives, fixture
from .replicas import SHARED, TAIL, append, items, start

#: The metadata keeps the addresses of the run that wrote it. No other test listens on this host.
HOME = Home("127.0.1.4")
#: The events as the release listed them.
EVENTS = "events.json"


def three_brokers(directory: Path) -> Cluster:
    settings: dict[str, Any] = fixture.SETTINGS | {"log.retention.check.interval.ms": "500"}
    return Cluster(directory, 3, separate_controller=True, homes=[HOME] * 4, **settings)


def events(cluster: Cluster) -> list[dict[str, Any]]:
    return rows(cluster.broker(1), "events", "--limit", "10000")


def lose_a_tail(cluster: Cluster) -> None:
    """The leader has records that it never acknowledged, and returns after the election of its successor."""
    leader = cluster.leader("orders")
    followers = cluster.others(leader)
    for follower in followers:
        follower.pause()
    with leader.connect() as connection:
        for value in TAIL:
            error, _ = wire.produce(connection, "orders", 0, wire.record_batch([value]), timeout_ms=200)
            assert error == "REQUEST_TIMED_OUT", error
    kill_together(cluster.nodes)
    start(cluster, *(follower.node_id for follower in followers))
    produce(cluster, "orders", [{"value": b"in its place"}])
    cluster.start().wait_in_sync("orders")
    wait_for("the item", lambda: "uncommitted" in items(leader))


def main() -> None:
    nodes = ["controller-100", *(f"broker-{node_id}" for node_id in range(1, 4))]
    names = [EVENTS, *(f"{node}/data" for node in nodes)]
    with archives.workspace(__doc__, names) as root, running(three_brokers(root)) as old:
        create_topic(old, "orders", min_insync_replicas="2")
        append(old, "orders", SHARED)
        command(old.broker(1), "configs", "set", "topic", "orders", "max.message.bytes=12345")
        command(old.broker(1), "groups", "reset", "billing", "--topic", "orders", "--to", "latest", "--execute")
        lose_a_tail(old)
        (root / EVENTS).write_text(json.dumps(events(old), indent=2))
        old.stop()


if __name__ == "__main__":
    main()
