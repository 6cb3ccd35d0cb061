"""Compaction with little free space or no appends, and the doctor's advice for a full disk."""

import json
import os
import re
import shlex
import subprocess
import time

import pytest
from confluent_kafka import Producer

from harness import doctor
from harness.history import EAGER
from harness.log_files import partition_directory
from harness.processes import Cluster, binary, wait_for
from harness.small_disk import SmallDisk
from harness.topics import consume, create_topic, produce

MIB = 1 << 20
PADDING = os.urandom(100_000)
NO_SPACE = "cannot be compacted until its disk has"


@pytest.fixture
def small(tmp_path):
    """One broker on 40 MiB, of which 8 are its reserve. Retention and deletion have their default delays."""
    cluster = Cluster(tmp_path / "cluster", 1, vltava_disk_reserve_bytes=str(8 * MIB),
                      vltava_metadata_reserve_bytes=str(MIB), log_cleaner_backoff_ms="200")
    disk = SmallDisk(cluster.broker(1).data, 40)
    try:
        yield cluster.start(), disk
        cluster.assert_no_panic()
    finally:
        cluster.destroy()
        disk.unmount()


def values(numbers: range, keys: int, **record):
    """Records of 100 kB."""
    return [{"key": str(number % keys), "value": b"%d " % number + PADDING, **record} for number in numbers]


def current(cluster: Cluster, topic: str) -> list[int]:
    latest = {record.key(): int(record.value().split(b" ")[0]) for record in consume(cluster, topic)}
    return sorted(latest.values())


def fill_with_records(cluster: Cluster, topic: str, partitions: int) -> int:
    """Writes old records of five keys until the broker refuses one. Returns how many it took."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "retries": 0, "linger.ms": 0, **EAGER})
    errors = []
    for number, record in enumerate(values(range(400), 5, timestamp=int(time.time() - 60) * 1000)):
        producer.produce(topic, partition=number % partitions, on_delivery=lambda it, _: errors.append(it), **record)
        assert producer.flush(30) == 0
        if errors[-1]:
            return number
    raise AssertionError("the disk did not fill up")


def run(line: str, *options: str) -> str:
    program, *arguments = shlex.split(line)
    assert program == "vltava"
    done = subprocess.run([binary(), *arguments, *options], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 or arguments[0] == "doctor", done
    return done.stdout


def follow_advice(cluster: Cluster, disk: SmallDisk) -> str:
    """Does what the doctor prints for the full disk, and returns that text."""
    connection = ("--bootstrap-server", cluster.bootstrap)

    def findings():
        return [row for row in json.loads(run("vltava doctor --output json", *connection)) if row["check"] == "disks"]

    [finding] = wait_for("the doctor's finding", findings)
    assert "is full and refuses writes" in finding["problem"], finding
    run(finding["command"])
    wait_for("free space", lambda: disk.free_bytes() > 16 * MIB)
    for line in re.findall("run `(.*?)` with the same connection options", finding["fix"]):
        run(line, *connection)
    doctor.wait_cleared(cluster, "disks:")
    return finding["fix"]


@pytest.mark.long
def test_a_few_keys_never_fill_a_disk_that_has_no_space_for_a_second_segment(small):
    cluster, _ = small
    create_topic(cluster, "state", cleanup_policy="compact", segment_bytes=str(20 * MIB))
    produce(cluster, "state", values(range(700), 5), message_timeout_ms=60_000)
    assert current(cluster, "state") == list(range(695, 700))
    assert NO_SPACE not in cluster.broker(1).log_text()


@pytest.mark.long
def test_a_compaction_that_does_not_fit_is_reported_leaves_producers_alone_and_runs_once_it_fits(small):
    cluster, disk = small
    broker = cluster.broker(1)
    create_topic(cluster, "other")
    create_topic(cluster, "state", cleanup_policy="compact", segment_bytes=str(10 * MIB))
    produce(cluster, "state", values(range(100), 90))
    disk.filler.write_bytes(bytes(disk.free_bytes() - 12 * MIB))
    doctor.wait_cleared(cluster, "critical")
    # The broker measures its disk once a second.
    time.sleep(2)
    began = time.monotonic()
    produce(cluster, "state", values(range(100, 110), 90), retries=0, enable_idempotence=False)
    doctor.wait_named(cluster, f"state-0: the log {NO_SPACE} [0-9] MiB more")
    wait_for("the metric", lambda: broker.metric("vltava_cleaner_uncleanable_partitions") == 1)
    for _ in range(20):
        produce(cluster, "other", values(range(1), 1), retries=0, enable_idempotence=False)
        time.sleep(0.1)
    # One attempt in 20 backoffs.
    assert broker.log_text().count(NO_SPACE) <= 1 + (time.monotonic() - began) / 4
    assert "the log directory is full" not in broker.log_text()

    disk.empty()
    wait_for("the compaction", lambda: broker.metric("vltava_cleaner_passes_total") > 0)
    doctor.wait_cleared(cluster, NO_SPACE)
    assert current(cluster, "state") == list(range(20, 110))


@pytest.mark.long
def test_the_advice_empties_partitions_of_one_segment(small):
    cluster, disk = small
    create_topic(cluster, "events", partitions=4)
    create_topic(cluster, "kept")
    produce(cluster, "kept", values(range(3), 3))
    fill_with_records(cluster, "events", 4)
    assert "DELETES ALL records in all of its partitions" in follow_advice(cluster, disk)
    assert consume(cluster, "events", partitions=range(4)) == []
    assert current(cluster, "kept") == [0, 1, 2]
    assert "retention.bytes" not in run("vltava configs describe topic events --bootstrap-server", cluster.bootstrap)
    produce(cluster, "events", values(range(3), 3, partition=0))
    assert current(cluster, "events") == [0, 1, 2]


@pytest.mark.long
def test_the_advice_keeps_as_much_of_each_partition_as_it_says(small):
    cluster, disk = small
    create_topic(cluster, "events", partitions=2, segment_bytes=str(MIB))
    fill_with_records(cluster, "events", 2)
    said = re.search(r"DELETES all but the newest ([\d.]+) MiB of each of its partitions", follow_advice(cluster, disk))
    assert said
    for partition in range(2):
        segments = partition_directory(cluster.broker(1), "events", partition).glob("*.log")
        assert -0.01 < sum(file.stat().st_size for file in segments) / MIB - float(said[1]) < 1.01
    produce(cluster, "events", values(range(3), 3))


@pytest.mark.long
def test_the_advice_compacts_a_topic_of_one_segment(small):
    cluster, disk = small
    create_topic(cluster, "state", cleanup_policy="compact")
    count = fill_with_records(cluster, "state", 1)
    assert "keeps each key's current value" in follow_advice(cluster, disk)
    assert current(cluster, "state") == list(range(count - 5, count))
    produce(cluster, "state", values(range(3), 3))


@pytest.mark.long
@pytest.mark.parametrize("durability", ["flush", "page-cache"])
def test_every_replica_of_an_idle_topic_is_compacted_after_the_maximum_lag(make_cluster, durability):
    cluster = make_cluster(3, log_cleaner_backoff_ms="200", vltava_durability=durability)
    create_topic(cluster, "state", cleanup_policy="compact", max_compaction_lag_ms="1000")
    now = int(time.time() * 1000)
    produce(cluster, "state", [{"key": "k", "value": value, "timestamp": now} for value in ("secret", "public")])
    for broker in cluster.brokers:
        wait_for("the compaction", lambda broker=broker: broker.metric("vltava_cleaner_passes_total") > 0)
    cluster.stop()
    for broker in cluster.brokers:
        stored = b"".join(file.read_bytes() for file in partition_directory(broker, "state", 0).glob("*.log"))
        assert b"public" in stored and b"secret" not in stored

    cluster.start().wait_in_sync("state")
    assert [(record.offset(), record.value()) for record in consume(cluster, "state")] == [(1, b"public")]
    assert produce(cluster, "state", [{"key": "other", "value": "new"}])[0].offset() == 2
    doctor.wait_cleared(cluster)
