"""A cluster that starts from a backup or a clone of its disks costs neither cluster any record."""

import copy
import shutil
import time

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from tiering import Topic, alter, metric, offloaded, set_grace, spawn, wait_finding, wait_renewed

from harness import log_files
from harness.commands import vltava
from harness.object_store import FileStore
from harness.processes import REPLICATED, Cluster, replicated_on, wait_for
from harness.recovery import offline

MOVED = "no longer needs its former directories"
STOPPED = "critical: uploads have stopped, because a cluster from the same disks has written to cluster-.*"
COPIED = "warning: no objects are deleted, because a copied log directory or new broker addresses suggest a clone"


def directories(store):
    return {key.split("/")[0] for key in store.objects()}


def back_up(topic, start, resumes=True):
    """Returns a function that starts the backup at other ports, and returns its topic."""
    broker, clone = topic.cluster.broker(1), copy.copy(topic)
    clone.written = dict(topic.written)
    broker.pause()
    backup = shutil.copytree(broker.data, topic.cluster.directory / "backup")
    if resumes:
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


def wait_logged(topic, message):
    wait_for(message, lambda: message in topic.cluster.broker(1).log_text(), 60)


def delete_records(topic, offset):
    for deletion in topic.admin.delete_records([TopicPartition(topic.name, 0, offset)]).values():
        deletion.result(60)


def fork(topic):
    wait_for("the stop", lambda: metric(topic.cluster.broker(1), "vltava_remote_second_writer") == 1, 60)
    vltava(topic.cluster, "store", "fork")
    return topic


def forget_marks(store):
    """Leaves the claims as release 0.1.2 did."""
    for key in store.objects():
        if "/claims/address-" in key or "/claims/disk-" in key:
            store.delete(key)


def refusal(topic, line):
    process = spawn(topic.cluster, line)
    _, messages = process.communicate(timeout=60)
    assert process.returncode == 1
    return messages


@pytest.mark.long
def test_a_clone_stops_until_it_forks_from_the_running_original(start, store):
    original = offloaded(start(store))
    start_clone = back_up(original, start)
    wait_renewed(store)
    uploaded = original.objects(store)
    clone = start_clone(store)
    wait_finding(clone.cluster, STOPPED)
    assert [metric(it.cluster.broker(1), "vltava_remote_second_writer") for it in (original, clone)] == [0, 1]
    clone.write(10)
    wait_renewed(store, 5)
    assert original.objects(store) == uploaded and clone.local_bytes(clone.cluster.broker(1)) > 0
    alter(clone.cluster, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1)
    wait_finding(fork(clone).cluster, "warning: history is still in cluster-.* has forked")
    assert metric(clone.cluster.broker(1), "vltava_remote_former_directories") == 1
    wait_finding(original.cluster, "warning: no objects are deleted while .*")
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


@pytest.mark.long
def test_a_clone_waits_for_an_original_that_has_not_renewed_its_claim_yet(start, files):
    original = offloaded(start(files))
    start_clone, uploaded = back_up(original, start, resumes=False), original.objects(files)
    clone = start_clone(files, remote_log_manager_task_interval_ms=10_000)
    clone.admin.delete_topics([clone.name])[clone.name].result(60)
    original.cluster.broker(1).resume()
    wait_finding(clone.cluster, STOPPED)
    assert original.objects(files) == uploaded
    assert metric(original.cluster.broker(1), "vltava_remote_second_writer") == 0


@pytest.mark.long
def test_a_cluster_from_a_backup_can_restore_the_later_uploads(start, files):
    original = offloaded(start(files))
    start_backup = back_up(original, start)
    original.write(1)
    original.wait_uploaded()
    wait_renewed(files)
    original.cluster.destroy()
    before = {key: files.get(key) for key in files.objects()}

    topic = start_backup(files)
    assert "--discard-uploads" in refusal(topic, "store adopt")
    wait_logged(fork(topic), MOVED)
    topic.assert_readable()
    vltava(topic.cluster, "topics", "delete", topic.name)
    vltava(topic.cluster, "restore", "--timeout", "60")
    topic.written = original.written
    topic.assert_readable()
    assert {key: files.get(key) for key in before} == before


@pytest.mark.long
def test_a_recovered_quorum_deletes_no_upload_that_its_log_lacks(start, files):
    """The surviving log has the newest claim in the store, so only the recovery can make the cluster stop."""
    topic = offloaded(start(files))
    broker = topic.cluster.broker(1)
    broker.pause()
    surviving = shutil.copytree(broker.data / "__cluster_metadata-0", topic.cluster.directory / "surviving")
    claims = {key for key in files.objects() if "/claims/" in key}
    broker.resume()
    topic.write(10)
    topic.wait_offloaded(0)
    broker.kill()
    for key in [key for key in files.objects() if "/claims/" in key]:
        files.delete(key)
    for key in claims:
        files.put(key, b"")

    offline(broker, "recover", "--from", str(surviving))
    topic.cluster.start()
    wait_logged(fork(topic), MOVED)
    vltava(topic.cluster, "topics", "delete", topic.name)
    vltava(topic.cluster, "restore", "--timeout", "60")
    topic.assert_readable()


@pytest.mark.long
def test_an_original_adopts_its_directory_from_a_clone_that_ran_meanwhile(start, files):
    """The clone uploads other records at the next offsets, and then deletes the topic."""
    original = offloaded(start(files))
    start_clone = back_up(original, start, resumes=False)
    original.cluster.destroy()
    clone = start_clone(files, vltava_remote_storage_deletion_grace_ms=3_600_000)
    clone.write(20)
    clone.wait_uploaded()
    vltava(clone.cluster, "topics", "delete", clone.name)
    wait_for("the notice", lambda: any(key.endswith("-0/deletion.json") for key in files.objects()), 60)
    original.cluster.start()
    wait_finding(original.cluster, STOPPED)
    wait_finding(clone.cluster, f"warning: no objects are deleted while .*\n{COPIED}")
    set_grace(clone.cluster, 0)
    wait_renewed(files, 6)
    original.assert_readable()

    clone.cluster.destroy()
    assert "--discard-uploads" in refusal(original, "store adopt")
    set_grace(original.cluster, 3_600_000)
    vltava(original.cluster, "store", "adopt", "--discard-uploads")
    wait_finding(original.cluster, "")
    original.write(1)
    original.wait_offloaded(0)
    restored = copy.copy(original)
    restored.cluster = start(files)
    vltava(restored.cluster, "restore", "--timeout", "60")
    restored.assert_readable()
    original.assert_readable()


@pytest.mark.parametrize("kind", [
    "snapshot", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("files", "move", "unmarked")),
])
def test_a_copy_of_a_stopped_cluster_deletes_nothing_until_it_adopts(start, files, kind):
    """The grace period ends before the original returns. Copied files keep the address, and a snapshot does not."""
    original = offloaded(start(files))
    start_clone, uploaded = back_up(original, start, resumes=False), original.objects(files)
    original.cluster.destroy()
    broker, settings = original.cluster.broker(1), {"vltava_remote_storage_deletion_grace_ms": 0}
    if kind == "unmarked":
        forget_marks(files)
    if kind == "files":
        clone, saved = original, broker.data.rename(broker.directory / "saved")
        shutil.copytree(saved, broker.data)
        set_grace(clone.cluster.start(), 0)
    else:
        # A renamed directory keeps its creation time, as a snapshot does.
        backup = original.cluster.directory / "backup"
        saved = backup.rename(broker.directory / "saved")
        broker.data.rename(backup)
        clone = start_clone(FileStore(broker.directory / "mistyped") if kind == "unmarked" else files, **settings)
    if kind == "unmarked":
        clone.cluster.stop()
        clone.cluster.broker(1).settings |= files.settings
        clone.cluster.start()
    vltava(clone.cluster, "topics", "delete", clone.name)
    wait_for("the notice", lambda: any(key.endswith("-0/deletion.json") for key in files.objects()), 60)
    wait_renewed(files, 8)
    assert original.objects(files) == uploaded
    wait_finding(clone.cluster, COPIED)
    if kind == "move":
        vltava(clone.cluster, "store", "adopt")
        wait_for("the sweep", lambda: not original.objects(files), 60)
        wait_finding(clone.cluster, "")
    else:
        clone.cluster.destroy()
        shutil.rmtree(broker.data, ignore_errors=True)
        saved.rename(broker.data)
        original.cluster.start()
        original.assert_readable()


@pytest.mark.long
def test_a_rolling_change_of_addresses_does_not_suspend_deletions(start, files):
    topic = offloaded(start(files, 3, remote_log_manager_task_interval_ms=3000, **REPLICATED))
    for broker in topic.cluster.brokers:
        broker.stop()
        broker.settings["advertised.listeners"] = f"PLAINTEXT://localhost:{broker.port}"
        topic.cluster.start().wait_in_sync(topic.name)
    vltava(topic.cluster, "topics", "delete", topic.name)
    wait_for("the sweep", lambda: not topic.objects(files), 60)
    wait_finding(topic.cluster, "")
    assert sum("/address-" in key for key in files.objects()) == 3


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_a_restarted_broker_does_not_wait_for_the_next_renewal(start, files, brokers):
    cluster = start(files, brokers, remote_log_manager_task_interval_ms=30_000, **replicated_on(brokers))

    def wait_writing(broker, count):
        wait_for("the claim", lambda: broker.log_text().count("using the object store") == count, 20)

    for broker in cluster.brokers:
        wait_writing(broker, 1)
        broker.kill()
        cluster.start()
        wait_writing(broker, 2)


@pytest.mark.long
def test_a_broker_that_keeps_restarting_leaves_the_sweeps_to_a_peer(start, files):
    """Each broker takes its turn, so that one of them is the holder."""
    cluster = start(files, 3, remote_log_manager_task_interval_ms=3000, **REPLICATED)
    for broker in cluster.brokers:
        topic = offloaded(cluster)
        cluster.wait_in_sync(topic.name)
        vltava(cluster, "topics", "delete", topic.name)

        def is_swept(broker=broker, topic=topic):
            broker.stop()
            cluster.start()
            return not topic.objects(files)

        wait_for("the sweep", is_swept, 60, 0.5)


@pytest.mark.long
def test_a_backup_uploads_its_local_records_again_and_names_the_rest(start, files):
    """The topic was deleted by mistake."""
    original = offloaded(start(files))
    original.alter(local_retention_bytes=-2)
    original.write(300)
    original.wait_uploaded()
    start_backup = back_up(original, start)
    vltava(original.cluster, "topics", "delete", original.name)
    wait_for("the sweep", lambda: not original.objects(files))
    wait_renewed(files)

    topic = start_backup(files, remote_log_manager_copy_max_bytes_per_second=1)
    assert "is missing" in refusal(topic, "store adopt --discard-uploads")
    fork(topic)
    topic.alter(local_retention_bytes=0)
    time.sleep(1)
    alter(topic.cluster, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
    wait_finding(topic.cluster, "warning: history is still in .*\nwarning: cannot copy events-0 below offset 300: .*")
    topic.wait_offloaded(0)
    topic.assert_readable(300)
    delete_records(topic, 300)
    wait_finding(topic.cluster, "")
    wait_for("the release", lambda: not any("/hold-" in key for key in files.objects()), 60)


@pytest.mark.long
def test_a_restore_from_an_unfinished_move_names_the_former_directory(start, files):
    original = offloaded(start(files))
    start_backup, (former,) = back_up(original, start), directories(files)
    wait_renewed(files)
    fork(start_backup(files, remote_log_manager_copy_max_bytes_per_second=1))
    document = wait_for("the catalog", lambda: [it for it in files.objects() if "/topic-" in it and former not in it])
    _, messages = spawn(start(files), f"restore --dry-run --from {document[0].split('/')[0]}").communicate()
    assert f"--from {former}" in messages


@pytest.mark.long
def test_the_gap_in_a_backup_with_older_metadata_is_named(start, files):
    original = offloaded(start(files))
    start_backup, broker = back_up(original, start), original.cluster.broker(1)
    original.write(100)
    original.wait_offloaded(0)
    wait_renewed(files)
    broker.kill()
    log = log_files.partition_directory(broker, original.name, 0)
    saved = original.cluster.directory / "backup" / log.relative_to(broker.data)
    shutil.rmtree(saved)
    log.rename(saved)
    topic = start_backup(files)
    vltava(topic.cluster, "store", "fork")
    for _ in range(2):
        wait_finding(topic.cluster, "critical: consumers skip records of events-0: offsets 300-399 are in neither tier")
        topic.write(1)
        topic.wait_uploaded()


@pytest.mark.long
def test_a_new_replica_does_not_skip_unmoved_records(start, files):
    cluster = start(files, 3, separate_controller=True, follower_fetch_last_tiered_offset_enable="true", **REPLICATED)
    topic = Topic(cluster, local_retention_bytes=-2)
    topic.write(500)
    topic.wait_uploaded()
    cluster.destroy()
    files.put(f"{topic.directory(files)}/claims/{10**9:020}-{0:016}", b"")
    for broker in cluster.brokers:
        broker.settings["remote.log.manager.copy.max.bytes.per.second"] = "1"
    cluster.start().wait_in_sync(topic.name)
    wait_finding(fork(topic).cluster, "warning: history is still in .*")
    follower = cluster.others(cluster.leader(topic.name))[0]
    follower.kill()
    follower.wipe()
    cluster.start().wait_in_sync(topic.name)
    wait_for("all records", lambda: topic.local_bytes(follower) > 5_000_000)
