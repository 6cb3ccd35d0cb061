"""Each record arrives, is skipped and counted, or stops the task at its position. Gaps are shown."""

import random
import re
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from records import append, expect_text, file_sink, file_source, write_pairs

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume, create_topic

TEXT = {"key.converter": "StringConverter", "value.converter": "StringConverter"}
ALL = {"errors.tolerance": "all"}
MODES = pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])


@pytest.fixture(scope="module")
def admin(cluster):
    return AdminClient({"bootstrap.servers": cluster.bootstrap})


def values(cluster, topic, at_least):
    return [record.value().decode() for record in consume(cluster, topic, at_least)]


def wait_for_task(worker, connector, **fields):
    def matching():
        task = worker.task(connector)
        return all(task[name] == value for name, value in fields.items()) and task

    return wait_for(f"{connector} to have {fields}", matching, TIMEOUT)


@pytest.mark.long
@MODES
def test_source_accounts_for_each_line(make_worker, cluster, tmp_path, name, exactly_once):
    """Seeded lines fail in a transform, the producer and the broker. Leading zeros make a valid number long."""
    name, draw = f"{name[:20]}-{exactly_once}", random.Random(1)
    faults = {"transforms.parse": "word", "max.request.size": "0" * 30_000, "refused": "0" * 5000}
    lines = [
        draw.choice(list(faults.values())) if draw.random() < 0.02 else "0" * draw.randrange(300) + str(number)
        for number in range(1, 1500)
    ]
    lines.append("1")
    good = [line for line in lines if line not in faults.values()]
    (tmp_path / "in").write_text("".join(f"{line}\n" for line in lines))
    settings = TEXT | {
        "batch.size": 200,
        "producer.override.max.request.size": 20_000,
        "transforms": "hoist,key,parse,extract",
        "transforms.hoist.type": "HoistField$Value",
        "transforms.hoist.field": "line",
        "transforms.key.type": "ValueToKey",
        "transforms.key.fields": "line",
        "transforms.parse.type": "Cast$Key",
        "transforms.parse.spec": "line:int32",
        "transforms.extract.type": "ExtractField$Value",
        "transforms.extract.field": "line",
    }
    for topic in (name, f"{name}-strict"):
        create_topic(cluster, topic, replicas=1, max_message_bytes="4000")
    worker = make_worker({"exactly.once.source.support": exactly_once})
    tolerant = file_source(name, tmp_path / "in") | settings | ALL
    worker.start(tolerant)
    task = wait_for_task(worker, tolerant["name"], records=len(good))
    assert (task["state"], task["skipped_records"]) == ("RUNNING", len(lines) - len(good))
    worker.stop()
    append(tmp_path / "in", "2\n")
    worker.start(tolerant)
    assert values(cluster, name, len(good) + 1) == [*good, "2"]

    # Without tolerance, each kind of fault stops the task after exactly the lines before it, however often it restarts.
    expected = []
    for number, (cause, fault) in enumerate(faults.items()):
        before = good[number * 300 : number * 300 + 300]
        text = "".join(f"{line}\n" for line in before)
        (tmp_path / f"in{number}").write_text(f"{text}{fault}\n7\n8\n")
        connector = f"{name}-{number}"
        worker.create(file_source(f"{name}-strict", tmp_path / f"in{number}") | settings | {"name": connector})
        expected += before
        for _ in range(2):
            task = worker.wait_for_failure(connector)
            assert cause in task["trace"] and str(len(text)) in task["trace"] and task["restart_at_ms"] is None
            assert values(cluster, f"{name}-strict", len(expected)) == expected
            assert worker.call("POST", f"/connectors/{connector}/restart")[0] == 204
        assert worker.call("PATCH", f"/connectors/{connector}/config", ALL)[0] == 200
        expected += ["7", "8"]
        assert values(cluster, f"{name}-strict", len(expected)) == expected


@pytest.mark.long
@MODES
def test_limit_lowered_under_a_source(make_worker, cluster, admin, tmp_path, name, exactly_once):
    """The task trusts a size that was accepted before, so this refusal arrives among later records."""
    name, long = f"{name[:20]}-{exactly_once}", "x" * 5000
    create_topic(cluster, name, replicas=1)
    append(tmp_path / "in", f"{long}\n")
    worker = make_worker({"exactly.once.source.support": exactly_once})
    worker.start(file_source(name, tmp_path / "in") | TEXT | ALL)

    def is_committed():
        offsets = worker.call("GET", f"/connectors/{name}-source/offsets")[1]["offsets"]
        return any(it["offset"]["position"] > 0 for it in offsets)

    wait_for("the line's commit", is_committed, TIMEOUT)
    limit = ConfigEntry("max.message.bytes", "1000", incremental_operation=AlterConfigOpType.SET)
    for done in admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[limit])]).values():
        done.result(TIMEOUT)
    producer, errors = Producer({"bootstrap.servers": cluster.bootstrap}), []

    def is_applied():
        producer.produce(name, "y" * 5000, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT)
        return errors[-1]

    wait_for("the new limit", is_applied, TIMEOUT)
    append(tmp_path / "in", f"a\n{long}\nb\n")
    wait_for_task(worker, f"{name}-source", state="RUNNING", skipped_records=1)
    append(tmp_path / "in", "end\n")
    wait_for("the end", lambda: "end" in values(cluster, name, 0), TIMEOUT)
    found = [value for value in values(cluster, name, 0) if value[0] != "y"]
    assert (found if exactly_once == "enabled" else list(dict.fromkeys(found))) == [long, "a", "b", "end"]


def test_a_compacted_topic_refuses_lines_without_keys(make_worker, cluster, tmp_path, name):
    create_topic(cluster, name, replicas=1, cleanup_policy="compact")
    append(tmp_path / "in", "a\nb\n")
    worker = make_worker().start(file_source(name, tmp_path / "in") | TEXT)
    assert "INVALID_RECORD" in worker.wait_for_failure(f"{name}-source")["trace"]
    assert worker.call("PATCH", f"/connectors/{name}-source/config", ALL)[0] == 200
    wait_for_task(worker, f"{name}-source", state="RUNNING", skipped_records=2, records=0)


def test_a_sink_reports_deleted_records(make_worker, cluster, admin, tmp_path, name):
    sink = file_sink(name, tmp_path / "out") | TEXT
    write_pairs(cluster, name, [(None, b"0")])
    worker = make_worker().start(sink)
    assert wait_for_task(worker, sink["name"], records=1)["gaps"] == 0
    worker.stop()
    write_pairs(cluster, name, [(None, b"%d" % number) for number in range(1, 10)])
    for done in admin.delete_records([TopicPartition(name, 0, 9)]).values():
        done.result(TIMEOUT)
    worker.start(sink)
    expect_text(tmp_path / "out", "0\n9\n")
    message = wait_for_task(worker, sink["name"], gaps=1)["last_gap"]["message"]
    assert f"offsets 1 to 8 of topic {name}, partition 0" in message
    assert f'vltava_connect_gaps_total{{connector="{name}-sink"}} 1\n' in worker.call("GET", "/metrics")[1]
    wait_for("the warning", lambda: message in worker.log_text(), TIMEOUT)


def test_a_refused_dead_letter_is_a_gap(make_worker, cluster, tmp_path, name):
    create_topic(cluster, f"{name}-dead", replicas=1, max_message_bytes="2000")
    # A key that is not text is no error.
    write_pairs(cluster, name, [(None, b"\xff"), (None, b"\xff" * 5000), (None, b"\xfe"), (b"\xc8", b"a")])
    sink = file_sink(name, tmp_path / "out") | TEXT | ALL | {"errors.deadletterqueue.topic.name": f"{name}-dead"}
    worker = make_worker().start(sink)
    expect_text(tmp_path / "out", "a\n")
    letters = consume(cluster, f"{name}-dead", 3)
    assert [letter.value() for letter in letters] == [b"\xff", None, b"\xfe"]
    assert dict(letters[1].headers())["__connect.errors.offset"] == b"1"
    assert "offset 1" in wait_for_task(worker, sink["name"], state="RUNNING", gaps=1)["last_gap"]["message"]


def test_settings_without_effect_are_warnings(make_worker, cluster, admin, tmp_path, name):
    ignored = {
        "_comment": "copies a file",
        "task.max": 2,
        "config.action.reload": "restart",
        "value.converter.schemas.enable": "false",
        "key.converter.schema.registry.url": "unused",
        "transforms.unused.type": "Filter",
    }
    creation = {
        "key.converter": "StringConverter",
        "topic.creation.default.partitions": 1,
        "topic.creation.default.replication.factor": 2,
        "topic.creation.groups": "other,short",
        "topic.creation.other.include": ".*",
        "topic.creation.other.exclude": "settings.*",
        "topic.creation.short.include": "x,settings.*",
        "topic.creation.short.retention.ms": 123456789,
    }
    append(tmp_path / "in", "a\n")
    worker = make_worker().start(file_source(name, tmp_path / "in") | ignored | creation)
    assert values(cluster, name, 1) == ['{"schema":{"type":"string","optional":false},"payload":"a"}']
    assert len(cluster.topic(name)[0]["replicas"]) == 2
    (configs,) = admin.describe_configs([ConfigResource("topic", name)]).values()
    assert configs.result(TIMEOUT)["retention.ms"].value == "123456789"
    assert "vltava.converter.override.enable=true" in " ".join(worker.task(f"{name}-source")["warnings"])
    leak = {"transforms": "t", "transforms.t.type": "ReplaceField$Value", "transforms.t.exclud": "password"}
    status, body = worker.call("PATCH", f"/connectors/{name}-source/config", leak)
    assert status == 400 and "did you mean transforms.t.exclude?" in body["message"]
    worker.stop()
    assert [setting for setting in ignored if f"{setting} has no effect" not in worker.log_text()] == []


def test_refusal_in_a_transaction_that_cannot_be_split(make_worker, cluster, database, name):
    """No offset points into a bulk read, so the task aborts it and reads it again without the row."""
    create_topic(cluster, name, replicas=1, max_message_bytes="2000")
    source = {
        "name": name,
        "connector.class": "JdbcSource",
        "mode": "bulk",
        "poll.interval.ms": 3_600_000,
        "topic.prefix": name,
        "query": "select repeat(n::text, case when n in (2, 4) then 5000 else 1 end) t from generate_series(1, 5) n",
        "transforms": "t",
        "transforms.t.type": "ExtractField$Value",
        "transforms.t.field": "t",
    }
    worker = make_worker({"exactly.once.source.support": "enabled"}).start(source | database.login | TEXT | ALL)
    assert values(cluster, name, 3) == ["1", "3", "5"]
    assert wait_for_task(worker, name, records=3, skipped_records=2)["state"] == "RUNNING"


@pytest.mark.long
def test_a_sink_does_not_decompress_a_whole_fetch(make_worker, cluster, tmp_path, name):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": "zstd"})
    for _ in range(400):
        producer.produce(name, bytes(500_000), partition=0)
    assert producer.flush(TIMEOUT) == 0
    drop = {"value.converter": "ByteArrayConverter", "transforms": "t", "transforms.t.type": "Filter"}
    worker = make_worker().start(file_sink(name, tmp_path / "out") | drop)

    def committed():
        return [each["offset"] for each in worker.call("GET", f"/connectors/{name}-sink/offsets")[1]["offsets"]]

    wait_for("the last record", lambda: {"kafka_offset": 400} in committed(), TIMEOUT, interval=0.3)
    status = Path(f"/proc/{worker.process.pid}/status").read_text()
    assert int(re.search(r"VmHWM:\s+(\d+) kB", status)[1]) < 100_000
