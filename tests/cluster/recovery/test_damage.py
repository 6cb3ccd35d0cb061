"""One broker returns first from an outage, with a damaged disk. The damage must not spread to the other two.

The simulator covers the other combinations and start orders.
"""

import itertools
import shutil
import time
from contextlib import suppress

import pytest

from harness import damage, wire
from harness.history import read_all
from harness.log_files import batches, partition_directory
from harness.processes import REPLICATED, wait_for
from harness.recovery import offline
from harness.topics import create_topic

#: Each broker is the preferred leader of one partition.
TOPIC, PARTITIONS = "kept", 3
SEGMENT_MS = 3_600_000
RECORDS_PER_ROUND = 10
#: Longer than restarted voters wait for a missing one before they elect a controller.
SECONDS_WITHOUT_THE_THIRD = 9

PATHS = {
    "disk": "data",
    "meta.properties": "data/meta.properties",
    "metadata-directory": "data/__cluster_metadata-0",
    "high-watermarks": "data/replication-offset-checkpoint",
    "journal": "data/vltava-journal-?",
    "partition-directory": "data/kept-?",
    "partition.metadata": "data/kept-?/partition.metadata",
    "leader-epochs": "data/kept-?/leader-epoch-checkpoint",
    "first-segment": f"data/kept-?/{0:020}.log",
    "last-segment": f"data/kept-?/{RECORDS_PER_ROUND:020}.log",
}
CHANGES = {"removed": damage.remove, "emptied": damage.empty, "corrupted": damage.corrupt}
ROLLBACKS = ["from-an-earlier-run", "from-the-same-run"]
ENDINGS = ["stop", "crash"]

CASES = [
    *itertools.product(["disk", "partition-directory"], ["removed", *ROLLBACKS], ENDINGS),
    *itertools.product(["partition.metadata", "first-segment"], CHANGES, ENDINGS),
    *itertools.product(["last-segment"], ["removed", "emptied"], ENDINGS),
    *itertools.product(["journal"], CHANGES, ["crash"]),
    ("partition-directory", "emptied", "stop"),
    ("leader-epochs", "emptied", "stop"),
    ("high-watermarks", "corrupted", "stop"),
    ("meta.properties", "removed", "stop"),
    ("metadata-directory", "removed", "stop"),
    ("metadata-directory", "from-an-earlier-run", "crash"),
]


class Writer:
    """Writes with acks=all. Each attempt has a new value, because a failed one may still commit."""

    def __init__(self, cluster):
        self.cluster, self.numbers, self.acknowledged = cluster, itertools.count(), {}

    def attempt(self, partition, age_ms=0):
        leader = self.cluster.topic(TOPIC).get(partition, {}).get("leader", -1)
        if leader not in [broker.node_id for broker in self.cluster.brokers]:
            return False
        value = b"record %d" % next(self.numbers)
        batch = wire.record_batch([value], timestamp=int(time.time() * 1000) - age_ms)
        with self.cluster.broker(leader).connect() as connection:
            error, offset = wire.produce(connection, TOPIC, partition, batch)
        if error == "NONE":
            self.acknowledged[value] = (partition, offset)
        return error == "NONE"

    def write(self, age_ms=0, timeout=60):
        for _, partition in itertools.product(range(RECORDS_PER_ROUND), range(PARTITIONS)):
            wait_for("an acknowledgement", lambda partition=partition: self.attempt(partition, age_ms), timeout)


def end_all(cluster, ending):
    """Broker 1 ends last, so it stays a candidate for every partition."""
    if ending == "stop":
        for broker in reversed(cluster.brokers):
            broker.stop()
    else:
        cluster.destroy()


def logs_are_equal(cluster, partition):
    first, second, third = (batches(partition_directory(broker, TOPIC, partition)) for broker in cluster.brokers)
    return first == second == third


@pytest.mark.long(except_ids=["disk-from-an-earlier-run-crash", "partition-directory-removed-crash"])
@pytest.mark.parametrize("target, change, ending", CASES)
def test_no_record_is_lost_and_the_replicas_become_equal(make_cluster, tmp_path, target, change, ending):
    cluster = make_cluster(vltava_scrub_interval_ms="500", vltava_controlled_shutdown_timeout_ms="1000",
                           offsets_topic_num_partitions="1", **REPLICATED)
    damaged, _, first_to_end = cluster.brokers
    create_topic(cluster, TOPIC, PARTITIONS, segment_ms=str(SEGMENT_MS))
    writer, snapshot = Writer(cluster), tmp_path / "snapshot"
    writer.write(age_ms=2 * SEGMENT_MS)
    if change == "from-an-earlier-run":
        damaged.stop()
    if change in ROLLBACKS:
        damage.snapshot(damaged, snapshot / "data")
        cluster.start().wait_in_sync(TOPIC)
    writer.write()
    cluster.wait_in_sync(TOPIC)
    end_all(cluster, ending)

    paths = list(damaged.directory.glob(PATHS[target]))
    assert paths
    for path in paths:
        if change in ROLLBACKS:
            damage.roll_back(path, snapshot / path.relative_to(damaged.directory))
        else:
            CHANGES[change](path)

    damaged.start()
    first_to_end.start()
    # These two may elect a leader, or wait for the third broker. Both are correct if no acknowledged record is lost.
    with suppress(AssertionError):
        writer.write(timeout=SECONDS_WITHOUT_THE_THIRD)
    cluster.start().wait_in_sync(TOPIC)
    writer.write()

    log = read_all(cluster.bootstrap, TOPIC, PARTITIONS, timeout=60)
    lost = sorted(at for value, at in writer.acknowledged.items() if log.get(at) != value)
    assert not lost, f"{len(lost)} of {len(writer.acknowledged)} acknowledged records are lost"
    wait_for("equal logs", lambda: all(logs_are_equal(cluster, partition) for partition in range(PARTITIONS)))
    cluster.wait_in_sync(TOPIC)


@pytest.mark.long
@pytest.mark.parametrize("order", [(1, 2, 3), (1, 3, 2)])
def test_histories_stay_apart_if_a_restored_voter_and_a_lagging_one_fork_the_metadata(make_cluster, tmp_path, order):
    cluster = make_cluster(vltava_controlled_shutdown_timeout_ms="1000", **REPLICATED)
    restored, current, lagging = map(cluster.broker, order)
    create_topic(cluster, TOPIC, PARTITIONS)
    writer = Writer(cluster)
    writer.write()
    lagging.stop()
    restored.stop()
    current.stop()
    damage.snapshot(restored, tmp_path / "snapshot")
    # Both histories continue from the same metadata, with the same steps.
    for other in current, lagging:
        damage.roll_back(restored.data, shutil.copytree(tmp_path / "snapshot", tmp_path / f"copy-{other.node_id}"))
        restored.start()
        other.start()
        writer.write()
        cluster.destroy()

    assert rejoin(cluster, writer, current) == RECORDS_PER_ROUND * PARTITIONS


@pytest.mark.long
@pytest.mark.parametrize("is_controller_paused", [False, True])
def test_histories_stay_apart_if_the_lagging_voter_was_paused_in_the_isr(cluster, tmp_path, is_controller_paused):
    create_topic(cluster, TOPIC, PARTITIONS)
    writer = Writer(cluster)
    writer.write()
    controller = cluster.broker(cluster.controller())
    lagging = controller if is_controller_paused else cluster.others(controller)[0]
    restored, current = cluster.others(lagging)
    lagging.pause()
    damage.snapshot(restored, tmp_path / "snapshot")
    cluster.brokers.remove(lagging)
    try:
        writer.write()
    finally:
        cluster.brokers.insert(lagging.node_id - 1, lagging)
    restored.kill()
    current.kill()
    damage.roll_back(restored.data, tmp_path / "snapshot")
    lagging.resume()
    restored.start()
    writer.write()
    # The paused node's sockets may have received some records of the forgotten history.
    assert 0 < rejoin(cluster, writer, current) <= RECORDS_PER_ROUND * PARTITIONS


def rejoin(cluster, writer, current):
    """Returns how many acknowledged records are set aside instead of served."""
    offline(current, "rejoin")
    cluster.start().wait_in_sync(TOPIC)
    wait_for("equal logs", lambda: all(logs_are_equal(cluster, partition) for partition in range(PARTITIONS)))
    log = read_all(cluster.bootstrap, TOPIC, PARTITIONS, timeout=60)
    kept = b"".join(path.read_bytes() for path in current.data.glob(f"{TOPIC}-*-stray/*.log"))
    displaced = [value for value, at in writer.acknowledged.items() if log.get(at) != value]
    assert all(value in kept for value in displaced)
    return len(displaced)
