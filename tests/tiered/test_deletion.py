"""Every way of deleting records covers both tiers and leaves no orphans."""

import os
import time

import pytest
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, MIB, Topic

from harness.processes import REPLICATED, wait_for

OFFSET_OUT_OF_RANGE = 1


def delete_records(topic, offset):
    # A client from before a restart of the broker can fail with "No leaders found".
    admin = AdminClient(topic.client_settings())
    admin.list_topics(topic.name, 60)
    (deleted,) = admin.delete_records([TopicPartition(topic.name, 0, offset)]).values()
    assert deleted.result(60).low_watermark == offset


def assert_starts_at(topic, store, offset):
    assert topic.offset(EARLIEST) == topic.offset(0) == offset
    assert topic.fetch(offset - 1) == (OFFSET_OUT_OF_RANGE, b"")
    topic.assert_readable(offset)
    topic.wait_no_orphans(store)


def test_delete_records_retention_and_topic_deletion(start, store):
    cluster = start(store)
    topic = Topic(cluster)
    topic.write(800)
    topic.wait_offloaded()
    delete_records(topic, 155)
    cluster.destroy()
    cluster.start()
    assert_starts_at(topic, store, 155)

    topic.alter(retention_bytes=3 * MIB)
    wait_for("retention by size", lambda: topic.offset(EARLIEST) > 155)
    assert_starts_at(topic, store, topic.offset(EARLIEST))
    sizes = [len(store.get(key)) for key in topic.objects(store, ".log")]
    assert sum(sizes[1:]) < 3 * MIB <= sum(sizes)

    topic.alter(retention_ms=1)
    wait_for("retention by time", lambda: topic.offset(EARLIEST) == 800 and not topic.objects(store))
    wait_for("local retention", lambda: topic.local_bytes(cluster.broker(1)) == 0)
    topic.alter(retention_ms=-1)
    topic.write(200)
    delete_records(topic, 995)
    topic.wait_uploaded()
    assert_starts_at(topic, store, 995)

    old = set(topic.objects(store))
    topic.admin.delete_topics([topic.name])[topic.name].result(60)
    topic = Topic(cluster)
    topic.write(300, size=9000)
    topic.wait_offloaded()
    wait_for("the old topic's objects to be deleted", lambda: not old & set(store.objects()))
    topic.assert_readable()


@pytest.mark.long
def test_tiering_is_frozen_resumed_disabled_and_enabled_again(start, files):
    """KIP-950."""
    topic = Topic(start(files))
    topic.write(400)
    topic.wait_offloaded()
    topic.alter(remote_log_copy_disable="true", local_retention_bytes=-2)
    topic.write(300)
    time.sleep(1)
    topic.assert_readable()
    assert topic.offset(LATEST_TIERED) == 399
    topic.alter(remote_log_copy_disable="false", local_retention_bytes=MIB)
    topic.wait_offloaded()

    with pytest.raises(KafkaException, match="invalid to disable remote storage without deleting"):
        topic.alter(remote_storage_enable="false")
    topic.alter(remote_storage_enable="false", remote_log_delete_on_disable="true")
    wait_for("objects and directories to be deleted", lambda: not list(files.directory.glob("*/topics/*")))
    local_start = topic.offset(EARLIEST_LOCAL)
    assert (topic.offset(EARLIEST), topic.offset(LATEST_TIERED)) == (local_start, -1)
    topic.write(300)
    topic.alter(remote_storage_enable="true")
    topic.wait_offloaded()
    assert_starts_at(topic, files, local_start)


def test_only_the_leftovers_of_failed_uploads_are_swept(start, files):
    topic = Topic(start(files))
    topic.write(1)
    topic.wait_uploaded()
    (key,) = topic.objects(files, ".log")
    orphan, foreign = f"{key[:-12]}00000000.log", f"{key}.backup"
    for name in (orphan, foreign, ".vltava-upload-old", ".vltava-upload-new"):
        files.put(name, b"x")
    os.utime(files.directory / ".vltava-upload-old", (0, 0))
    empty = (files.directory / key).parent.with_name("7")
    empty.mkdir()
    topic.write(1)
    topic.wait_uploaded()
    wait_for("the sweep", lambda: orphan not in files.objects() and not empty.exists())
    assert not (files.directory / ".vltava-upload-old").exists()
    assert all(map(files.get, (key, foreign, ".vltava-upload-new")))


@pytest.mark.long
def test_deletions_during_an_outage_are_completed_after_a_restart(start, s3):
    cluster = start(s3, 3, **REPLICATED)
    trimmed, deleted = Topic(cluster, "trimmed"), Topic(cluster, "deleted")
    for topic in (trimmed, deleted):
        topic.write(500)
        topic.wait_offloaded()
    with s3.server.hung():
        delete_records(trimmed, 222)
        deleted.admin.delete_topics(["deleted"])["deleted"].result(60)
        cluster.destroy()
    cluster.start()
    assert_starts_at(trimmed, s3, 222)
    wait_for("the topic's objects to be deleted", lambda: not deleted.objects(s3))
