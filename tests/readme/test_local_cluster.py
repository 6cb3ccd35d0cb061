"""Commands find the cluster that `vltava cluster` started, and their advice never leads to a second one."""

import re

import pytest

ALL = "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"


def failures(machine, *commands):
    """Each waits a few seconds for a broker, so they run side by side."""
    jobs = "".join(f"({command}) > {number}.out 2>&1 & " for number, command in enumerate(commands))
    machine.run(f"{jobs}wait")
    return [(machine.directory / f"{number}.out").read_text() for number in range(len(commands))]


@pytest.mark.long
def test_commands_outlast_the_first_broker(machine):
    machine.install_built_binary()
    machine.start("vltava cluster 2> cluster.log")
    machine.run("vltava produce hello ahoj --timeout 60")
    machine.run("cd vltava-cluster/broker-1; kill -9 $(cat pid); while [ -e pid ]; do sleep 0.1; done")
    consoles = re.findall(r"console at (http://[\d.:]+/)", (machine.directory / "cluster.log").read_text())
    assert consoles == [f"http://127.0.0.1:{port}/" for port in (9098, 9099, 9100)]
    for directory in (".", "/"):
        assert "hello" in machine.run(f"cd {directory}; vltava topics list --timeout 60")
        assert machine.run(f"cd {directory}; vltava consume hello --last 1 --values --timeout 60") == "ahoj\n"
    machine.run("vltava kafka-streams-application-reset --application-id a --input-topics hello --dry-run")

    *here, elsewhere = failures(
        machine, "vltava topics list -b localhost:9092", "vltava doctor -b localhost:9092",
        "vltava kafka-console-consumer --topic hello --bootstrap-server localhost:9092",
        "cd /; vltava kafka-topics --list --bootstrap-server localhost:9092")
    assert all(f"use --bootstrap-server {ALL}" in output for output in here), here
    assert "use --bootstrap-server 127.0.0.1:9093" in elsewhere
    assert "vltava serve" not in "".join([*here, elsewhere])

    files = "cat vltava-cluster/broker-*/server.properties"
    before = machine.run(files)
    for options in ("", "--base-port 7000"):
        assert f"is running already, at {ALL}" in machine.run(f"vltava cluster {options}", code=1)
    machine.interrupt()
    assert "start it with --brokers 3" in machine.run("vltava cluster --brokers 1", code=1)
    assert machine.run(files) == before


def test_the_advice_for_a_stopped_cluster_starts_it_again(machine):
    machine.install_built_binary()
    command = "vltava cluster --brokers 1 --base-port 7000"
    machine.start(command)
    machine.run("vltava produce hello ahoj --timeout 60")
    machine.interrupt()
    for output in failures(machine, "vltava health", "vltava topics list",
                           "vltava kafka-topics --list --bootstrap-server localhost:7000"):
        assert f"is stopped: start it with `{command}`" in output
    machine.start(command)
    assert machine.run("vltava consume hello --values --timeout 60") == "ahoj\n"


def test_help_lists_kafkas_tools(machine):
    machine.install_built_binary()
    tools = set(re.findall(r"kafka-[a-z-]+", machine.run("vltava --help")))
    assert {"kafka-topics", "kafka-console-consumer"} <= tools and "kafka-delegation-tokens" not in tools
    assert machine.run("vltava help kafka-topics", code=None) == machine.run("vltava kafka-topics --help", code=None)
    machine.run("vltava completions bash | grep -c kafka-topics")


def test_a_broker_at_the_default_address_comes_before_a_cluster_on_other_ports(machine):
    machine.install_built_binary()
    machine.start("vltava cluster --brokers 1 --base-port 7000")
    machine.run("vltava topics create local --timeout 60")
    listed = machine.run("""
        vltava serve --override vltava.http.listener=127.0.0.1:7100 2> serve.log &
        trap 'kill $!; wait' EXIT
        until vltava health --ready --address 127.0.0.1:7100; do sleep 0.2; done
        vltava topics create default -b localhost:9092 --timeout 60 2> create.log
        vltava topics list --timeout 60""")
    assert "\ndefault " in listed and "\nlocal " not in listed
