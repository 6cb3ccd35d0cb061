"""Kafka's own share consumers for the command line. tests/cli compares `kafka-share-groups`."""

import json
import subprocess

from harness.kafka import java_command


def run(group, tool, arguments):
    line = java_command(f"org.apache.kafka.tools.{tool}", "--bootstrap-server", group.cluster.bootstrap,
                        "--topic", group.name, *arguments.split())
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


def test_console_share_consumer(group):
    group.produce(b"a", b"b")
    assert run(group, "consumer.ConsoleShareConsumer", f"--group {group.name} --max-messages 2 --reject") == ["a", "b"]
    group.await_details(discarded=2)


def test_share_consumer_perf_test(group):
    group.produce(*[b"a"] * 1000)
    lines = run(group, "ShareConsumerPerformance", f"--group {group.name} --num-records 1000 --timeout 60000")
    assert "1000" in lines[-1].split(", ")
    group.await_details()


def test_verifiable_share_consumer(group):
    group.produce(b"a", b"b")
    arguments = f"--group-id {group.name} --max-messages 2 --acknowledgement-mode sync"
    lines = run(group, "VerifiableShareConsumer", arguments)
    events = [event for event in map(json.loads, lines) if event["name"] == "offsets_acknowledged"]
    assert [(event["count"], event["success"]) for event in events] == [(2, True)]
    group.await_details()
