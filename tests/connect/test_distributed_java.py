"""Kafka 4.4's distributed worker, with Debezium, hands its topics and its slot to Vltava's, and takes them back."""

import os
import subprocess
from pathlib import Path

import pytest
from changes import PLAIN_JSON, capture, read
from groups import SHORT_SESSIONS, wait_for_state
from records import append, expect_text, file_sink, file_source

from harness.connect import TIMEOUT, DistributedWorker, JavaWorker, group_settings
from harness.kafka import QUICK_START_JDK_TOOL
from harness.processes import wait_for
from harness.topics import consume


@pytest.fixture
def jars(tmp_path):
    """The file connectors are those of 4.3.1. They read their version from a class that 4.4 has moved."""
    moved = tmp_path / "AppInfoParser.java"
    moved.write_text("""package org.apache.kafka.common.utils;
        public class AppInfoParser { public static String getVersion() { return "4.3.1"; } }""")
    subprocess.run(["javac", *QUICK_START_JDK_TOOL, "-d", tmp_path / "classes", moved], check=True)
    return f"{Path(os.environ['CONNECT_CLASS_PATH']).read_text().strip()}:{tmp_path / 'classes'}"


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["enabled", pytest.param("disabled", marks=pytest.mark.long)])
def test_each_continues_where_the_other_stopped(make_worker, cluster, database, jars, tmp_path, exactly_once):
    name = f"handover_{exactly_once}"
    source = database.create(name)
    source.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
    settings = {**group_settings(name), **SHORT_SESSIONS, **PLAIN_JSON, "exactly.once.source.support": exactly_once}
    java = make_worker(settings | {"session.timeout.ms": 30_000}, JavaWorker, mode="Distributed", jars=jars)
    ours = make_worker(settings | {"session.timeout.ms": 2000}, DistributedWorker)
    steps = []

    def write():
        """While no worker runs, or while one does."""
        steps.append(len(steps) + 1)
        append(tmp_path / "in", f"{steps[-1]}\n")
        source.sql(f"INSERT INTO t VALUES ({2 * steps[-1] - 1}), ({2 * steps[-1]})")

    def ids():
        return [change.key["id"] for change in read(cluster, name).get("public.t", [])]

    def expect_all():
        expect_text(tmp_path / "out", "".join(f"{step}\n" for step in steps))
        wait_for("the changes", lambda: 2 * len(steps) in ids(), TIMEOUT, interval=0.5)
        assert ids() == list(range(2 * len(steps) + 1))

    def stop_java():
        java.process.terminate()
        java.process.wait(TIMEOUT)

    write()
    java.start()
    java.create(file_source(name, tmp_path / "in"))
    consume(cluster, name, 1)
    java.create(file_sink(name, tmp_path / "out") | {"tasks.max": 2})
    java.create(capture(source, name))
    idle = file_sink("idle", tmp_path / "idle")
    assert java.call("POST", "/connectors", {"name": "idle-sink", "config": idle, "initial_state": "STOPPED"})[0] == 201
    expect_all()
    write()
    expect_all()
    ours.launch()
    assert ours.process.wait(TIMEOUT) == 1
    assert "cannot share a group" in ours.log_text()
    stop_java()

    write()
    ours.settings["session.timeout.ms"] = 10_000
    ours.start()
    expect_all()
    wait_for_state(ours, "idle-sink", "STOPPED")
    write()
    expect_all()
    (tmp_path / "more").write_text("x\n")
    ours.create(file_source(f"{name}_more", tmp_path / "more"))
    consume(cluster, f"{name}_more", 1)
    assert ours.call("PUT", "/connectors/idle-sink/pause")[0] == 202
    ours.stop()

    write()
    append(tmp_path / "more", "y\n")
    java.start()
    expect_all()
    assert [record.value() for record in consume(cluster, f"{name}_more", 2)] == [b'"x"', b'"y"']
    wait_for_state(java, name, "RUNNING")
    assert java.call("GET", "/connectors/idle-sink/status")[1]["connector"]["state"] == "PAUSED"
    assert java.call("GET", f"/connectors/{name}_more-source/topics")[1][f"{name}_more-source"]["topics"]
    stop_java()
