"""A broker starts without free inodes, on a copy with leftovers, or with a wrong checkpoint."""

import os
import shutil
import subprocess

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import doctor, wire
from harness.history import EAGER, read_all
from harness.log_files import partition_directory
from harness.processes import Cluster, wait_for
from harness.small_disk import SmallDisk
from harness.topics import create_topic, deliver


def write_batches(cluster: Cluster, keys: range) -> None:
    """Writes a batch for each key. Their timestamps are a second apart."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0, **EAGER})
    for key in keys:
        deliver(producer, "t", [{"value": b"value", "key": str(key), "timestamp": 1000 * (key + 1)}])


def test_a_log_that_lacked_inodes_at_start_up_serves_when_they_return(make_cluster, tmp_path, request):
    disk = SmallDisk(tmp_path / "disk", 256)
    request.addfinalizer(disk.unmount)
    cluster = make_cluster(1, log_dirs=str(disk.path), metadata_log_dir=str(tmp_path / "metadata"))
    broker = cluster.broker(1)
    create_topic(cluster, "t", replicas=1, retention_ms="-1", segment_ms="1")
    write_batches(cluster, range(20))
    broker.kill()
    for index in disk.path.glob("t-0/*index"):
        index.unlink()
    status = os.statvfs(disk.path)
    subprocess.run(["mount", "-o", f"remount,nr_inodes={status.f_files - status.f_ffree}", disk.path], check=True)
    cluster.start()
    wait_for("the advice", lambda: "Free space and inodes" in broker.get("/readyz")[1])
    doctor.wait_named(cluster, "node 1 logged an error for t-0")
    subprocess.run(["mount", "-o", "remount,nr_inodes=1000", disk.path], check=True)
    cluster.leader("t")
    assert len(read_all(cluster.bootstrap, "t", 1)) == 20
    doctor.wait_cleared(cluster)


def test_a_copy_in_two_passes_serves_every_record(make_cluster, tmp_path):
    cluster = make_cluster(1, log_cleaner_enable="false", log_cleaner_backoff_ms="100")
    broker, copy = cluster.broker(1), tmp_path / "copy"
    create_topic(cluster, "t", replicas=1, cleanup_policy="compact", segment_ms="10000")
    write_batches(cluster, range(30))
    broker.pause()
    shutil.copytree(broker.data, copy)
    broker.resume()
    write_batches(cluster, range(30, 100))
    broker.stop()
    broker.settings["log.cleaner.enable"] = "true"
    cluster.start()
    wait_for("compaction", lambda: len(list(partition_directory(broker, "t", 0).glob("*.log"))) == 2)
    broker.stop()
    shutil.copytree(broker.data, copy, dirs_exist_ok=True)
    broker.settings["log.dirs"] = str(copy)
    cluster.start().leader("t")
    assert len(read_all(cluster.bootstrap, "t", 1, timeout=30)) == 100


def test_a_changed_digit_in_a_log_start_offset_does_not_spread(cluster):
    create_topic(cluster, "t", retention_ms="-1")
    write_batches(cluster, range(10))
    leader = cluster.leader("t")
    leader.stop()
    checkpoint = leader.data / "log-start-offset-checkpoint"
    assert "t 0 0" in checkpoint.read_text()
    checkpoint.write_text(checkpoint.read_text().replace("t 0 0", "t 0 8"))
    cluster.start().wait_in_sync("t")
    doctor.wait_named(cluster, f"node {leader.node_id} logged an error: a checkpoint file or its limits are damaged")
    cluster.ask(lambda connection: wire.elect_preferred(connection, "t", 0))
    wait_for("the former leader", lambda: cluster.leader("t") is leader)
    cluster.wait_in_sync("t")
    assert len(read_all(cluster.bootstrap, "t", 1)) == 10


@pytest.mark.long
def test_deleted_records_do_not_return_without_the_checkpoints(cluster):
    create_topic(cluster, "t", 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, **EAGER})
    for _ in range(10):
        producer.produce("t", b"value")
    assert producer.flush(30) == 0
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    (deletion,) = admin.delete_records([TopicPartition("t", 0, 7)]).values()
    assert deletion.result(60).low_watermark == 7
    leader = cluster.leader("t")
    for broker in [leader, *cluster.others(leader)]:
        broker.stop()
        for checkpoint in broker.data.glob("*-offset-checkpoint"):
            checkpoint.unlink()
    cluster.start().wait_in_sync("t")
    assert sorted(read_all(cluster.bootstrap, "t", 1)) == [(0, 7), (0, 8), (0, 9)]
