"""`vltava cluster --temporary`, and what any local cluster promises."""

import json
import os
import re
import signal
import socket
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from harness.commands import run_vltava
from harness.processes import binary, free_ports, wait_for
from harness.topics import produce


@contextmanager
def started(directory, *options, prefix=()):
    command = [*prefix, binary(), "cluster", *map(str, options)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=directory,
                          env=os.environ | {"TMPDIR": str(directory)}, start_new_session=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def call(process, line):
    print(line, file=process.stdin, flush=True)
    return json.loads(process.stdout.readline())


def processes_in(directory):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            found += [int(process.name)] if (process / "cwd").readlink() == directory else []
    return found


def assert_nothing_is_left(directory):
    wait_for("the end", lambda: not processes_in(directory) and not list(directory.iterdir()), 60)


def consecutive_ports(count):
    while True:
        (first,) = free_ports(1)
        with suppress(OSError), ExitStack() as stack:
            for port in range(first, first + count):
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
            return range(first, first + count)


@pytest.mark.long(except_ids=["parent"])
@pytest.mark.parametrize("end", ["input", "signal", "parent", "supervisor", "process group"])
def test_nothing_is_left_behind_however_it_ends(tmp_path, end):
    shell = ["sh", "-c", '"$@"; exit', "parent"] if end == "parent" else []
    with started(tmp_path, "--temporary", "--control", prefix=shell) as process:
        produce(json.loads(process.stdout.readline())["bootstrap_servers"], "orders", [{"value": b"x"}])
        assert call(process, "pause 2") == {"node_id": 2}
        assert len(processes_in(tmp_path)) >= 5
        {
            "input": process.stdin.close,
            "signal": process.terminate,
            "parent": process.kill,
            "supervisor": process.kill,
            "process group": lambda: os.killpg(process.pid, signal.SIGKILL),
        }[end]()
        assert_nothing_is_left(tmp_path)


def test_a_cluster_whose_parent_exits_at_once_does_not_stay(tmp_path):
    script = '(sleep 0.2; exec "$0" cluster --temporary) &'
    done = subprocess.run(["sh", "-c", script, binary()], cwd=tmp_path, env=os.environ | {"TMPDIR": str(tmp_path)},
                          capture_output=True, text=True, start_new_session=True, timeout=60, check=True)
    assert "has exited already" in done.stderr
    assert_nothing_is_left(tmp_path)


@pytest.mark.long
def test_twenty_run_side_by_side(tmp_path):
    with ExitStack() as stack:
        processes = [stack.enter_context(started(tmp_path, "--temporary", "--start-timeout=240")) for _ in range(20)]
        lines = [process.stdout.readline().strip() for process in processes]
        addresses = [line.removeprefix("bootstrap.servers=") for line in lines]
        assert len(set(",".join(addresses).split(","))) == 60
        with ThreadPoolExecutor(20) as pool:
            assert set(pool.map(lambda it: produce(it, "orders", [{"value": b"x"}])[0].offset(), addresses)) == {0}
    assert_nothing_is_left(tmp_path)


def test_commands_get_one_reply_each_and_brokers_keep_their_addresses(tmp_path):
    with started(tmp_path, "--temporary", "--control") as process:
        cluster = json.loads(process.stdout.readline())
        produce(cluster["bootstrap_servers"], "orders", [{"value": b"x"}])
        for line, cause in {
            "": "the commands are", "kill 4": "no broker 4", "stop 1": "the commands are", "x" * 9999: "the commands",
            "leader absent 0": "does not exist", "leader orders 1": "does not exist",
            "create orders 2": "a partition count of 1", "create a b 1": "cannot create the topic a b",
            "create new -1": "not a partition count", "create new 0": "cannot create the topic new",
        }.items():
            assert cause in call(process, line)["error"]
        assert call(process, "create orders 1") == call(process, "recover") == {}
        first = call(process, "leader orders 0")["node_id"]
        call(process, f"pause {first}")
        assert call(process, "leader orders 0")["node_id"] != first
        assert f"broker {first} (paused)" in call(process, "logs")["logs"]
        for line in [f"resume {first}", "restart 1", "kill 1", "kill 2", "kill 3"]:
            assert call(process, line) == {"node_id": int(line[-1])}
        assert "is not running" in call(process, "pause 1")["error"]
        assert [call(process, f"restart {node_id}") for node_id in (1, 2, 3)] == [{"node_id": it} for it in (1, 2, 3)]
        assert run_vltava("consume", "orders", "--values", "-b", cluster["bootstrap_servers"]).stdout == "x\n"
        for broker in cluster["brokers"]:
            assert urllib.request.urlopen(f"{broker['schema_registry_url']}/subjects", timeout=60).read() == b"[]"


def test_a_start_that_fails_names_the_cause_and_leaves_nothing(tmp_path):
    cases = [(tmp_path, ["--override=vltava.x=1"], "vltava.x"), (tmp_path / "absent", [], "TMPDIR")]
    for directory, options, cause in cases:
        done = run_vltava("cluster", "--temporary", *options, code=1, env=os.environ | {"TMPDIR": str(directory)})
        assert cause in done.stderr and not list(tmp_path.iterdir())


@pytest.mark.long(except_ids=["--brokers=2"])
@pytest.mark.parametrize("options", ["--brokers=1", "--brokers=2", "--brokers=4", "--secure"])
def test_the_doctor_finds_it_healthy_and_a_clean_stop_logs_no_error(tmp_path, options):
    base_port = consecutive_ports(12)[0]
    with started(tmp_path, options, f"--base-port={base_port}", "--schema-registry-port=0") as process:
        assert process.stdout.readline()
        run_vltava("produce", "orders", "x", cwd=tmp_path)

        def faults():
            rows = json.loads(run_vltava("doctor", "-o", "json", code=None, cwd=tmp_path).stdout)
            return [row for row in rows if row["severity"] != "note" and "is nearly full" not in row["problem"]]

        wait_for("no fault", lambda: not faults())
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
    for log in tmp_path.glob("vltava-cluster/logs/*"):
        assert not re.findall("ERROR.*| openraft.*", log.read_text().partition("shutting down")[2])


def test_a_taken_http_port_is_avoided_and_git_ignores_the_directory(tmp_path):
    ports = consecutive_ports(3)
    options = ["--brokers=1", f"--base-port={ports[0]}", "--schema-registry-port=0", "--output=json"]
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    with socket.create_server(("127.0.0.1", ports[2])), started(tmp_path, *options) as process:
        (broker,) = json.loads(process.stdout.readline())["brokers"]
        assert urllib.request.urlopen(f"{broker['console_url']}livez", timeout=60).read().strip() == b"live"
        run_vltava("health", "--data-dir", tmp_path / "vltava-cluster")
    assert subprocess.check_output(["git", "status", "--porcelain"], cwd=tmp_path) == b""
    with started(tmp_path, *options, "--data-dir=.") as process:
        assert process.stdout.readline() and not (tmp_path / ".gitignore").exists()
