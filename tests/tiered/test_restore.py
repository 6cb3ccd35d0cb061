"""`vltava restore` rebuilds topics and groups from the object store alone."""

import copy
import json
import re
import subprocess
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from tiering import EARLIEST, LATEST, Topic, alter, assert_same, offsets_of

from harness.commands import vltava
from harness.processes import REPLICATED, binary, wait_for
from harness.secure import SecureCluster

NOT_LEADER_OR_FOLLOWER = 6


def command(cluster, *arguments, timeout=60):
    return [binary(), "restore", "-b", cluster.bootstrap, "--output", "json", f"--timeout={timeout}", *arguments]


def restore(cluster, *arguments, code=0):
    """The rows and the messages."""
    done = subprocess.run(command(cluster, *arguments), capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout or "[]"), done.stderr


def ranges(rows):
    return [(row["start_offset"], row["end_offset"], row["result"]) for row in rows]


def moved(topic, cluster):
    """The same topic, as it is expected in another cluster."""
    topic = copy.copy(topic)
    topic.cluster, topic.written = cluster, dict(topic.written)
    topic.admin = AdminClient(topic.client_settings())
    return topic


def wait_saved(store, kind, condition):
    def is_saved():
        try:
            return any(condition(json.loads(store.get(key))["content"])
                       for key in store.objects() if f"/{kind}-" in key and key.endswith(".json"))
        except (AssertionError, FileNotFoundError):  # A newer version has replaced it.
            return False

    wait_for(f"the document of the {kind}", is_saved, 60, 0.1)


def lose(cluster):
    for broker in cluster.running():
        broker.kill()
        broker.wipe()


def commit(topic, group, *offsets):
    with closing(Consumer(topic.client_settings(group_id=group))) as consumer:
        positions = [TopicPartition(topic.name, *at, metadata="é") for at in enumerate(offsets)]
        consumer.commit(offsets=positions, asynchronous=False)


def committed(topic, group):
    with closing(Consumer(topic.client_settings(group_id=group))) as consumer:
        found = consumer.committed([TopicPartition(topic.name, partition) for partition in topic.partitions], 60)
    return [(position.offset, position.metadata) for position in found]


def own_configs(topic):
    resource = ConfigResource("topic", topic.name)
    entries = topic.admin.describe_configs([resource])[resource].result(60)
    return {name: entry.value for name, entry in entries.items() if entry.source == 1}


@pytest.mark.long
def test_every_uploaded_record_returns_after_all_disks_are_lost(start, s3):
    s3.put("unrelated", b"x")  # A new server can delay a write by seconds, and then apply it after its retry.
    old = start(s3, 3, log_retention_ms="-1", **REPLICATED)
    topic = Topic(old, partitions=2, max_message_bytes=500_000)
    topic.write(150, timestamp=lambda index: 1000 + index)
    old.leader(topic.name).stop()
    topic.write(150, timestamp=lambda index: 2000 + index)
    topic.wait_uploaded()
    commit(topic, "billing", 120, 350)
    wait_saved(s3, "groups", lambda groups: groups[0]["id"] == "billing")
    configs = own_configs(topic)
    lose(old)
    before = {key: s3.get(key) for key in s3.objects()}

    new = start(s3, 3, **REPLICATED)
    assert ranges(restore(new, "--dry-run")[0]) == [(0, 300, "planned")] * 2
    assert topic.name not in vltava(new, "topics", "list")
    alter(new, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1)
    alter(new, "broker", "2", remote_log_manager_copy_max_bytes_per_second=1)
    alter(new, "broker", "3", remote_log_manager_copy_max_bytes_per_second=1)
    topic = moved(topic, new)
    with subprocess.Popen(command(new)) as interrupted:
        try:
            wait_for("the first copy", lambda: set(topic.objects(s3, ".json", "0")) - before.keys(), 60)
        finally:
            interrupted.kill()
    new.wait_in_sync(topic.name)
    assert topic.fetch(0)[0] == topic.list_offset(LATEST)[0] == NOT_LEADER_OR_FOLLOWER
    leader = new.leader(topic.name)
    leader.kill()
    leader.start()
    new.wait_ready()

    def unthrottle():
        for broker in "123":
            alter(new, "broker", broker, remote_log_manager_copy_max_bytes_per_second=1 << 40)

    assert topic.write(1, meanwhile=unthrottle).keys() == {(0, 300), (1, 300)}
    rows, messages = restore(new)
    assert ranges(rows) == [(0, 300, "restored")] * 2
    assert {row["latest_time"] for row in rows} == {"1970-01-01T00:00:02.149Z"}
    assert "group billing: 2 position(s) restored" in messages
    assert committed(topic, "billing") == [(120, "é"), (300, "é")]
    assert own_configs(topic) == configs | {"retention.ms": "-1"}
    commit(topic, "billing", 7, 8)
    assert restore(new)[0] == rows
    assert committed(topic, "billing") == [(7, "é"), (8, "é")]

    assert {key: s3.get(key) for key in before} == before
    for key in before:
        s3.delete(key)
    new.wait_in_sync(topic.name)
    new.leader(topic.name).stop()
    topic.write(1)
    topic.assert_readable()
    assert_same(topic.java(), topic.written)
    assert topic.offset(2010) == 160


@pytest.mark.long
def test_deleted_and_aborted_records_stay_hidden_and_queues_keep_their_place(start, s3):
    old = start(s3)
    topic, empty, deleted = Topic(old), Topic(old, "e" * 240), Topic(old, "deleted")
    deleted.write(1)
    deleted.wait_uploaded()
    vltava(old, "topics", "delete", "deleted")
    visible = topic.write(10, 10)
    producer = topic.producer(transactional_id="writer")
    producer.init_transactions(60)
    producer.begin_transaction()
    topic.write(5, 10, producer)
    producer.abort_transaction(60)
    producer.begin_transaction()
    visible |= topic.write(5, 10, producer)
    producer.commit_transaction(60)
    wait_saved(s3, "topic", lambda document: document["end_offsets"] == [22])
    for deletion in topic.admin.delete_records([TopicPartition(topic.name, 0, 3)]).values():
        deletion.result(60)
    vltava(old, "queues", "create", "jobs", "--topic", topic.name)
    vltava(old, "queues", "reset", "jobs", "--to", "6", "--execute")
    wait_saved(s3, "topic", lambda document: document["start_offsets"] == [3])
    wait_saved(s3, "groups", lambda groups: groups[0]["positions"][0]["offset"] == 6)
    wait_for("the sweeper", lambda: not any("/deleted-" in key for key in s3.objects()))
    wait_for("one document for each topic", lambda: sum("/topic-" in key for key in s3.objects()) == 2)

    new = start(s3)
    rows, _ = restore(new, "--leave-behind", "topics,group-configs")
    assert [row["topic"] for row in rows] == [empty.name, topic.name]
    assert ranges(rows) == [(0, 0, "restored"), (3, 22, "restored")]
    new.broker(1).kill()
    new.start()
    restored = moved(topic, new)
    assert restored.offset(EARLIEST) == restored.offset(0) == 3
    assert_same(restored.read(isolation_level="read_committed"),
                {at: value for at, value in visible.items() if at[1] >= 3})
    assert json.loads(vltava(new, "queues", "describe", "jobs", "--output", "json"))[0]["start_offset"] == 6
    assert moved(empty, new).write(1).keys() == {(0, 0)}
    topic.assert_readable(3, isolation_level="read_uncommitted")


@pytest.mark.long
def test_damage_stops_a_partition_until_it_is_repaired_or_skipped(start, files):
    old = start(files)
    topic = Topic(old, partitions=4)
    topic.write(250)
    wait_saved(files, "topic", lambda document: document["end_offsets"] == [250] * 4)
    lose(old)
    repaired, corrupt, first, last = (topic.objects(files, ".log", str(partition))[index]
                                      for partition, index in enumerate([1, 1, 0, -1]))
    intact = files.get(repaired)
    files.put(repaired, intact[:-1])
    files.put(corrupt, b"\1" + files.get(corrupt)[1:])
    files.delete(first)
    files.delete(last.removesuffix(".log") + ".json")
    lost = [range(0), *(range(*offsets_of(key)) for key in (corrupt, first, last))]
    named = [f"offsets {offsets.start}-{offsets.stop - 1}" for offsets in lost]

    new = start(files)
    topic = moved(topic, new)
    rows, _ = restore(new, "--dry-run", code=1)
    assert [row["result"] for row in rows[2:]] == [f"planned without {name}" for name in named[2:]]
    rows, messages = restore(new, code=1)
    for row, cause in zip(rows, [repaired, corrupt, *named[2:]], strict=True):
        assert row["result"].startswith("stopped") and cause in row["result"]
    assert "--skip-damaged" in messages and topic.fetch(0)[0] == NOT_LEADER_OR_FOLLOWER
    files.put(repaired, intact)
    assert [row["result"] == "restored" for row in restore(new, code=1)[0]] == [True, False, False, False]
    rows, _ = restore(new, "--skip-damaged", code=1)
    assert [row["result"] for row in rows[1:]] == [f"restored without {name}" for name in named[1:]]
    assert_same(topic.read(), {at: value for at, value in topic.written.items() if at[1] not in lost[at[0]]})


@pytest.mark.long
def test_mistakes_are_named_and_change_nothing(start, files):
    assert "remote.log.storage.system.enable" in restore(start(None), code=1)[1]
    old = start(files)
    topic = Topic(old, retention_ms=-1)
    topic.write(3, timestamp=lambda _: 1000)
    topic.wait_uploaded()
    directory = files.objects()[0].split("/")[0]
    assert "no topic of another cluster" in restore(old, code=1)[1]

    second = start(files)
    for arguments, message in {
        "--topics events,typo": "matches typo",
        "--from elsewhere": directory,
        "--replication-factor 2": "Start more brokers",
        "--config retention.ms=-5": "retention.ms",
        "--config remote.storage.enable=false": "needs remote.storage.enable=true",
    }.items():
        assert message in restore(second, *arguments.split(), code=1)[1]
    assert "deletes its oldest records" in restore(second, "--dry-run", "--config", "retention.ms=60000")[1]
    refusal = restore(second, "--config", "retention.ms=60000", code=1)[1]
    assert "deletes its oldest records" in refusal and "--allow-destructive" in refusal
    assert "lower than at the source" in restore(second, "--config", "retention.bytes=2000000", code=1)[1]
    assert not second.topic(topic.name)
    restore(second, "--config", "retention.ms=60000", "--allow-destructive")
    vltava(second, "topics", "delete", topic.name)
    other = Topic(second)
    other.write(1)
    other.wait_uploaded()
    assert "already exists" in restore(second, code=1)[1]
    other.assert_readable()

    third = start(files)
    assert restore(third, code=1)[1].count("(cluster id") == 2
    assert ranges(restore(third, "--from", directory, "--topics", "ev.*")[0]) == [(0, 3, "restored")]


def test_a_restore_needs_alter_on_the_cluster(start, files, tmp_path):
    cluster = start(files, kind=SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True)
    admin, bob = (("--command-config", cluster.access(user).write(tmp_path / user)) for user in ("admin", "bob"))
    for operation, name in (("describe-configs", "DescribeConfigs"), ("alter", "Alter")):
        assert f"bob needs {name} on the cluster" in restore(cluster, *bob, code=1)[1]
        vltava(cluster, "acls", "allow", "bob", operation, "--cluster", *admin)
    assert "no topic of another cluster" in restore(cluster, *bob, code=1)[1]


@pytest.mark.long
def test_many_partitions_return_through_an_outage_and_a_second_loss(start, s3):
    old = start(s3, 3, **REPLICATED)
    topic = Topic(old, partitions=100)
    topic.write(5, 1000)
    commit(topic, "billing", *[2] * 100)
    topic.wait_uploaded()
    wait_saved(s3, "groups", bool)
    lose(old)
    first = s3.objects()

    second = start(s3, remote_log_manager_copy_max_bytes_per_second="1")
    arguments = command(second, "--replication-factor", "1", timeout=20)
    with subprocess.Popen(arguments, stderr=subprocess.PIPE, text=True) as waiting:
        try:
            next(line for line in waiting.stderr if "offsets restored" in line)
            with s3.server.hung():
                assert waiting.wait(120) == 1
        finally:
            waiting.kill()
        assert re.search("run the command again to continue: .*cannot reach", waiting.stderr.read())
    alter(second, "broker", "1", remote_log_manager_copy_max_bytes_per_second=1 << 40)
    assert ranges(restore(second)[0]) == [(0, 5, "restored")] * 100
    for key in first:
        s3.delete(key)
    topic = moved(topic, second)
    topic.write(1, 1000)
    topic.wait_uploaded()
    wait_saved(s3, "groups", bool)
    lose(second)

    topic = moved(topic, start(s3))
    assert ranges(restore(topic.cluster)[0]) == [(0, 6, "restored")] * 100
    topic.assert_readable()
    assert committed(topic, "billing") == [(2, "é")] * 100
