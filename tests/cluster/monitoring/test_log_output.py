"""An output that is closed, full or unread costs log lines and nothing else."""

import fcntl
import itertools
import json
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from test_cluster_command import base_port

from harness import wire
from harness.connect import Worker, write_properties
from harness.processes import Broker, Cluster, binary, wait_for
from harness.small_disk import SmallDisk

CRATES = Path(__file__).resolve().parents[3] / "crates"


@pytest.fixture
def spawn(tmp_path):
    """Starts the binary with both of its outputs on one descriptor, which is then closed here."""
    processes = []

    def start(output, *arguments, prefix=()):
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "VLTAVA_"))}
        processes.append(subprocess.Popen(
            [*prefix, binary(), *map(str, arguments)], cwd=tmp_path, env=environment,
            stdin=subprocess.DEVNULL, stdout=output, stderr=output))
        os.close(output)
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.wait()


@pytest.fixture
def serve(tmp_path, spawn):
    def start(output, prefix=(), **settings):
        (broker,) = Cluster(tmp_path, 1, **settings).brokers
        file = write_properties(tmp_path / "server.properties", broker.settings)
        broker.process = spawn(output, "serve", file, prefix=prefix)
        wait_for("readiness", lambda: not broker.runs() or broker.get("/readyz")[0] == 200, 60)
        assert broker.runs(), broker.process.returncode
        return broker

    return start


@pytest.fixture
def disk(tmp_path):
    disk = SmallDisk(tmp_path / "disk", 1)
    yield disk
    disk.unmount()


@pytest.fixture(params=["closed pipe", "unread pipe", "full device"])
def broken_output(request):
    if request.param == "full device":
        yield os.open("/dev/full", os.O_WRONLY)
        return
    reader, writer = full_pipe()
    with os.fdopen(reader) as pipe:
        if request.param == "closed pipe":
            pipe.close()
        yield writer


def full_pipe():
    reader, writer = os.pipe()
    os.write(writer, b"\n" * fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096))
    return reader, writer


def append_to(path):
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)


def write_to_new_topic(broker, topic):
    def is_acknowledged():
        with broker.connect() as connection:
            wire.metadata(connection, [topic], create=True)
            return wire.produce(connection, topic, 0, wire.record_batch([b"x"]))[0] == "NONE"

    wait_for(f"a write to {topic}", is_acknowledged, 60)


def dropped(broker, log="main"):
    metrics = broker.get("/metrics", 30)[1]
    return int(re.search(rf'^vltava_logging_dropped_lines_total{{log="{log}"}} (\d+)$', metrics, re.M)[1])


def reported(text):
    return sum(map(int, re.findall(r"dropped (\d+) log lines", text)))


def log_until_dropped(broker):
    """The last page of a file still has space for some lines."""
    for number in range(200):
        write_to_new_topic(broker, f"{number}-{'x' * 200}")
        if dropped(broker):
            return
    raise AssertionError("no line was dropped")


def test_a_broker_serves_and_stops_in_order(serve, broken_output):
    broker = serve(broken_output, authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                   super_users="User:ANONYMOUS")
    write_to_new_topic(broker, "orders")
    subprocess.run([binary(), "topics", "create", "audited", "-b", broker.address], check=True, timeout=60)
    broker.stop()
    assert broker.process.returncode == 0


@pytest.mark.long(except_ids=["closed pipe"])
def test_a_local_cluster_serves_and_stops_in_order(spawn, broken_output, tmp_path):
    port = base_port(3)
    parent = spawn(broken_output, "cluster", "--brokers", 1, "--base-port", port)
    wait_for("the pid file", (tmp_path / "vltava-cluster/broker-1/pid").exists, 60)
    write_to_new_topic(Broker(1, tmp_path, {}, port), "orders")
    parent.terminate()
    assert parent.wait(60) == 0


@pytest.mark.long(except_ids=["closed pipe"])
def test_a_connect_worker_serves_and_stops_in_order(make_cluster, spawn, broken_output, tmp_path):
    worker = Worker(tmp_path / "worker", make_cluster(1).bootstrap)
    file = write_properties(tmp_path / "worker.properties", worker.settings)
    worker.process = spawn(broken_output, "connect-standalone", file)
    wait_for("the worker", lambda: worker.call("GET", "/health")[0] == 200, 60)
    assert "vltava_connect_logging_dropped_lines_total" in worker.call("GET", "/metrics")[1]
    worker.stop()


def test_a_fatal_error_keeps_its_exit_code(spawn, broken_output):
    assert spawn(broken_output, "serve", "missing.properties").wait(60) == 1


def test_lines_wait_for_a_reader_that_comes_late(serve):
    reader, writer = full_pipe()
    broker = serve(writer)
    broker.signal(signal.SIGTERM)
    with os.fdopen(reader) as pipe:
        messages = [json.loads(line)["message"] for line in pipe if line.strip()]
    assert "starts as node 1" in messages[0]
    assert "shut down" in messages


def test_lines_lost_to_a_full_disk_are_counted_and_reported(serve, disk):
    log = disk.path / "broker.log"
    broker = serve(append_to(log))
    disk.fill()
    log_until_dropped(broker)
    disk.empty()
    wait_for("the report", lambda: reported(log.read_text()) == dropped(broker))
    report = next(line for line in log.read_text().splitlines() if "log lines" in line and line.endswith("}"))
    assert "No space left on device" in json.loads(report)["message"]


def test_a_log_at_the_file_size_limit_does_not_end_the_broker(serve, tmp_path):
    log, limit = tmp_path / "broker.log", 1 << 31
    log.touch()
    os.truncate(log, limit)
    broker = serve(append_to(log), prefix=("prlimit", f"--fsize={limit}"))
    write_to_new_topic(broker, "orders")
    assert dropped(broker) > 0


def test_audit_events_go_to_the_main_log_while_their_disk_is_full(serve, disk, tmp_path):
    log, audit = tmp_path / "broker.log", disk.path / "audit.log"
    broker = serve(append_to(log), vltava_audit_log_file=str(audit))
    disk.fill()
    subprocess.run([binary(), "topics", "create", "audited", "-b", broker.address], check=True, timeout=60)
    wait_for("the event", lambda: "create topic audited" in log.read_text() and dropped(broker, "audit") == 1)
    disk.empty()
    wait_for("the report", lambda: reported(audit.read_text()) == 1)


def test_a_local_cluster_rotates_its_logs(spawn, tmp_path):
    port, logs = base_port(3), tmp_path / "vltava-cluster/logs"
    parent = spawn(append_to(tmp_path / "output"), "cluster", "--brokers", 1, "--base-port", port,
                   "--log-max-bytes", 4096, "--log-max-files", 3)
    for number in range(60):
        write_to_new_topic(Broker(1, tmp_path, {}, port), f"{number}-{'x' * 200}")
    parent.terminate()
    assert parent.wait(60) == 0
    texts = {file.name: file.read_text() for file in logs.iterdir()}
    assert sorted(texts) == ["broker-1.log", "broker-1.log.1", "broker-1.log.2"]
    assert all(len(text) <= 4096 and text.endswith("\n") for text in texts.values())
    assert "starts as node" not in "".join(texts.values())
    assert "shut down" in texts["broker-1.log.1"] + texts["broker-1.log"]


@pytest.mark.long
def test_a_local_cluster_survives_a_full_file_system(spawn, tmp_path):
    disk, port = SmallDisk(tmp_path / "disk", 64), base_port(9)
    brokers = [Broker(index + 1, tmp_path, {}, port + index, http_port=port + 6 + index) for index in range(3)]
    try:
        parent = spawn(append_to(disk.path / "output"), "cluster", "--data-dir", disk.path, "--base-port", port,
                       "--override", "vltava.disk.reserve.bytes=4194304",
                       "--override", "vltava.metadata.reserve.bytes=2097152")
        wait_for("the cluster", lambda: parent.poll() is not None or (disk.path / "broker-3/pid").exists(), 90)
        assert parent.poll() is None, (disk.path / "output").read_text()

        numbers = itertools.count()

        def is_full_everywhere():
            # The brokers release their reserves, and the last page of each log has space for some lines.
            disk.fill()
            with brokers[0].connect(30) as connection:
                wire.metadata(connection, [f"{next(numbers)}-{'x' * 200}"], create=True)
            return all(dropped(broker) and broker.get("/readyz", 30)[0] == 503 for broker in brokers)

        wait_for("dropped lines and unready brokers", is_full_everywhere, 90, interval=0.2)
        disk.empty()
        wait_for("readiness", lambda: all(broker.get("/readyz")[0] == 200 for broker in brokers), 60)
        wait_for("a report", lambda: any(reported(log.read_text()) for log in (disk.path / "logs").iterdir()))
        parent.terminate()
        assert parent.wait(60) == 0
    finally:
        disk.unmount()


def test_no_library_of_a_server_prints():
    """The macros panic on a closed output and block on an unread one. Clippy checks the crates of the commands."""
    may_print = re.compile(r"/(cli|sim|testing)/|/tests?[/.]|/demo[/.]")
    sources = [file for file in CRATES.glob("*/src/**/*.rs") if not may_print.search(f"/{file.relative_to(CRATES)}")]
    assert len(sources) > 100
    printing = re.compile(r"\be?print(ln)?!\(")
    code = {file: re.sub(r"//.*", "", file.read_text().split("mod tests {")[0]) for file in sources}
    assert [str(file) for file, text in code.items() if printing.search(text)] == []
