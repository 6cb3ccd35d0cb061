"""The tarball of `just dist`, named by VLTAVA_TARBALL, unpacked outside the checkout."""

import os
import re
import signal

import pytest
from harness.processes import wait_for


@pytest.fixture(autouse=True)
def unpacked(machine):
    machine.run(f"tar -xzf '{os.path.abspath(os.environ['VLTAVA_TARBALL'])}' --strip-components=1")


@pytest.mark.long
def test_a_tutorial_from_zookeepers_time(machine):
    assert {os.readlink(file) for file in machine.directory.glob("bin/*-*")} == {"vltava"}
    advice = machine.run("bin/zookeeper-server-start.sh config/zookeeper.properties", code=1)
    machine.start("bin/" + advice.splitlines()[-1].strip())
    wait_for("the broker", lambda: machine.run("bin/vltava health --ready", code=None) == "ready\n")
    advice = machine.run("bin/kafka-topics.sh --create --zookeeper localhost:2181 --topic test", code=1)
    assert machine.run(advice.splitlines()[-1]) == "Created topic test.\n"
    machine.run("echo ahoj | bin/kafka-console-producer.sh --broker-list localhost:9092 --topic test "
                "--producer.config config/producer.properties")
    assert machine.run("bin/kafka-console-consumer.sh --bootstrap-server localhost:9092 --whitelist 'te.*' "
                       "--from-beginning --max-messages 1 --command-config config/consumer.properties"
                       ).startswith("ahoj\n")
    machine.run("bin/kafka-server-stop.sh --node-id=1")
    assert machine.server.wait(60) == 0


def test_it_has_the_files_that_the_page_on_production_names(machine):
    page = (machine.directory / "docs/operate/production.md").read_text()
    named = re.findall(r"release/([\w./-]+)", page)
    assert len(named) > 3 and [name for name in named if not (machine.directory / name).exists()] == []


def test_the_connect_tutorial(machine):
    machine.start("bin/kafka-server-start.sh config/server.properties")
    (machine.directory / "test.txt").write_text("foo\nbar\n")
    sink = machine.directory / "test.sink.txt"
    worker = machine.spawn("exec bin/connect-standalone.sh config/connect-standalone.properties "
                           "config/connect-file-source.properties config/connect-file-sink.properties")
    try:
        wait_for("the copy", lambda: sink.read_text() == "foo\nbar\n", 180)
        assert re.search(r"local-file-source +source +RUNNING +RUNNING", machine.run("bin/vltava connect list"))
    finally:
        worker.send_signal(signal.SIGINT)
    assert worker.wait(60) == 0


@pytest.mark.long
@pytest.mark.parametrize("columns, rows", [(80, 24), (50, 12)])
def test_the_failover_demo_fits_the_terminal(machine, columns, rows):
    tmux = "tmux -S tmux.socket"
    status = machine.directory / "status"
    machine.run(f"{tmux} new-session -d -x {columns} -y {rows} "
                "'bin/vltava demo failover --kills 1; echo $? > status; read line'")
    try:
        code = wait_for("the end of the demo", lambda: status.exists() and status.read_text(), 180)
        screen = machine.run(f"{tmux} capture-pane -p -S -")
        unwrapped = machine.run(f"{tmux} capture-pane -p -S - -J")
    finally:
        machine.run(f"{tmux} kill-session")
    assert code == "0\n"
    assert "Nothing acknowledged was lost." in screen
    assert screen.count("vltava demo failover") == 1, "an earlier frame was left on the screen"
    if columns == 80:
        assert re.search(r"killed broker \d .* with SIGKILL", screen)
        assert re.search(r"acknowledged [1-9]\d*  consumed [1-9]", screen)
        assert max(len(line.rstrip()) for line in unwrapped.splitlines()) <= columns
