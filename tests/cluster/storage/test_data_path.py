"""Data threads, buffered appends and both ways of committing the journal, on real processes."""

import subprocess
import time

import pytest
from confluent_kafka import Producer

from harness import wire
from harness.history import RunningProducer, check, read_all
from harness.log_files import assert_replicas_identical, partition_directory
from harness.loop_disk import file_system, frozen
from harness.processes import REPLICATED, Cluster, binary, wait_for
from harness.small_disk import SmallDisk
from harness.topics import create_topic

TOPIC = "orders"
#: Enough for their logs to be created with one sync.
PARTITIONS = 40


def wait_for_more(producer, count=1000):
    wanted = len(producer.acknowledged) + count
    wait_for("acknowledgements", lambda: len(producer.acknowledged) >= wanted, timeout=60)


def set_config(cluster, *arguments):
    subprocess.run([binary(), "configs", "set", *arguments, "--bootstrap-server", cluster.bootstrap], check=True,
                   timeout=60)


def test_killing_all_brokers_with_several_data_threads_loses_nothing(make_cluster):
    # The second setting has no effect, but must stay accepted.
    cluster = make_cluster(vltava_data_threads="3", vltava_io_uring_enable="true", **REPLICATED)
    create_topic(cluster, TOPIC, PARTITIONS)
    producer = RunningProducer(cluster.bootstrap, TOPIC, keys=200, per_second=1000).start()
    wait_for("the journals", lambda: all((broker.data / "vltava-journal-1").exists() for broker in cluster.brokers), 60)
    for _ in range(2):
        wait_for_more(producer)
        for broker in cluster.brokers:
            broker.kill()
        cluster.start()
    wait_for_more(producer)
    producer.stop()
    cluster.wait_in_sync(TOPIC)
    check(producer, read_all(cluster.bootstrap, TOPIC, PARTITIONS), [])
    cluster.stop()
    assert assert_replicas_identical(cluster, TOPIC, PARTITIONS) > 0
    assert all("replayed the journal" in broker.log_text() for broker in cluster.brokers)


def test_acknowledged_appends_reach_their_segments_when_another_process_fills_the_disk(tmp_path):
    cluster = Cluster(tmp_path / "cluster", 1)
    broker = cluster.broker(1)
    disk = SmallDisk(broker.data, 1400)
    try:
        create_topic(cluster.start(), TOPIC, replicas=1)
        reserve, segment = broker.data / "vltava-write-reserve", partition_directory(broker, TOPIC, 0) / f"{0:020}.log"
        batch, count = wire.record_batch([bytes(10_000)]), 0

        def is_paused_with_a_buffered_append():
            nonlocal count
            broker.resume()
            with broker.connect() as connection:
                assert wire.produce(connection, TOPIC, 0, batch) == ("NONE", count)
            broker.pause()
            count += 1
            return segment.stat().st_size < count * len(batch)

        wait_for("an append that is only in the journal", is_paused_with_a_buffered_append)
        assert reserve.exists()
        disk.fill()
        broker.resume()
        wait_for("the segment to be written", lambda: segment.stat().st_size == count * len(batch))
        assert "log directory failed" not in broker.log_text()
    finally:
        cluster.destroy()
        disk.unmount()


def test_a_leader_whose_data_thread_is_blocked_by_its_disk_is_replaced(tmp_path):
    with file_system(tmp_path / "disk.img", 256, []) as disk:
        cluster = Cluster(tmp_path / "cluster", 3, vltava_durability="page-cache", **REPLICATED)
        blocked = cluster.broker(1)
        blocked.settings |= {"log.dirs": str(disk / "data"), "metadata.log.dir": str(tmp_path / "metadata")}
        try:
            create_topic(cluster.start(), TOPIC, 3)
            led = next(index for index, state in cluster.topic(TOPIC).items() if state["leader"] == 1)
            batch = wire.record_batch([b"value"])
            with blocked.connect() as connection:
                wait_for("a first record", lambda: wire.produce(connection, TOPIC, led, batch)[0] == "NONE")
                with frozen(disk):
                    connection.send(0, 3, wire.produce_body(TOPIC, led, batch))
                    cluster.wait_replaced(blocked, TOPIC, led)
            cluster.wait_in_sync(TOPIC)
        finally:
            cluster.destroy()


@pytest.mark.long
def test_the_streams_of_a_follower_share_its_throttle(make_cluster):
    cluster = make_cluster(num_replica_fetchers="8", **REPLICATED)
    create_topic(cluster, TOPIC, 16, follower_replication_throttled_replicas="*")
    set_config(cluster, "broker", "3", "follower.replication.throttled.rate=200000")
    follower = cluster.broker(3)
    follower.stop()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.size": 16_384})
    for number in range(1600):
        producer.produce(TOPIC, bytes(10_000), partition=number % 16)
    assert producer.flush(60) == 0

    def copied():
        return sum(segment.stat().st_size for segment in follower.data.glob(f"{TOPIC}-*/*.log"))

    began = time.monotonic()
    follower.start()
    wait_for("the copy to make progress", lambda: copied() > 1_000_000, timeout=60)
    time.sleep(1)
    # The two leaders share the rate, and are up to two grants of 256 KiB ahead of it.
    assert copied() <= 200_000 * (time.monotonic() - began) + 2 * (256 << 10)
