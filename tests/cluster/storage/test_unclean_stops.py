"""A stop that cannot close the logs says so, and the next start recovers them."""

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from harness.processes import Cluster
from harness.small_disk import SmallDisk
from harness.topics import create_topic

PARTITIONS = 20


@pytest.fixture
def small(tmp_path):
    disk = SmallDisk(tmp_path / "small", 24)
    cluster = Cluster(tmp_path / "cluster", 1, log_dirs=str(disk.path / "logs"), vltava_disk_reserve_bytes="1048576",
                      metadata_log_dir=str(tmp_path / "metadata"))
    yield cluster.start(), disk
    cluster.destroy()
    disk.unmount()


def test_a_stop_on_a_full_disk_fails_and_loses_nothing(small):
    cluster, disk = small
    [broker] = cluster.brokers
    create_topic(cluster, "t", PARTITIONS, 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in range(PARTITIONS):
        producer.produce("t", b"a", partition=partition)
    assert producer.flush(60) == 0
    disk.fill()
    broker.stop()
    assert broker.process.returncode == 1 and "lacked the space" in broker.log_text()

    disk.empty()
    cluster.start()
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", partition, 0) for partition in range(PARTITIONS)])
    assert [record.value() for record in consumer.consume(PARTITIONS, 60)] == [b"a"] * PARTITIONS
    consumer.close()
