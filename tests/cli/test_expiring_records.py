"""`vltava groups describe` and the doctor name the records that retention takes from a group."""

import time

import pytest
from confluent_kafka import Consumer, TopicPartition
from harness.object_store import FileStore
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.topics import create_topic, produce

from shell import Shell

HOUR = 3600


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"log_retention_check_interval_ms": "500", "offsets_topic_num_partitions": "1", **SHORT_REBALANCE_DELAY}
    with running(Cluster(tmp_path_factory.mktemp("expiring"), 1, **settings)) as cluster:
        yield cluster


def behind(cluster, name, hours, committed, **configs):
    """A topic with 100 records of that age, and a group of the same name."""
    create_topic(cluster, name, **configs)
    record = {"key": "k", "value": "x" * 100, "timestamp": int(time.time() - hours * HOUR) * 1000}
    produce(cluster, name, [record] * 100)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "enable.auto.commit": False})
    consumer.commit(offsets=[TopicPartition(name, 0, committed)], asynchronous=False)
    return consumer


def outlook(cluster, group):
    [row] = Shell(cluster.bootstrap).rows(f"groups describe {group}")
    return row["missed"], row["expires_in_seconds"]


def findings(cluster, group):
    rows = Shell(cluster.bootstrap).rows("doctor", code=None)
    assert not [row for row in rows if row["severity"] == "unknown"], rows
    lines = [f"{row['severity']}: {row['problem']}" for row in rows if row["check"] == "groups"]
    return [line for line in lines if group in line]


@pytest.mark.long
def test_a_group_is_overtaken_by_age(cluster):
    shell = Shell(cluster.bootstrap)
    consumer = behind(cluster, "invoicing", 19, 10, retention_ms=str(100 * HOUR * 1000))
    missed, seconds = outlook(cluster, "invoicing")
    assert missed == 0 and 80 * HOUR < seconds <= 81 * HOUR
    assert findings(cluster, "invoicing") == []

    shell.run(f"configs set topic invoicing retention.ms={20 * HOUR * 1000} --allow-destructive")
    assert wait_for("a note", lambda: findings(cluster, "invoicing")) == [
        "note: groups without consumers are about to lose unread records to retention: invoicing"]
    consumer.subscribe(["invoicing"])
    wait_for("the assignment", lambda: consumer.poll(0.1) or consumer.assignment())
    assert findings(cluster, "invoicing") == [
        "warning: group invoicing is about to lose unread records to retention: invoicing-0"]

    shell.run("configs set topic invoicing retention.ms=1000 --allow-destructive")
    wait_for("the loss", lambda: outlook(cluster, "invoicing") == (90, None), 90)
    assert findings(cluster, "invoicing")[0].startswith("warning: group invoicing has missed 90 records")
    consumer.close()
    assert findings(cluster, "invoicing")[0].endswith("deleted unread: invoicing (90)")


@pytest.mark.long
def test_a_loss_is_shown_after_the_next_commit(cluster):
    shell = Shell(cluster.bootstrap)
    consumer = behind(cluster, "resumed", 19, 10)
    consumer.subscribe(["resumed"])
    wait_for("the assignment", lambda: consumer.poll(0.1) or consumer.assignment())
    shell.run("configs set topic resumed retention.ms=1000 --allow-destructive")
    wait_for("the event", lambda: "missed 90 records of resumed" in shell.run("groups describe resumed").stderr, 90)
    consumer.commit(offsets=[TopicPartition("resumed", 0, 100)], asynchronous=False)
    consumer.close()
    assert outlook(cluster, "resumed") == (0, None)
    assert shell.run("groups describe resumed").stderr.count("missed 90 records") == 1


def test_a_group_is_close_to_the_limit_in_bytes(cluster):
    behind(cluster, "sized", 1, 0, retention_ms="-1", retention_bytes="10000").close()
    assert outlook(cluster, "sized") == (0, 0)
    assert "about to lose" in findings(cluster, "sized")[0]


@pytest.mark.parametrize(("name", "committed", "configs"), [
    ("caught-up", 100, {"retention_ms": str(20 * HOUR * 1000)}),
    ("compacted", 10, {"retention_ms": "1000", "cleanup_policy": "compact"}),
    ("unlimited", 10, {"retention_ms": "-1"}),
])
def test_no_false_alarm(cluster, name, committed, configs):
    behind(cluster, name, 19, committed, **configs).close()
    assert outlook(cluster, name) == (0, None)
    assert findings(cluster, name) == []


@pytest.mark.long
def test_records_in_the_object_store_are_not_missed_but_expire(tmp_path):
    timers = {"remote_log_manager_task_interval_ms": "200", "vltava_remote_storage_upload_interval_ms": "500",
              "log_retention_check_interval_ms": "200", "offsets_topic_num_partitions": "1"}
    with running(Cluster(tmp_path, 1, **FileStore(tmp_path / "store").settings, **timers)) as cluster:
        shell = Shell(cluster.bootstrap)
        behind(cluster, "tiered", 19, 10, remote_storage_enable="true", local_retention_ms="1000",
               retention_ms=str(100 * HOUR * 1000)).close()
        local_start = "kafka-get-offsets --topic tiered --time earliest-local"
        wait_for("the upload", lambda: shell.run(local_start).stdout == "tiered:0:100\n")
        missed, seconds = outlook(cluster, "tiered")
        assert missed == 0 and 80 * HOUR < seconds <= 81 * HOUR
        assert findings(cluster, "tiered") == []
        shell.run(f"configs set topic tiered retention.ms={20 * HOUR * 1000} --allow-destructive")
        assert "about to lose" in wait_for("a note", lambda: findings(cluster, "tiered"))[0]
