"""Mistakes and accidents around the store cost no records."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import KafkaException, TopicPartition
from tiering import LATEST_TIERED, MIB, Topic, alter, metric, offsets_of, vltava

from harness.processes import wait_for


def test_nothing_is_uploaded_to_an_empty_mount_point(start, files):
    """The directory disappears between two checks of the store."""
    cluster = start(files, remote_log_manager_task_interval_ms=4000, remote_log_manager_copy_max_bytes_per_second=MIB)
    topic, broker = Topic(cluster), cluster.broker(1)
    topic.write(600)
    wait_for("the second upload", lambda: topic.offset(LATEST_TIERED) > 110, 60)
    unmounted = files.directory.rename(files.directory.with_name("unmounted"))
    wait_for("the next check", lambda: metric(broker, "vltava_remote_store_available") == 0, 60)
    assert not topic.objects(files)
    shutil.rmtree(files.directory, ignore_errors=True)
    unmounted.rename(files.directory)
    alter(cluster, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
    topic.wait_offloaded()
    topic.assert_readable()


def test_a_cluster_from_an_old_backup_keeps_the_later_uploads(start, files, tmp_path):
    cluster = start(files)
    topic, broker = Topic(cluster), cluster.broker(1)
    topic.write(10)
    topic.wait_uploaded()
    broker.pause()
    shutil.copytree(broker.data, tmp_path / "backup")
    broker.resume()
    topic.write(400)
    topic.wait_offloaded()
    broker.kill()
    uploaded = topic.objects(files)
    shutil.rmtree(broker.data)
    (tmp_path / "backup").rename(broker.data)
    cluster.start()
    wait_for("the sweep", lambda: topic.objects(files) != uploaded or metric(broker, "vltava_remote_deletions_failing"))
    assert topic.objects(files) == uploaded
    broker.kill()
    topic.cluster = start(files)
    vltava(topic.cluster, "restore", "--timeout", "60")
    topic.assert_readable()


def test_an_internal_topic_cannot_be_tiered(start, files):
    cluster = start(files)
    Topic(cluster).producer(transactional_id="writer").init_transactions(60)
    with pytest.raises(KafkaException, match="internal topic"):
        alter(cluster, "topic", "__transaction_state", cleanup_policy="delete", remote_storage_enable="true")


def test_a_rehearsed_restore_follows_the_retention_of_its_source(start, files):
    """Some partitions wait for their turn while the source deletes their first segment."""
    topic = Topic(start(files), partitions=12)
    for _ in range(2):
        topic.write(1)
        topic.wait_uploaded()
    new = start(files, remote_log_manager_copy_max_bytes_per_second=1)
    first = {key for key in topic.objects(files) if offsets_of(key) == (0, 1)}
    with ThreadPoolExecutor() as threads:
        restored = threads.submit(vltava, new, "restore", "--output", "json", "--timeout", "60")
        wait_for("the first copy", lambda: len(topic.objects(files)) > 48, 60)
        for deletion in topic.admin.delete_records([TopicPartition(topic.name, it, 1) for it in topic.partitions]).values():
            deletion.result(60)
        wait_for("the sweep", lambda: not first & set(files.objects()), 60)
        alter(new, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
        rows = json.loads(restored.result())
    assert {(row["start_offset"], row["end_offset"]) for row in rows} == {(0, 2), (1, 2)}
    topic.cluster = new
    topic.assert_readable(1)
