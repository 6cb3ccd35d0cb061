"""What the command line, the doctor, the metrics and Kafka's dump tool make of tiered topics."""

import ctypes
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
from tiering import EARLIEST_LOCAL, MIB, Topic, alter, findings, metric, rows, spawn, wait_finding

from harness import doctor
from harness.commands import vltava
from harness.kafka import QUICK_START_JVM
from harness.processes import wait_for

RECORDS = 400
AT_FDCWD, RENAME_EXCHANGE = -100, 2
FETCH_RATE = "remote.log.manager.fetch.max.bytes.per.second"


@pytest.fixture
def topic(start, files):
    """Its first records are only in the store, and nothing has read them."""
    topic = Topic(start(files))
    topic.write(RECORDS)
    topic.wait_offloaded()
    assert topic.offset(EARLIEST_LOCAL) > 150
    return topic


def consumed_offsets(topic, options=""):
    out = vltava(topic.cluster, *rf"consume events --timeout 60 --format %o\n {options}".split())
    return [int(line) for line in out.split()]


@contextmanager
def replaced_by_a_file(directory):
    """In one step, so that the broker cannot create the directory again."""
    other = directory.with_name("other")
    other.touch()
    exchange = (AT_FDCWD, bytes(directory), AT_FDCWD, bytes(other), RENAME_EXCHANGE)
    assert ctypes.CDLL(None).renameat2(*exchange) == 0
    yield
    assert ctypes.CDLL(None).renameat2(*exchange) == 0


def test_sizes_are_those_of_the_files(topic, files):
    cluster, broker = topic.cluster, topic.cluster.brokers[0]
    vltava(cluster, "topics", "create", "plain")
    cluster.wait_in_sync("plain")
    wait_for("the last deletion", lambda: sum(file.stat().st_size for file in topic.local_files(broker)[1:]) < MIB)
    objects = topic.objects(files, ".log")
    remote = sum(len(files.get(key)) for key in objects)
    for command in ("list", "describe"):
        shown = rows(cluster, f"topics {command} --sizes")
        sizes = {row["topic"]: (row.pop("local_bytes"), row.pop("remote_bytes")) for row in shown}
        assert sizes == {"events": (metric(broker, "vltava_log_size_bytes", "events"), remote), "plain": (0, None)}
        assert shown == rows(cluster, f"topics {command}")
    assert metric(broker, "vltava_remote_size_bytes") == remote
    assert metric(broker, "vltava_remote_cluster_segments") == len(objects)
    assert metric(broker, "vltava_remote_cluster_segments_limit") == 8_000_000
    assert metric(broker, "kafka_server_brokertopicmetrics_remotelogmetadatacount", "events") == len(objects)
    assert f"kafka_server_brokertopicmetrics_remotelogsizebytes {remote}\n" in broker.get("/metrics", 30)[1]
    assert findings(cluster) == []


def test_kafka_dump_log_reads_the_objects(topic, files):
    paths = ",".join(str(files.directory / key) for key in topic.objects(files, ".log"))
    class_path = Path(os.environ["TOOLS_CLASS_PATH"]).read_text().strip()
    java = ["java", *QUICK_START_JVM, "-cp", class_path]
    tool = "org.apache.kafka.tools.DumpLogSegments"
    out = subprocess.check_output([*java, tool, "--deep-iteration", "--files", paths], text=True)
    assert re.findall(r"^\| offset: (\d+)", out, re.MULTILINE) == [str(offset) for offset in range(RECORDS)]
    assert "isvalid: false" not in out


def test_consume_and_redrive_wait_for_slow_downloads(topic):
    cluster = topic.cluster
    alter(cluster, "broker", "1", remote_fetch_max_wait_ms=1, **{FETCH_RATE: 2 * MIB})
    vltava(cluster, "queues", "create", "work", "--topic", "events")
    producer, source = topic.producer(), {"topic": "events", "partition": "0", "offset": "5", "group": "work"}
    producer.produce("dlq.work", headers={f"__dlq.errors.{name}": value for name, value in source.items()})
    assert producer.flush(60) == 0
    vltava(cluster, "queues", "redrive", "work", "--timeout", "60")
    assert topic.read(RECORDS) == {(0, RECORDS): topic.written[0, 5]}
    assert consumed_offsets(topic, "--last 300") == list(range(RECORDS - 299, RECORDS + 1))
    assert consumed_offsets(topic, "--read-committed") == list(range(RECORDS + 1))


@pytest.mark.long
def test_an_outage_is_reported_with_its_lag_and_a_consumer_outlasts_it(topic, files):
    cluster, broker = topic.cluster, topic.cluster.brokers[0]
    with replaced_by_a_file(files.directory):
        wait_finding(cluster, "critical: the object store is unusable on broker 1: .*")
        follower = spawn(cluster, rf"consume events --follow --max {RECORDS} --format %o\n --timeout 3")
        topic.write(330)
        assert metric(broker, "vltava_remote_store_available") == 0
        assert metric(broker, "vltava_remote_pending_offsets") == 330
        assert 2 * MIB < metric(broker, "vltava_remote_upload_lag_bytes") < 4 * MIB
        assert metric(broker, "vltava_remote_request_errors_total", "get") > 0
        assert consumed_offsets(topic, "--last 1") == [RECORDS + 329]
        assert "events-0 cannot be read from the object store" in follower.stderr.readline()
    assert follower.communicate(timeout=60)[0].split() == [str(offset) for offset in range(RECORDS)]
    topic.wait_uploaded()
    assert metric(broker, "vltava_remote_upload_lag_bytes") == 0
    doctor.wait_cleared(cluster)


def test_a_corrupt_and_a_missing_object_are_named(topic, files):
    corrupt, missing = topic.objects(files, ".log")[:2]
    files.put(corrupt, files.get(corrupt)[::-1])
    consumer = spawn(topic.cluster, "consume events --values --follow")
    out, error = consumer.communicate(timeout=60)
    assert (consumer.returncode, out) == (1, "") and corrupt in error, error
    wait_finding(topic.cluster, f"critical: reads fail in events-0: .*{corrupt}.*")
    assert metric(topic.cluster.brokers[0], "vltava_remote_unreadable_partitions") == 1
    assert metric(topic.cluster.brokers[0], "vltava_remote_corrupt_reads_total") > 0
    files.delete(missing)
    topic.fetch(int(Path(missing).name[:20]))
    wait_finding(topic.cluster, f"critical: reads fail in events-0: .*{missing}.*")


def test_failing_uploads_and_deletions(topic, files):
    cluster, broker = topic.cluster, topic.cluster.brokers[0]
    with replaced_by_a_file(next(files.directory.glob("*/topics"))):
        topic.write(1)
        topic.alter(retention_ms=-1)
        wait_finding(cluster, "warning: uploads fail in events-0: .*\nwarning: obsolete objects are not deleted: .*\n"
                              "warning: a restore would get stale .*")
        assert metric(broker, "vltava_remote_catalog_failing") == metric(broker, "vltava_remote_store_available") == 1
        assert metric(broker, "vltava_remote_failing_upload_partitions") == 1
        assert metric(broker, "vltava_remote_deletions_failing") == 1
    doctor.wait_cleared(cluster)


@pytest.mark.long
def test_a_broker_without_the_setting_is_reported_only_while_a_topic_is_tiered(topic):
    cluster, broker = topic.cluster, topic.cluster.brokers[0]
    broker.stop()
    broker.settings = {name: value for name, value in broker.settings.items() if "remote" not in name}
    cluster.start()
    wait_finding(cluster, "critical: there is no object store on broker 1: remote.log.storage.system.enable .*")
    assert metric(broker, "vltava_remote_store_available") == 0
    vltava(cluster, "topics", "delete", "events")
    doctor.wait_cleared(cluster)
    assert not re.findall(r"^\w*remote\w*", broker.get("/metrics", 30)[1], re.MULTILINE)
