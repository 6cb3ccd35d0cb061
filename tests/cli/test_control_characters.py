"""The text that clients choose cannot control the terminal of whoever runs a command, or inflate a table."""

import json
import os
import pty
import subprocess
import unicodedata

import pytest
import yaml
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.commands import run_vltava
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, binary, running

from shell import DEADLINE

NAME = "billing's\nforged \x1b[31m\x9b\u202e\u200f"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A group, a member, a client and a transactional id have the name, and a record has it as its value."""
    with running(Cluster(tmp_path_factory.mktemp("control"), 1, **SHORT_REBALANCE_DELAY)) as cluster:
        run(cluster, "topics", "create", "orders")
        settings = {"bootstrap.servers": cluster.bootstrap, "client.id": NAME, "log_level": 0}
        producer = Producer({**settings, "transactional.id": NAME})
        producer.init_transactions(DEADLINE)
        producer.begin_transaction()
        producer.produce("orders", NAME)
        producer.commit_transaction(DEADLINE)
        consumer = Consumer({**settings, "group.id": NAME, "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        consumer.commit(consumer.poll(DEADLINE), asynchronous=False)
        yield cluster
        consumer.close()


def run(cluster, *words, code=0):
    return run_vltava(*words, "--bootstrap-server", cluster.bootstrap, code=code)


def unprintable(text):
    return {character for character in text if unicodedata.category(character) in ("Cc", "Cf")} - {"\n"}


@pytest.mark.parametrize("words", [
    ["groups", "list"], ["groups", "describe", NAME], ["groups", "members", NAME], ["topics", "show", "orders"],
    ["transactions", "list"], ["transactions", "describe", NAME], ["transactions", "abort", NAME], ["clients"],
    ["events"], ["consume", "orders"], ["groups", "delete", NAME], ["groups", "reset", NAME, "--to", "earliest"],
], ids=lambda words: "-".join(words[:2]))
def test_tables_warnings_and_errors_escape_a_name(cluster, words):
    done = run(cluster, *words, code=None)
    text = done.stdout + done.stderr
    assert r"s\nforged \u{1b}[31m" in text
    assert not unprintable(text) and "s\nforged" not in text and "vltava: forged" not in text


@pytest.mark.parametrize(("output", "parse"), [("json", json.loads), ("yaml", yaml.safe_load)])
def test_json_and_yaml_have_the_exact_name(cluster, output, parse):
    for words in (["groups", "list"], ["events", "--group", NAME]):
        text = run(cluster, *words, "--output", output).stdout
        assert NAME in [row["group"] for row in parse(text)] and not unprintable(text)


def test_kafkas_tools_escape_nothing(cluster):
    assert NAME in run(cluster, "kafka-consumer-groups", "--list").stdout


def test_a_value_is_exact_in_a_pipe_and_escaped_on_a_terminal(cluster):
    assert run(cluster, "consume", "orders", "--values").stdout == NAME + "\n"
    screen, terminal = pty.openpty()
    command = [binary(), "consume", "orders", "--format", r"\x1b[1m%v", "--bootstrap-server", cluster.bootstrap]
    subprocess.run(command, stdout=terminal, check=True, timeout=DEADLINE)
    assert os.read(screen, 1000).decode() == "\x1b[1mbilling's\r\n" + r"forged \u001b[31m\u009b\u202e\u200f"
    os.close(screen)
    os.close(terminal)


def test_a_printed_command_works_when_it_is_pasted(cluster):
    group = f"idle {NAME}\n"
    run(cluster, "groups", "reset", group, "--topic", "orders", "--to", "1", "--execute")
    [undo] = [line for line in run(cluster, "groups", "delete", group).stderr.splitlines() if "to undo" in line]
    assert not unprintable(undo)
    subprocess.run(["bash", "-c", undo.replace("to undo: vltava", str(binary()))], check=True, timeout=DEADLINE)
    assert json.loads(run(cluster, "groups", "describe", group, "--output", "json").stdout)[0]["offset"] == 1


def test_a_long_name_does_not_widen_the_other_rows(cluster):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "x" * 30_000})
    consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
    consumer.close()
    lines = run(cluster, "groups", "list").stdout.splitlines()
    assert [line.split()[0] for line in lines if len(line) > 200] == ["x" * 255 + "…"]
    assert "x" * 30_000 in run(cluster, "groups", "list", "--output", "json").stdout
