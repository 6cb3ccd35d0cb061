"""The balancer and log directories that fill up or fail. Small disks need root."""

import os
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from test_balancer import PROMPT, TOPIC, let_it_plan, replica_counts, wait_for_obstacle

from harness.balancing import alter_broker_config, assignment, by_broker, configure, fill, status, wait_settled
from harness.history import read_all
from harness.processes import Cluster, wait_for
from harness.small_disk import SmallDisk
from harness.topics import create_topic

MIB = 1 << 20
DISK_MIB = 64

#: Only a full disk moves anything. Without a journal, the space in use is that of the replicas.
SMALL = PROMPT | {
    "vltava_balancer_max_disk_percent": "80",
    "vltava_balancer_min_imbalance_bytes": str(DISK_MIB * MIB),
    "vltava_disk_reserve_bytes": str(MIB),
    "vltava_durability": "page-cache",
    "log_segment_delete_delay_ms": "200",
    "log_retention_check_interval_ms": "500",
    "min_insync_replicas": "1",
}


@pytest.fixture
def on_small_disks(tmp_path):
    """Starts brokers whose log directories each have a file system. Returns those by broker and name."""
    clusters, disks = [], {}

    def start(brokers: int, names: str) -> tuple[Cluster, dict[tuple[int, str], SmallDisk]]:
        cluster = Cluster(tmp_path, brokers, **SMALL, default_replication_factor=str(min(brokers, 3)))
        clusters.append(cluster)
        for broker in cluster.brokers:
            for name in names:
                disks[broker.node_id, name] = SmallDisk(broker.directory / name, DISK_MIB)
            broker.settings["log.dirs"] = ",".join(str(broker.directory / name) for name in names)
            broker.settings["metadata.log.dir"] = str(broker.data)
        return cluster.start(), disks

    yield start
    for cluster in clusters:
        cluster.destroy()
    for disk in disks.values():
        disk.unmount()


def used_percent(disk: SmallDisk) -> float:
    return 100 - 100 * disk.free_bytes() / (DISK_MIB * MIB)


def fill_to(disk: SmallDisk, percent: int) -> None:
    """Another program's file takes the space."""
    with disk.filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, disk.free_bytes() - DISK_MIB * MIB * (100 - percent) // 100)


def hosted(directory: Path, topic: str = TOPIC) -> set[int]:
    return {int(index) for path in directory.glob(f"{topic}-*") if (index := path.name[len(topic) + 1:]).isdigit()}


@pytest.mark.long
@pytest.mark.parametrize("is_cordoned", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_full_directory_is_relieved_to_another_broker_and_gets_no_new_partitions(on_small_disks, is_cordoned):
    cluster, disks = on_small_disks(3, "a")
    create_topic(cluster, TOPIC, 6, replicas=2)
    written = fill(cluster, TOPIC, [64] * 6)
    wait_for("the sizes", lambda: all((size or 0) > 16 * MIB for size in by_broker(cluster, "bytes").values()))
    configure(cluster, mode="off")
    fill_to(disks[1, "a"], 86)
    wait_for("the report", lambda: by_broker(cluster, "disk_percent")[1] > 80)
    create_topic(cluster, "new", 3, replicas=2)
    assert replica_counts(cluster, "new") == {2: 3, 3: 3}
    if is_cordoned:
        assert alter_broker_config(cluster, 1, "cordoned.log.dirs", "*")[0] == "NONE"

    configure(cluster, mode="continuous")
    wait_for("relief", lambda: by_broker(cluster, "disk_percent")[1] < 80, 60)
    wait_settled(cluster)
    cluster.wait_in_sync(TOPIC)
    assert replica_counts(cluster)[1] == 2, "two replicas of 4 MiB suffice"
    assert all(used_percent(disk) < 80 for disk in disks.values())
    assert read_all(cluster.bootstrap, TOPIC, 6) == written


@pytest.mark.long
def test_a_full_directory_is_relieved_to_a_sibling_and_gets_no_new_partitions(on_small_disks):
    cluster, disks = on_small_disks(1, "ab")
    full, sibling = disks[1, "a"], disks[1, "b"]
    create_topic(cluster, TOPIC, 8, replicas=1)
    written = fill(cluster, TOPIC, [64] * 8)
    wait_for("the sizes", lambda: (by_broker(cluster, "bytes")[1] or 0) > 32 * MIB)
    configure(cluster, mode="off")
    fill_to(full, 86)
    wait_for("the report", lambda: by_broker(cluster, "disk_percent")[1] > 80)
    let_it_plan()
    create_topic(cluster, "new", 2, replicas=1)
    wait_for("the new logs", lambda: hosted(sibling.path, "new") == {0, 1})

    configure(cluster, throttle_bytes_per_second=256 << 10)
    configure(cluster, mode="continuous")
    move = wait_for("an estimate", lambda: next((it for it in status(cluster)["running"] if it["remaining_ms"]), None))
    assert 0 < move["copied_bytes"] < move["bytes"]
    configure(cluster, throttle_bytes_per_second=100 * MIB)
    wait_for("relief", lambda: by_broker(cluster, "disk_percent")[1] < 80, 60)
    wait_settled(cluster)
    assert (len(hosted(full.path)), len(hosted(sibling.path))) == (2, 6), "two replicas of 4 MiB suffice"
    assert read_all(cluster.bootstrap, TOPIC, 8) == written


@pytest.mark.long
def test_a_follower_that_has_stalled_on_a_full_disk_is_replaced(on_small_disks):
    cluster, disks = on_small_disks(3, "a")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[[1, 2]])])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)
    disks[2, "a"].fill()
    written = fill(cluster, TOPIC, [64])
    wait_for("the repair", lambda: assignment(cluster, TOPIC) == {0: [1, 3]}, 60)
    cluster.wait_in_sync(TOPIC)
    assert read_all(cluster.bootstrap, TOPIC, 1) == written


@pytest.mark.long
def test_no_disk_is_filled_to_relieve_another(on_small_disks):
    cluster, disks = on_small_disks(2, "a")
    create_topic(cluster, TOPIC, 4, replicas=1)
    fill(cluster, TOPIC, [64] * 4)
    before = assignment(cluster, TOPIC)
    fill_to(disks[2, "a"], 76)
    wait_for("the report", lambda: (by_broker(cluster, "disk_percent")[2] or 0) >= 76)
    fill_to(disks[1, "a"], 86)
    assert wait_for_obstacle(cluster, "on broker 1 stays above 80 %")["is_lasting"]
    let_it_plan()
    assert assignment(cluster, TOPIC) == before and status(cluster)["completed_moves"] == 0


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False], ids=["running", "stopped"])
def test_the_replicas_of_a_failed_directory_are_rebuilt_in_another(tmp_path, is_running):
    cluster = Cluster(tmp_path, 3, **PROMPT, min_insync_replicas="1", default_replication_factor="3")
    victim = cluster.broker(1)
    good, failing = victim.directory / "a", victim.directory / "b"
    victim.settings["log.dirs"] = f"{good},{failing}"
    try:
        create_topic(cluster.start(), TOPIC, 6, replicas=2)
        written = fill(cluster, TOPIC, [16] * 6)
        wait_for("the logs", lambda: len(hosted(good) | hosted(failing)) == 4)
        lost, before = hosted(failing), assignment(cluster, TOPIC)
        assert lost
        if not is_running:
            victim.stop()
        failing.rename(victim.directory / "pulled")
        failing.write_text("no disk")
        cluster.start()
        written |= {(index, 16 + offset): value for (index, offset), value in fill(cluster, TOPIC, [1] * 6).items()}
        configure(cluster, throttle_bytes_per_second=1000, dead_broker_timeout_ms=1000)
        wait_for("the new logs", lambda: lost <= hosted(good), 60)
        let_it_plan()
        assert status(cluster)["completed_moves"] == 0, "the throttle applies"
        configure(cluster, throttle_bytes_per_second=100 * MIB)

        def is_rebuilt():
            partitions = cluster.topic(TOPIC).values()
            return all(len(partition["isr"]) == len(partition["replicas"]) == 2 for partition in partitions)

        wait_for("the repairs", lambda: status(cluster)["completed_moves"] >= len(lost) and is_rebuilt(), 60)
        wait_settled(cluster)
        assert (assignment(cluster, TOPIC), status(cluster)["completed_moves"]) == (before, len(lost))
        written |= {(index, 17 + offset): value for (index, offset), value in fill(cluster, TOPIC, [2] * 6).items()}

        configure(cluster, dead_broker_timeout_ms=900_000)
        victim.stop()
        failing.unlink()
        (victim.directory / "pulled").rename(failing)
        cluster.start().wait_in_sync(TOPIC)
        assert read_all(cluster.bootstrap, TOPIC, 6) == written
        cluster.stop()
        assert not hosted(failing)
    finally:
        cluster.destroy()
