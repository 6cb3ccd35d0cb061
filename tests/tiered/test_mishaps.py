"""Mistakes and accidents around the store cost no records."""

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import KafkaException, TopicPartition
from tiering import (
    LATEST_TIERED,
    MIB,
    Topic,
    alter,
    metric,
    offloaded,
    offsets_of,
    set_aside,
    wait_finding,
    wait_renewed,
)

from harness.commands import vltava
from harness.object_store import FileStore
from harness.processes import REPLICATED, wait_for


@pytest.mark.long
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


def test_a_mount_that_vanishes_before_the_first_upload_is_not_replaced(start, files, tmp_path):
    cluster = start(files)
    wait_renewed(files)
    files.directory.rename(tmp_path / "unmounted")
    time.sleep(1)
    wait_finding(cluster, "warning: the object store is unusable on broker 1: the store does not hold .*")


def test_an_unused_store_can_be_exchanged(start, files, tmp_path):
    cluster, other = start(files), FileStore(tmp_path / "other")
    wait_renewed(files)
    cluster.destroy()
    cluster.broker(1).settings |= other.settings
    assert offloaded(cluster.start()).objects(other)


@pytest.mark.long
@pytest.mark.parametrize("message", [pytest.param("does not hold", marks=pytest.mark.long), "is an outdated copy"])
def test_the_first_broker_with_another_store_is_named_and_stops_no_deletion(start, files, tmp_path, message):
    cluster, other = start(files, 3, **REPLICATED), FileStore(tmp_path / "other")
    topic, first = offloaded(cluster), cluster.broker(1)
    if "copy" in message:
        marker = f"{topic.directory(files)}/cluster.json"
        other.put(marker, files.get(marker))
    first.stop()
    first.settings |= other.settings
    cluster.start()
    wait_finding(cluster, f".*: the object store is unusable on broker 1: the store {message}.*")
    vltava(cluster, "topics", "delete", topic.name)
    wait_for("the sweep", lambda: not topic.objects(files), 60)


@pytest.mark.long
def test_a_starting_broker_with_a_recent_copy_does_not_replace_a_failed_holder(start, files, tmp_path):
    """The copy has the newest claim, so only a later claim by the healthy broker shows that it is a copy."""
    cluster = start(files, 3, separate_controller=True, remote_log_manager_task_interval_ms=2000, **REPLICATED)
    (first, holder, healthy), mount, other = cluster.brokers, tmp_path / "mount", FileStore(tmp_path / "other")
    offloaded(cluster)
    for broker in cluster.brokers:
        broker.stop()
    mount.symlink_to(files.directory)
    holder.settings |= FileStore(mount).settings
    for broker in (holder, healthy):
        broker.start()
        wait_for("its registration", lambda it=broker: it.node_id in cluster.live_brokers(it), 60)
        wait_renewed(files)
    mount.unlink()
    shutil.copytree(files.directory, other.directory)
    copied = other.objects()
    first.settings |= other.settings
    cluster.start()
    wait_finding(cluster, ".* on broker 2: the store does not hold .*\n.* on broker 1: the store is an outdated copy.*")
    assert other.objects() == copied
    wait_renewed(files)


def move_to_a_copy_without(keys, cluster, files, other):
    """The copy has the newest claim, so the brokers accept it."""
    cluster.destroy()
    shutil.copytree(files.directory, other.directory)
    for key in keys:
        other.delete(key)
    for node in cluster.nodes:
        node.settings |= other.settings
    cluster.start()


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["copy", "fork"])
def test_uploads_that_a_copy_of_the_store_lacks_stay_on_every_disk(start, files, tmp_path, remedy):
    cluster, other = start(files, 2, separate_controller=True,
                           default_replication_factor="2"), FileStore(tmp_path / "other")
    topic = Topic(cluster, local_retention_bytes=-2)
    for _ in range(2):
        topic.write(300)
        topic.wait_uploaded()
    latest = [key for key in topic.objects(files) if offsets_of(key)[0] >= 300]
    move_to_a_copy_without(latest, cluster, files, other)
    topic.alter(local_retention_bytes=0)

    def local_starts():
        return [int(topic.local_files(broker)[0].stem) for broker in cluster.brokers]

    wait_for("local retention", lambda: min(local_starts()) > 0, 60)
    wait_renewed(other, 5)
    assert max(local_starts()) <= 300
    wait_finding(cluster, f"critical: the object store lacks uploads of events-0: .*{latest[0]}.*")
    topic.assert_readable()
    if remedy == "copy":
        for key in latest:
            other.put(key, files.get(key))
    else:
        vltava(cluster, "store", "fork")
    topic.wait_offloaded(0)
    wait_finding(cluster, "")
    topic.assert_readable()


@pytest.mark.long
def test_a_missing_upload_that_no_disk_has_is_named_and_stops_no_local_retention(start, files, tmp_path):
    """More partitions are affected than a broker lists again in one interval."""
    cluster, other = start(files), FileStore(tmp_path / "other")
    topic = Topic(cluster, partitions=20, local_retention_bytes=0)
    topic.write(1)
    topic.wait_offloaded(0)
    lost = topic.objects(files, ".log")
    move_to_a_copy_without(lost, cluster, files, other)
    wait_finding(cluster, "critical: the object store lacks uploads of events-0, .*")
    topic.write(1)
    topic.wait_offloaded(0)
    for key in lost[1:]:
        other.put(key, files.get(key))
    wait_finding(cluster, f"critical: the object store lacks uploads of events-0: the object {lost[0]} is missing")
    for deletion in topic.admin.delete_records([TopicPartition(topic.name, 0, 1)]).values():
        deletion.result(60)
    wait_finding(cluster, "")
    topic.assert_readable(1)


def test_an_internal_topic_cannot_be_tiered(start, files):
    cluster = start(files)
    Topic(cluster).producer(transactional_id="writer").init_transactions(60)
    with pytest.raises(KafkaException, match="internal topic"):
        alter(cluster, "topic", "__transaction_state", cleanup_policy="delete", remote_storage_enable="true")


@pytest.mark.long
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
        starts = [TopicPartition(topic.name, it, 1) for it in topic.partitions]
        for deletion in topic.admin.delete_records(starts).values():
            deletion.result(60)
        wait_for("the sweep", lambda: not first & set(files.objects()), 60)
        alter(new, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
        rows = json.loads(restored.result())
    assert {(row["start_offset"], row["end_offset"]) for row in rows} == {(0, 2), (1, 2)}
    topic.cluster = new
    topic.assert_readable(1)


def test_a_formerly_compacted_topic_returns_no_lone_empty_batch(start, files):
    cluster = start(files, **{"log.cleaner.backoff.ms": "100"})
    topic = Topic(cluster, remote_storage_enable="false", cleanup_policy="compact", segment_ms=1,
                  min_cleanable_dirty_ratio=0)
    # Compaction empties the first producer's batch, and keeps it for its sequence number.
    for key in ("same", "same", "other"):
        producer = topic.producer()
        producer.produce(topic.name, b"value", key)
        assert producer.flush(60) == 0

    def first_offset():
        return int.from_bytes(topic.fetch(0, max_bytes=1)[1][:8], "big")

    wait_for("compaction", lambda: first_offset() == 1, 60)
    topic.alter(remote_storage_enable="true", cleanup_policy="delete", local_retention_ms=1)
    topic.wait_offloaded(0)
    assert first_offset() == 1


@pytest.mark.long
def test_a_marker_lost_in_an_unclean_election_leaves_no_open_transaction(start, files):
    cluster = start(files, 3, **{"min.insync.replicas": "1"}, default_replication_factor="3")
    topic = Topic(cluster, unclean_leader_election_enable="true")
    leader = cluster.leader(topic.name)
    stale = cluster.others(leader)[0]
    plan = {"topic": topic.name, "partition": 0, "replicas": [leader.node_id, stale.node_id]}
    (cluster.directory / "plan.json").write_text(json.dumps({"version": 1, "partitions": [plan]}))
    vltava(cluster, "kafka-reassign-partitions", "--execute", "--reassignment-json-file",
           str(cluster.directory / "plan.json"))
    first, second = (topic.producer(transactional_id=name) for name in "ab")
    for producer in (first, second):
        producer.init_transactions(60)
        producer.begin_transaction()
    stale.stop()
    topic.write(1, producer=first)
    topic.write(1, producer=second)
    first.commit_transaction(60)
    wait_for("an upload that ends before the marker", lambda: topic.offset(LATEST_TIERED) == 0, 60)

    leader.kill()
    stale.start()
    wait_for("the unclean election", lambda: cluster.topic(topic.name).get(0, {}).get("leader") == stale.node_id, 90)
    leader.start()
    cluster.wait_in_sync(topic.name)
    stale.stop()
    del topic.written[0, 1]
    topic.write(1)
    topic.assert_readable(isolation_level="read_committed")


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 400])
def test_a_new_leader_sets_aside_the_records_that_contradict_uploaded_ones(start, files, count):
    cluster = start(files, 2, separate_controller=True, default_replication_factor="2")
    topic = Topic(cluster, unclean_leader_election_enable="true", min_insync_replicas=1, remote_storage_enable="false")
    first, second = cluster.brokers

    def replace(old, new):
        old.kill()
        new.start()
        wait_for("the unclean election", lambda: cluster.topic(topic.name).get(0, {}).get("leader") == new.node_id, 90)

    topic.write(1)
    second.stop()
    diverged = [topic.written.pop(at) for at in topic.write(count, size=20)]
    replace(first, second)
    topic.alter(remote_storage_enable="true")
    topic.write(300)
    topic.wait_uploaded()
    replace(second, first)
    topic.assert_readable()
    kept = set_aside(first)
    assert all(value in kept for value in diverged)


@pytest.mark.long
def test_an_unclean_election_abandons_no_uploaded_record(start, files):
    cluster = start(files, 2, separate_controller=True, default_replication_factor="2")
    topic = Topic(cluster, unclean_leader_election_enable="true", min_insync_replicas=1)
    first, second = cluster.brokers
    topic.write(3)
    second.stop()
    topic.write(3)
    topic.wait_uploaded()
    first.kill()
    second.start()
    wait_for("the unclean election", lambda: cluster.topic(topic.name).get(0, {}).get("leader") == second.node_id, 90)
    cluster.start().wait_in_sync(topic.name)
    topic.assert_readable()
    assert not list(first.data.glob("*-stray"))
