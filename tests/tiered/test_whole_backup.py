"""`vltava.backup.enable` keeps the whole cluster in the object store, and `vltava restore` rebuilds it."""

import json
import re
import shutil
import subprocess
import threading
import time
from collections import Counter
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from test_restore import commit, committed, lose, moved, own_configs, restore
from tiering import EARLIEST, LATEST, Topic, assert_same, findings, metric, rows, spawn, wait_finding

from harness import wire
from harness.commands import run_vltava, vltava
from harness.processes import REPLICATED, UNSET_REPLICATION, binary, free_ports, replicated_on, wait_for
from harness.secure import SecureCluster, password
from harness.topics import consume, deliver, produce

BACKUP = {
    "vltava_backup_enable": "true",
    "vltava_backup_interval_ms": "300",
    "vltava_backup_max_pause_ms": "10000",
    "vltava_remote_storage_deletion_grace_ms": "3600000",
}
UNTIERED = {"remote_storage_enable": "false", "local_retention_bytes": -2}


def points(store, kind="whole"):
    return sorted(int(time) for key in store.objects() for time in re.findall(rf"/points/(\d+)-{kind}\.json$", key))


def wait_point(store):
    """Until a point has everything that happened before the call. Returns its time."""
    now = time.time() * 1000
    return wait_for("a backup point", lambda: max((it for it in points(store) if it > now), default=None), 90)


def after_point(store):
    """A time for `--at` whose point has everything that happened before the call."""
    wait_point(store)
    return datetime.now(UTC).isoformat()


def registry():
    return {"vltava_schema_registry_listener": f"127.0.0.1:{free_ports(1)[0]}"}


def register(cluster, directory, *fields):
    schema = {"type": "record", "name": "Payment", "fields": [{"name": name, "type": "long"} for name in fields]}
    (directory / "payment.avsc").write_text(json.dumps(schema))
    vltava(cluster, "schemas", "register", "payments-value", str(directory / "payment.avsc"))


def consumed(cluster, topic, *arguments):
    return [json.loads(line) for line in vltava(cluster, "consume", topic, "-o", "json", *arguments).splitlines()]


def values(cluster, topic, *arguments):
    return [record["value"] for record in consumed(cluster, topic, *arguments)]


def set_default(cluster, setting):
    vltava(cluster, "kafka-configs", "--entity-type=brokers", "--entity-default", "--alter", "--add-config", setting)


def reject(cluster, count):
    vltava(
        cluster,
        "kafka-console-share-consumer",
        "--topic",
        "jobs",
        "--group",
        "workers",
        "--reject",
        "--max-messages",
        count,
    )


def test_topics_schemas_groups_and_queues_return(start, files, tmp_path):
    old = start(files, **BACKUP, **registry())
    plain, tiered = Topic(old, "plain", 2, **UNTIERED), Topic(old, "tiered", local_retention_bytes=0)
    emptied = Topic(old, "emptied", **UNTIERED)
    for topic in (plain, tiered, emptied):
        topic.write(20, 100)
    tiered.wait_offloaded(0)
    tiered.alter(remote_log_copy_disable="true", local_retention_bytes=-2)
    tiered.write(5, 100)
    for topic, offset in ((plain, 7), (emptied, 20)):
        (deleted,) = topic.admin.delete_records([TopicPartition(topic.name, 0, offset)]).values()
        deleted.result(30)
        topic.written = {at: value for at, value in topic.written.items() if at[0] or at[1] >= offset}
    commit(plain, "billing", 9, 20)
    vltava(old, "topics", "create", "payments")
    register(old, tmp_path, "account", "cents")
    vltava(old, "produce", "payments", '{"account":7,"cents":125000}', "--schema")
    vltava(old, "topics", "create", "jobs")
    vltava(old, "queues", "create", "workers", "--topic", "jobs")
    vltava(old, "produce", "jobs", "failed")
    reject(old, "1")
    wait_for("the dead letter", lambda: values(old, "dlq.workers"))
    vltava(old, "queues", "redrive", "workers")
    vltava(old, "produce", "jobs", "waiting")
    point = wait_point(files) / 1000
    wait_for("a timely backup", lambda: metric(old.brokers[0], "vltava_backup_overdue") == 0)
    wait_for("the age", lambda: metric(old.brokers[0], "vltava_backup_age_seconds") <= time.time() - point)
    assert not findings(old)
    configs = own_configs(plain)
    lose(old)

    new = start(files, **registry())
    for _ in range(2):
        assert {row["result"] for row in restore(new)[0]} == {"restored"}
    plain, tiered, emptied = (moved(topic, new) for topic in (plain, tiered, emptied))
    assert [(topic.offset(EARLIEST), topic.offset(LATEST)) for topic in (plain, tiered, emptied)] == [
        (7, 20),
        (0, 25),
        (20, 20),
    ]
    for topic in (plain, tiered, emptied):
        topic.write(1, 100)
        topic.assert_readable()
    assert own_configs(plain) == configs and committed(plain, "billing") == [(9, "é"), (20, "é")]
    register(new, tmp_path, "cents", "account")
    vltava(new, "produce", "payments", '{"account":1,"cents":2}', "--schema")
    assert values(new, "payments") == [{"account": 7, "cents": 125000}, {"account": 1, "cents": 2}]
    assert [row["id"] for row in rows(new, "schemas list")] == [10_002]
    vltava(new, "queues", "redrive", "workers")
    assert values(new, "jobs", "--read-committed") == ["failed", "failed", "waiting"]
    assert sorted(values(new, "jobs", "--queue", "workers", "--max", "2")) == ["failed", "waiting"]


@contextmanager
def pipeline(cluster, name):
    """Each transaction copies the next record of `input` to all partitions of two topics. Every fourth one aborts."""
    # librdkafka waits for a paused broker's answer even after another has become the leader.
    stop, settings = (
        threading.Event(),
        {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "socket.timeout.ms": 15_000},
    )
    producer, consumer = Producer(settings | {"transactional.id": name}), Consumer(settings | {"group.id": name})
    producer.init_transactions(60)
    done = []

    def run():
        attempt = 0
        while not stop.is_set():
            attempt += 1
            producer.begin_transaction()
            for topic in ("plain", "tiered"):
                for partition in range(3):
                    producer.produce(topic, f"{name} {len(done)}".encode(), partition=partition)
            position = [TopicPartition("input", 0, len(done) + 1)]
            producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata(), 60)
            producer.flush(60)
            if attempt % 4:
                producer.commit_transaction(60)
                done.append(attempt)
            else:
                producer.abort_transaction(60)

    def run_until_the_cluster_ends():
        try:
            run()
        except KafkaException:
            assert stop.is_set()

    thread = threading.Thread(target=run_until_the_cluster_ends, daemon=True)
    thread.start()
    try:
        yield done
    finally:
        stop.set()
        thread.join(240)
        assert not thread.is_alive(), "a call of librdkafka has outlasted its timeout"
        consumer.close()


@pytest.mark.parametrize("brokers, checked", [(1, 1), pytest.param(3, 6, marks=pytest.mark.long)])
def test_each_point_has_whole_transactions_and_their_offsets(start, files, brokers, checked):
    old, names = start(files, brokers, **BACKUP, **replicated_on(brokers)), ["a", "b", "c"]
    source, topics = Topic(old, "input", **UNTIERED), [Topic(old, "plain", 3, **UNTIERED), Topic(old, "tiered", 3)]
    source.write(20_000, 1)
    with pipeline(old, "a") as a, pipeline(old, "b") as b, pipeline(old, "c") as c:
        wait_for("transactions", lambda: min(map(len, (a, b, c))) > 5, 60)
        times = [after_point(files) for _ in range(checked)]
    lose(old)
    (directory,) = {key.split("/")[0] for key in files.objects() if "/points/" in key}
    for at in times:
        new = start(files)
        restore(new, "--from", directory, "--replication-factor=1", "--at", at)
        expected = [
            f"{name} {index}".encode() for name in names for index in range(committed(moved(source, new), name)[0][0])
        ]
        assert len(expected) > 15
        for topic in (moved(topic, new) for topic in topics):
            found = topic.read(isolation_level="read_committed")
            assert Counter(found.values()) == dict.fromkeys(expected, 3)
            added = topic.write(1, 10)
            assert topic.read(isolation_level="read_committed") == found | added, "a transaction is still open"
        lose(new)


@pytest.mark.long
def test_compacted_table_returns_without_its_deleted_keys(start, files):
    old = start(files, **BACKUP, log_cleaner_backoff_ms="100")
    table = Topic(
        old,
        "table",
        cleanup_policy="compact",
        segment_ms=100,
        delete_retention_ms=100,
        min_cleanable_dirty_ratio=0,
        **UNTIERED,
    )
    producer = table.producer()

    def put(key, value):
        producer.produce("table", value, key)
        assert producer.flush(30) == 0

    put("deleted", "1")
    put("kept", "1")
    wait_point(files)
    set_default(old, "vltava.backup.interval.ms=3600000")
    put("deleted", None)
    put("kept", "2")
    wait_for(
        "compaction",
        lambda: put("filler", "x") or "deleted" not in {it["key"] for it in consumed(old, "table")},
        60,
        0.2,
    )
    set_default(old, "vltava.backup.interval.ms=300")
    wait_point(files)
    kept = [it for it in consumed(old, "table") if it["key"] == "kept"]
    lose(old)
    new = start(files)
    assert "cluster-configs: 1 restored" in restore(new)[1]
    assert [it for it in consumed(new, "table") if it["key"] != "filler"] == kept


@pytest.mark.long
@pytest.mark.parametrize("has_users", [True, False])
def test_rights_and_quotas_return_and_users_on_request(start, files, tmp_path, has_users):
    def secure(**settings):
        cluster = start(files, kind=SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True, **settings)
        return cluster, ("--command-config", str(cluster.access("admin").write(tmp_path / "admin")))

    def state(cluster):
        return {kind: vltava(cluster, kind, "list", "-o", "json", *admin) for kind in ("acls", "quotas", "users")}

    old, admin = secure(**BACKUP, vltava_backup_users_enable=str(has_users))
    subprocess.run(
        [binary(), "users", "set", "carol", "-b", old.bootstrap, *admin], input=password("carol"), text=True, check=True
    )
    vltava(old, "produce", "orders", "one", *admin)
    vltava(old, "acls", "allow", "carol", "read", "--topic", "orders", *admin)
    vltava(old, "quotas", "set", "--user", "carol", "consumer_byte_rate=123456", *admin)
    wait_point(files)
    before = state(old)
    lose(old)
    new, admin = secure()
    if has_users:
        restore(new, *admin)
        wait_for("the same rights", lambda: state(new) == before)
        carol = new.access("carol", "SCRAM-SHA-512").write(tmp_path / "carol")
        assert values(new, "orders", "--command-config", str(carol)) == ["one"]
    else:
        assert re.search(
            r"users \(carol.*vltava.backup.users.enable(?s:.*)--leave-behind users", restore(new, *admin, code=1)[1]
        )
        assert "orders" not in vltava(new, "topics", "list", *admin)
        restore(new, "--leave-behind", "users", *admin)
        wait_for("the same rights", lambda: state(new)["acls"] == before["acls"])
        assert "carol" not in state(new)["users"]


@pytest.mark.long
def test_tiered_topics_keep_their_schemas_and_the_rest_is_named(start, files, tmp_path):
    old = start(files, **registry())
    payments = Topic(old, "payments")
    vltava(old, "topics", "create", "accounts", "-c", "cleanup.policy=compact")
    register(old, tmp_path, "account", "cents")
    vltava(old, "produce", "payments", '{"account":7,"cents":125000}', "--schema")
    payments.wait_uploaded()
    wait_for(
        "the schemas", lambda: any(b"Payment" in files.get(key) for key in files.objects() if "/backup/logs/" in key)
    )
    saved = max(key for key in files.objects() if "/backup/logs/" in key)
    wait_for("their point", lambda: points(files, "schemas")[-1] > int(saved.split("-")[-2]))
    lose(old)

    new = start(files, **registry())
    assert re.search(r"topics \(accounts\)(?s:.*)--leave-behind topics", restore(new, code=1)[1])
    restore(new, "--leave-behind", "topics")
    register(new, tmp_path, "cents", "account")
    assert values(new, "payments") == [{"account": 7, "cents": 125000}]


@pytest.mark.long
def test_registry_with_its_own_schemas_refuses_a_restore(start, files, tmp_path):
    old = start(files, **BACKUP, **registry())
    register(old, tmp_path, "account", "cents")
    vltava(old, "produce", "payments", '{"account":7,"cents":125000}', "--schema")
    wait_point(files)
    new = start(files, **registry())
    register(new, tmp_path, "cents", "account")
    for arguments in ([], ["--topics", "payments"]):
        assert "--leave-behind schemas" in restore(new, *arguments, code=1)[1]
    assert "payments" not in vltava(new, "topics", "list")


@pytest.mark.long
def test_bucket_without_schemas_gives_their_ids_to_no_other(start, files, tmp_path):
    old = start(files, **registry())
    payments = Topic(old, "payments")
    register(old, tmp_path, "account", "cents")
    vltava(old, "produce", "payments", '{"account":7,"cents":125000}', "--schema")
    payments.wait_uploaded()
    lose(old)
    for key in files.objects():
        if "/backup/" in key:
            files.delete(key)
    new = start(files, **registry())
    assert "Its schemas" in restore(new)[1]
    register(new, tmp_path, "cents", "account")
    assert [row["id"] for row in rows(new, "schemas list")] == [10_001]


@pytest.mark.long
def test_deleted_topic_returns_from_the_clusters_own_backup(start, files):
    cluster = start(files, **BACKUP)
    topic = Topic(cluster, **UNTIERED)
    topic.write(50, 100)
    at = after_point(files)
    vltava(cluster, "topics", "delete", topic.name)
    wait_point(files)
    restore(cluster, "--topics", topic.name, "--at", at)
    topic.assert_readable()
    (own,) = {key.split("/")[0] for key in files.objects()}
    vltava(cluster, "topics", "delete", topic.name)
    rehearsal = start(files, **BACKUP)
    wait_for("its backup", lambda: any("-whole" in key and own not in key for key in files.objects()))
    lose(rehearsal)
    for arguments in ([], ["--at", at], ["--topics", topic.name], ["--topics", topic.name, "--at", at]):
        assert "--from must name one" in restore(cluster, *arguments, code=1)[1]
    restore(cluster, "--topics", topic.name, "--at", at, "--from", own)
    topic.assert_readable()


@pytest.mark.long
def test_newest_point_outlives_the_grace_period_and_restores_a_stricter_minimum(start, files):
    old = start(
        files,
        **BACKUP | {"vltava_remote_storage_deletion_grace_ms": "0"},
        vltava_remote_storage_sweep_interval_ms="200",
    )
    topic = Topic(old, min_insync_replicas=1)
    topic.write(10, 100)
    topic.wait_uploaded()
    set_default(old, "min.insync.replicas=2")
    wait_point(files)
    set_default(old, "vltava.backup.interval.ms=3600000")
    time.sleep(1)  # A point may be under way.
    vltava(old, "topics", "delete", topic.name)
    sweeps = metric(old.brokers[0], "vltava_remote_requests_total", "list")
    wait_for("sweeps", lambda: metric(old.brokers[0], "vltava_remote_requests_total", "list") > sweeps + 150, 60)
    lose(old)
    new = start(files)
    restore(new)
    moved(topic, new).assert_readable()
    assert "min.insync.replicas=2" in vltava(
        new, "kafka-configs", "--entity-type=brokers", "--entity-default", "--describe"
    )


@pytest.mark.long
def test_a_topic_with_one_replica_is_restored_with_the_default(start, files):
    old = start(files, **BACKUP)
    topic = Topic(old, **UNTIERED)
    topic.write(10, 100)
    wait_point(files)
    lose(old)
    new = start(files, 3, **UNSET_REPLICATION)
    restore(new)
    moved(topic, new).assert_readable()
    wait_for("three replicas", lambda: [len(it["isr"]) for it in new.topic(topic.name).values()] == [3], 60)


@pytest.mark.long
def test_adoption_discards_the_points_of_a_clone(start, files, tmp_path):
    cluster = start(files, **BACKUP)
    (broker,) = cluster.brokers
    vltava(cluster, "produce", "orders", "original")
    wait_point(files)
    broker.stop()
    shutil.copytree(broker.data, tmp_path / "original")
    cluster.start()
    vltava(cluster, "produce", "orders", "clone")
    wait_point(files)
    lose(cluster)
    shutil.copytree(tmp_path / "original", broker.data, dirs_exist_ok=True)
    cluster.start()
    wait_for("the veto", lambda: any("/hold-" in key for key in files.objects()))
    assert "has taken backup points" in spawn(cluster, "store adopt").communicate()[1]
    vltava(cluster, "store", "adopt", "--discard-uploads")
    lose(cluster)
    new = start(files)
    restore(new)
    assert values(new, "orders") == ["original"]


@pytest.mark.long
def test_a_forecast_counts_the_points_that_a_shorter_grace_period_deletes(start, files):
    cluster = start(files, **BACKUP, vltava_remote_storage_sweep_interval_ms="200")
    topic = Topic(cluster, **UNTIERED)
    for _ in range(4):
        topic.write(5, 100)
        wait_point(files)
    said = spawn(cluster, f"topics delete {topic.name} --timeout 60").communicate()[1]
    assert "newer than the last backup point" in said
    [undo] = re.findall("to undo: vltava (.*)", said)
    run_vltava(*undo.split())
    topic.assert_readable()

    set_default(cluster, "vltava.backup.interval.ms=3600000")
    wait_for("the last point", lambda: time.time() * 1000 - points(files)[-1] > 5000)
    before = len(points(files))
    shorten = "configs set broker default vltava.remote.storage.deletion.grace.ms=7 --timeout 60"
    assert "deletes backups, which needs --allow-destructive" in spawn(cluster, shorten).communicate()[1]
    file = "configs: {cluster: {vltava.backup.interval.ms: 1h, vltava.remote.storage.deletion.grace.ms: 7}}"
    refusal = run_vltava("apply", "-f", "-", "--yes", "-b", cluster.bootstrap, input=file, code=1).stderr
    assert "shortens vltava.remote.storage.deletion.grace.ms, which needs --allow-destructive" in refusal
    vltava(cluster, "produce", "unsaved", "x")
    assert "to undo" not in spawn(cluster, "topics delete unsaved --timeout 60").communicate()[1]
    said = spawn(cluster, f"{shorten} --allow-destructive").communicate()[1]
    [lost] = re.findall(r"the backup will lose (\d+) points", said)
    assert int(lost) == before - 1
    wait_for("the expiry", lambda: len(points(files)) == 1, 60)


@pytest.mark.long
def test_a_reset_of_a_stream_application_has_no_undo_from_an_older_backup(start, files):
    cluster = start(files, **BACKUP)
    for topic in ("clicks", "app-counts-changelog"):
        vltava(cluster, "produce", topic, "x")
    vltava(cluster, "groups", "reset", "app", "--topic", "clicks", "--to", "latest", "--execute")
    wait_point(files)
    wait_point(files)
    said = spawn(cluster, "streams reset app --execute --timeout 60").communicate()[1]
    assert "app-counts-changelog will lose" in said and "to undo" not in said, said


@pytest.mark.long
def test_old_points_expire_and_lost_objects_are_uploaded_again(start, files):
    old = start(
        files,
        **BACKUP | {"vltava_remote_storage_deletion_grace_ms": "2000"},
        vltava_remote_storage_sweep_interval_ms="300",
    )
    topic, gone = Topic(old, **UNTIERED), Topic(old, "gone", **UNTIERED)
    gone.write(1, 10)
    for _ in range(12):
        topic.write(5, 100)
        first = wait_point(files)
    vltava(old, "topics", "delete", "gone")

    def logs():
        return [key for key in files.objects() if "/backup/logs/" in key and key.endswith(".log")]

    wait_for(
        "expiry",
        lambda: points(files)[0] > first and len({key.split("/")[-2] for key in logs()}) == 1 and len(logs()) < 8,
        60,
    )
    lost = min(logs())
    files.delete(lost)
    wait_for("a new upload", lambda: any(f"/{0:020}.{60:020}-" in key for key in logs()), 60)
    wait_point(files)
    lose(old)
    new = start(files)
    restore(new)
    moved(topic, new).assert_readable()


@pytest.mark.long
def test_restore_stops_at_damage_and_survives_the_loss_of_its_leader(start, files):
    old = start(files, 3, **BACKUP, **REPLICATED)
    topic = Topic(old, **UNTIERED)
    for _ in range(3):
        topic.write(300)
        wait_point(files)
        leader = old.leader(topic.name)
        leader.kill()
        old.wait_replaced(leader, topic.name)
        leader.start()
        old.wait_in_sync(topic.name)
    wait_point(files)
    lose(old)
    # Points merge small segments, so several objects can end with the last record.
    last = {key: files.get(key) for key in files.objects() if re.search(r"/backup/logs/.*\.0*900-.*\.log$", key)}
    for key, content in last.items():
        files.put(key, content[:-1] + bytes([content[-1] ^ 1]))

    new = start(files, 3, **REPLICATED)
    assert "corrupt" in restore(new, code=1)[0][0]["result"]
    wait_finding(new, r"(?s).*the restore of events-0 has stopped: .*")
    with closing(Consumer(moved(topic, new).client_settings(group_id="early"))) as consumer:
        consumer.assign([TopicPartition(topic.name, 0, 0)])
        assert consumer.poll(2) is None
    leader = new.leader(topic.name)
    leader.kill()
    new.wait_replaced(leader, topic.name)
    for key, content in last.items():
        files.put(key, content)
    restore(new)
    leader.start()
    new.wait_in_sync(topic.name)
    new.leader(topic.name).kill()
    assert_same(moved(topic, new).read(), topic.written)


def move_leaders(cluster, topic, leader):
    replicas = [broker.node_id for broker in (leader, *cluster.others(leader))]
    for partition in cluster.topic(topic):
        def has_moved(partition=partition):
            with leader.connect(60) as connection:
                assert wire.reassign(connection, topic, partition, replicas) == "NONE"
                wire.elect_preferred(connection, topic, partition)
            return cluster.leader(topic, partition) is leader

        wait_for(f"broker {leader.node_id} to lead {topic}-{partition}", has_moved, 60, interval=0.5)
    cluster.wait_in_sync(topic)


@pytest.mark.long
def test_paused_broker_holds_no_commit_for_long_and_an_overdue_backup_is_reported(start, files):
    assert "no backup point yet: remote.log.storage.system.enable" in "".join(findings(start(None, **BACKUP)))
    cluster = start(files, 3, **BACKUP | {"vltava_backup_max_pause_ms": "1000"}, **REPLICATED)
    topics = [Topic(cluster, "input", **UNTIERED), Topic(cluster, "plain", 3, **UNTIERED), Topic(cluster, "tiered", 3)]
    with pipeline(cluster, "a") as done:
        def wait_for_commits():
            before = len(done)
            wait_for("commits", lambda: len(done) > before + 5, 120)

        wait_for_commits()
        for broker in cluster.brokers:
            # librdkafka can hang for good if the paused broker is its group coordinator, so that role moves away.
            # The first pause hits the transaction coordinator, and each hits leaders of the written partitions.
            move_leaders(cluster, "__transaction_state", cluster.broker(1))
            move_leaders(cluster, "__consumer_offsets", cluster.others(broker)[-1])
            wait_for_commits()
            wait_point(files)
            broker.pause()
            try:
                wait_for_commits()
            finally:
                broker.resume()
            cluster.wait_in_sync("__transaction_state", "__consumer_offsets", *(topic.name for topic in topics))
    wait_point(files)


@pytest.mark.long
def test_last_point_of_a_disabled_backup_is_named(start, files):
    old = start(files, **BACKUP)
    vltava(old, "produce", "orders", "one")
    wait_point(files)
    set_default(old, "vltava.backup.enable=false")
    wait_for("a point without the topics", lambda: points(files, "schemas"))
    lose(old)
    new = start(files)
    restore(new, "--at", re.search(r"add --at (\S+)", restore(new, code=1)[1])[1])
    assert values(new, "orders") == ["one"]


@pytest.mark.long
@pytest.mark.parametrize("has_new_leader", [False, True])
def test_records_that_cannot_be_committed_stop_no_point(start, files, has_new_leader):
    """A new leader cannot know which records above its high watermark were acknowledged, so it saves them all."""
    old = start(files, 3, **BACKUP, **REPLICATED)
    vltava(old, "topics", "create", "strict", "--partitions=1", "--replication-factor=3", "-c", "min.insync.replicas=3")
    vltava(old, "produce", "strict", "committed")
    leader = old.leader("strict")
    old.others(leader)[0].stop()
    wait_for("the smaller ISR", lambda: len(old.topic("strict")[0]["isr"]) == 2, 60)
    producer = Producer({"bootstrap.servers": old.bootstrap, "acks": 1})
    producer.produce("strict", b"uncommitted")
    assert producer.flush(30) == 0
    vltava(old, "produce", "others", "later")
    if has_new_leader:
        leader.stop()
        leader.start()
        wait_for("the restarted broker", lambda: leader.node_id in old.live_brokers(leader), 60)
    wait_point(files)
    lose(old)
    new = start(files)
    restore(new, "--replication-factor=1", "--config", "min.insync.replicas=1")
    strict = ["committed", "uncommitted"] if has_new_leader else ["committed"]
    assert [values(new, topic) for topic in ("strict", "others")] == [strict, ["later"]]


@pytest.mark.long
def test_a_new_leader_without_enough_replicas_saves_acknowledged_records_once(start, files):
    """The follower learns of a commit only later, so the leader dies with the higher high watermark."""
    old = start(files, 3, **BACKUP, **REPLICATED)
    for topic in ("large", "payments"):
        vltava(old, "kafka-topics", "--create", "--topic", topic, "--replica-assignment", "1:2")
    old.wait_in_sync("large", "payments")
    # More than a point uploads at once.
    produce(old, "large", [{"value": bytes(900_000)}] * 80)
    wait_point(files)
    producer = Producer({"bootstrap.servers": old.bootstrap, "linger.ms": 0})
    transactional = Producer({"bootstrap.servers": old.bootstrap, "transactional.id": "payments"})
    transactional.init_transactions(60)
    transactional.begin_transaction()
    transactional.produce("payments", b"committed")
    transactional.commit_transaction(60)
    assert values(old, "payments", "--read-committed") == ["committed"]
    deliver(producer, "large", [{"value": b"acknowledged"}])
    old.broker(1).kill()
    old.wait_replaced(old.broker(1), "large")
    wait_point(files)

    def stored_bytes():
        total = 0
        for key in files.objects():
            # Old points and claims are deleted meanwhile.
            with suppress(FileNotFoundError):
                total += len(files.get(key))
        return total

    before = stored_bytes()
    wait_point(files)
    assert stored_bytes() < before + (1 << 20)
    lose(old)
    new = start(files)
    restore(new, "--replication-factor=1", "--config", "min.insync.replicas=1")
    assert values(new, "payments", "--read-committed") == ["committed"]
    assert consume(new, "large")[80].value() == b"acknowledged"
