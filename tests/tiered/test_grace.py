"""Obsolete objects stay for the grace period: those of deleted topics, trimmed records and merged segments."""

import json

import pytest

from test_deletion import delete_records
from test_restore import moved, ranges, restore, wait_saved
from tiering import EARLIEST, Topic, assert_same, metric, offloaded, set_grace

from harness.commands import vltava
from harness.processes import wait_for

HOUR = 3_600_000


def notices(store):
    return [key for key in store.objects() if key.endswith("/deletion.json")]


def test_a_deleted_topic_returns_only_on_request_and_within_the_period(start, files):
    cluster = start(files, vltava_remote_storage_deletion_grace_ms=HOUR)
    topic, _ = offloaded(cluster), Topic(cluster, "kept")
    uploaded = set(topic.objects(files))
    files.put(backup := f"{min(uploaded).split('/')[0]}/backup/point.json", b"x")
    delete_records(topic, 155)
    wait_saved(files, "topic", lambda document: document["start_offsets"] == [155])
    wait_for("the notice of the trimmed segments", lambda: notices(files))
    vltava(cluster, "topics", "delete", topic.name)
    cluster.destroy()
    cluster.start()
    wait_for("the notice of the topic", lambda: len(notices(files)) == 2)
    assert [row["topic"] for row in restore(start(files), "--dry-run")[0]] == ["kept"]
    assert "no such deleted topic" in restore(cluster, "--deleted=7", code=1)[1]

    assert ranges(restore(cluster, "--deleted", "--topics", topic.name)[0]) == [(155, 300, "restored")]
    assert uploaded <= set(files.objects())
    set_grace(cluster, 0)
    wait_for("the sweep", lambda: not any("/events-0/" in key for key in files.objects()))
    assert topic.offset(EARLIEST) == 155 and backup in files.objects()
    topic.assert_readable(155)


@pytest.mark.long
def test_merged_segments_are_read_and_restored_with_and_without_their_parts(start, files):
    cluster = start(files, vltava_remote_storage_deletion_grace_ms=HOUR, vltava_remote_storage_upload_interval_ms=0)
    topic, visible = Topic(cluster, local_retention_bytes=0, retention_ms=-1), {}
    producer = topic.producer(transactional_id="writer")
    producer.init_transactions(60)
    for index in range(4):
        producer.begin_transaction()
        written = topic.write(5, 100, producer)
        (producer.abort_transaction if index % 2 else producer.commit_transaction)(60)
        visible |= {} if index % 2 else written
        topic.wait_offloaded(0)
    parts = set(topic.objects(files))
    visible |= topic.write(1)
    topic.wait_offloaded(0)

    times = sorted(json.loads(files.get(key))["content"]["uploaded_at"] for key in topic.objects(files, ".json"))
    by_time = [topic.offset(time) for time in times]
    assert len(set(by_time)) >= 4

    def assert_whole(topic):
        assert_same(topic.read(isolation_level="read_committed"), visible)
        topic.assert_readable(isolation_level="read_uncommitted")
        assert [topic.offset(time) for time in times] == by_time

    def assert_restorable():
        copy = moved(topic, start(files))
        assert ranges(restore(copy.cluster, "--from", min(parts).split("/")[0])[0]) == [(0, 25, "restored")]
        assert_whole(copy)

    # One window ends with the last part, and the newest segment begins the next.
    vltava(cluster, "configs", "set", "broker", "default", f"vltava.remote.storage.merge.interval.ms={times[-1]}")
    wait_for("the merge", lambda: metric(cluster.broker(1), "vltava_remote_cluster_segments") == 2)
    wait_for("the notice of the parts", lambda: notices(files))
    assert len(parts) >= 8 and parts <= set(files.objects())
    assert_whole(topic)
    assert_restorable()
    set_grace(cluster, 0)
    wait_for("the sweep", lambda: not parts & set(files.objects()) and not notices(files))
    cluster.destroy()
    cluster.start()
    assert_whole(topic)
    assert_restorable()


def test_the_parts_of_a_missing_merged_segment_are_kept(start, files):
    cluster = start(files, vltava_remote_storage_deletion_grace_ms=HOUR, vltava_remote_storage_upload_interval_ms=0)
    topic = Topic(cluster, local_retention_bytes=0, retention_ms=-1)
    for _ in range(3):
        parts = set(topic.objects(files))
        topic.write(1)
        topic.wait_offloaded(0)
    uploaded = set(topic.objects(files))
    newest = max(json.loads(files.get(key))["content"]["uploaded_at"] for key in topic.objects(files, ".json"))
    vltava(cluster, "configs", "set", "broker", "default", f"vltava.remote.storage.merge.interval.ms={newest}")
    wait_for("the notice of the parts", lambda: notices(files))
    [merged] = set(topic.objects(files, ".log")) - uploaded
    content = files.get(merged)
    files.delete(merged)
    wait_for("the notice's withdrawal", lambda: not notices(files))
    set_grace(cluster, 0)
    assert parts <= set(topic.objects(files))
    files.put(merged, content)
    wait_for("the deletion of the parts", lambda: not parts & set(topic.objects(files)))
