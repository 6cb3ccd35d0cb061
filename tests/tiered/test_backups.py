"""A cluster that starts from a backup or a clone of its disks changes nothing in the original's directory."""

import copy
import shutil

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from tiering import Topic, alter, metric, offsets_of, vltava, wait_finding

from harness.processes import Cluster, wait_for

MOVED = "no longer needs its former directories"


def directories(store):
    return {key.split("/")[0] for key in store.objects()}


def renewals(store):
    return max(int(key.split("/")[2][:20]) for key in store.objects() if "/claims/" in key)


def offloaded(cluster):
    topic = Topic(cluster, local_retention_bytes=0)
    topic.write(300)
    topic.wait_offloaded(0)
    return topic


def back_up(topic, start):
    """Returns a function that starts the backup at other ports, and returns its topic."""
    broker, clone = topic.cluster.broker(1), copy.copy(topic)
    clone.written = dict(topic.written)
    broker.pause()
    backup = shutil.copytree(broker.data, topic.cluster.directory / "backup")
    broker.resume()

    def with_backup(*arguments, **settings):
        cluster = Cluster(*arguments, **settings)
        shutil.move(backup, cluster.broker(1).data)
        return cluster

    def start_backup(store, **settings):
        clone.cluster = start(store, kind=with_backup, **settings)
        clone.admin = AdminClient(clone.client_settings())
        return clone

    return start_backup


def wait_renewed(store):
    before = renewals(store)
    wait_for("new claims", lambda: renewals(store) > before + 1, 60)


def wait_logged(topic, message):
    wait_for(message, lambda: message in topic.cluster.broker(1).log_text(), 60)


def delete_records(topic, offset):
    for deletion in topic.admin.delete_records([TopicPartition(topic.name, 0, offset)]).values():
        deletion.result(60)


def test_a_clone_becomes_independent_of_the_running_original(start, store):
    original = offloaded(start(store))
    start_clone = back_up(original, start)
    wait_renewed(store)
    clone = start_clone(store, remote_log_manager_copy_max_bytes_per_second=1)
    wait_finding(clone.cluster, "warning: history is still in cluster-.* has claimed")
    assert metric(clone.cluster.broker(1), "vltava_remote_former_directories") == 1
    clone.assert_readable()
    delete_records(clone, 150)
    alter(clone.cluster, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
    clone.cluster.destroy()
    clone.cluster.start()
    for topic in (original, clone):
        topic.write(10)
        topic.wait_offloaded(0)
        wait_finding(topic.cluster, "")
    original.assert_readable()
    assert len(directories(store)) == 2

    original.admin.delete_topics([original.name])[original.name].result(60)
    wait_for("the sweep", lambda: len({key.split("/")[0] for key in clone.objects(store)}) == 1, 60)
    clone.assert_readable(150)


def test_a_clone_waits_for_an_original_that_has_not_renewed_its_claim_yet(start, files):
    original = offloaded(start(files))
    start_clone, uploaded = back_up(original, start), original.objects(files)
    original.cluster.broker(1).pause()
    clone = start_clone(files, remote_log_manager_task_interval_ms=10_000)
    clone.admin.delete_topics([clone.name])[clone.name].result(60)
    original.cluster.broker(1).resume()
    wait_logged(clone, "has a newer claim")
    assert original.objects(files) == uploaded
    assert "has a newer claim" not in original.cluster.broker(1).log_text()


def test_a_cluster_from_a_backup_can_restore_the_later_uploads(start, files):
    original = offloaded(start(files))
    start_backup = back_up(original, start)
    original.write(1)
    original.wait_uploaded()
    wait_renewed(files)
    original.cluster.destroy()
    before = {key: files.get(key) for key in files.objects()}

    topic = start_backup(files)
    wait_logged(topic, MOVED)
    topic.assert_readable()
    vltava(topic.cluster, "topics", "delete", topic.name)
    vltava(topic.cluster, "restore", "--timeout", "60")
    topic.written = original.written
    topic.assert_readable()
    assert {key: files.get(key) for key in before} == before


def test_a_segment_that_the_original_has_deleted_is_named(start, files):
    original = offloaded(start(files))
    start_backup, first = back_up(original, start), original.objects(files)[0]
    _, end = offsets_of(first)
    delete_records(original, end)
    wait_for("the sweep", lambda: first not in files.objects())
    wait_renewed(files)

    topic = start_backup(files)
    wait_finding(topic.cluster, f"warning: history is still in .* cannot copy 1 segment.*{first} is missing")
    topic.assert_readable(end)
    delete_records(topic, end)
    wait_finding(topic.cluster, "")
