"""A consumer on the command line commits no record that it has not written."""

import os
import resource
import signal
import subprocess

import pytest
from confluent_kafka import Producer
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running

from shell import DEADLINE, Shell

VALUES = [f"order-{number:04}" for number in range(2000)]
#: Each with its exit code on a full disk. Kafka's tool exits with 0.
COMMANDS = [("consume orders --values", 1), ("kafka-console-consumer --topic orders --from-beginning", 0)]


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("commits"), 1, **SHORT_REBALANCE_DELAY)) as cluster:
        shell = Shell(cluster.bootstrap)
        shell.run("topics create orders")
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        for value in VALUES:
            producer.produce("orders", value)
        assert producer.flush(DEADLINE) == 0
        yield shell


def next_value(shell, group):
    return shell.run(f"consume orders --group {group} --values --max 1").stdout.strip()


@pytest.mark.parametrize(("line", "code"), COMMANDS)
def test_a_disk_that_fills_up_loses_no_record(shell, tmp_path, line, code):
    def limit_files():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (8000, 8000))

    group, file = f"full-{code}", tmp_path / "orders"
    with file.open("w") as out:
        done = subprocess.run(shell.command(f"{line} --group {group}"), stdout=out, stderr=subprocess.PIPE,
                              preexec_fn=limit_files, timeout=DEADLINE)
    assert 0 < VALUES.index(next_value(shell, group)) <= file.read_text().count("\n")
    assert done.returncode == code


@pytest.mark.parametrize(("line", "code"), COMMANDS)
def test_a_closed_pipe_loses_no_record(shell, line, code):
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(shell.command(f"{line} --group closed-{code}"), stdout=writer, check=False, timeout=DEADLINE)
    os.close(writer)
    assert done.returncode == code
    assert next_value(shell, f"closed-{code}") == VALUES[0]


def test_the_limit_and_a_record_that_cannot_be_decoded_end_the_commits(shell):
    assert shell.run("consume orders --group limited --values --max 3").stdout.split() == VALUES[:3]
    assert next_value(shell, "limited") == VALUES[3]
    producer = Producer({"bootstrap.servers": shell.options[1]})
    shell.run("topics create framed")
    for value in (b"plain", b"\0\0\0\0\7unknown schema", b"later"):
        producer.produce("framed", value)
    assert producer.flush(DEADLINE) == 0
    assert shell.run("consume framed --group decoding --values --decode", code=1).stdout == "plain\n"
    assert [row["offset"] for row in shell.rows("groups describe decoding")] == [1]


def test_the_group_of_a_properties_file_keeps_its_offsets(shell, tmp_path):
    file = tmp_path / "application.properties"
    file.write_text("group.id=billing\n")
    assert shell.run(f"consume orders --values --last 1 --command-config {file}").stdout.split() == VALUES[-1:]
    assert next_value(shell, "billing") == VALUES[0]
