"""The file pipeline, its errors, and the worker's command line."""

import os
import shutil
import signal
import subprocess
import threading
from pathlib import Path

import pytest
from confluent_kafka import Consumer
from records import append, expect_text, file_sink, file_source, write_pairs

from harness.connect import TIMEOUT, Worker, write_properties
from harness.processes import binary, free_ports, wait_for
from harness.topics import consume

SAMPLES = Path(__file__).parents[2] / "deploy/dist/config"
TUTORIAL = [f"config/connect-{part}.properties" for part in ("standalone", "file-source", "file-sink")]


def envelope(line):
    return b'{"schema":{"type":"string","optional":false},"payload":"%s"}' % line.encode()


@pytest.fixture
def home(tmp_path, cluster):
    """Links and sample files as in the tarball, with this test's addresses."""
    subprocess.run([binary(), "install-links", tmp_path / "bin"], check=True, capture_output=True)
    shutil.copytree(SAMPLES, tmp_path / "config")
    append(
        tmp_path / TUTORIAL[0],
        f"bootstrap.servers={cluster.bootstrap}\nrest.port={free_ports(1)[0]}\n"
        "plugin.path=libs/connect-file-4.3.1.jar\n",
    )
    return tmp_path


def test_a_file_is_copied_with_default_settings(make_cluster, tmp_path):
    source, sink = tmp_path / "in", tmp_path / "out"
    source.write_text("one\ntwo\n")
    worker = Worker(tmp_path / "worker", make_cluster(1).bootstrap)
    try:
        worker.start(file_source("lines", source), file_sink("lines", sink))
        expect_text(sink, "one\ntwo\n")
    finally:
        worker.kill()


def test_the_tutorial_follows_appended_lines_and_resumes_after_a_stop(home, cluster):
    (home / "test.txt").write_text("foo\nbar\n")
    expected = "foo\nbar\n"
    for program, line in [(["bin/connect-standalone.sh"], "Another line"), ([binary(), "connect-standalone"], "last")]:
        with subprocess.Popen([*program, *TUTORIAL], cwd=home) as worker:
            try:
                expect_text(home / "test.sink.txt", expected)
                append(home / "test.txt", f"{line}\n")
                expected += f"{line}\n"
                expect_text(home / "test.sink.txt", expected)
            finally:
                worker.send_signal(signal.SIGINT)
        assert worker.returncode == 0
    records = [(record.key(), record.value()) for record in consume(cluster, "connect-test")]
    assert records == [(None, envelope(line)) for line in expected.splitlines()]


def test_what_cannot_run_is_refused_with_advice(home):
    def refusal(*command):
        done = subprocess.run(command, cwd=home, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 1, done
        return done.stderr

    write_properties(
        home / "s3.properties", {"name": "s3", "connector.class": "io.confluent.connect.s3.S3SinkConnector"}
    )
    for message in [
        refusal("bin/connect-standalone.sh", TUTORIAL[0], "s3.properties"),
        refusal("bin/connect-mirror-maker.sh", "-daemon", "mm2.properties"),
    ]:
        assert "FileStreamSource, FileStreamSink, JdbcSource, JdbcSink" in message
        assert "Apache Kafka's own Connect workers" in message
    assert "another connector is named" in refusal("bin/connect-standalone.sh", *TUTORIAL, TUTORIAL[1])
    (home / "broken.json").write_text('{"name": "a",\n}')
    assert "line 2" in refusal("bin/connect-standalone.sh", TUTORIAL[0], "broken.json")


def test_exactly_once_through_kills_and_rotation(make_worker, cluster, tmp_path, name):
    worker = make_worker({"exactly.once.source.support": "enabled", "offset.storage.topic": f"{name}-offsets"})
    log = tmp_path / "app.log"
    source = file_source(name, tmp_path / "*.log") | {"batch.size": 50, "exactly.once.support": "required"}
    lines = [f"line {number}" for number in range(6000)]
    for part in range(3):
        append(log, "".join(f"{line}\n" for line in lines[part * 2000 :][:2000]))
        worker.start(source)
        wait_for("a commit", lambda: worker.task(source["name"])["records"], TIMEOUT, interval=0.01)
        worker.kill()
        # The offsets are in the topic.
        (worker.directory / "offsets").unlink(missing_ok=True)
    log.rename(tmp_path / "app.log.1")
    append(log, "rotated\n")
    worker.start(source)
    assert [record.value() for record in consume(cluster, name, 6001)] == [*map(envelope, [*lines, "rotated"])]


def test_an_undecodable_record_stops_the_task_at_its_offset(make_worker, cluster, tmp_path, name):
    write_pairs(cluster, name, [(None, envelope("good")), (None, b'{"plain": 1}'), (None, envelope("after"))])
    sink = file_sink(name, tmp_path / "out")
    worker = make_worker().start(sink)
    path = f"/connectors/{sink['name']}"
    for _ in range(2):
        task = worker.wait_for_failure(sink["name"])
        assert f"topic {name}, partition 0, offset 1" in task["trace"]
        assert "value.converter.schemas.enable=false" in task["trace"]
        assert task["restart_at_ms"] is None
        assert (tmp_path / "out").read_text() == "good\n"
        assert worker.call("POST", f"{path}/restart")[0] == 204

    worker.call("PUT", f"{path}/stop")
    skip = {"offsets": [{"partition": {"kafka_topic": name, "kafka_partition": 0}, "offset": {"kafka_offset": 2}}]}
    assert worker.call("PATCH", f"{path}/offsets", skip)[0] == 200
    assert worker.call("GET", f"{path}/offsets") == (200, skip)
    worker.call("PUT", f"{path}/resume")
    expect_text(tmp_path / "out", "good\nafter\n")


def test_altering_offsets_waits_until_the_sinks_group_is_empty(make_worker, cluster, tmp_path, name):
    write_pairs(cluster, name, [(None, envelope("a")), (None, envelope("b"))])
    sink = file_sink(name, tmp_path / "out")
    worker = make_worker().start(sink)
    expect_text(tmp_path / "out", "a\nb\n")
    path = f"/connectors/{sink['name']}"
    worker.call("PUT", f"{path}/stop")
    group = {"group.id": f"connect-{sink['name']}", "enable.auto.commit": False}
    member = Consumer({"bootstrap.servers": cluster.bootstrap, **group})
    member.subscribe([name])
    wait_for("the assignment", lambda: member.poll(0.1) is None and member.assignment(), TIMEOUT)
    leaving = threading.Timer(1, member.close)
    leaving.start()
    back = {"offsets": [{"partition": {"kafka_topic": name, "kafka_partition": 0}, "offset": {"kafka_offset": 1}}]}
    status, _ = worker.call("PATCH", f"{path}/offsets", back)
    leaving.join()
    assert (status, worker.call("GET", f"{path}/offsets")) == (200, (200, back))


def test_undecodable_records_go_to_the_dead_letter_topic(make_worker, cluster, tmp_path, name):
    write_pairs(
        cluster, name, [(None, envelope("a")), (None, b"\xffbroken"), (b"key", envelope("b")), (None, envelope("c"))]
    )
    worker = make_worker().start(
        file_sink(name, tmp_path / "out")
        | {
            "errors.tolerance": "all",
            "errors.deadletterqueue.topic.name": f"{name}-dead",
            "errors.deadletterqueue.context.headers.enable": "true",
        }
    )
    expect_text(tmp_path / "out", "a\nc\n")
    letters = consume(cluster, f"{name}-dead", 2)
    assert [(letter.key(), letter.value()) for letter in letters] == [(None, b"\xffbroken"), (b"key", envelope("b"))]
    headers = [dict(letter.headers()) for letter in letters]
    assert [(each["__connect.errors.offset"], each["__connect.errors.stage"]) for each in headers] == [
        (b"1", b"VALUE_CONVERTER"),
        (b"2", b"KEY_CONVERTER"),
    ]
    for metric in ("records", "skipped_records", "dead_letters"):
        line = f'vltava_connect_{metric}_total{{connector="{name}-sink"}} 2\n'
        wait_for(line, lambda line=line: line in worker.call("GET", "/metrics")[1], TIMEOUT)


def test_a_line_too_large_for_a_record_stops_the_source(make_worker, cluster, tmp_path, name):
    (tmp_path / "in").write_text("x" * 2_000_000 + "\nsmall\n")
    worker = make_worker().start(file_source(name, tmp_path / "in"))
    assert "max.request.size" in worker.wait_for_failure(f"{name}-source")["trace"]
    assert worker.call("PATCH", f"/connectors/{name}-source/config", {"errors.tolerance": "all"})[0] == 200
    assert [record.value() for record in consume(cluster, name, 1)] == [envelope("small")]


def test_a_failed_task_restarts_and_keeps_its_last_error(make_worker, cluster, tmp_path, name):
    write_pairs(cluster, name, [(None, envelope("a"))])
    worker = make_worker().start(file_sink(name, tmp_path / "later/out"))
    failed = worker.wait_for_failure(f"{name}-sink")
    assert failed["restart_at_ms"] > failed["last_error"]["time_ms"]
    assert failed["last_progress_ms"] is None
    os.mkdir(tmp_path / "later")
    task = wait_for("progress", lambda: (task := worker.task(f"{name}-sink"))["records"] and task, TIMEOUT)
    assert (task["state"], "trace" in task) == ("RUNNING", False)
    assert "No such file" in task["last_error"]["message"]
    assert task["last_progress_ms"] > task["last_error"]["time_ms"]
    expect_text(tmp_path / "later/out", "a\n")
