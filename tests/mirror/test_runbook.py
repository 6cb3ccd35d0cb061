"""Types the commands of docs/start/migration.md."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Producer
from mirroring import TIMEOUT, commit, committed, create, producer, read, run, write
from sources import jars

from harness.connect import JavaWorker
from harness.kafka import KafkaCluster
from harness.processes import binary, wait_for

PAGE = Path(__file__).parents[2] / "docs/start/migration.md"


@pytest.mark.long
def test_there_and_both_ways_back(start, tmp_path, request):
    kafka, vltava = start(KafkaCluster, jars=jars("4.4")), start()
    worker = JavaWorker(tmp_path / "worker", kafka.bootstrap, "Standalone", {"offset.flush.interval.ms": 500})
    request.addfinalizer(worker.kill)
    addresses = {"kafka-1:9092": kafka.bootstrap, "vltava-1:9092": vltava.bootstrap, "connect-1:8083": worker.url}
    page = re.sub(r"[a-z]+-1:\d+", lambda address: addresses[address[0]], PAGE.read_text())
    check, copy, switch, back_before, back_after, completion = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    (tmp_path / "vltava").symlink_to(binary())

    def enter(commands):
        script = f"{check.splitlines()[0]}\n{commands}"
        return subprocess.check_output(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, text=True, timeout=300,
                                       input="y\n", env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})

    create(kafka, "orders", 2)
    write(producer(kafka), "orders", 100)
    commit(kafka, "billing", "orders", 60)
    assert "orders" in enter(check)
    assert "equal" in enter(copy)
    enter(back_before)
    assert not vltava.topic("orders")

    enter(copy)
    assert "billing" in enter(switch)
    assert committed(vltava, "billing", "orders") == 60
    client = producer(vltava, "payer")
    for end in [client.abort_transaction, client.commit_transaction]:
        client.begin_transaction()
        write(client, "orders", 10)
        end(TIMEOUT)

    run(vltava, "configs set topic orders max.message.bytes=4000000")
    create(vltava, "refunds", 2, {"vltava.durability": "flush", "max.message.bytes": "4000000", "retention.ms": "-1"})

    def write_large(topic, size):
        large = Producer({"bootstrap.servers": vltava.bootstrap, "message.max.bytes": 10_000_000})
        large.produce(topic, os.urandom(size), partition=0)
        assert large.flush(TIMEOUT) == 0

    def missing():
        try:
            assert enter(f"{back_after.splitlines()[0]}\n{completion}") == "complete\n"
        except subprocess.CalledProcessError as failed:
            return failed.output or "failed"
        return ""

    for topic in ["orders", "refunds"]:
        write_large(topic, 3_000_000)
    worker.start()
    enter(back_after)
    wait_for("the records to return", lambda: not missing(), TIMEOUT, 0.5)
    for topic, count in [("orders", 111), ("refunds", 1)]:
        returned = list(read(kafka, topic).values())
        assert len(returned) == count and returned == list(read(vltava, topic).values())
    assert "retention.ms" in run(kafka, "configs describe topic refunds").stdout

    run(vltava, "configs set topic refunds max.message.bytes=6000000")
    write_large("refunds", 5_000_000)
    worker.wait_for_failure("back")
    assert missing() == "refunds-0 has not returned from offset 1\n"
    assert committed(kafka, "billing", "orders") == 60
