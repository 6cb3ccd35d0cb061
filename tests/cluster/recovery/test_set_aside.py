"""A log that a broker cannot explain is kept and reported, and its records can be served again."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Producer
from harness import doctor, log_files
from harness.history import EAGER, read_all
from harness.processes import REPLICATED, binary, wait_for
from harness.startup import command
from harness.topics import consume, create_topic, produce
from harness.wire import crc32c

FREQUENT_SWEEPS = {"log_retention_check_interval_ms": "100"}
DAMAGE = {
    "missing": lambda file: file.unlink(),
    "empty": lambda file: file.write_bytes(b""),
    "corrupt": lambda file: file.write_bytes(b"\xff" * 44),
    "other": lambda file: file.write_text("version: 0\ntopic_id: aQtuj0TATe6ohU9LVnyhsw\n"),
}


def set_aside(*words, code=0):
    done = subprocess.run([binary(), "set-aside", *words], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == code, done.stderr
    return done.stderr if code else done.stdout


def items(broker):
    return json.loads(set_aside("list", broker.data, "--output", "json"))


def export(path):
    return [json.loads(line) for line in set_aside("export", path).splitlines()]


def last_copies(broker):
    series = re.findall(r'vltava_set_aside_last_copies\{.*reason="(.*)"\} (\d+)', broker.get("/metrics")[1])
    return {reason: int(count) for reason, count in series}


def fill(cluster, topics):
    """Each topic gets its name as its only record."""
    for topic in topics:
        create_topic(cluster, topic, replicas=len(cluster.brokers))
        command(cluster.brokers[0], "produce", topic, topic)


def assert_served(cluster, topics):
    cluster.wait_in_sync(*topics)
    for topic in topics:
        assert read_all(cluster.bootstrap, topic, 1) == {(0, 0): topic.encode()}


def damage_topic_ids(broker):
    for topic, damage in DAMAGE.items():
        damage(broker.data / f"{topic}-0" / "partition.metadata")


@pytest.mark.long
def test_a_replica_without_its_topic_id_is_kept_and_fetched_again(make_cluster):
    cluster = make_cluster(**REPLICATED, **FREQUENT_SWEEPS)
    fill(cluster, DAMAGE)
    victim = cluster.broker(1)
    cluster.stop()
    damage_topic_ids(victim)
    topic_id = (cluster.broker(2).data / "other-0" / "partition.metadata").read_text().split()[-1]
    # The broker must ignore this for a replicated partition.
    set_aside("adopt", victim.data / "other-0", f"--topic-id={topic_id}")
    cluster.start()
    wait_for("all items", lambda: len(items(victim)) == len(DAMAGE))
    wait_for("the metric", lambda: last_copies(victim) == {"missing-topic-id": 0, "unknown-topic-id": 1})
    assert_served(cluster, DAMAGE)
    assert {record["value"] for item in items(victim) for record in export(item["path"])} == set(DAMAGE)

    victim.stop()
    victim.settings["vltava.set.aside.max.bytes"] = "0"
    cluster.start()
    wait_for("the limit", lambda: [item["reason"] for item in items(victim)] == ["unknown-topic-id"])


def test_a_sole_replica_returns_by_itself_or_with_the_logged_command(make_cluster):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    fill(cluster, DAMAGE)
    create_topic(cluster, "unused", replicas=1)
    cluster.stop()
    damage_topic_ids(broker)
    (broker.data / "unused-0" / "partition.metadata").unlink()
    broker.start()
    advice = wait_for("advice", lambda: re.search(r"run `vltava set-aside (adopt [^`]*)`", broker.log_text()))
    command(broker, "produce", "unused", "unused")
    assert_served(cluster, ["missing", "empty", "corrupt", "unused"])
    set_aside(*advice[1].split())
    cluster.stop()
    assert_served(cluster.start(), DAMAGE)
    assert items(broker) == []


@pytest.mark.long
def test_a_copy_with_two_topics_is_not_served_if_its_segment_lists_cannot_separate_them(make_cluster, tmp_path):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    create_topic(cluster, "old", replicas=1, segment_ms="1")
    old, second = broker.data / "old-0", f"{1:020}.log"
    command(broker, "produce", "old", "first")
    (outdated,) = (Path(shutil.copy(path, tmp_path)) for path in old.glob("vltava-segments-*"))
    command(broker, "produce", "old", "second")
    topics = ["own-missing", "own-corrupt", "other-outdated"]
    fill(cluster, topics)
    cluster.stop()
    for topic in topics:
        directory = broker.data / f"{topic}-0"
        if topic.startswith("own-"):
            DAMAGE[topic.removeprefix("own-")](next(directory.glob("vltava-segments-*")))
        shutil.copy(outdated if topic == "other-outdated" else old / outdated.name, directory)
        shutil.copy(old / second, directory)
    # As in a copy of a running broker.
    (broker.data / ".kafka_cleanshutdown").unlink()
    files = {path: path.read_bytes() for topic in topics for path in (broker.data / f"{topic}-0").iterdir()}

    broker.start()
    wait_for("the refusals", lambda: broker.log_text().count("set-aside adopt") >= 2 * len(topics))
    assert all(path.read_bytes() == contents for path, contents in files.items())
    for topic in topics:
        pattern = re.compile(rf"run `vltava set-aside (adopt \S*{topic}-0 [^`]*)`")
        advice = wait_for("advice", lambda pattern=pattern: pattern.search(broker.log_text()))
        (broker.data / f"{topic}-0" / second).unlink()
        set_aside(*advice[1].split())
    assert re.search(f"segments of unknown origin.*{second}", broker.log_text())
    for _ in range(2):
        cluster.stop()
        assert_served(cluster.start(), topics)


def test_topics_deleted_during_an_outage_raise_no_alert(make_cluster):
    cluster = make_cluster(**FREQUENT_SWEEPS, **REPLICATED)
    fill(cluster, ["deleted", "recreated"])
    absent, other, _ = cluster.brokers
    absent.stop()
    command(other, "topics", "delete", "deleted", "recreated")
    command(other, "topics", "create", "recreated", "--replication-factor", "3")
    cluster.start().wait_in_sync("recreated")
    wait_for("both items", lambda: [item["replaced"] for item in items(absent)] == [True, True])
    wait_for("the metric", lambda: last_copies(absent) == {"deleted-topic": 0})
    assert items(other) == []
    assert export(absent.data / "recreated-0") == []


def test_only_an_operator_deletes_a_last_copy(make_cluster):
    cluster = make_cluster(1, **FREQUENT_SWEEPS)
    (broker,) = cluster.brokers
    fill(cluster, ["orders"])
    cluster.stop()
    item = shutil.copytree(broker.data / "orders-0", broker.data / f"orders-0.{7:032x}-stray")
    ten_years = 3650 * 86400
    ages = f"{ten_years * 1000} false {item.name}\n"
    (broker.data / "vltava-set-aside-ages").write_text(f"{crc32c(ages.encode())}\n{ages}")
    cluster.start()
    wait_for("a sweep", lambda: last_copies(broker) or not item.exists())
    assert [found["age_seconds"] >= ten_years for found in items(broker)] == [True]

    cluster.stop()
    broker.settings["vltava.set.aside.last.copy.retention.ms"] = "86400000"
    cluster.start()
    wait_for("the operator's limit", lambda: not item.exists())


def test_a_stray_log_is_reported_exported_adopted_and_dropped(make_cluster):
    cluster = make_cluster(1, transaction_state_log_num_partitions="1", **FREQUENT_SWEEPS)
    (broker,) = cluster.brokers
    create_topic(cluster, "orders", replicas=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "t", "compression.type": "lz4"})
    producer.init_transactions(30)
    for end in (producer.abort_transaction, producer.commit_transaction, producer.flush):
        producer.begin_transaction()
        producer.produce("orders", None, b"\xff", headers=[("h", b"v")])
        assert producer.flush(30) == 0
        end(30)
    cluster.stop()
    item = shutil.copytree(broker.data / "orders-0", broker.data / f"orders-0.{7:032x}-stray")
    cluster.start()
    wait_for("the metric", lambda: last_copies(broker) == {"unknown": 1})
    advice = subprocess.run([binary(), "doctor", "-b", broker.address], capture_output=True, text=True, check=False)
    assert f"vltava set-aside list {broker.data}" in advice.stdout

    records = export(item)
    assert [record["transaction"] for record in records] == ["aborted", "committed", "open"]
    assert [records[1][field] for field in ("key", "value", "headers")] == [{"base64": "/w=="}, None, [["h", "v"]]]
    fill(cluster, ["target"])
    command(broker, "set-aside", "adopt", str(item), "--topic", "target")
    assert "--topic copies" in set_aside("adopt", item, "--topic-id=aQtuj0TATe6ohU9LVnyhsw", code=1)
    assert "not a set-aside directory" in set_aside("drop", item, broker.data / "orders-0", code=1)
    set_aside("drop", item)
    wait_for("the end of the alert", lambda: last_copies(broker) == {})
    doctor.wait_cleared(cluster)
    cluster.stop()
    first, adopted = export(broker.data / "target-0")
    assert first["value"] == "target"
    assert adopted == records[1] | {"log": "target-0", "offset": 1, "transaction": None}


def test_records_that_retention_would_delete_are_not_adopted(make_cluster, tmp_path):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    create_topic(cluster, "orders", retention_ms="-1")
    create_topic(cluster, "target")
    produce(cluster, "orders", [{"value": "new"}, {"value": "old", "timestamp": 1000}])
    cluster.stop()
    item = shutil.copytree(broker.data / "orders-0", tmp_path / "copy" / "orders-0")
    cluster.start()
    adopt = ("adopt", item, "--topic", "target", "-b", broker.address)
    assert "--allow-destructive" in set_aside(*adopt, code=1)
    set_aside(*adopt, "--allow-destructive")
    cluster.stop()
    assert [record["value"] for record in export(broker.data / "target-0")] == ["new", "old"]


def test_unreplayed_journal_entries_are_adopted(make_cluster):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    fill(cluster, ["orders"])

    def is_journaled():
        """The broker creates its journal in the background, and syncs the segment until then."""
        command(broker, "produce", "orders", "journaled")
        return any(b"journaled" in file.read_bytes() for file in broker.data.glob("vltava-journal-?"))

    wait_for("a record in the journal", is_journaled)
    broker.kill()
    shutil.rmtree(broker.data / "orders-0")
    broker.start()
    (item,) = wait_for("the item", lambda: [it for it in items(broker) if it["reason"] == "unreplayed-journal"])
    create_topic(cluster, "target", replicas=1)
    command(broker, "set-aside", "adopt", item["path"], "--from", "orders-0", "--topic", "target")
    assert b"journaled" in read_all(cluster.bootstrap, "target", 1).values()


def append(broker, topic, values):
    """Writes a batch for each value."""
    producer = Producer({"bootstrap.servers": broker.address, "enable.idempotence": True, **EAGER})
    for value in values:
        producer.produce(topic, value)
        assert producer.flush(30) == 0


def write_alone(cluster, topics):
    """Broker 1 commits two more records to each topic while the others are down, and stops."""
    victim = cluster.broker(1)
    fill(cluster, topics)
    for other in cluster.others(victim):
        other.stop()
    for topic in topics:
        append(victim, topic, [b"first alone", b"last alone"])
    victim.stop()
    return victim


@pytest.mark.long
def test_a_leader_that_wrote_alone_gets_its_topic_id_back(make_cluster):
    cluster = make_cluster(separate_controller=True, min_insync_replicas="1", default_replication_factor="3")
    victim = write_alone(cluster, DAMAGE)
    damage_topic_ids(victim)
    victim.start()
    advice = wait_for("advice", lambda: re.search(r"run `vltava set-aside (adopt [^`]*)`", victim.log_text()))
    set_aside(*advice[1].split())
    victim.stop()
    cluster.start().wait_in_sync(*DAMAGE)
    for topic in DAMAGE:
        assert list(read_all(cluster.bootstrap, topic, 1).values()) == [topic.encode(), b"first alone", b"last alone"]


@pytest.mark.long
def test_records_that_an_in_sync_replica_lacks_stay_a_last_copy(make_cluster):
    cluster = make_cluster(separate_controller=True, min_insync_replicas="1", vltava_set_aside_max_bytes="0",
                           **FREQUENT_SWEEPS, default_replication_factor="3")
    victim = write_alone(cluster, ["tail"])
    segment = victim.data / "tail-0" / f"{0:020}.log"
    damaged = bytearray(segment.read_bytes())
    # The magic byte of the second batch.
    damaged[12 + int.from_bytes(damaged[8:12], "big") + 16] ^= 0xFF
    segment.write_bytes(damaged)
    cluster.start().wait_in_sync("tail")
    append(victim, "tail", [b"same offset, later epoch"] * 3)
    victim.stop()
    victim.settings["vltava.disk.reserve.bytes"] = str(1 << 60)
    victim.start()
    wait_for("the alert", lambda: last_copies(victim) == {"unreadable": 1})
    assert [record["value"] for item in items(victim) for record in export(item["path"])] == ["last alone"]


@pytest.mark.long
def test_a_copy_without_deletions_serves_only_the_recreated_topic(make_cluster, tmp_path):
    cluster = make_cluster(1, log_segment_bytes="1048576")
    (broker,) = cluster.brokers
    # The old segments begin at 0, 2, 4 and 6.
    old, counts = [bytes(400_000)] * 7, {f"new{count}": count for count in (0, 1, 2, 3, 9)}
    for topic in ["kept", *counts]:
        create_topic(cluster, topic, replicas=1)
        append(broker, topic, old)
    broker.pause()
    copy = shutil.copytree(broker.data, tmp_path / "copy")
    broker.resume()
    command(broker, "topics", "delete", *counts)
    for topic, count in counts.items():
        create_topic(cluster, topic, replicas=1)
        append(broker, topic, [b"new"] * count)
    cluster.stop()
    shutil.copytree(broker.data, copy, dirs_exist_ok=True)
    shutil.rmtree(broker.data)
    shutil.move(copy, broker.data)
    for name in ("recovery-point-offset-checkpoint", "replication-offset-checkpoint"):
        checkpoint = broker.data / name
        assert "kept 0 7" in checkpoint.read_text()
        checkpoint.write_text(checkpoint.read_text().replace("kept 0 7", "kept 0 2"))
    cluster.start().wait_in_sync("kept", *counts)
    assert len(read_all(cluster.bootstrap, "kept", 1)) == len(old)
    for topic, count in counts.items():
        assert [value[:3] for value in read_all(cluster.bootstrap, topic, 1).values()] == [b"new"] * count


@pytest.mark.parametrize("loss", ["corrupt", "missing segment"])
def test_a_transaction_whose_marker_is_lost_does_not_get_the_next_ones_outcome(make_cluster, tmp_path, loss):
    cluster = make_cluster(1, transaction_state_log_num_partitions="1")
    create_topic(cluster, "ledger")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "ledger"})
    producer.init_transactions(60)
    for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce("ledger", b"x")
        producer.flush(60)
        end(60)
    consume(cluster, "ledger", at_least=2)
    cluster.stop()
    batches = [batch for _, batch in log_files.batches(cluster.broker(1).data / "ledger-0")]
    files = {0: batches[:3], 4: batches[4:]}
    if loss == "corrupt":
        files = {0: [*batches[:3], batches[3][:-1] + b"?", *batches[4:]]}
    (item := tmp_path / "ledger-0").mkdir()
    for base_offset, contents in files.items():
        (item / f"{base_offset:020}.log").write_bytes(b"".join(contents))
    assert [record["transaction"] for record in export(item)] == ["committed", "open", "committed"]
